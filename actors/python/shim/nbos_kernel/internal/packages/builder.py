"""Builds the Python that a folder describes, with uv or micromamba: ``builder.py ENVIRONMENT PROJECT OUTCOME [--resolve]``.

The cluster's Python runs this file as the project's user, before a kernel starts and when the project's files have changed. Progress goes
to the standard output, and the result to the file OUTCOME (``project.rs``). A build is a directory in ENVIRONMENT, with:

- ``env``     the project's packages, exactly as its tool makes them;
- ``kernel-…``  the kernel's packages and the shim. They lie outside ``env``, so that ``uv sync`` does not remove them.
"""

from __future__ import annotations

import fcntl
import hashlib
import importlib
import json
import os
import re
import shutil
import subprocess
import sys
import uuid
from collections import deque
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import unquote

from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name

_SHIM = Path(__file__).parents[3]
# The kernel supports these versions of Python 3.
_MINORS = range(10, 16)
_SUPPORTED = f"3.{_MINORS[0]} to 3.{_MINORS[-1]}"
# uv prints these lines when nothing has changed, too.
_ROUTINE = re.compile(r"(Resolved|Audited|Checked) .*in [\d.]+m?s|Using C?Python |warning: No `requires-python`|\s*$")
# The cause of a failure is among a tool's last lines.
_LAST_LINES = 20


class BuildError(Exception):
    """The message is for the project's user."""


class Builder:
    def __init__(self, store: Path, resolves: bool) -> None:
        self._store, self._resolves = store, resolves

    def build(self) -> dict[str, Any]:
        """The working directory is the project. Many conda projects have a ``pyproject.toml`` too, for their own package."""
        conda = next((it for it in map(Path, ("environment.yml", "environment.yaml")) if it.exists()), None)
        if conda is not None and not Path("uv.lock").exists():
            prefix, variables = self._conda(conda)
        elif Path("pyproject.toml").exists():
            prefix = self._uv()
            variables = {"UV_PROJECT_ENVIRONMENT": str(prefix), "PATH": str(prefix / "bin")}
        else:
            raise BuildError(f"there is no pyproject.toml or environment.yml in {Path.cwd()} or above it")
        variables["PATH"] += os.pathsep + os.environ["PATH"]
        return {"interpreter": str(prefix / "bin/python"), "shim": str(_add_kernel(prefix)), "variables": variables}

    def _uv(self) -> Path:
        text = _text(Path("pyproject.toml"))
        if re.search(r"(?m)^\[tool\.poetry\b", text) and not re.search(r"(?m)^\[project\]", text):
            raise BuildError("pyproject.toml has only Poetry's tables, which uv does not read; list the dependencies in [project]")
        version = _version_for_uv()
        prefix = self._store / f"build-{version}" / "env"
        os.environ["UV_PROJECT_ENVIRONMENT"] = str(prefix)
        python = prefix / "bin/python"
        # After `uv python pin` in a cell, uv puts another Python in this place.
        if not python.exists() or not (prefix / f"lib/python3.{version.split('.')[1]}").exists():
            print(f"nbos: building the environment of pyproject.toml, with Python {version}", flush=True)
            python = self._interpreter(version)
        # As with `uv run`, further packages stay: a running kernel may use them.
        _run("uv", "sync", "--inexact", "--python", python, *([] if self._resolves else ["--frozen"]))
        return prefix

    def _interpreter(self, version: str) -> Path:
        if f"{sys.version.split()[0]}.".startswith(f"{version}."):
            return Path(sys.executable).resolve()
        find = ["python", "find", "--system", "--no-project", version]
        with suppress(BuildError):
            return Path(_ask("uv", *find))
        if shutil.which("micromamba") is None:
            _run("uv", "python", "install", "--no-bin", version)
            return Path(_ask("uv", *find))
        prefix = self._store / f"build-{version}" / "python"
        shutil.rmtree(prefix, ignore_errors=True)
        _run("micromamba", "create", "--yes", "--prefix", prefix, "--channel", "conda-forge", f"python={version}")
        return prefix / "bin/python"

    def _conda(self, file: Path) -> tuple[Path, dict[str, str]]:
        """Each lock has a directory of its own, because conda would replace the interpreter below a running kernel."""
        wishes, lock = _wishes(file), _read_lock()
        source = hashlib.sha256(wishes.encode()).hexdigest()
        is_new = lock is None or (self._resolves and lock["source"] != source)
        name = uuid.uuid4().hex[:8] if lock is None or is_new else lock["build"]
        prefix = self._store / f"build-{name}" / "env"
        activated = prefix.with_name("variables.json")
        if not activated.exists():
            print(f"nbos: building the environment of {file}", flush=True)
            shutil.rmtree(prefix.parent, ignore_errors=True)
            prefix.parent.mkdir()
            if lock is None or is_new:
                _resolve(file, prefix)
                _write(Path("environment.lock"), {"source": source, "build": name, **_lock_of(prefix)})
            else:
                _install(lock, wishes, prefix)
            _write(activated, _activate(prefix))
        return prefix, json.loads(activated.read_bytes())


