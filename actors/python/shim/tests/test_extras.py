"""Each file of ``extras`` can be deleted: its own objects are pinned then, or its setting stays behind, and all else is as before."""

from __future__ import annotations

import ast
import re
import shutil
import subprocess
import sys
from pathlib import Path

import corpus
import pytest
from test_folders import imports

import nbos_kernel.extras
from nbos_kernel.extras.searches import again

SHIM = Path(__file__).resolve().parents[1]
CASES = Path(__file__).with_name("extras_cases.py")
FILES = sorted(path.stem for path in Path(nbos_kernel.extras.__path__[0]).glob("*.py") if path.stem != "__init__")


def test_every_file_has_its_cases() -> None:
    assert [case.name for case in corpus.read(CASES)] == [name for file in FILES for name in (file, f"{file}_gone")]


def test_no_other_module_names_a_file() -> None:
    package = Path(nbos_kernel.__path__[0])
    others = [path for path in package.rglob("*.py") if path.parent.name != "extras"]
    named = [(path.name, name) for path in others for name in imports(ast.parse(path.read_text())) if name.startswith("nbos_kernel.extras.")]
    assert named == []


def test_half_done_searches_of_earlier_versions_go_on() -> None:
    pattern, text = re.compile("b*"), "\u20acbxbb"
    stored = [(2, 0), (4, 0), (4, 1), (10, 0), (10, 1), (None, 0)]  # in bytes, after so many matches
    for matches, place in enumerate(stored):
        search = pattern.scanner(text, 1, 5)  # type: ignore[attr-defined]
        for _ in range(matches):
            search.search()
        found = again(pattern, text, 1, 5, "search", place)
        assert [it.span() for it in iter(found.search, None)] == [it.span() for it in iter(search.search, None)], place


@pytest.mark.parametrize("gone", [None, *FILES])
@pytest.mark.heavy
def test_without_a_file_only_its_own_cases_change(gone: str | None, tmp_path: Path) -> None:
    shim = tmp_path / "a" / "b" / "shim"  # as deep as the runner of the corpus expects to lie
    shutil.copytree(SHIM, shim, ignore=shutil.ignore_patterns("__pycache__"))
    (shim.parent / "scanner").symlink_to(SHIM.parent / "scanner")
    if gone is not None:
        (shim / "nbos_kernel" / "extras" / f"{gone}.py").unlink()
    wanted = [f"{file}_gone" if file == gone else file for file in FILES]
    text = CASES.read_text().split("# %% case: ")
    chosen = [part for part in text[1:] if part.partition("\n")[0] in wanted]
    cases = tmp_path / "chosen.py"
    cases.write_text("".join(f"# %% case: {part}" for part in chosen))
    command = [sys.executable, "-m", "corpus", str(cases), "--way", "standby", "--no-audit"]
    done = subprocess.run(command, cwd=shim / "tests", capture_output=True, text=True, timeout=300, check=False)
    assert done.stdout.endswith(f"{len(FILES)} passed, 0 failed\n"), done.stdout + done.stderr
