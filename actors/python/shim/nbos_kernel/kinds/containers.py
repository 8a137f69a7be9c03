"""Views, iterators and proxies of the builtin containers, and memory views."""

from __future__ import annotations

import array
import collections
import ctypes
import gc
import itertools
import sys
import types
import weakref
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from nbos_kernel.internal.objects.by_class import module_name
from nbos_kernel.internal.objects.positions import iterator_at
from nbos_kernel.objects.classify import FROZEN_DICT, all_classes
from nbos_kernel.objects.digests import hash_of
from nbos_kernel.objects.kind import Found, Kind
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

# A class stands here under the identity of its ``__dict__``, which lives as long as the class.
_CLASSES = weakref.WeakValueDictionary[int, type]()

_ORDERED: Any = collections.OrderedDict()
_PLAIN: dict[Any, Any] = {}
_VIEWS = (_PLAIN.keys(), _PLAIN.values(), _PLAIN.items())
_SEQUENCES = list, tuple, collections.deque
_STARTS = {type(start(cls())): start for cls in _SEQUENCES for name, start in vars(cls).items() if name in ("__iter__", "__reversed__")}


class DictView(Kind):
    types = tuple(map(type, (*_VIEWS, _ORDERED.keys(), _ORDERED.values(), _ORDERED.items())))
    exact = True

    def reduce(self, pickler: StatePickler, view: Any) -> Any:
        owner = _table_of(view)
        if owner is None:
            return pickler.ordinary(view)
        # A subclass may have its own method of that name.
        base, _, kind = type(view).__name__.partition("_")
        return getattr(_base_of(owner) if base == "dict" else collections.OrderedDict, kind), (owner,)

    def digest(self, view: Any) -> Found:
        owner = _table_of(view)
        return f"{type(view).__name__} {len(view)}", [("<mapping>", dict(view.mapping) if owner is None else owner)]


class DictIterator(Kind):
    types = tuple(type(made) for view in _VIEWS for made in (iter(view), reversed(view)))
    exact = True

    def reduce(self, pickler: StatePickler, iterator: Any) -> Any:
        """A live view: it fails when the dict grows, and sees values that change."""
        owner = _table_of(iterator)
        if owner is None:
            return iter, ((),)
        name = type(iterator).__name__.rpartition("_")[2]
        kind = {"key": "keys", "value": "values", "item": "items"}[name.removeprefix("reverse").removesuffix("iterator")]
        left = iterator.__length_hint__()
        if not left and _is_outdated(iterator):
            return pickler.pin(iterator, "its dict was changed while it was used")
        return _over_table(_base_of(owner), owner, kind, len(owner) - left, name.startswith("reverse"))


def _table_of(it: Any) -> Any:
    return next((part for part in gc.get_referents(it) if isinstance(part, (dict, FROZEN_DICT))), None)


def _base_of(table: Any) -> type:
    return dict if isinstance(table, dict) else FROZEN_DICT


def _over_table(base: type, owner: Any, kind: str, steps: int, backwards: bool) -> Any:
    if Context.has_older_nodes:
        return dict_iterator, (owner, kind, steps, backwards)
    return iterator_at, (reversed if backwards else iter, getattr(base, kind)(owner), steps)


def _is_outdated(iterator: Any) -> bool:
    """An iterator that has just given its last item has nothing left either. The hook tries a copy."""
    try:
        iterator.__reduce__()
    except RuntimeError:
        return True
    return False


class KeyIterator(Kind):
    types = (type(iter(_PLAIN)),)
    exact = True

    def digest(self, iterator: Any) -> Found:
        return type(iterator).__name__, []


class OrderedIterator(Kind):
    types = (type(iter(_ORDERED)),)
    exact = True

    def reduce(self, pickler: StatePickler, iterator: Any) -> Any:
        """One class for keys, values and items, both ways: told apart by the key that is next, and by what is left."""
        shown = gc.get_referents(iterator)
        left = iterator.__reduce__()[1][0]
        if not shown or not left:
            return iter, ((),)
        owner, keys, steps = shown[0], list(collections.OrderedDict.keys(shown[0])), len(shown[0]) - len(left)
        for backwards, place in ((False, steps), (True, len(left) - 1)):
            for kind in ("keys", "values", "items") if any(it is keys[place] for it in shown[1:]) else ():
                view = getattr(collections.OrderedDict, kind)(owner)
                if _same_items(left, list(reversed(view) if backwards else view)[steps:]):
                    return _over_table(collections.OrderedDict, owner, kind, steps, backwards)
        return iter, (left,)

    def digest(self, iterator: Any) -> Found:
        return left_of(iterator)