def _version_for_uv() -> str:
    """Every host must choose the same version, whichever Pythons it has."""
    with suppress(FileNotFoundError):
        text = re.sub("#.*", "", _text(Path(".python-version"))).strip()
        pinned = re.match(r"(?:c?python[-@]?)?(3\.(\d+)(?:\.\d+)?)(?![\w.+])", text)
        if pinned is not None and int(pinned[2]) in _MINORS:
            return pinned[1]
        if text:
            raise BuildError(f".python-version asks for {text}, and a kernel needs Python {_SUPPORTED}")
    toml = importlib.import_module("tomllib" if sys.version_info >= (3, 11) else "pip._vendor.tomli")
    try:
        wanted = SpecifierSet(str(toml.loads(_text(Path("pyproject.toml"))).get("project", {}).get("requires-python", "")))
    except ValueError as error:
        raise BuildError(f"pyproject.toml: {error}") from None
    for minor in sorted(_MINORS, key=lambda it: abs(it - sys.version_info[1])):
        fitting = [*wanted.filter(f"3.{minor}.{patch}" for patch in range(100))]
        if minor == sys.version_info[1] and sys.version.split()[0] in fitting:
            return f"3.{minor}"
        if fitting and (minor != sys.version_info[1] or fitting[-1] != f"3.{minor}.99"):
            return fitting[-1].removesuffix(".99")
    raise BuildError(f"pyproject.toml asks for Python {wanted}, and a kernel needs {_SUPPORTED}; name a version in .python-version")


def _text(file: Path) -> str:
    """Editors and PowerShell on Windows begin a file with a mark of its encoding."""
    content = file.read_bytes()
    return content.decode("utf-16" if content[:2] in (b"\xff\xfe", b"\xfe\xff") else "utf-8-sig", "replace")


def _wishes(file: Path) -> str:
    """The text without comments and empty lines, and with the files of pip's ``-r``."""
    text = re.sub(r"(?m)(^|\s)#.*", "", _text(file))
    named = [Path(it) for it in re.findall(r"(?:-r|--requirement)\s+(?:file:)?([^\s'\"]+)", text)]
    lines = "\n".join([text, *(_text(it) for it in named if it.is_file())]).splitlines()
    return "\n".join(line.rstrip() for line in lines if line.strip())


def _read_lock() -> dict[str, Any] | None:
    try:
        lock = json.loads(_text(Path("environment.lock")))
        if lock["build"].isalnum():
            return {key: lock[key] for key in ("source", "build", "conda", "pip", "state")}
    except FileNotFoundError:
        return None
    except (ValueError, LookupError, TypeError, AttributeError):
        pass
    raise BuildError("environment.lock is damaged or was not written by nbos; rename or delete it")


def _resolve(file: Path, prefix: Path) -> None:
    python = f"python>=3.{_MINORS[0]},<3.{_MINORS[-1] + 1}"
    _run("micromamba", "create", "--yes", "--prefix", prefix, python, "pip", "--file", file)


