"""The state of ``torch.cuda`` beside its memory: the default random generators of the GPUs, and the current device.

Until CUDA starts, torch only queues a seed. State that comes from another process is set when the next cell with GPUs begins.
"""

from __future__ import annotations

import inspect
import sys
import threading
from typing import Any, NamedTuple

from nbos_kernel.settings.setting import Setting, Value
from nbos_kernel.settings.visible import VISIBLE

# After everything that is imported or unpickled.
_LAST = 4

# A function of ``torch.cuda`` that was called before CUDA started: its name, the position of its GPU if it has one, its seed or state.
Call = tuple[str, int | None, Any]


class _Rest(NamedTuple):
    queued: tuple[Call, ...] = ()
    current: int = 0
    # The notebook's text in CUDA_VISIBLE_DEVICES when CUDA started for the session, in a tuple; empty before that.
    started_with: tuple[str | None, ...] = ()


class TorchState:
    def __init__(self) -> None:
        # The states of the generators at the end of the last cell in which CUDA ran.
        self.random: tuple[bytes, ...] = ()
        self._rest = _Rest()
        # Both came from another process, and torch does not have them yet.
        self._has_moved = False
        VISIBLE.before_change = self._note_start

    def setting(self) -> Setting:
        """All but the states of the generators, which have a key of their own."""
        return Value("@torch.cuda", self._read, self._write, rank=_LAST)

    def positions(self, devices: int) -> list[int]:
        """For each device of CUDA its position among the GPUs of the cell."""
        if not VISIBLE.is_on:
            return list(range(devices))
        return VISIBLE.positions(self._rest.started_with[0] if self._rest.started_with else VISIBLE.chosen)

    def begin(self, devices: int) -> None:
        """A cell with so many GPUs begins."""
        torch: Any = sys.modules.get("torch")
        if not self._has_moved or torch is None or torch.version.cuda is None:
            return
        count, chosen = len(self.positions(devices)), VISIBLE.chosen
        calls = [*(("set_rng_state", position, state) for position, state in enumerate(self.random)), *self._queued()]
        _clear_queue()
        if count and VISIBLE.is_on and self._rest.started_with not in ((), (chosen,)) and not _is_started():
            # On a machine of its own the notebook's later text would have come too late.
            VISIBLE.choose(self._rest.started_with[0])
            try:
                torch.cuda.init()
            finally:
                VISIBLE.choose(chosen)
        if self.random and count > len(self.random) and int.from_bytes(self.random[0][:8], sys.byteorder) == torch.initial_seed():
            # `torch.manual_seed` was meant for the GPUs that the session has not had so far, too.
            calls[:0] = [("set_rng_state", position, self.random[0][:8] + bytes(8)) for position in range(len(self.random), count)]
        for name, position, value in calls:
            if position is None:
                getattr(torch.cuda, name)(value)
            elif position < count:
                torch.cuda.set_rng_state(torch.frombuffer(bytearray(value), dtype=torch.uint8), position)
        if self._rest.current < count and (self._rest.current or _is_started()):
            torch.cuda.set_device(self._rest.current)
        self._has_moved, self._rest = False, self._rest._replace(queued=())

    def end(self) -> None:
        """A cell with GPUs has ended, and CUDA runs."""
        cuda = sys.modules["torch"].cuda
        if self._has_moved:
            return  # the cell's code did not begin
        now = tuple(cuda.get_rng_state(position).numpy().tobytes() for position in range(cuda.device_count()))
        self.random = now + self.random[len(now) :]
        if threading.current_thread() is threading.main_thread():  # each thread has a current device
            self._rest = self._rest._replace(current=cuda.current_device())
        self._note_start()

    def _note_start(self) -> None:
        if _is_started():
            sys.modules["torch.cuda"].device_count()  # an older torch reads the variable at the first question, and keeps that answer
            self._rest = self._rest._replace(started_with=self._rest.started_with or (VISIBLE.chosen,))

    def _queued(self) -> tuple[Call, ...]:
        """Of calls of one function for one GPU only the last one counts."""
        last: dict[tuple[str, int | None], Call] = {}
        for call in (*self._rest.queued, *_own_queue()):
            last.pop(call[:2], None)
            last[call[:2]] = call
        return tuple(last.values())

    def _read(self) -> Any:
        return tuple(self._rest._replace(queued=self._queued()))

    def _write(self, value: Any) -> None:
        _clear_queue()
        self._rest, self._has_moved = _Rest(*value), True

    def set_random(self, value: Any) -> None:
        self.random, self._has_moved = tuple(value), True


def _is_started() -> bool:
    return bool(getattr(sys.modules.get("torch.cuda"), "_initialized", False))


def _own_queue() -> list[Call]:
    """The calls about random numbers that torch makes when it starts CUDA, in its order."""
    cuda = sys.modules.get("torch.cuda")
    if cuda is None or not hasattr(cuda, "_lazy_seed_tracker") or _is_started():
        return []
    entries = [*cuda._queued_calls, *filter(None, cuda._lazy_seed_tracker.get_calls())]
    return [call for callback, _ in entries if (call := _call_of(callback)) is not None]


def _clear_queue() -> None:
    cuda = sys.modules.get("torch.cuda")
    if cuda is not None and _own_queue():
        cuda._queued_calls[:] = [entry for entry in cuda._queued_calls if _call_of(entry[0]) is None]
        cuda._lazy_seed_tracker.__init__()


def _call_of(callback: Any) -> Call | None:
    if getattr(callback, "__module__", None) != "torch.cuda.random":
        return None
    name, values = callback.__qualname__.partition(".")[0], inspect.getclosurevars(callback).nonlocals
    if name in ("manual_seed", "manual_seed_all"):
        return name, None, values["seed"]
    if name == "set_rng_state":
        return name, values["device"].index or 0, bytes(values.get("new_state_copy", values.get("new_state")).tolist())
    return None
