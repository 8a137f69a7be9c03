"""jax: arrays keep their type of numbers, whatever ``jax_enable_x64`` says where they are loaded."""

from __future__ import annotations

import pickle
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import numpy

from nbos_kernel.kinds.pickle_hooks import set_whole
from nbos_kernel.objects.kind import Call, Kind
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.graph.pickler import StatePickler

_WIDE = frozenset({"float64", "int64", "uint64", "complex128"})
# The hook copies an array, which is soon done for fewer bytes.
_LARGE = 1 << 16


class Array(Kind):
    types = ("jaxlib._jax.ArrayImpl", "jaxlib.xla_extension.ArrayImpl")

    def reduce(self, pickler: StatePickler, array: Any) -> Any:
        if array.is_deleted() and not Context.has_older_nodes:  # a function with `donate_argnums` has used it up
            return wide, (deleted, (array.shape, array.dtype))
        if array.nbytes >= _LARGE and not array.weak_type and len(array.sharding.device_set) == 1:
            content = Call(numpy.ndarray, array.shape, array.dtype, pickle.PickleBuffer(_bytes_of(array)))
            return wide, (sys.modules["jax"].device_put, (Call(numpy.array, content),))
        reduced = pickler.ordinary(array)
        return (wide, reduced) if len(reduced) == 2 and reduced[0].__module__.startswith("jax") and array.dtype.name in _WIDE else reduced

    def state(self, array: Any, digest: Callable[[Any], bytes]) -> Any:
        return None if array.is_deleted() else (array.dtype, array.shape, array.weak_type, digest(_bytes_of(array)))


def _bytes_of(array: Any) -> Any:
    """On the CPU these are the array's own. Of an array on a GPU jax keeps a copy."""
    return numpy.asarray(array).ravel().view("u1")


class Compiled(Kind):
    """The hook of a jitted function leaves out its attributes, which `lower` and `repr` need."""

    types = ("*.PjitFunction",)
    exact = True

    def reduce(self, pickler: StatePickler, function: Any) -> Any:
        reduced = pickler.singleton(function) or pickler.ordinary(function)
        return (*reduced[:2], (None, reduced[2], dict(vars(function))), None, None, set_whole) if len(reduced) > 2 else reduced


# What payloads call.


@stored("jaxlib.deleted")
def deleted(shape: tuple[int, ...], dtype: Any) -> Any:
    import jax

    array = jax.device_put(numpy.zeros(shape, dtype))
    array.delete()
    return array


@stored("jaxlib.wide")
def wide(make: Any, arguments: tuple[Any, ...]) -> Any:
    from jax._src.config import enable_x64

    with enable_x64(True):
        return make(*arguments)
