"""The tensors that torch has on GPUs. They stay there, as they are, when a lease ends.

Before that the ``census`` finds them, the ``gate`` is closed for them, and their ``twins`` on the host are brought up to date. Memory that
could not leave for another session is reported.
"""

from __future__ import annotations

import gc
import sys
import threading
from collections.abc import Collection
from contextlib import suppress
from typing import Any

from nbos_kernel.compat.library import is_being_imported
from nbos_kernel.gpu.cuda import Cuda, shown
from nbos_kernel.gpu.offload import Backend, Failed, Left
from nbos_kernel.gpu.sums import Adder
from nbos_kernel.internal.gpu import arrivals
from nbos_kernel.internal.gpu.census import Census
from nbos_kernel.internal.gpu.gate import GATE
from nbos_kernel.internal.kinds.twins import TWINS
from nbos_kernel.kinds.tensor_device import HOMES

_HIDDEN = "something that is not a tensor of Python code holds it"
_GRAPH = "a recorded CUDA graph works with fixed addresses"
_EXPORTED = "a tensor's address was given to another library or process"


class Residents(Backend):
    def __init__(self, memory: Cuda) -> None:
        self.memory = memory
        TWINS.new_adder = Adder
        self._census = Census(memory)
        # `vacate` comes on another thread, and must not wait for a long upload.
        self._lock = threading.Lock()
        # For each of CUDA's devices its index on this host.
        self._indices: list[int] = []
        self._guarded_arrivals = 0
        # The numbers of modules and of arrivals at the last `prepare`.
        self._modules = self._prepared_arrivals = 0
        # The storages and the memory that cannot leave, as of the last `close`.
        self._storages: list[Any] = []
        self._left: list[Left] = []
        # The reason why code could use the GPU past the closed gate.
        self.gap: str | None = None
        # The memory has been away, and has other addresses now.
        self.has_moved = False

    def install(self, torch: Any) -> None:
        if isinstance(getattr(getattr(torch, "version", None), "cuda", None), str):
            GATE.install(torch, self._census.forget)
            self.memory.install(torch)

    def bring_back(self, devices: int) -> None:
        self.memory.begin(devices)
        self._storages = []
        with self._lock:
            TWINS.seal(is_sealed=False)
            TWINS.is_in_use = True
        # The error is raised from here because a traceback keeps all that its frames have.
        if "torch" in sys.modules and not is_being_imported(sys.modules["torch"]) and (why := self._upload(devices)) is not None:
            raise Failed(f"NB0910: the session's tensors do not go back to its GPUs: {why}")
        self._guarded_arrivals = 0
        GATE.open()

    def _upload(self, devices: int) -> str | None:
        try:
            if self.memory.started():
                self.has_moved |= TWINS.restore()
            arrivals.move_to(devices, self._census)
        except Exception as error:  # noqa: BLE001 - most often it is out of memory
            return str(error)
        return None

    def has_arrivals(self) -> bool:
        return bool(HOMES.noted and list(HOMES))

    def prepare(self) -> None:
        """Does the work that grows with the whole process, so that the first lease need not wait for it."""
        if self._prepared_arrivals == HOMES.noted or self.memory.started():
            return
        with suppress(Exception):  # the lease does the same, and reports the error
            # The collector was off during the imports, and would go through all their objects three times.
            if self._modules != len(sys.modules) and gc.isenabled():
                gc.collect()
            arrivals.find(self._census)
            self._census.look_for_graphs()
        self._modules, self._prepared_arrivals = len(sys.modules), HOMES.noted

    def guard_arrivals(self) -> None:
        if self._guarded_arrivals != HOMES.noted:
            self.gap = GATE.guard(tensor for sharing in arrivals.find(self._census) for tensor in sharing)[1] or self.gap
        self._guarded_arrivals = HOMES.noted

    def free_arrivals(self) -> None:
        """The code that is about to run has no GPUs, and finds them in host memory."""
        if not self.memory.started():
            GATE.unguard()
            self._guarded_arrivals = 0

    def close(self) -> bool:
        """Closes the gate. True if it was open for any tensor."""
        is_closed = GATE.close()
        if not self._was_open():
            return False
        self._storages = []
        TWINS.are_distrusted = False
        TWINS.seal(is_sealed=False)
        try:
            found = self._census.take()
            GATE.rearm()
            count, open_kind = GATE.guard(found.tensors)
        except Exception as error:  # noqa: BLE001 - a device that failed refuses everything
            self._fail(error)
            return False
        self._storages = list(found.storages.values())
        self._left = self._what_stays(found.hidden)
        self.gap = self._left[0].why if self._left else f"the session has {open_kind}" if open_kind else None
        if not is_closed:
            self.gap = "this version of torch is too old for that"
        return count > 0

    def _was_open(self) -> bool:
        """Whether the process may have changed its memory under this lease, which may have been for a child process only."""
        return self.memory.started() and (TWINS.is_in_use or self.gap is not None)

    def _what_stays(self, hidden: list[int]) -> list[Left]:
        has_graphs, fixed = self._census.has_graphs, [0] * len(hidden)
        for storage in self._storages if has_graphs or TWINS.exported else ():
            if storage.resizable() and (has_graphs or TWINS.is_fixed(storage)):
                fixed[storage.device.index] += storage.nbytes()
        return [
            Left(position, size + more, _GRAPH if has_graphs else _EXPORTED if size > more else _HIDDEN)
            for position, (size, more) in enumerate(zip(fixed, hidden))
            if size + more
        ]

    def copy_to_host(self) -> None:
        """Follows `close`, once no thread is in a call."""
        if not self._was_open() or TWINS.are_distrusted:
            return
        try:
            self.memory.settle()
            TWINS.tidy()
            TWINS.refresh(self._storages)
        except Exception as error:  # noqa: BLE001 - the host's memory may be full
            self._fail(error)
        GATE.rearm()

    def _fail(self, error: Exception) -> None:
        TWINS.distrust()
        self.gap = f"{type(error).__name__}: {error}"
        self._left = [Left(0, sum(it.nbytes() for it in self._storages), self.gap)]

    def give_back(self) -> list[Left]:
        self._storages, self._indices = [], [device.index for device in shown()]
        with self._lock:
            TWINS.is_in_use = False
            TWINS.seal(is_sealed=not self._census.has_graphs)
        return self._left

    def can_leave(self) -> bool:
        return not self._left

    def kept(self) -> dict[int, int]:
        kept: dict[int, int] = {}
        for twin in TWINS:
            if twin.size and not twin.is_away and twin.position < len(self._indices):
                index = self._indices[twin.position]
                kept[index] = kept.get(index, 0) + twin.size
        return kept

    def tidy(self) -> None:
        TWINS.tidy()
        GATE.rearm()

    def vacate(self, indices: Collection[int]) -> None:
        with self._lock:
            if TWINS.is_in_use or not self.memory.started():
                return
            if not self._census.has_graphs:
                TWINS.vacate({position for position, index in enumerate(self._indices) if index in indices})
            TWINS.free_adders()
            self.memory.release()
            GATE.rearm()
