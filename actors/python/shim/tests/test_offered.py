"""The names that notebooks are offered change only on purpose. `python tests/test_offered.py > tests/offered.txt` writes the snapshot."""

from __future__ import annotations

import ast
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

TESTS = Path(__file__).resolve().parent
PACKAGE = TESTS.parent / "nbos_kernel"
# The package itself offers its `__all__`.
MODULES = {"simulated": ["Buffer", "train"], "callbacks.lightning": ["SavePoints"], "callbacks.transformers": ["SavePoints"]}
# These members of `Kind` serve only the kinds of the package.
WITHHELD = re.compile(r"Kind\.(is_value|of_libraries|distrusts|sharing|walk|state|reach|__init_subclass__)\b")


def test_the_offered_names_and_signatures_are_those_of_the_snapshot() -> None:
    assert list(offered()) == (TESTS / "offered.txt").read_text().splitlines()


def test_released_modules_stay_and_new_ones_are_internal() -> None:
    found = {path.relative_to(PACKAGE).as_posix() for path in PACKAGE.rglob("*.py")}
    released = set((TESTS / "released_modules.txt").read_text().split())
    moved = [it.removesuffix(".py").replace("/", ".") for it in released - found]
    subprocess.run(
        [sys.executable, "-c", "".join(f"import nbos_kernel.{it}; nbos_kernel.{it}\n" for it in moved)], cwd=TESTS.parent, check=True
    )
    # A file of these folders is found by its place, or is named by notebooks.
    assert {it for it in found - released if not it.startswith(("internal/", "kinds/", "compat/", "extras/", "callbacks/"))} == set()


def test_the_manual_names_only_offered_items() -> None:
    pages = [page for page in (TESTS.parents[3] / "docs").rglob("*.md") if page.parent.name != "internals"]
    named = {name for page in pages for name in re.findall(r"nbos_kernel(?:\.\w+)+", page.read_text())}
    snapshot = "\n".join(offered())
    assert named and {name for name in named if not re.search(rf"{re.escape(name)}\b", snapshot)} == set()


def offered() -> Iterator[str]:
    """The sources are read and not imported, because the callbacks need large libraries."""
    top = statements("__init__")
    homes = {name.name: str(it.module) for it in top if isinstance(it, ast.ImportFrom) for name in it.names}
    (names,) = (it.value for it in top if isinstance(it, ast.Assign) and ast.unparse(it.targets[0]) == "__all__")
    items = [("nbos_kernel", homes[name].removeprefix("nbos_kernel."), name) for name in ast.literal_eval(names)]
    items += [(f"nbos_kernel.{module}", module, name) for module, listed in MODULES.items() for name in listed]
    for path, module, name in items:
        for node in statements(module):
            if getattr(node, "name", None) == name:
                yield from (line for line in signatures(path, node) if not WITHHELD.search(line))


def statements(module: str) -> list[ast.stmt]:
    return ast.parse((PACKAGE / f"{module.replace('.', '/')}.py").read_text()).body


def signatures(path: str, node: ast.stmt) -> Iterator[str]:
    marks = "".join(f" @{ast.unparse(it)}" for it in getattr(node, "decorator_list", ()))
    if isinstance(node, ast.ClassDef):
        yield f"class {path}.{node.name}({', '.join(map(ast.unparse, node.bases))}){marks}"
        for member in node.body:
            yield from signatures(f"{path}.{node.name}", member)
    elif isinstance(node, ast.FunctionDef) and (node.name.endswith("__") or not node.name.startswith("_")):
        yield f"def {path}.{node.name}({ast.unparse(node.args)}) -> {node.returns and ast.unparse(node.returns)}{marks}"
    elif isinstance(node, ast.AnnAssign):
        yield f"{path}.{ast.unparse(node)}"


if __name__ == "__main__":
    print(*offered(), sep="\n")
