"""The same notebooks and command lines through papermill and through `nbos run`. `cli::papermill` starts the cluster.

Every difference that is expected here stands in docs/guide/run.md.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

import nbformat
import pytest
from nbformat.v4 import new_code_cell, new_markdown_cell, new_notebook

KERNELS = {"python": "python3", "bash": "bash", "R": "ir"}
BASH_KERNEL = ["bash_kernel==0.10.0", "filetype==1.2.0"]
AWKWARD = 'it\'s "a" $HOME `id` !x \\ ü€\n\ttwo'


@dataclass
class Result:
    code: int
    stdout: str
    stderr: str
    notebooks: dict[str, Any]


def notebook(*sources: str, language: str = "python", tags: tuple[str, ...] = ()) -> Any:
    """The first source is the cell tagged `parameters`, and the second has `tags`."""
    cells = [new_code_cell(source) for source in sources]
    cells[0].metadata.tags = ["parameters"]
    if tags:
        cells[1].metadata.tags = list(tags)
    kernelspec = {"name": KERNELS[language], "display_name": language, "language": language}
    return new_notebook(cells=[new_markdown_cell("# A"), *cells, new_markdown_cell("End")], metadata={"kernelspec": kernelspec})


def run(program: str, folder: Path, given: Any, *words: str, name: str = "in.ipynb") -> Result:
    folder = folder / program
    folder.mkdir(exist_ok=True)
    nbformat.write(given, folder / "in.ipynb")
    command = [sys.executable, "-m", "papermill"]
    if program == "nbos":
        command = [os.environ["NBOS"], "run", "--state-dir", os.environ["NBOS_STATE"]]
    env = {**os.environ, "REGION": "north", "AWKWARD": AWKWARD, "TZ": "XYZ-9"}
    ran = subprocess.run([*command, name, *words], cwd=folder, env=env, capture_output=True, text=True, timeout=300)
    notebooks = {path.name: nbformat.read(path, 4) for path in folder.glob("*.ipynb") if path.name != "in.ipynb"}
    for written in notebooks.values():
        nbformat.validate(written)
    return Result(ran.returncode, ran.stdout, ran.stderr, notebooks)


def record(metadata: dict[str, Any]) -> dict[str, Any]:
    """papermill's record, with the kinds of the values that change from run to run."""
    kept = dict(metadata.get("papermill", {}))
    for key in ("start_time", "end_time"):
        if kept.get(key):
            kept[key] = datetime.fromisoformat(kept[key]).utcoffset()
    return {key: type(value) if key in ("duration", "version") else value for key, value in kept.items()}


def shown(cell: Any, name: str = "stdout") -> str:
    return "".join(output.text for output in cell.get("outputs", []) if output.get("name") == name)


def essence(written: Any) -> list[Any]:
    cells = [
        {
            "source": cell.source.replace("using papermill", "using nbos"),
            "count": cell.get("execution_count"),
            "stdout": shown(cell),
            "errors": [(output.ename, output.evalue) for output in cell.get("outputs", []) if "ename" in output],
            "metadata": {**cell.metadata, "papermill": record(cell.metadata), "execution": sorted(cell.metadata.get("execution", ()))},
        }
        for cell in written.cells
    ]
    return [repr(sorted(record(written.metadata).items())), sorted(written.metadata), *cells]


def same(folder: Path, given: Any, *words: str, name: str = "in.ipynb") -> Result:
    theirs, ours = (run(program, folder, given, *words, name=name) for program in ("papermill", "nbos"))
    assert (ours.code, sorted(ours.notebooks)) == (theirs.code, sorted(theirs.notebooks)), ours.stderr + theirs.stderr
    for written in theirs.notebooks:
        for our, their in zip(essence(ours.notebooks[written]), essence(theirs.notebooks[written]), strict=True):
            assert our == their
    return ours


def install(name: str, language: str, argv: list[str], env: dict[str, str]) -> None:
    folder = Path(os.environ["JUPYTER_PATH"], "kernels", name)
    folder.mkdir(parents=True)
    spec = {"argv": [*argv, "{connection_file}"], "display_name": name, "language": language, "env": env}
    (folder / "kernel.json").write_text(json.dumps(spec))


def test_a_good_run(tmp_path: Path) -> None:
    code = "import os, time\nprint(n, os.environ['REGION'], os.environ['AWKWARD'], time.tzname[0])"
    ours = same(tmp_path, notebook("n = 1", "", code), "out-{n}.ipynb", "-p", "n", "7", "--log-level", "WARNING")
    assert shown(ours.notebooks["out-7.ipynb"].cells[4]) == f"7 north {AWKWARD} XYZ\n"


@pytest.mark.parametrize(
    ("code", "exit_code"),
    [("1/0", 1), ("%nothing", 1), ("import sys; sys.exit()", 0), ("raise SystemExit(0)", 0), ("import sys; sys.exit(3)", 1)],
)
def test_a_run_that_ends_early(tmp_path: Path, code: str, exit_code: int) -> None:
    assert same(tmp_path, notebook("n = 1", code, "print('never')"), "out.ipynb").code == exit_code


def test_a_failed_result_runs_again(tmp_path: Path) -> None:
    failed = run("nbos", tmp_path, notebook("n = 1", "1/n"), "out.ipynb", "-p", "n", "0").notebooks["out.ipynb"]
    again = same(tmp_path, failed, "out.ipynb", "-p", "n", "2", "--report-mode", "--no-request-save-on-cell-execute")
    assert (again.code, len(failed.cells), len(again.notebooks["out.ipynb"].cells)) == (0, 7, 5)


