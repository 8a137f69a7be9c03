"""What has become of CUDA in this process. It is looked at after a cell, and the replica and the user are told."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress

from nbos_kernel.compat.jax import has_jax_started
from nbos_kernel.compat.torch import recorded_steps
from nbos_kernel.gpu import driver
from nbos_kernel.gpu.cuda import CUDA
from nbos_kernel.gpu.devices import Device, gpus
from nbos_kernel.gpu.driver import DRIVER
from nbos_kernel.settings.visible import NAME, VISIBLE
from nbos_kernel.wire.side import EXIT_CUDA_FAULT, Side

_NO_GPU = "[NB0913] this cell has no GPU, and its code has looked for one: begin the cell with %%gpu 1"
# Seconds that the replica gets to read the cell's last outputs. The error is also in the last words of the process, which cannot be missed.
_OUTPUTS_LEAVE_WITHIN = 0.5


class CudaWatch:
    def __init__(self, side: Side) -> None:
        self._side = side
        self._told: set[str] = set()
        # As the cell began.
        self._steps, self._had_jax = 0, False
        # Something that this process has loaded without a lease has started CUDA.
        self._is_spoiled = False

    def loaded(self) -> None:
        """The replica hears of it with its next question, because it does not listen to a spare. A wary process has no better successor."""
        if VISIBLE.is_on and DRIVER.shown is None and not (VISIBLE.is_wary or gpus()):
            self._is_spoiled |= DRIVER.has_tried()

    def has_news(self) -> bool:
        return VISIBLE.was_asked or self._is_spoiled

    def between(self) -> None:
        """A message from the page or a thread may have started CUDA, or asked for it. On any thread."""
        if DRIVER.look(gpus(), "", found_none=self.has_news()):
            self._side.send({"t": "cuda", "shown": list(DRIVER.shown or ())})

    def before(self) -> None:
        self._steps, self._had_jax = recorded_steps(), has_jax_started()

    def after(self, lent: Sequence[Device], error: str, is_doubtful: Callable[[], bool]) -> None:
        """Tells the replica, once, with which GPUs CUDA was started: this process can use no others from then on. A process in which a
        library has learned that there is no GPU is like one that started CUDA without any."""
        has_asked = may_have_asked = False
        if VISIBLE.is_on and not lent and DRIVER.shown is None and not VISIBLE.wants_none():
            has_asked = VISIBLE.was_asked or (has_jax_started() and not self._had_jax)
            is_likely = recorded_steps() != self._steps or not driver.NATIVE.isdisjoint(sys.modules)
            may_have_asked = (is_likely or DRIVER.has_tried()) and is_doubtful()
        if DRIVER.look(tuple(lent), error, found_none=has_asked or may_have_asked):
            self._side.send({"t": "cuda", "shown": list(DRIVER.shown or ())})
        if not VISIBLE.is_on or VISIBLE.wants_none():
            return
        if not lent and not DRIVER.shown and (VISIBLE.was_asked or has_asked or driver.finds_none(error)):
            self._tell(_NO_GPU)
        if lent and not VISIBLE.positions(VISIBLE.chosen) and not DRIVER.shown:
            self._tell(
                f"[NB0913] {NAME}={VISIBLE.chosen} hides the GPUs of this cell. It has {len(lent)}, and the first one has the number 0"
            )

    def end_if_faulted(self) -> None:
        """After a failed assert on a GPU nothing can be read from there. The process ends without a change, so the session goes on from
        the cell before."""
        fault = CUDA.fault() or DRIVER.fault()
        if fault is None:
            return
        text = f"{fault}. The GPU refuses all further work of this process; the session goes on in a new one, as it was before this cell"
        self._tell(f"[NB0919] {text}")
        for stream in (sys.stdout, sys.stderr):
            with suppress(Exception):  # the notebook may have replaced it
                stream.flush()
        time.sleep(_OUTPUTS_LEAVE_WITHIN)
        self._side.die(EXIT_CUDA_FAULT, f"NB0919: {text}")

    def _tell(self, text: str) -> None:
        if text not in self._told:
            self._told.add(text)
            with suppress(Exception):  # the notebook may have replaced sys.stderr
                print(text, file=sys.stderr)