def _lock_of(prefix: Path) -> dict[str, Any]:
    """micromamba lists its own packages. All others have come from the file's section ``pip``."""
    listed = _ask("micromamba", "env", "export", "--prefix", prefix, "--explicit", "--md5").splitlines()
    of_conda = {path for record in prefix.glob("conda-meta/*.json") for path in json.loads(record.read_bytes())["files"]}
    of_conda = {Path(path).parent.name for path in of_conda if ".dist-info/" in path}
    pip = [_requirement(it) for it in sorted(_site(prefix).glob("*.dist-info")) if it.name not in of_conda]
    state = prefix / "conda-meta/state"
    return {"conda": [line for line in listed if "://" in line], "pip": pip, "state": state.read_text() if state.exists() else None}


def _requirement(record: Path) -> str:
    name, _, version = record.stem.partition("-")
    try:
        origin = json.loads((record / "direct_url.json").read_bytes())
    except FileNotFoundError:
        return f"{canonicalize_name(name)}=={version}"
    url = str(origin["url"])
    if "vcs_info" in origin:
        url = f"{origin['vcs_info']['vcs']}+{url}@{origin['vcs_info']['commit_id']}"
    elif url.startswith("file://"):  # a copy of the project is at another path
        url = os.path.join(os.curdir, os.path.relpath(unquote(url.removeprefix("file://"))))
    url += f"#subdirectory={origin['subdirectory']}" if "subdirectory" in origin else ""
    return f"--editable={url}" if origin.get("dir_info", {}).get("editable") else url


def _install(lock: dict[str, Any], wishes: str, prefix: Path) -> None:
    explicit = prefix.with_name("explicit.txt")
    explicit.write_text("\n".join(["@EXPLICIT", *lock["conda"]]))
    _run("micromamba", "create", "--yes", "--prefix", prefix, "--file", explicit)
    if lock["state"] is not None:
        (prefix / "conda-meta/state").write_text(lock["state"])
    if lock["pip"]:
        options = re.findall(r"(?m)^[-\s'\"]*?(--(?:extra-)?index-url|--find-links|--trusted-host|-i|-f)[ =]+([^\s'\"]+)", wishes)
        indexes = [word for option in options for word in option]
        _run("micromamba", "run", "--prefix", prefix, "python", "-m", "pip", "install", "--no-deps", *indexes, *lock["pip"])


def _activate(prefix: Path) -> dict[str, str]:
    """The variables of ``micromamba activate``, with only its additions to ``PATH``."""
    before = {name: os.environ[name] for name in ("HOME", "PATH", "LD_LIBRARY_PATH") if name in os.environ}
    show = "import json, os; print(); print(json.dumps(dict(os.environ)))"
    after = json.loads(_ask("micromamba", "run", "--prefix", prefix, "python", "-c", show, env=before).splitlines()[-1])
    added = [it for it in after["PATH"].split(os.pathsep) if it.startswith(str(prefix))]
    changed = {
        name: value
        for name, value in after.items()
        if before.get(name) != value and name not in ("_", "PWD", "SHLVL", "LC_CTYPE", "LC_ALL")
    }
    return {**changed, "PATH": os.pathsep.join(added)}


def _add_kernel(prefix: Path) -> Path:
    """Gives a copy of the shim, which this Python can compile. The name of the node's directory changes with its content."""
    kernel, python = prefix.with_name(f"kernel-{_SHIM.name}"), prefix / "bin/python"
    if not (kernel / "complete").exists():
        print("nbos: adding the kernel's packages", flush=True)
        shutil.rmtree(kernel, ignore_errors=True)
        wanted = ["--quiet", "--target", str(kernel / "packages"), "--requirement", str(_SHIM / "requirements.txt"), "pip"]
        if shutil.which("uv") is not None:  # the project's own settings of uv must not count here
            _run("uv", "--directory", "/", "pip", "install", "--python", python, *wanted)
        else:
            _run(str(python), "-m", "pip", "install", *wanted)
        shutil.copytree(_SHIM / "nbos_kernel", kernel / "shim/nbos_kernel", ignore=shutil.ignore_patterns("__pycache__"))
        _run(str(python), "-m", "compileall", "-q", str(kernel / "shim"))
        for library in _SHIM.glob("nbos-*.so"):
            shutil.copy(library, kernel / "shim")
        (kernel / "complete").touch()
    # The name sorts first, so that these packages keep their place in sys.path when the project adds paths.
    _write(_site(prefix) / "00-nbos-kernel.pth", str(kernel / "packages"))
    return kernel / "shim"


