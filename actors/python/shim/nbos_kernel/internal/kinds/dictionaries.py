"""After ``settings = vars(model)``, both have one dictionary. Most pickle hooks copy it, so a load joins the two again at its end."""

from __future__ import annotations

import ctypes
import inspect
from collections.abc import Container
from contextlib import suppress
from types import FunctionType, ModuleType
from typing import TYPE_CHECKING, Any

from nbos_kernel.internal.objects import by_class, scanner
from nbos_kernel.kinds import instances, pickle_hooks
from nbos_kernel.objects.classify import ATOMS, covers_attributes
from nbos_kernel.objects.pins import BOOK
from nbos_kernel.objects.rebuild import Context

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

# The pickle of the pairs follows these bytes.
MARK = b"\1\0\0\0"
_set = ctypes.PYFUNCTYPE(ctypes.c_int, ctypes.py_object, ctypes.py_object, ctypes.c_void_p)(("PyObject_GenericSetDict", ctypes.pythonapi))


@by_class.cached
def can_be_set(cls: Any) -> bool:
    return bool(cls.__dictoffset__) and not issubclass(cls, (type, ModuleType, FunctionType)) and not covers_attributes(cls)


def write_pairs(pickler: StatePickler, imports: Container[int] = ()) -> None:
    if pairs := _pairs_of(pickler, imports):
        pickler.sink.write(MARK)
        pickler.dump(pairs)


def _pairs_of(pickler: StatePickler, imports: Container[int]) -> list[tuple[Any, Any]]:
    """The objects of a finished pickle whose dictionaries are in there too."""
    if not pickler.lenders or Context.has_older_nodes:
        return []
    memo, pinned = pickler.memo.copy(), BOOK.owned_ids()
    copied = [it for key, it in pickler.lenders.items() if key in memo and key not in pinned and pickler.singleton(it) is None]
    pairs = [(it, own) for it in copied if (own := _own(it)) is not None]
    return [(it, own) for it, own in pairs if id(own) in memo or id(own) in imports or (pickler.heap and scanner.met(id(own)) is not None)]


def _own(obj: Any) -> dict[str, Any] | None:
    """A proxy shows the dictionary of its target."""
    shown = instances.attributes_of(obj)
    return shown if type(shown) is dict and shown is instances.real_attributes(ctypes.py_object(obj), None) else None


def _repeats_its_class(obj: Any, name: Any, value: Any) -> bool:
    default = inspect.getattr_static(type(obj), str(name), ...)
    return type(value) in ATOMS and type(default) is type(value) and bool(default == value)


def join(obj: Any, table: Any) -> None:
    """The values that its hook has made count. The object keeps a dictionary that the hook has given to others."""
    cls: Any = type(obj)
    if type(table) is not dict or not can_be_set(cls) or instances.shares_attributes(obj):
        return
    if (own := _own(obj)) is not None:
        for name in [it for it in table if it not in own and type(it) is str and pickle_hooks.is_derived(it)]:
            del table[name]
        table.update({name: it for name, it in own.items() if name in table or not _repeats_its_class(obj, name, it)})
        with suppress(AttributeError, TypeError):  # the attribute is read-only in `SimpleNamespace`
            return object.__setattr__(obj, "__dict__", table)
        _set(ctypes.py_object(obj), table, None)
