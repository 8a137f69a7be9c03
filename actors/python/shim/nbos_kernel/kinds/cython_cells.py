"""``%%cython``: the compiled module of a cell travels as its file, so another host needs neither the cache nor a compiler.

Loading a module runs its statements again, and its variables of C cannot be read. So only a module of definitions and constants travels.
"""

from __future__ import annotations

import functools
import os
import pickle
import sys
import uuid
from collections.abc import Iterator
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path
from typing import TYPE_CHECKING, Any

from IPython.paths import get_ipython_cache_dir

from nbos_kernel.internal.kinds.attributes import OLDER_NODES
from nbos_kernel.objects.kind import Kind
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.settings.setting import Setting

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

_MAGIC = "Cython.Build.IpythonMagic"
_FUNCTIONS = ("DefNode", "CFuncDefNode")
# These nodes of Cython's parser declare something, whatever is below them.
_DECLARING = ("CDefExternNode", "CStructOrUnionDefNode", "CTypeDefNode", "FusedTypeNode", "ImportNode", "DecoratorNode")
# Outside functions, these make an object that can change, or do something.
_ACTING = "SimpleCallNode GeneralCallNode ListNode DictNode SetNode ComprehensionNode GeneratorExpressionNode PrintStatNode".split()

# By a module's name: the name and the content of its file, or the reason why it stays.
_MODULES: dict[str, tuple[str, bytes] | str] = {}


class Function(Kind):
    types = ("*.cython_function_or_method", "*.fused_cython_function")
    exact = True

    def reduce(self, pickler: StatePickler, function: Any) -> Any:
        found = _of_cell(function.__module__)
        if found is not None and Context.has_older_nodes:
            found = OLDER_NODES
        return pickler.pin(function, found) if isinstance(found, str) else pickler.singleton(function) or pickler.ordinary(function)


class CythonCells(Setting):
    """Variables name these modules, so they are loaded first."""

    key, rank = "@Cython", 3
    _count = 0

    def read(self) -> Any:
        if _MAGIC in sys.modules and self._count != len(sys.modules):
            for name in list(sys.modules):
                _of_cell(name)
            self._count = len(sys.modules)
        return [(name, *_buffer(it)) for name, it in _MODULES.items() if not isinstance(it, str)] or None

    def write(self, value: Any) -> None:
        from Cython.Build.Inline import load_dynamic

        for name, file, content in value:
            if name not in sys.modules and file == name + EXTENSION_SUFFIXES[0]:  # else it is for another Python or processor
                path = Path(get_ipython_cache_dir(), "cython", file)
                path.parent.mkdir(parents=True, exist_ok=True)
                part = path.with_name(uuid.uuid4().hex)  # other processes may have the file mapped
                part.write_bytes(content)
                sys.modules[name] = load_dynamic(name, str(part.replace(path)))
            _MODULES.setdefault(name, (file, bytes(content)))


@functools.cache
def _buffer(module: tuple[str, bytes]) -> tuple[str, pickle.PickleBuffer]:
    """A buffer is sent once, and equals only itself."""
    return module[0], pickle.PickleBuffer(module[1])


def _of_cell(name: str) -> tuple[str, bytes] | str | None:
    """None for a module that no cell has compiled."""
    if _MAGIC in sys.modules and name not in _MODULES and type(module := sys.modules.get(name)) is type(sys):
        file = str(vars(module).get("__file__"))
        if file.endswith(f"/cython/{name}{EXTENSION_SUFFIXES[0]}") and file.startswith(get_ipython_cache_dir()):
            try:
                _MODULES[name] = _why_it_stays(Path(file).with_name(name + ".pyx")) or (os.path.basename(file), Path(file).read_bytes())
            except Exception as error:  # noqa: BLE001 - the parser of Cython, or a cache that was emptied
                _MODULES[name] = f"its %%cython cell cannot be read: {error}"
    return _MODULES.get(name)


def _why_it_stays(source: Path) -> str | None:
    from Cython.Compiler.TreeFragment import parse_from_strings

    if any(b"-march=native" in it.read_bytes() for it in source.parent.glob(source.stem + ".c*")):
        return "it is compiled for this host's processor"
    line = next(_lines_with_state(parse_from_strings(source.stem, source.read_text("utf-8")), "ModuleNode"), None)
    return None if line is None else f"line {line + 1} of its %%cython cell keeps state or runs code"


def _lines_with_state(node: Any, scope: str) -> Iterator[int]:
    sort = type(node).__name__
    if sort in _DECLARING or getattr(getattr(node, "function", None), "attribute", None) == "import_array":
        return
    if sort == "GlobalNode" or scope not in _FUNCTIONS and sort in _ACTING:
        yield node.pos[1]
    if sort == "CVarDefNode" and scope == "ModuleNode":
        # Only a number needs `global` to be changed.
        base = getattr(node.base_type, "base_type", node.base_type)
        if not getattr(base, "is_basic_c_type", False) or any(type(it).__name__ != "CNameDeclaratorNode" for it in node.declarators):
            yield node.pos[1]
    is_class = sort in ("CClassDefNode", "PyClassDefNode")
    for name in ("body",) if is_class else node.child_attrs:
        below = getattr(node, name, None)
        is_inside = name == "body" and scope not in _FUNCTIONS and (is_class or sort in _FUNCTIONS)
        for it in below if isinstance(below, list) else [below]:
            if hasattr(it, "child_attrs") and name not in ("base_type", "annotation"):
                yield from _lines_with_state(it, sort if is_inside else scope)