@pytest.mark.parametrize(
    ("given", "codes"),
    [(notebook("n = 1", "import os; os._exit(1)"), (138, 1)), (notebook("n = 1", "1/0", tags=("raises-exception",)), (1, 0))],
    ids=["dead kernel", "raises-exception"],
)
def test_exit_codes_that_differ_on_purpose(tmp_path: Path, given: Any, codes: tuple[int, int]) -> None:
    assert tuple(run(program, tmp_path, given, "out.ipynb").code for program in ("papermill", "nbos")) == codes


@pytest.mark.parametrize("language", KERNELS)
def test_the_injected_cell(tmp_path: Path, language: str) -> None:
    values = "{a: 1, b: -0.5, c: 1.0e-7, d: true, e: null, f: '', g: 'it''s \"a\" $x \\', h: [1, two words, no], _i: []}"
    nested = ["-p", "j", str(10**30)] + ([] if language == "bash" else ["-y", "k: {x: [1, {y: null}]}"])
    ours = same(tmp_path, notebook("a=0", language=language), "out.ipynb", "--prepare-only", "--inject-paths", "-y", values, *nested)
    assert ours.code == 0


def test_the_language_option(tmp_path: Path) -> None:
    given = notebook("a = 0")
    given.metadata.kernelspec.name = "mine"
    assert same(tmp_path, given, "out.ipynb", "--prepare-only", "-l", "R", "-p", "a", "True").code == 0


@pytest.mark.parametrize(
    "name",
    [
        "{n}_{n:03d}_{m:04}_{n:4}_{n:x>4}_{s:*^7}_{s:.1}_{s:5}_{{n}}",
        "{lr}_{lr:.2f}_{lr:.0e}_{lr:g}_{lr:.1%}_{n:.1f}_{big:g}_{big:.9g}_{tiny}_{tiny:g}_{lr:08.3f}",
        "{yes_}_{none}_{xs}_{xs[1]}_{d[k][0]}_{pm[current_datetime_utc]:%Y}",
        "{s:d}",
    ],
)
def test_the_name_of_the_result(tmp_path: Path, name: str) -> None:
    values = "{n: 7, m: -7, s: ab, lr: 0.0126, big: 12345678.0, tiny: 1.0e-5, yes_: true, none: null, xs: [1, b], d: {k: [3]}, i: in}"
    same(tmp_path, notebook("n = 1"), f"{name}.ipynb", "--prepare-only", "-y", values, name="{i}.ipynb")


def test_names_that_change_from_run_to_run(tmp_path: Path) -> None:
    name = "{pm[run_uuid]} {pm[current_datetime_utc]} {pm[current_datetime_local]}.ipynb"
    for program in ("papermill", "nbos"):
        (written,) = run(program, tmp_path, notebook("n = 1"), name, "--prepare-only").notebooks
        found = re.fullmatch(r"[0-9a-f-]{36} (.*)\+00:00 (.*)\.ipynb", written)
        assert found, written
        utc, local = map(datetime.fromisoformat, found.groups())
        assert round((local - utc).total_seconds() / 3600) == 9


def test_help_for_a_notebook(tmp_path: Path) -> None:
    cell = "# Settings\nn = 1\nrate: float = 0.1  # how fast\nxs = [\n    1,  # first\n    2,\n]  # type: list all of them\n"
    theirs, ours = (run(program, tmp_path, notebook(cell), "--help-notebook").stdout for program in ("papermill", "nbos"))
    assert "how fast" in ours
    assert re.sub(r" +\n", "\n", theirs).endswith(ours)


def test_bash(tmp_path: Path) -> None:
    packages = tmp_path / "packages"
    if subprocess.run([sys.executable, "-m", "pip", "install", "-q", "--no-deps", "--target", str(packages), *BASH_KERNEL]).returncode:
        pytest.skip("bash_kernel cannot be installed")
    install("bash", "bash", [sys.executable, "-m", "bash_kernel", "-f"], {"PYTHONPATH": str(packages), "HOME": str(tmp_path)})
    given = notebook("n=1", 'echo "$n ${xs[1]} $REGION"; printenv AWKWARD | md5sum; history | grep -c "nort[h]" || true', language="bash")
    ours = same(tmp_path, given, "out.ipynb", "-p", "n", "3", "-y", "xs: [a, b c]")
    assert shown(ours.notebooks["out.ipynb"].cells[3]).startswith("3 b c north")


def test_r(tmp_path: Path) -> None:
    program = shutil.which("R")
    if program is None or subprocess.run([program, "-s", "-e", "library(IRkernel)"], capture_output=True).returncode:
        pytest.skip("it needs R with IRkernel")
    install("ir", "R", [program, "--slave", "-e", "IRkernel::main()", "--args"], {"LC_ALL": "C.UTF-8"})
    given = notebook("flag <- FALSE", 'cat(flag, xs[[2]], n.iter, Sys.getenv("AWKWARD"))', language="R")
    ours = same(tmp_path, given, "out.ipynb", "-p", "flag", "True", "-y", "xs: [1, 2]", "-p", "n.iter", "5")
    assert shown(ours.notebooks["out.ipynb"].cells[3]) == f"TRUE 2 5 {AWKWARD}"
    # papermill writes these two as Python does, which R reads otherwise.
    ours = run("nbos", tmp_path, notebook("x = 1", "cat(x, city)", language="R"), "out.ipynb", "-p", "x", "inf", "-p", "city", "Zürich")
    assert shown(ours.notebooks["out.ipynb"].cells[3]) == "Inf Zürich"
