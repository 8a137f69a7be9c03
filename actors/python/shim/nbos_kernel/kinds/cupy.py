"""CuPy: its pickle gives each array a memory of its own. Here arrays go on sharing theirs, with their strides."""

from __future__ import annotations

import gc
import pickle
from typing import TYPE_CHECKING, Any

import cupy

from nbos_kernel.objects.kind import Found, Kind
from nbos_kernel.objects.rebuild import Context, set_state
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

_OWN = (cupy.cuda.memory.PooledMemory, cupy.cuda.Memory)


class Array(Kind):
    types = (cupy.ndarray,)

    def children(self, array: Any) -> tuple[Any, ...]:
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


@stored("cupy.memory_with")
def memory_with(content: Any, position: int) -> Any:
    """A cell with fewer GPUs gets it on the first one."""
    with cupy.cuda.Device(position if position < cupy.cuda.runtime.getDeviceCount() else 0):
        return cupy.frombuffer(content, "u1").data.mem


@stored("cupy.array_in")
def array_in(cls: Any, memory: Any, offset: int, shape: tuple[int, ...], dtype: Any, strides: tuple[int, ...]) -> Any:
    made = cupy.ndarray(shape, dtype, cupy.cuda.MemoryPointer(memory, offset), strides)
    return made if cls is cupy.ndarray else made.view(type=cls)