def _same_items(some: list[Any], others: list[Any]) -> bool:
    """Pairs of key and value are made anew each time."""
    return len(some) == len(others) and all(
        a is b or type(a) is type(b) is tuple and len(a) == len(b) == 2 and a[0] is b[0] and a[1] is b[1] for a, b in zip(some, others)
    )


class SequenceIterator(Kind):
    types = tuple(_STARTS)
    exact = True

    def reduce(self, pickler: StatePickler, iterator: Any) -> Any:
        reduced = iterator.__reduce__()
        # The iterator of a list forgets the list and its position at its end.
        given = *reduced[1], *reduced[2:]
        is_usual = len(given) < 2 or Context.has_older_nodes
        return pickler.singleton(iterator) or (reduced if is_usual else (iterator_at, (_STARTS[type(iterator)], *given)))


class MappingProxy(Kind):
    types = (types.MappingProxyType,)
    exact = True

    def children(self, proxy: Any) -> Iterable[Any]:
        cls = _class_behind(proxy)
        return [cls] if cls is not None else gc.get_referents(proxy)

    def reduce(self, pickler: StatePickler, proxy: Any) -> Any:
        cls = _class_behind(proxy)
        return (class_dict, (cls,)) if cls is not None else (types.MappingProxyType, (gc.get_referents(proxy)[0],))


def _class_behind(proxy: Any) -> Any:
    """The class whose ``__dict__`` this is."""
    names = gc.get_referents(proxy)[0]
    if type(names) is not dict or "__module__" not in names:
        return None
    if (known := _CLASSES.get(id(names))) is not None:
        return known
    # Most classes have a descriptor that names them. The search of all classes is for the others.
    near = (it.__objclass__ for it in list(names.values()) if type(it) in (types.GetSetDescriptorType, types.MemberDescriptorType))
    for cls in itertools.chain(near, all_classes()):
        if gc.get_referents(type.__getattribute__(cls, "__dict__"))[0] is names:
            return _CLASSES.setdefault(id(names), cls)
    return None


class LeftOver(Kind):
    types = tuple(map(type, (iter(set[Any]()), iter(list[Any]()))))

    def digest(self, iterator: Any) -> Found:
        return left_of(iterator)


def left_of(iterator: Any) -> Found:
    """For the audit. The order of a set is each process's own: what an iterator over one has still to give is a list elsewhere."""
    reduced = iterator.__reduce__()
    left, at = reduced[1][0], reduced[2] if len(reduced) > 2 else 0
    return ("iterator at its end", []) if at >= len(left) else (f"iterator at {at}", [("<list>", left)])


class Memory(Kind):
    types = (memoryview,)
    exact = True

    def children(self, memory: memoryview) -> Iterable[Any]:
        try:
            return (memory.obj,)
        except ValueError:
            return ()

    def reduce(self, pickler: StatePickler, memory: memoryview) -> Any:
        try:
            owner: Any = memory.obj
        except ValueError:
            return released_memory, ()
        if module_name(type(owner)) == "mmap":
            return pickler.pin(memory, "it lies in mapped memory")
        numpy = sys.modules.get("numpy")
        if numpy is not None and type(owner) is numpy.ndarray and memory.shape == owner.shape and memory.nbytes == owner.nbytes:
            return memory_of, (owner, bool(memory.readonly), memory.format)
        is_contiguous_array = numpy is not None and type(owner) is numpy.ndarray and owner.flags.c_contiguous
        if memory.c_contiguous and (type(owner) in (bytes, bytearray, array.array) or is_contiguous_array):
            offset = _address(memory) - _address(owner) if memory.nbytes else 0
            shape = (memory.shape,) if memory.ndim > 1 else ()
            return memory_in, (owner, offset, memory.nbytes, memory.format, bool(memory.readonly), *shape)
        if numpy is None:
            return pickler.pin(memory, "it views memory in a way that only numpy can describe")
        found = numpy.asarray(memory)
        return memory_of, (found, bool(memory.readonly), memory.format)

    def digest(self, memory: memoryview) -> Found:
        try:
            content = hash_of(memory.tobytes())
        except ValueError:
            return "released memory", []
        return f"memory {memory.format} {memory.shape} {memory.strides} {memory.readonly} {content}", [(".obj", memory.obj)]


