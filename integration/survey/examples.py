"""Finds examples. This file also runs by itself in a plain kernel that has imported the library."""

from __future__ import annotations

import ast
import builtins
import doctest
import json
import re
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

# Docstrings use these names without importing them.
CUSTOMARY = {
    "F": "torch.nn.functional",
    "da": "dask.array",
    "jax": "jax",
    "jnp": "jax.numpy",
    "nn": "torch.nn",
    "np": "numpy",
    "nx": "networkx",
    "pa": "pyarrow",
    "pd": "pandas",
    "pl": "polars",
    "plt": "matplotlib.pyplot",
    "sm": "statsmodels.api",
    "tf": "tensorflow",
    "torch": "torch",
    "xr": "xarray",
}
SEEDS = {"random": "random.seed(0)", "numpy": "numpy.random.seed(0)", "torch": "torch.default_generator.manual_seed(0)"}
WORKFLOW = "workflow"
# Figures take most of an example's time, and only their text would be compared.
DRAWS = re.compile(r"\bplt\.|\.plot\b")
# The sandbox has no network and no GPU, so such examples are not tried.
OUTSIDE = re.compile(r"://|\bhub\b|fetch|download|distributed|\bdist\.|rpc|server|client|Entrez|S3File|Gcs|Azure|cuda", re.IGNORECASE)


class Example(NamedTuple):
    name: str
    # The first cell of a docstring's example has the seeds and the imports that the docstring takes for granted.
    cells: list[str]
    # The author expects an exception from the cells at these places.
    raising: list[int]


def workflow(path: Path) -> Example:
    """Each statement is a cell. A call of `print` is two cells, so that both processes show what they have."""
    lines, cells, start = path.read_text().splitlines(), [], 0
    for statement in ast.parse("\n".join(lines)).body:
        code = "\n".join(lines[start : statement.end_lineno]).strip()
        cells += [code] * (2 if code.startswith("print(") else 1)
        start = statement.end_lineno or 0
    return Example(WORKFLOW, cells, [])


def write_all(library: str, path: str) -> None:
    """Writes the examples of the library's loaded modules as JSON. Docstrings with the same statements count once."""
    found: dict[tuple[str, ...], Example] = {}
    for module, name, text in _docstrings(library):
        with suppress(ValueError, SyntaxError):
            parts = [it for it in doctest.DocTestParser().get_examples(text) if ast.parse(it.source).body]
            cells = tuple(it.source.rstrip() for it in parts)
            if any(map(OUTSIDE.search, (module, *cells))) or (library != "matplotlib" and any(map(DRAWS.search, cells))):
                continue
            if cells and cells not in found and not any(it.options.get(doctest.SKIP) for it in parts):
                raising = [place for place, it in enumerate(parts, 1) if it.exc_msg]
                found[cells] = Example(f"{module}.{name}", [_first_cell(library, module, cells), *cells], raising)
    Path(path).write_text(json.dumps(list(found.values())))


def _docstrings(library: str) -> Iterator[tuple[str, str, str]]:
    """Gives the module, name and docstring of each public function, class and member."""
    seen: set[str] = set()
    for module in sorted(name for name in sys.modules if name.partition(".")[0] == library):
        for name, value in sorted(vars(sys.modules[module]).items()):
            # Lazy and deprecated objects can raise anything when they are looked at.
            with suppress(Exception):
                home = getattr(value, "__module__", None) or module
                if name.startswith("_") or not callable(value) or home.partition(".")[0] != library:
                    continue
                members = vars(value).items() if isinstance(value, type) else ()
                for title, it in [(name, value), *((f"{name}.{key}", it) for key, it in members if key[0] != "_" or key[-1] == "_")]:
                    if isinstance(text := it.__doc__, str) and ">>>" in text and text not in seen:
                        seen.add(text)
                        yield home if home in sys.modules else module, title, text


def _first_cell(library: str, module: str, cells: tuple[str, ...]) -> str:
    lines = [f"import {name}; {seed};" for name, seed in SEEDS.items() if name in sys.modules]
    customary = {name: it for name, it in {**CUSTOMARY, library: library}.items() if name != "F" or "torch" in sys.modules}
    bound: set[str] = set()
    imports = []
    for cell in cells:
        nodes = list(ast.walk(ast.parse(cell)))
        bound |= {it.id for it in nodes if isinstance(it, ast.Name) and isinstance(it.ctx, ast.Store)}
        bound |= {it.asname or it.name for it in nodes if isinstance(it, ast.alias)}
        bound |= {it.name for it in nodes if isinstance(it, ast.FunctionDef | ast.ClassDef)}
        for name in sorted({it.id for it in nodes if isinstance(it, ast.Name)} - bound - set(vars(builtins))):
            bound.add(name)
            if name in customary:
                imports.append(f"import {customary[name]} as {name}")
            elif homes := [it for it in (module, library) if name in vars(sys.modules[it])]:
                imports.append(f"from {homes[0]} import {name}")
    return "\n".join(imports + lines)
