"""A decorator may *cover* a library's class with a function or an object, as one for singletons does.

The class still travels by its name. A copy would not be the class that the library's code knows.
"""

from __future__ import annotations

import functools
import gc
import importlib
import itertools
import re
import sys
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any

from nbos_kernel.compat import cloudpickle
from nbos_kernel.internal.objects.by_class import module_name
from nbos_kernel.objects.originals import ORIGINALS
from nbos_kernel.stored import stored

# The search behind a name ends after so many objects.
_MOST = 100


def is_covered(cls: type) -> bool:
    """Only a class statement outside functions makes the class in every process."""
    module, name = module_name(cls), cls.__qualname__
    if type(module) is not str or module == "__main__" or module in cloudpickle.PICKLE_BY_VALUE_MODULES:
        return False
    names = parts_of(sys.modules.get(module))
    if name not in names or names[name] is cls or ORIGINALS.known(module, name) or _behind(names[name], module, name) is not cls:
        return False
    from nbos_kernel.objects.rebuild import Context  # that module imports this one

    return not Context.has_older_nodes and name in _defined_in(str(names.get("__file__")))


@stored("rebuild.covered_class")
def find(module: str, name: str) -> type:
    if (found := _behind(getattr(importlib.import_module(module), name), module, name)) is None:
        raise LookupError(f"{module}.{name} has no class of that name here")
    return found


def _behind(cover: Any, module: str, name: str) -> type | None:
    """The census does not follow special attributes, so it would miss the changes of a class that lies only there."""
    work = [cover]
    for it in itertools.islice(work, _MOST):
        if not issubclass(type(it), (type, ModuleType)):
            work += [part for key, part in list(parts_of(it).items()) if callable(part) and str(key)[:2] != "__"]
        elif issubclass(type(it), type) and it.__qualname__ == name and module_name(it) == module:
            return it
    return None


@functools.lru_cache(maxsize=256)
def _defined_in(file: str) -> frozenset[str]:
    with suppress(OSError):
        return frozenset(re.findall(r"^class (\w+)", Path(file).read_text(errors="replace"), re.MULTILINE))
    return frozenset()


def parts_of(holder: Any) -> Mapping[str, Any]:
    """The attributes, or the variables of a closure. No code of the library runs, unless its class computes `__dict__`."""
    cls = type(holder)
    if cls is FunctionType:
        return {name: it for name, cell in zip(holder.__code__.co_freevars, holder.__closure__ or ()) for it in gc.get_referents(cell)}
    if cls is property:
        return {"fget": holder.fget, "fset": holder.fset}
    if cls is classmethod or cls is staticmethod:
        return {"__func__": holder.__func__}
    with suppress(Exception):
        if isinstance(found := object.__getattribute__(holder, "__dict__"), Mapping):
            return found
    return {}
