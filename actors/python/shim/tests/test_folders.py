"""The folders of the package import each other in one direction only."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path

import nbos_kernel

PACKAGE = Path(nbos_kernel.__path__[0])
# Each may import those before it. Files that lie in no folder: names that users and the node rely on.
ORDER = ("stored", "forks", "compat", "wire", "project", "packages", "objects", "settings", "kinds", "extras", "gpu", "simulated", "analyse", "groups", "encode", "session", "reach", "parts", "detect", "apply", "graph", "audit", "saves", "callbacks", "run", "zygote", "__main__")


def imports(tree: ast.AST) -> Iterator[str]:
    """What a module imports of this package, also inside functions; not what only type checkers read."""
    for node in ast.iter_child_nodes(tree):
        if isinstance(node, ast.If) and isinstance(node.test, ast.Name) and node.test.id == "TYPE_CHECKING":
            continue
        if isinstance(node, ast.ImportFrom) and (node.module or "").split(".")[0] == "nbos_kernel":
            yield from (f"{node.module}.{name.name}" for name in node.names)
        elif isinstance(node, ast.Import):
            yield from (name.name for name in node.names if name.name.startswith("nbos_kernel."))
        yield from imports(node)


def test_folders_import_in_one_direction() -> None:
    wrong = []
    for path in PACKAGE.rglob("*.py"):
        own = path.relative_to(PACKAGE).as_posix().removeprefix("internal/").split("/")[0].removesuffix(".py")
        if own == "__init__":
            continue
        for name in imports(ast.parse(path.read_text())):
            other = name.replace(".internal.", ".").split(".")[1]
            if other in ORDER and ORDER.index(other) > ORDER.index(own):
                wrong.append(f"{path.relative_to(PACKAGE)} imports {name}")
    assert wrong == []


def test_every_folder_has_its_place() -> None:
    found = {path.name.removesuffix(".py") for path in (*PACKAGE.iterdir(), *PACKAGE.glob("internal/*/")) if path.name not in ("__init__.py", "__pycache__", "py.typed", "version.py")}
    assert found == {*ORDER, "internal"}
