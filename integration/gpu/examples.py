"""examples.py [UUID]: runs the training notebooks of the tests on this GPU, or on the stand-ins, and prints a part of the results.

Each runs in a plain kernel, in one of nbos, and in two of nbos that hand the session over after every cell. A real GPU may add numbers in
another order from run to run, so the largest difference of a loss is told, and not judged.
"""

from __future__ import annotations

import json
import os
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

SHIM = Path(__file__).resolve().parents[2] / "actors" / "python" / "shim"
sys.path[:0] = [str(SHIM), str(SHIM / "tests")]

from bed import LARGE, SHORT, Machine, Notebook, run_example  # noqa: E402


def losses(lines: list[str]) -> list[float]:
    return [loss for line in lines if line.startswith("losses:") for loss in json.loads(line.removeprefix("losses:"))]


def difference(machine: Machine, path: str, *, moves: bool) -> str:
    with tempfile.TemporaryDirectory() as cwd:
        notebook = Notebook(machine, Path(cwd))
        try:
            pairs = zip(losses(run_example(notebook, path, moves=moves)), losses(machine.expected(path, Path(cwd))), strict=True)
            return f"{max(abs(one - other) for one, other in pairs):.2g}"
        except AssertionError as error:
            return "failed: " + " ".join(str(error).split())[:300]
        finally:
            notebook.end()


def row(machine: Machine, path: str) -> str:
    """A notebook may need a library or a download that this machine lacks."""
    with tempfile.TemporaryDirectory() as cwd:
        try:
            machine.expected(path, Path(cwd))
        except AssertionError:
            return f"| `{path}` | not run: it fails in a plain kernel | |"
    return f"| `{path}` | {difference(machine, path, moves=False)} | {difference(machine, path, moves=True)} |"


def main() -> None:
    print("\n## Notebooks\n\nThe largest difference between a loss and that of a plain kernel.\n")
    print("| notebook | undisturbed | with a hand-over after every cell |\n|---|---|---|")
    with tempfile.TemporaryDirectory() as folder, ThreadPoolExecutor(max(1, (os.cpu_count() or 1) // 3)) as pool:
        machine = Machine(Path(folder), 1, *sys.argv[1:2])
        for line in pool.map(lambda path: row(machine, path), (SHORT, *LARGE)):
            print(line, flush=True)


if __name__ == "__main__":
    main()
