"""jax: arrays keep their type of numbers and their devices, whatever jax's options say where they are loaded.

A device is known by its platform and its position there, because a cell sees whichever GPUs it has as the first ones.
"""

from __future__ import annotations

import functools
import pickle
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import numpy

from nbos_kernel.kinds.pickle_hooks import set_whole
from nbos_kernel.objects.digests import Shown
from nbos_kernel.objects.kind import Kind, Sharing
from nbos_kernel.objects.pins import Recipe, absent
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

_WIDE = frozenset({"float64", "int64", "uint64", "complex128"})


class Array(Kind):
    types = ("jaxlib._jax.ArrayImpl", "jaxlib.xla_extension.ArrayImpl")

    def reduce(self, pickler: StatePickler, array: Any) -> Any:
        if array.is_deleted() and not Context.has_older_nodes:  # a function with `donate_argnums` has used it up
            return wide, (deleted, (array.shape, array.dtype))
        if not Context.has_older_nodes and hasattr(array, "committed"):  # an old jax does not tell
            content = pickle.PickleBuffer(_bytes_of(array))
            return placed, (content, array.shape, array.dtype, array.weak_type, _place_of(pickler, array), array.committed)
        reduced = pickler.ordinary(array)
        return (wide, reduced) if len(reduced) == 2 and reduced[0].__module__.startswith("jax") and array.dtype.name in _WIDE else reduced

    def state(self, array: Any, digest: Callable[[Any], bytes]) -> Any:
        return None if array.is_deleted() else (array.dtype, array.shape, array.weak_type, digest(_bytes_of(array)))


def _place_of(pickler: StatePickler, array: Any) -> bytes:
    """The sharding has a pickle of its own, because it may fail to load. An array on the default device gets none."""
    if (key := ("place", array.sharding, array.committed)) not in pickler.made:
        is_placed = array.committed or array.sharding.device_set != {sys.modules["jax"].local_devices()[0]}
        pickler.made[key] = pickler.apart(array.sharding) if is_placed else b""
    return bytes(pickler.made[key])


def _bytes_of(array: Any) -> Any:
    """On the CPU these are the array's own. Of an array on a GPU jax keeps a copy."""
    return numpy.asarray(array).ravel().view("u1")


class Placement(Shown):
    """These cannot change, so arrays that have one in common need not travel together."""

    types: tuple[str, ...] = ("jax._src.mesh.Mesh", "jaxlib._jax.Sharding", "jaxlib.xla_extension.Sharding")

    def sharing(self, cls: type) -> Sharing:
        return Sharing.NOTHING


class Device(Placement):
    types = ("jaxlib._jax.Device", "jaxlib.xla_extension.Device")

    def reduce(self, pickler: StatePickler, it: Any) -> Any:
        if Context.has_older_nodes:
            return pickler.ordinary(it)
        return device, (it.platform, sys.modules["jax"].devices(it.platform).index(it))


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


@stored("jaxlib.device")
def device(platform: str, position: int) -> Any:
    import jax

    with suppress(RuntimeError, IndexError):
        return jax.devices(platform)[position]
    return absent(f"{platform}:{position}", "Device", "this cell has no such device", Recipe(device, (platform, position)))


@stored("jaxlib.placed")
def placed(content: Any, shape: tuple[int, ...], dtype: Any, is_weak: bool, sharding: bytes, is_committed: bool) -> Any:
    """A process that lacks the array's devices, as under ``%%gpu 0``, has it on its first one."""
    import jax

    values = numpy.array(numpy.ndarray(shape, dtype, content))
    where = _sharding(sharding) if sharding else None
    devices = list(where.device_set) if where else jax.local_devices()[:1]
    with jax.default_device(devices[0]):
        array = wide(jax.device_put, (values, where if is_committed or devices[1:] else None))
    if is_weak:
        array.aval = array.aval.update(weak_type=True)
    return array


@functools.lru_cache(64)
def _sharding(pickled: bytes) -> Any:
    with suppress(Exception):  # a placeholder is no device
        return pickle.loads(pickled)
    return None


@stored("jaxlib.wide")
def wide(make: Any, arguments: tuple[Any, ...]) -> Any:
    from jax._src.config import enable_x64

    with enable_x64(True):
        return make(*arguments)
