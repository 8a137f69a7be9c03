"""Notes which objects the objects of a group refer to, and tells after a cell whether that is still so.

The comparison takes a small part of the time of a look, because it loops in C and pickles nothing. It holds only for objects whose whole
state the garbage collector can see, and for tensors and small arrays. A snapshot keeps the objects alive, so it lasts for one cell.
"""

from __future__ import annotations

import collections
import ctypes
import functools
import gc
import sys
import types
import weakref
from collections.abc import Callable
from itertools import chain, compress
from operator import is_
from typing import Any

from nbos_kernel.compat.torch import version_of, without_overrides
from nbos_kernel.graph.groups import Group, is_class
from nbos_kernel.graph.session import Session
from nbos_kernel.internal.kinds.twins import TWINS
from nbos_kernel.kinds.instances import attributes_of
from nbos_kernel.objects.kind import known
from nbos_kernel.objects.survey import is_value

# A group with more objects, or with a longer pickle (bytes), takes about as long to note as to look at.
_MOST, _LONGEST = 100_000, 4 << 20
# The content of a tensor or an array up to this size (bytes) is compared. Statistics of batches are written behind the version counter.
_COMPARED = 64 << 10
_TABLES = (dict, collections.OrderedDict, collections.defaultdict)
_SIZED = frozenset({*_TABLES, list, set, collections.deque})
# Compiled classes whose state is what they refer to.
_VISIBLE = _SIZED | {
    object,
    int,
    float,
    str,
    tuple,
    frozenset,
    types.FunctionType,
    types.CellType,
    types.SimpleNamespace,
    functools.partial,
    weakref.ref,
}
# Objects of these classes cannot change, and have no token. The objects that they refer to can.
_HOLDERS = frozenset({tuple, frozenset, types.MethodType})
_COMPILED = (types.BuiltinFunctionType, types.WrapperDescriptorType, types.MethodDescriptorType)


class Unknown(Exception):
    """An object may change in a way that a snapshot does not show."""


class Snapshot:
    def __init__(self, session: Session, group: Group) -> None:
        """Raises `Unknown`."""
        base = group.base
        assert base is not None
        if group.facts.cuts or base.tokens > _MOST or base.size > _LONGEST or any(map(is_class, group.members)):
            raise Unknown
        self._objects: list[Any] = []
        self._sized: list[Any] = []
        self._tables: list[Any] = []
        self._tensors: list[Any] = []
        self._arrays: list[Any] = []
        unseen = set(group.facts.tokens)
        level = [*session.values(group).values(), *base.replaced]
        holders: set[int] = set()
        while level:
            found = dict(zip(map(id, level), level))
            new = unseen.intersection(found)
            unseen -= new
            inner = set(compress(found, map(_HOLDERS.__contains__, map(type, found.values())))) - holders
            objects = list(map(found.__getitem__, new | inner))
            # An instance may have got its dictionary only after the walk, and Python may show the collector the values alone.
            instances = _select(objects, lambda cls: cls.__dictoffset__ != 0 and cls not in _SIZED)
            tables = {id(it): it for it in map(attributes_of, instances) if it is not None}
            objects += (it for key, it in tables.items() if key not in holders)
            holders |= inner | tables.keys()
            unseen -= tables.keys()
            level = self._add(objects)
        if not unseen.isdisjoint(base.numbers):
            raise Unknown  # only a kind knows the way to it
        self._before = self._state()

    def holds(self) -> bool:
        """Whether nothing has changed."""
        (references, values), (then, old) = self._state(), self._before
        return len(references) == len(then) and all(map(is_, references, then)) and values == old

    def _add(self, objects: list[Any]) -> list[Any]:
        """Returns the objects that these refer to."""
        sorts = {_sort(cls) for cls in set(map(type, objects))}
        if "hidden" in sorts:
            raise Unknown

        def of(sort: str) -> list[Any]:
            return _select(objects, lambda cls: _sort(cls) == sort) if sort in sorts else []

        tensors = of("tensor")
        self._objects += objects
        self._sized += _select(objects, _SIZED.__contains__)
        self._tables += of("table")
        self._tensors += tensors
        self._arrays += of("array")
        return [*gc.get_referents(*objects), *_ask(_gradient, tensors)]

    def _state(self) -> tuple[list[Any], list[Any]]:
        """The parts that are compared by identity, and those that are compared by value."""
        # The collector is not shown keys that are texts.
        references = [
            *gc.get_referents(*self._objects),
            *chain.from_iterable(map(dict.keys, self._tables)),
            *_ask(_gradient, self._tensors),
        ]
        return references, [list(map(len, self._sized)), _ask(_of_tensor, self._tensors), list(map(_of_array, self._arrays))]


@functools.lru_cache(maxsize=4096)
def _sort(cls: type) -> str:
    torch, numpy = sys.modules.get("torch"), sys.modules.get("numpy")
    if torch is not None and cls in (torch.Tensor, torch.nn.Parameter, getattr(torch.nn, "Buffer", None)):
        return "tensor"
    if numpy is not None and cls is numpy.ndarray:
        return "array"
    if cls in _HOLDERS or is_value(cls) or (known(cls).is_value and cls.__module__ == "torch"):
        return "plain"
    if not all(
        base in _VISIBLE or not any(type(it) in _COMPILED and _is_own(it, base) for it in vars(base).values()) for base in cls.__mro__
    ):
        return "hidden"
    return "table" if issubclass(cls, dict) else "plain"


def _select(objects: list[Any], is_wanted: Callable[[Any], bool]) -> list[Any]:
    """Asks once for each class."""
    classes = set(filter(is_wanted, set(map(type, objects))))
    return list(compress(objects, map(classes.__contains__, map(type, objects))))


def _is_own(method: Any, cls: type) -> bool:
    """Whether a compiled method is one of this class, and was not only put there."""
    return getattr(method, "__objclass__", None) is cls or getattr(method, "__self__", None) is cls


def _ask(question: Callable[[Any], Any], tensors: list[Any]) -> list[Any]:
    if not tensors:
        return []
    with without_overrides():
        return list(map(question, tensors))


def _gradient(tensor: Any) -> Any:
    return tensor.grad if tensor.is_leaf else None


def _of_tensor(tensor: Any) -> tuple[Any, ...] | object:
    """An object that equals no other, where the state cannot be told."""
    try:
        if tensor.is_cuda:
            layout = tensor.storage_offset(), tensor.shape, tensor.stride(), tensor.dtype
            return TWINS.version(tensor.untyped_storage()), layout, tensor.requires_grad, tensor.grad_fn
        address, size, content = tensor.data_ptr(), tensor.nbytes, None
        if size <= _COMPARED and tensor.is_cpu and address:
            content = ctypes.string_at(address, size) if tensor.is_contiguous() else tensor.tolist()
        version = None if content is not None and tensor.is_inference() else version_of(tensor)
        return address, version, tensor.shape, tensor.stride(), tensor.dtype, tensor.requires_grad, tensor.is_leaf, content
    except RuntimeError:  # it has no storage, or no version counter
        return object()


def _of_array(array: Any) -> tuple[Any, ...] | object:
    if array.nbytes > _COMPARED or array.dtype.hasobject:
        return object()
    return array.tobytes(), array.shape, array.strides, array.dtype, array.flags.writeable
