"""cloudpickle: its rules for what travels by name, and its table of the classes that travel by value."""

from __future__ import annotations

import functools
import sys
import weakref
from types import FunctionType, ModuleType
from typing import Any

from cloudpickle import cloudpickle

from nbos_kernel.compat.library import Library

LIBRARY = Library(
    "cloudpickle",
    checked={
        "cloudpickle.cloudpickle": """_BUILTIN_TYPE_NAMES _DYNAMIC_CLASS_TRACKER_BY_CLASS _DYNAMIC_CLASS_TRACKER_BY_ID
            _PICKLE_BY_VALUE_MODULES _builtin_type _class_getstate _code_reduce _get_or_create_tracker_id _lookup_class_or_track
            _lookup_module_and_qualname _should_pickle_by_reference Pickler._function_reduce"""
    },
)
LIBRARY.require()


class _Ids:
    """The ids of classes. cloudpickle's own table compares its keys, and the metaclass of sympy's functions compares their content.
    Two of them are then equal while they are still empty, and have another hash once they are filled."""

    def __init__(self) -> None:
        self._entries: dict[int, tuple[weakref.ref[Any], str]] = {}

    def get(self, cls: Any, default: Any = None) -> Any:
        return self[cls] if cls in self else default

    def __contains__(self, cls: Any) -> bool:
        return (entry := self._entries.get(id(cls))) is not None and entry[0]() is cls

    def __getitem__(self, cls: Any) -> str:
        return self._entries[id(cls)][1]

    def __setitem__(self, cls: Any, tracker_id: str) -> None:
        self._entries[id(cls)] = weakref.ref(cls, functools.partial(self._entries.pop, id(cls))), tracker_id


DYNAMIC_CLASS_TRACKER_BY_CLASS = _Ids()
for _cls, _id in list(cloudpickle._DYNAMIC_CLASS_TRACKER_BY_CLASS.items()):
    DYNAMIC_CLASS_TRACKER_BY_CLASS[_cls] = _id
cloudpickle._DYNAMIC_CLASS_TRACKER_BY_CLASS = DYNAMIC_CLASS_TRACKER_BY_CLASS

BUILTIN_TYPE_NAMES = cloudpickle._BUILTIN_TYPE_NAMES
DYNAMIC_CLASS_TRACKER_BY_ID = cloudpickle._DYNAMIC_CLASS_TRACKER_BY_ID
PICKLE_BY_VALUE_MODULES = cloudpickle._PICKLE_BY_VALUE_MODULES
builtin_type = cloudpickle._builtin_type
class_getstate = cloudpickle._class_getstate
code_reduce = cloudpickle._code_reduce
function_reduce = cloudpickle.Pickler._function_reduce
get_or_create_tracker_id = cloudpickle._get_or_create_tracker_id
lookup_class_or_track = cloudpickle._lookup_class_or_track
lookup_module_and_qualname = cloudpickle._lookup_module_and_qualname


# The globals and methods that libraries have set for cells, with their modules. A class or function of such a name travels by value.
MADE_LATE: set[tuple[str, str]] = set()
# The functions that patches have replaced, by module and name. A wrapper often takes that name, under which other processes lack it.
_REPLACED: dict[tuple[str, str], FunctionType] = {}


def note_replaced(original: Any, holder: Any = None, name: Any = None) -> None:
    if issubclass(type(holder), type):
        MADE_LATE.add((str(holder.__module__), f"{holder.__qualname__}.{name}"))
    if type(it := original.__func__ if type(original) in (classmethod, staticmethod) else original) is FunctionType:
        _REPLACED.setdefault((str(it.__module__), it.__qualname__), it)


def is_made_late(obj: Any) -> bool:
    if _REPLACED and type(obj) is FunctionType and _REPLACED.get((str(obj.__module__), obj.__qualname__), obj).__code__ != obj.__code__:
        return True
    if not MADE_LATE or not issubclass(type(obj), (type, FunctionType)):
        return False
    module = str(getattr(obj, "__module__", None))
    return (module, obj.__qualname__.partition(".")[0]) in MADE_LATE or (
        issubclass(type(obj), type) and (module, obj.__qualname__) in MADE_LATE
    )


def should_pickle_by_reference(obj: Any, name: str | None = None) -> bool:
    """A generated function or class may name no module. cloudpickle then asks every module for it, which takes 50 ms."""
    if issubclass(type(obj), (type, FunctionType)) and getattr(obj, "__module__", None) is None:
        first, *rest = (name or obj.__qualname__).split(".")
        if not any(rest or names.get(first) is obj for names in _modules_with(first, len(sys.modules))):
            return False
    return bool(cloudpickle._should_pickle_by_reference(obj, name)) and not is_made_late(obj)


@functools.lru_cache(maxsize=1024)
def _modules_with(name: str, _count: int) -> list[dict[str, Any]]:
    return [vars(it) for home, it in list(sys.modules.items()) if type(it) is ModuleType and home != "__main__" and name in vars(it)]
