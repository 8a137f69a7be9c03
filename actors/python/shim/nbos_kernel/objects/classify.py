"""Which classes are the notebook's own, which values cannot change, and other questions about classes."""

from __future__ import annotations

import builtins
import functools
import gc
import importlib
import importlib.machinery
import math
import re
import sys
import types
import zoneinfo
from collections.abc import Iterator
from typing import Any

from nbos_kernel.compat import c_types, cloudpickle
from nbos_kernel.internal.objects import by_class, covered, exports
from nbos_kernel.internal.objects.by_class import module_name
from nbos_kernel.objects.originals import ORIGINALS

# Attributes of these names can be computed again, and may be wrong in another process.
is_derived = functools.lru_cache(maxsize=4096)(re.compile(r"cache|memo(?!ry)|hash|(?<![a-z])r?lock|mutex", re.IGNORECASE).search)
# Immutable and without children: never a reason to join two variables.
ATOMS = frozenset(
    {
        int,
        float,
        bool,
        str,
        bytes,
        complex,
        type(None),
        type(...),
        type(NotImplemented),
        range,
        types.CodeType,
        types.WrapperDescriptorType,
        types.MethodDescriptorType,
        types.ClassMethodDescriptorType,
        re.Pattern,
        zoneinfo.ZoneInfo,
    }
)
# The `frozendict` of Python 3.15 is no `dict`, but has the same views and iterators. Before, this class has no instances.
FROZEN_DICT: Any = getattr(builtins, "frozendict", None) or type("frozendict", (), {})
# Below this size two copies of an immutable value cost nothing; above, aliases share one.
SHARED_BYTES = 256
_HIDING = (importlib.machinery.ExtensionFileLoader, importlib.machinery.BuiltinImporter)
HEAP_TYPE = 1 << 9  # Py_TPFLAGS_HEAPTYPE: a class made at run time
_IMMUTABLE_TYPE = 1 << 8  # Py_TPFLAGS_IMMUTABLETYPE: only compiled classes have it
CLASS_NOISE = frozenset("__dict__ __weakref__ _abc_impl __module__ __qualname__ __doc__ __slotnames__".split())


def is_a(obj: Any, *classes: type) -> bool:
    """As ``isinstance``, but without asking the object for its ``__class__``: a property of the notebook would run, and a
    lazy proxy would load what it stands for."""
    return issubclass(type(obj), classes)


def all_classes() -> Iterator[type]:
    found: list[Any] = [object]
    for cls in found:
        yield cls
        found += [it for it in type.__subclasses__(cls) if type.__getattribute__(it, "__base__") is cls]


def referents(obj: Any) -> list[Any]:
    """As ``gc.get_referents``, but safe to iterate. Compiled code, such as `zip_longest` or the parser of XML, leaves null pointers in its
    private tuples and lists. Their items take their place here."""
    found = gc.get_referents(obj)
    for base in type(obj).__mro__[:-1]:
        if base.__flags__ & _IMMUTABLE_TYPE and getattr(base, "__module__", "") not in ("builtins", "collections"):
            return [part for it in found for part in (gc.get_referents(it) if _has_holes(it) else (it,))]
    return found


def _has_holes(it: Any) -> bool:
    return (type(it) is tuple or type(it) is list) and len(gc.get_referents(it)) < len(it)


@by_class.cached
def covers_attributes(cls: Any) -> bool:
    """Whether ``__dict__`` is a member of the class, and so does not give the attributes. A library's proxy stands for another object."""
    definer = next((base for base in cls.__mro__ if "__dict__" in vars(base)), object)
    is_proxy = not is_notebook_class(definer) and any("__class__" in vars(base) for base in cls.__mro__[:-1])
    return own_dict_member(definer) is not None and not is_proxy


def own_dict_member(cls: type) -> Any:
    """The property, method or table that the class's author has named ``__dict__``."""
    return found if is_a(found := vars(cls).get("__dict__"), property, types.FunctionType, dict) else None


def defines(cls: type, name: str) -> bool:
    """As ``hasattr`` of a class, but without asking its metaclass, which may make up an answer."""
    for base in cls.__mro__:  # a generator would take twice as long, for each object of a pickle
        if name in vars(base):
            return True
    return False


@by_class.cached
def speaks_at_its_end(cls: type) -> bool:
    """Whether Python code of a library runs when an instance is let go. Widgets and their comms are silenced in ``comms``."""
    bases = {f"{module_name(base)}.{base.__qualname__}" for base in cls.__mro__}
    return defines(cls, "__del__") and bases.isdisjoint(("comm.base_comm.BaseComm", "ipywidgets.widgets.widget.Widget"))