class _Buffer(ctypes.Structure):
    """``Py_buffer`` of the C API, which tells where memory lies."""

    _fields_ = (
        ("buf", ctypes.c_void_p),
        ("obj", ctypes.c_void_p),
        ("len", ctypes.c_ssize_t),
        ("itemsize", ctypes.c_ssize_t),
        ("readonly", ctypes.c_int),
        ("ndim", ctypes.c_int),
        ("format", ctypes.c_void_p),
        ("shape", ctypes.c_void_p),
        ("strides", ctypes.c_void_p),
        ("suboffsets", ctypes.c_void_p),
        ("internal", ctypes.c_void_p),
    )


def _address(owner: Any) -> int:
    """Of the first byte of a contiguous buffer."""
    found = _Buffer()
    ctypes.pythonapi.PyObject_GetBuffer(ctypes.py_object(owner), ctypes.byref(found), 0)
    try:
        return int(found.buf or 0)
    finally:
        ctypes.pythonapi.PyBuffer_Release(ctypes.byref(found))


class Bytes(Kind):
    types = (bytearray,)
    exact = True

    def digest(self, content: Any) -> Found:
        return "bytearray " + hash_of(content), []


class Slice(Kind):
    types = (slice,)
    is_value = True

    def digest(self, part: Any) -> Found:
        return "slice", [(".start", part.start), (".stop", part.stop), (".step", part.step)]


class CythonMemory(Kind):
    types = ("*._memoryviewslice",)
    exact = True

    def reduce(self, pickler: StatePickler, memory: Any) -> Any:
        """What Cython code holds arrays by; every compiled module has a class of its own for it."""
        return same, (sys.modules["numpy"].array(memory),)


# What payloads call.


@stored("arrays.same")
def same(array: Any) -> Any:
    return array


@stored("containers.dict_view")
def dict_view(owner: dict[Any, Any], kind: str) -> Any:
    return getattr(owner, kind)()


@stored("containers.memory_of")
def memory_of(array: Any, readonly: bool, form: str = "B") -> memoryview:
    """The memory view of an array, and of whatever owns that array's memory."""
    made = memoryview(array)
    if made.format != form and made.c_contiguous:
        made = made.cast("B").cast(form, made.shape)  # type: ignore[call-overload]
    return made.toreadonly() if readonly and not made.readonly else made


@stored("containers.released_memory")
def released_memory() -> memoryview:
    made = memoryview(b"")
    made.release()
    return made


@stored("containers.memory_in")
def memory_in(owner: Any, offset: int, size: int, form: str, readonly: bool, shape: tuple[int, ...] | None = None) -> memoryview:
    """A part of the memory of a bytes-like object, which stays the object of the view."""
    made = memoryview(owner)
    if made.format != "B":
        made = made.cast("B")
    if offset or size != made.nbytes:
        made = made[offset : offset + size]
    if shape is not None:
        made = made.cast(form, shape)  # type: ignore[call-overload]
    elif form != "B":
        made = made.cast(form)  # type: ignore[call-overload]
    return made.toreadonly() if readonly and not made.readonly else made


@stored("containers.class_dict")
def class_dict(cls: type) -> Any:
    return vars(cls)


@stored("containers.dict_iterator")
def dict_iterator(owner: dict[Any, Any], kind: str, steps: int, backwards: bool = False) -> Any:
    view = getattr(owner, kind)()
    made = reversed(view) if backwards else iter(view)
    for _ in range(steps):
        next(made)
    return made
