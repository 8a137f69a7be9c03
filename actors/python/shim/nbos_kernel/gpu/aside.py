"""What keeps NVIDIA's driver from taking a process off its GPUs with all that it has there, as far as that can be told beforehand.

The driver fails then, or hangs, and leaves a process that can never use a GPU again. Sources: the README of cuda-checkpoint, and its
issues 30 and 45.
"""

from __future__ import annotations

import ctypes
import gc
import os
import sys
from collections.abc import Iterator

from nbos_kernel.compat.torch import backends_of_groups

# Classes of which no object may exist, by the module that has them; with the attribute that is 0 once such an object has let go.
_CLASSES = (
    ("numba.cuda.cudadrv.driver", "ManagedMemory", "", "numba has managed memory"),
    ("cupy.cuda.memory", "ManagedMemory", "ptr", "cupy has managed memory"),
    ("cupy_backends.cuda.libs.nccl", "NcclCommunicator", "comm", "cupy has a communicator of NCCL"),
)
# CU_POINTER_ATTRIBUTE_IS_MANAGED, as cuda.h has it.
_IS_MANAGED = 8
# One mapping may hold several allocations, and the first may be freed: the driver is asked about so many places in each.
_PROBES = 64


def against() -> str | None:
    """For people; None when nothing is known."""
    return _of_torch() or _of_objects() or _of_driver()


def _of_torch() -> str | None:
    """Any group counts: the default one may use gloo, and another one NCCL."""
    if any("nccl" in str(backends) for backends in backends_of_groups()):
        return "torch has a communicator of NCCL"
    return None


def _of_objects() -> str | None:
    found = ((getattr(sys.modules.get(module), name, None), handle, why) for module, name, handle, why in _CLASSES)
    wanted = {id(kind): (handle, why) for kind, handle, why in found if kind is not None}
    for obj in _objects() if wanted else ():
        if (known := wanted.get(id(type(obj)))) is not None and getattr(obj, known[0], True):
            return known[1]
    return None


def _objects() -> Iterator[object]:
    """The garbage collector lists neither cupy's objects nor the tuples and dictionaries that hold only such objects. It also leaves out
    what was frozen at the start, as the notebook's namespace may be."""
    waiting, opened = [vars(sys.modules["__main__"]), *gc.get_objects()], set[int]()
    while waiting:
        yield (obj := waiting.pop())
        for held in gc.get_referents(obj):
            if type(held) is not tuple and type(held) is not dict:
                yield held
            elif not gc.is_tracked(held) and id(held) not in opened:
                opened.add(id(held))
                waiting.append(held)


def _of_driver() -> str | None:
    """Managed memory of any library is a mapping of the device ``nvidia-uvm``. The driver maps that for itself too, so it is asked."""
    try:
        ask = ctypes.CDLL("libcuda.so.1", mode=os.RTLD_NOLOAD).cuPointerGetAttribute
    except (OSError, AttributeError):
        return None
    with open("/proc/self/maps", "rb") as maps:
        spans = [line.split()[0] for line in maps if line.endswith(b"/nvidia-uvm\n")]
    for span in spans:
        start, end = (int(address, 16) for address in span.split(b"-"))
        for address in range(start, end, (end - start) // _PROBES):
            is_managed = ctypes.c_uint(0)
            if ask(ctypes.byref(is_managed), _IS_MANAGED, ctypes.c_ulonglong(address)) == 0 and is_managed.value:
                return "it has managed memory"
    return None
