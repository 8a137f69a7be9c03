"""With which GPUs CUDA was started in this process. It reads CUDA_VISIBLE_DEVICES in the first call of whatever library, and never again.

That the driver's library is loaded says nothing: cuBLAS loads it, and so does every ``import torch``. But the library itself can be
asked whether it was started, which does not start it. After a start that found no GPU it answers as before. Such a start is known by
the thread that it leaves. NVIDIA does not promise that thread, so the error of the start and the library that has asked count too.
"""

from __future__ import annotations

import ctypes
import os
import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from nbos_kernel.compat import stdlib
from nbos_kernel.gpu.devices import Device
from nbos_kernel.gpu.offload import Failed
from nbos_kernel.internal.objects.catalog import Trait, libraries_with
from nbos_kernel.settings.visible import VISIBLE

# CUDA_ERROR_NOT_INITIALIZED, as cuda.h has it.
_NOT_STARTED = 3
# What torch, CUDA's runtime and those who call the driver say where no GPU is shown.
_NONE_FOUND = ("No CUDA GPUs are available", "no CUDA-capable device", "CUDA_ERROR_NO_DEVICE", "cudaErrorNoDevice")
_THREADS, _DRIVERS_THREAD = "/proc/self/task", re.compile(rb"cuda[0-9a-f]{11}\n")
# A new thread has its name after so many looks. Reading the names of all threads would take milliseconds after each cell.
_NAMED_WITHIN = 3
# The errors after which, as cuda.h says, the process must end before it can use a GPU again.
_LASTING = {
    226: "an invalid access to another GPU, or a hardware error",
    700: "an illegal memory access",
    702: "a kernel that took too long",
    710: "a device-side assert",
    714: "an error in the stack of a kernel",
    715: "an illegal instruction",
    716: "a misaligned address",
    717: "an invalid address space",
    718: "an invalid program counter",
    719: "a kernel that failed",
    721: "a kernel that did not free its tensor memory",
    810: "the MPS server has ended this client",
    911: "an error in a device outside the GPU",
}
_LASTING_TEXTS = (
    "device-side assert",
    "illegal",
    "misaligned address",
    "launch failure",
    "launch timed out",
    "hardware stack error",
    "invalid program counter",
    "global/shared address space",
    "peer GPU memory over nvlink",
    "tensor memory not completely freed",
    "MPS client has been terminated",
    "external entity outside of CUDA",
)
ON_GPUS = libraries_with(Trait.ON_GPUS)
NATIVE = libraries_with(Trait.ASKS_CUDA)


class Driver:
    def __init__(self) -> None:
        # None: CUDA was not started. Empty: it was, where no GPU was lent.
        self.shown: tuple[str, ...] | None = None
        self._library: ctypes.CDLL | None = None
        self._has_tried = False
        # By the number of a thread, the looks that have met it.
        self._looks: dict[str, int] = {}

    def watch_imports(self) -> None:
        """A package whose import starts CUDA is an asker, also if it does so in compiled code. One is enough to make all others wait."""
        begun: set[str] = set()

        def before(name: str) -> None:
            if self.shown is None and not (begun and "." in name) and not self._runs():
                begun.add(name)

        def after(name: str) -> None:
            if name in begun:
                begun.discard(name)
                if self._runs():
                    VISIBLE.askers.add(name)

        stdlib.around_imports(before, after)

    def has_tried(self) -> bool:
        """Whether something has called ``cuInit``, whatever that has found."""
        if not self._has_tried and self._loaded():
            with suppress(OSError):
                self._looks = {it: self._looks.get(it, 0) + 1 for it in os.listdir(_THREADS)}
            for thread in [it for it, looks in self._looks.items() if looks <= _NAMED_WITHIN]:
                with suppress(OSError):  # the thread has ended
                    self._has_tried |= bool(_DRIVERS_THREAD.fullmatch(Path(_THREADS, thread, "comm").read_bytes()))
        return self._has_tried

    def look(self, lent: Sequence[Device], error: str, *, found_none: bool) -> bool:
        """Called when a cell with these GPUs has ended, with its error, and whether a library may have learned that there is no GPU.
        True once: when CUDA was started since the last look."""
        if self.shown is not None:
            return False
        if self._runs():
            self.shown = tuple(device.uuid for device in lent)
        elif found_none or (finds_none(error) and not any(device.simulated for device in lent)):
            self.shown = ()
        return self.shown is not None

    def check(self, lent: Sequence[Device]) -> None:
        """The last guard: the replica replaces such a process before it sends the cell."""
        wanted = tuple(device.uuid for device in lent)
        if self.shown is not None and self.shown != wanted:
            raise Failed(
                f"NB0911: CUDA started in this process with {', '.join(self.shown) or 'no GPU'} and cannot change to {', '.join(wanted)}"
            )

    def fault(self) -> str | None:
        """The lasting error of this thread's context, whichever library has made that."""
        synchronize = getattr(self._library, "cuCtxSynchronize", None) if self.shown else None
        code = 0 if synchronize is None else synchronize()
        return f"CUDA error {code}: {_LASTING[code]}" if code in _LASTING else None

    def _loaded(self) -> ctypes.CDLL | None:
        if self._library is None:
            with suppress(OSError):
                self._library = ctypes.CDLL("libcuda.so.1", mode=os.RTLD_NOLOAD)
        return self._library

    def _runs(self) -> bool:
        library = self._loaded()
        return library is not None and library.cuDeviceGetCount(ctypes.byref(ctypes.c_int())) != _NOT_STARTED


def is_lasting(error: BaseException) -> bool:
    """Whether an error of torch is one of those after which the process must end. Before torch 2.8 only its text tells."""
    code = getattr(error, "error_code", None)
    return code in _LASTING if code is not None else any(text in str(error) for text in _LASTING_TEXTS)


def finds_none(error: str) -> bool:
    """Whether an error says that CUDA was started and was shown no GPU."""
    return any(text in error for text in _NONE_FOUND)


# One for the process, as CUDA is.
DRIVER = Driver()