@functools.lru_cache(maxsize=1024)
def _loaded(name: str) -> None:
    """Libraries name modules as the home of their classes that they load only when they are asked for (numpy.rec)."""
    if name.partition(".")[0] in sys.modules:
        try:
            importlib.import_module(name)
        except Exception:  # noqa: BLE001, S110 - no such module: the class is made at run time
            pass


def _home(name: str) -> types.ModuleType | None:
    if name not in sys.modules and "." in name and name.partition(".")[0] not in cloudpickle.PICKLE_BY_VALUE_MODULES:
        _loaded(name)  # a module of the notebook's own comes with its content, and does not run again
    return sys.modules.get(name)


# By identity, the classes that tensors have while there is no lease, each with the class that it stands for.
STANDS_FOR: dict[int, type] = {}


def real_class(cls: type) -> type:
    return STANDS_FOR.get(id(cls), cls)


def is_notebook_class(cls: type) -> bool:
    """True for a class that no module can give: it travels by value, under its tracker id."""
    if not cls.__flags__ & HEAP_TYPE or id(cls) in STANDS_FOR or cls in cloudpickle.BUILTIN_TYPE_NAMES or id(cls) in ORIGINALS.names:
        return False
    if cls.__flags__ & _IMMUTABLE_TYPE:
        return False  # a compiled class may name no module, as the functions of Cython 3.1 do
    home = _home(module_name(cls)) if isinstance(module_name(cls), str) else None
    if c_types.recipe(cls) is not None:
        return False
    if module_name(cls) == "torch.nn.utils.parametrize":
        return False  # made for one module each; the module is made again with it
    loader = getattr(getattr(home, "__spec__", None), "loader", None)
    if module_name(cls) != "__main__" and (isinstance(loader, _HIDING) or loader in _HIDING):
        return False  # made by C code, under a name its module does not show
    try:
        if cloudpickle.should_pickle_by_reference(cls):
            return False
    except Exception:  # noqa: BLE001 - a metaclass may refuse anything
        return not _is_made_by_compiled_code(cls)
    if _is_made_by_compiled_code(cls) or module_name(cls) != "__main__" and any(map(_is_hidden_and_compiled, cls.__bases__)):
        return False
    if module_name(cls) in cloudpickle.PICKLE_BY_VALUE_MODULES or cloudpickle.is_made_late(cls):
        return True
    if exports.find(cls, module_name(cls)) is not None or covered.is_covered(cls):
        return False
    # A library may show it under another name than its own.
    return module_name(cls) == "__main__" or not any(value is cls for value in list(getattr(home, "__dict__", {}).values()))


def _is_made_by_compiled_code(cls: type) -> bool:
    """Its module may have no file, as that of SWIG's pointers. A class statement never gives a class compiled methods of its own."""
    methods = types.WrapperDescriptorType, types.MethodDescriptorType
    return any(type(it) in methods and it.__objclass__ is cls for it in list(vars(cls).values()))


def _is_hidden_and_compiled(base: type) -> bool:
    """No other process can derive a class from such a one, as from the base of decimal's table of traps."""
    if not base.__flags__ & _IMMUTABLE_TYPE or base in cloudpickle.BUILTIN_TYPE_NAMES:
        return False
    return cloudpickle.lookup_module_and_qualname(base, name=base.__qualname__) is None and exports.find(base, module_name(base)) is None


def is_loose(names: dict[str, Any]) -> bool:
    """Whether a function's globals are no module's: made by ``exec`` in a dictionary, or by ``%run``."""
    return getattr(sys.modules.get(names.get("__name__", "")), "__dict__", None) is not names


def nans() -> dict[str, float]:
    """Not-a-number is found in a list or a dictionary only as the very same object; libraries have one each."""
    numpy = sys.modules.get("numpy")
    return {"math.nan": math.nan} | ({"numpy.nan": numpy.nan} if hasattr(numpy, "nan") else {})  # type: ignore[union-attr]


def allows_weak_references(cls: type) -> bool:
    """Some versions of torch, such as 2.11, leave weak references dangling at the end of a stream or an event of CUDA."""
    return bool(cls.__weakrefoffset__) and not any(module_name(it) == "torch" and it.__name__ in ("Event", "Stream") for it in cls.__mro__)
