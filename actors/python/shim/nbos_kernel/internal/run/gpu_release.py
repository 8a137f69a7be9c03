"""The process frees its GPUs for another session: it drops its copies there, or lets the driver suspend it."""

from __future__ import annotations

import gc
import threading
from collections.abc import Callable
from typing import Any

from nbos_kernel.gpu import aside
from nbos_kernel.gpu.driver import DRIVER
from nbos_kernel.internal.detect.capture import Capture
from nbos_kernel.internal.detect.scrub import Scrub
from nbos_kernel.internal.run.gpu_lease import GpuLease
from nbos_kernel.internal.session.background import SUBSHELLS
from nbos_kernel.internal.wire import pages
from nbos_kernel.wire.side import Side

# Seconds that are waited for a pass over the session to give way.
_GIVES_WAY_WITHIN = 2.0


class GpuRelease:
    def __init__(self, lease: GpuLease, capture: Capture, capture_lock: threading.Lock, scrub: Scrub) -> None:
        self._offload, self._capture, self._capture_lock, self._scrub = lease.offload, capture, capture_lock, scrub
        self.on_gpus = lease.on_gpus

    def vacate(self, side: Side, header: dict[str, Any]) -> None:
        """Another session needs these GPUs. On the reader thread: a cell without GPUs may run for hours."""
        indices = header.get("indices")
        try:
            if self.on_gpus.is_set():
                self._offload.vacate(frozenset(indices or ()))
        except Exception as error:  # noqa: BLE001 - a device that failed; what is left there is the replica's to see
            side.log(f"GPUs {indices} were not vacated: {type(error).__name__}: {error}")
        side.send({"t": "vacated", "indices": indices})

    def leave(self, side: Side, running_code: Callable[[], list[str]]) -> None:
        """Another session needs the GPUs, and this process has more there than copies: the driver is to take it off them as it is.
        From then on nothing here calls CUDA. On the reader thread."""
        against: str | None = "the change of a cell is being captured"
        if self._capture_lock.acquire(timeout=_GIVES_WAY_WITHIN):
            try:
                cells = [self._capture.gpu(source) for source in running_code()]
                against = "a cell of a subshell runs" if SUBSHELLS else next(filter(None, cells), None) or aside.against()
                if against is None:
                    self.on_gpus.clear()
                    self._scrub.stand_by()
                    self._capture.narrow = pages.is_cuda_suspended = True
                    gc.freeze()  # garbage may hold memory there, too
            except Exception as error:  # noqa: BLE001 - libraries are asked, whatever their version
                against = f"it could not be looked through: {type(error).__name__}: {error}"
            finally:
                self._capture_lock.release()
        side.send({"t": "aside", "against": against})

    def come_back(self, header: dict[str, Any]) -> None:
        """All that this process has on GPUs is there again, or never left. They may be others."""
        if not self.on_gpus.is_set():
            gc.unfreeze()
            pages.is_cuda_suspended = False
            self._capture.narrow, self._capture.look_at_everything = False, True
        if DRIVER.shown and header.get("shown"):
            DRIVER.shown = tuple(map(str, header["shown"]))
        self.on_gpus.set()

    def tidy(self) -> None:
        if self.on_gpus.is_set():
            self._offload.tidy()
