"""CuPy: its pickle gives each array a memory of its own. Here arrays go on sharing theirs, with their strides."""

from __future__ import annotations

import gc
import pickle
import weakref
from typing import TYPE_CHECKING, Any

import cupy

from nbos_kernel.internal.kinds.twins import TWINS
from nbos_kernel.objects.kind import Found, Kind
from nbos_kernel.objects.rebuild import Context, set_state, singleton
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

_OWN = (cupy.cuda.memory.PooledMemory, cupy.cuda.Memory)
# The arrays that walks have met, by their identities.
_MET = weakref.WeakValueDictionary[int, Any]()


def _memory_at(address: int) -> Any:
    """A tensor may be walked before the array of the same cell, so the variables are searched too."""
    arrays = [*_MET.values(), *(it for it in list(Context.namespace.values()) if issubclass(type(it), cupy.ndarray))]
    return next((it for array in arrays if type(it := array.data.mem) in _OWN and it.ptr <= address < it.ptr + it.size), None)


TWINS.other_owner = _memory_at


class Array(Kind):
    types = (cupy.ndarray,)

    def children(self, array: Any) -> tuple[Any, ...]:
        _MET[id(array)] = array
        return array.data.mem, *getattr(array, "__dict__", {}).values()

    def reduce(self, pickler: StatePickler, array: Any) -> Any:
        memory = array.data.mem
        if Context.has_older_nodes or not array.size or type(memory) is cupy.cuda.ManagedMemory:
            return pickler.whole(array)
        if type(memory) not in _OWN:
            return pickler.pin(array, "it lies in the memory of another library or allocator")
        layout = type(array), memory, array.data.ptr - memory.ptr, array.shape, array.dtype, array.strides
        return array_in, layout, getattr(array, "__dict__", None) or None, None, None, set_state

    def digest(self, array: Any) -> Found:
        return f"array of CuPy {array.strides}", [("<values>", array.get())]


class Memory(Kind):
    types = (cupy.cuda.BaseMemory,)

    def children(self, memory: Any) -> list[Any]:
        """Borrowed memory leads to its owner, such as a tensor of torch."""
        return [] if type(memory) in _OWN else gc.get_referents(memory)

    def reduce(self, pickler: StatePickler, memory: Any) -> Any:
        if Context.has_older_nodes or type(memory) not in _OWN:
            return pickler.pin(memory, "it is memory of a GPU")
        with cupy.cuda.Device(memory.device_id):
            content = array_in(cupy.ndarray, memory, 0, (memory.size,), "u1", (1,)).get()
        return memory_with, (pickle.PickleBuffer(content), memory.device_id)


class LoadedCode(Kind):
    types = (cupy.cuda.Function, cupy.cuda.Module)

    def reduce(self, pickler: StatePickler, code: Any) -> Any:
        """Cython's pickle has the driver's handle as a number, with which another process would crash."""
        return pickler.pin(code, "it is code that is loaded on a GPU")


class Kernel(Kind):
    types = (cupy.ElementwiseKernel, cupy.ufunc)

    def reduce(self, pickler: StatePickler, kernel: Any) -> Any:
        """A copy compiles its functions again."""
        if name := next((name for name, it in vars(cupy).items() if it is kernel), None):
            return singleton, (cupy.__name__, name)
        reduced = pickler.ordinary(kernel)
        if len(reduced) != 3 or type(reduced[2]) is not tuple:
            return reduced
        return *reduced[:2], tuple({} if type(it) is dict and cupy.cuda.Function in map(type, it.values()) else it for it in reduced[2])


@stored("cupy.memory_with")
def memory_with(content: Any, position: int) -> Any:
    """A cell with fewer GPUs gets it on the first one."""
    with cupy.cuda.Device(position if position < cupy.cuda.runtime.getDeviceCount() else 0):
        return cupy.frombuffer(content, "u1").data.mem


@stored("cupy.array_in")
def array_in(cls: Any, memory: Any, offset: int, shape: tuple[int, ...], dtype: Any, strides: tuple[int, ...]) -> Any:
    made = cupy.ndarray(shape, dtype, cupy.cuda.MemoryPointer(memory, offset), strides)
    return made if cls is cupy.ndarray else made.view(type=cls)
