"""Another minor version of Python with the kernel's packages, for tests of an upgrade. Run as a program it prints the interpreter.

``other_python.py 3.14 PACKAGE…`` asks for that version, with further packages.

It takes what it finds on the PATH or in pyenv, else it has ``micromamba`` fetch one. The environment is made once, beside those of ``.ci/python``.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

REQUIREMENTS = Path(__file__).resolve().parents[1] / "requirements.txt"
# Those that the kernel's packages are pinned for.
MINORS = (13, 12, 11, 10, 14, 15)
OTHERS = tuple(minor for minor in MINORS if minor != sys.version_info[1])
# `.ci/run` counts a step with this exit code as skipped.
SKIPPED = 77


class Missing(Exception):
    """There is none; the message says why."""


class Broken(Missing):
    """There is one, but the packages cannot be installed in it."""


def find(minors: Sequence[int] = OTHERS, packages: Sequence[str] = ()) -> str:
    """Its interpreter. Raises Missing."""
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "nbos" / "tests"
    base = next(_installed(minors), None)
    stamp = hashlib.sha256(f"{base or minors[0]} {REQUIREMENTS.read_text()}{' '.join(packages)}".encode()).hexdigest()[:16]
    home = cache / f"python-upgrade-{stamp}"
    cache.mkdir(parents=True, exist_ok=True)
    with open(f"{home}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (home / "complete").exists():
            shutil.rmtree(home, ignore_errors=True)
            _make(home, base, minors[0], packages)
            (home / "complete").touch()
    return str(home / "bin" / "python")


def _installed(minors: Sequence[int]) -> Iterator[str]:
    pyenv = Path(os.environ.get("PYENV_ROOT") or Path.home() / ".pyenv") / "versions"
    for minor in minors:
        name = f"python3.{minor}"
        for path in (shutil.which(name), *map(str, sorted(pyenv.glob(f"3.{minor}.*/bin/{name}")))):
            if path and subprocess.run([path, "-c", "import ensurepip, venv"], capture_output=True).returncode == 0:
                yield path


def _make(home: Path, base: str | None, minor: int, packages: Sequence[str]) -> None:
    micromamba = shutil.which("micromamba")
    if base is not None:
        create = [base, "-m", "venv", str(home)]
    elif micromamba is not None:
        create = [micromamba, "create", "-y", "-q", "-p", str(home), "-c", "conda-forge", f"python=3.{minor}", "pip"]
    else:
        raise Missing(f"Python 3.{minor} is not installed, and there is no micromamba to get it")
    pip = [str(home / "bin" / "python"), "-m", "pip", "install", "-q", "--disable-pip-version-check", "-r", str(REQUIREMENTS)]
    for command in (create, [*pip, *packages]):
        made = subprocess.run(command, capture_output=True, text=True)
        if made.returncode != 0:
            raise (Missing if command is create else Broken)(f"another version of Python cannot be prepared: {made.stderr.strip()[-500:]}")


if __name__ == "__main__":
    try:
        print(find([int(sys.argv[1].removeprefix("3."))], sys.argv[2:]) if sys.argv[1:] else find())
    except Missing as missing:
        print(missing, file=sys.stderr)
        raise SystemExit(1 if isinstance(missing, Broken) else SKIPPED) from None