def _site(prefix: Path) -> Path:
    return next(prefix.glob("lib/python3.*/site-packages")).resolve()


def _write(file: Path, content: object) -> None:
    """Readers see all or nothing. Anything but a text is written as JSON."""
    text = (content if isinstance(content, str) else json.dumps(content, indent=1)) + "\n"
    if not file.exists() or _text(file) != text:
        draft = file.with_name(f".~nbos-{uuid.uuid4().hex}")
        draft.write_text(text, encoding="utf-8")
        draft.replace(file)


def _find(tool: str) -> str:
    if (found := shutil.which(tool)) is None:
        raise BuildError(f"this host has no {tool}; ask your admin to install it")
    return found


def _run(tool: str, *arguments: str | Path) -> None:
    last: deque[str] = deque(maxlen=_LAST_LINES)
    with subprocess.Popen([_find(tool), *arguments], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, errors="replace") as process:
        for line in process.stdout or ():
            if not _ROUTINE.match(line):
                last.append(line)
                print(line, end="", flush=True)
    if process.returncode != 0:
        raise BuildError(f"{tool} says: {''.join(last).strip()}")


def _ask(tool: str, *arguments: str | Path, env: dict[str, str] | None = None) -> str:
    ended = subprocess.run([_find(tool), *arguments], capture_output=True, errors="replace", env=env, check=False)
    if ended.returncode != 0:
        raise BuildError(f"{tool} says: {ended.stderr.strip()}")
    return ended.stdout.strip()


def _tidy(store: Path, kept: str) -> None:
    """Removes the other builds. A kernel holds a lock on its own (``own.py``)."""
    for build in store.glob("build-*"):
        if not Path(kept).is_relative_to(build):
            with suppress(OSError), open(build / "used", "a") as used:
                fcntl.flock(used, fcntl.LOCK_EX | fcntl.LOCK_NB)
                shutil.rmtree(build)


def _show_extensions(prefix: Path, environment: Path) -> None:
    """JupyterLab gets the widgets of a project from the environment that ``%pip`` fills."""
    below = Path("share/jupyter/labextensions")
    for manifest in [*(prefix / below).glob("*/package.json"), *(prefix / below).glob("@*/*/package.json")]:
        shown = environment / manifest.relative_to(prefix)
        if not shown.exists() or shown.read_bytes() != manifest.read_bytes():
            shutil.copytree(manifest.parent, shown.parent, dirs_exist_ok=True)


def main(environment: str, project: str, outcome: str, *options: str) -> None:
    for name in ("PYTHONPATH", "VIRTUAL_ENV", "CONDA_PREFIX", "FORCE_COLOR", "CLICOLOR_FORCE"):
        os.environ.pop(name, None)
    # An admin may have put uv among the cluster's packages.
    os.environ["PATH"] = os.pathsep.join([*os.get_exec_path(), os.path.dirname(sys.executable)])
    store = Path(environment, "project")
    os.makedirs(os.path.dirname(environment), 0o700, exist_ok=True)
    store.mkdir(parents=True, exist_ok=True)
    # A restored cluster builds from the lock, as another host does.
    (store / ".nobackup").touch()
    last, error, python = store / "last.json", None, None
    with open(store / "turn", "a") as turn:
        fcntl.flock(turn, fcntl.LOCK_EX)
        try:
            os.chdir(project)
            python = Builder(store, resolves="--resolve" in options).build()
            _write(last, python)
            _show_extensions(Path(python["interpreter"]).parents[1], Path(environment))
        except (BuildError, OSError) as cause:
            error = f"NB0950: the project's environment cannot be built: {cause}"
            with suppress(OSError, ValueError):
                python = json.loads(last.read_bytes())
                python = python if os.path.exists(python["interpreter"]) else None
        _tidy(store, python["interpreter"] if python else "")
    Path(outcome).write_text(json.dumps({"python": python, "error": error}))


if __name__ == "__main__":
    main(*sys.argv[1:])
