"""The objects of ``torch.cuda`` that have no pickle hooks: streams, events and the properties of a device.

A lease ends only when all work on its GPUs has ended. So a stream is only a place in torch's pool, and an event is only a time.
"""

from __future__ import annotations

import functools
import sys
import time
import weakref
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple

from nbos_kernel.internal.kinds.twins import TWINS
from nbos_kernel.objects.kind import Found, Kind, Sharing
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

_WORKS_HERE = "it works only in the process that made it"
# torch hands out so many streams of each priority in turn.
_POOL = 32
# An event has its note in this attribute. A weak table would not do: see `allows_weak_references`.
_NOTE = "_nbos_note"


class Stream(Kind):
    types, exact = ("torch.cuda.streams.Stream", "torch.Stream"), True

    def reduce(self, pickler: StatePickler, it: Any) -> Any:
        from nbos_kernel.kinds.torch_memory import made_on_a_gpu

        if Context.has_older_nodes or it.device.type != "cuda" or (place := place_of(it)) is None:
            return pickler.pin(it, _WORKS_HERE)
        return made_on_a_gpu, (stream, (type(it), *place), None), getattr(it, "__dict__", None) or None

    def digest(self, it: Any) -> Found:
        return f"stream {it.device} {it.stream_id}", []


class Event(Kind):
    types, exact = ("torch.cuda.streams.Event",), True

    def children(self, it: Any) -> Any:
        return _added(it).values()

    def reduce(self, pickler: StatePickler, it: Any) -> Any:
        if Context.has_older_nodes or (note := EVENTS.note_of(it)) is None:
            return pickler.pin(it, _WORKS_HERE)
        return event, (note.is_timed, note.is_blocking, note.seconds), _added(it) or None

    def digest(self, it: Any) -> Found:
        return "event", [(f".{name}", value) for name, value in _added(it).items()]


def _added(it: Any) -> dict[str, Any]:
    return {name: value for name, value in vars(it).items() if name != _NOTE}


@stored("torch_cuda.Facts")
class Facts:
    """Stands for an object that only torch can make, and whose attributes can only be read."""

    __slots__ = ("__dict__", "_text")

    def __init__(self, text: str, values: dict[str, Any]) -> None:
        self._text = text
        vars(self).update(values)

    def __repr__(self) -> str:
        return self._text


class Properties(Kind):
    types = ("torch._C._CudaDeviceProperties", "torch._C._CUuuid", Facts)

    def sharing(self, cls: type) -> Sharing:
        return Sharing.NOTHING

    def reduce(self, pickler: StatePickler, it: Any) -> Any:
        if Context.has_older_nodes:
            return pickler.pin(it, _WORKS_HERE)
        return Facts, (str(it), {name: getattr(it, name) for name in dir(it) if name[0] != "_"})

    def digest(self, it: Any) -> Found:
        return str(it), []


class _Mark(NamedTuple):
    """An event of our own, and the time of the host's clock at which the device reached it."""

    event: Any
    seconds: float


@dataclass(eq=False)
class _Note:
    is_timed: bool
    is_blocking: bool
    # The time of the last record, also if that was in another process.
    seconds: float | None = None
    # The time was taken from this mark. The event has not been recorded again while it is as many milliseconds before it.
    mark: _Mark | None = None
    before_mark: float = 0


class Events:
    """CUDA tells only the time between two events of one process. A mark ties them to the host's clock, which any process can read."""

    def __init__(self) -> None:
        # The set has the notes of the living events that measure time.
        self._timed: weakref.WeakSet[_Note] = weakref.WeakSet()
        self._marks: dict[int, _Mark] = {}

    def install(self, torch: Any) -> None:
        cls = torch.cuda.Event
        new, elapsed_time = cls.__new__, cls.elapsed_time

        @functools.wraps(new)
        def noted(cls: type, enable_timing: bool = False, blocking: bool = False, *shared: Any, **more: Any) -> Any:
            made = new(cls, enable_timing, blocking, *shared, **more)
            if cls is torch.cuda.Event and not any((*shared, *more.values())):  # no other process and no graph depends on it
                self.note(made, _Note(bool(enable_timing), bool(blocking)))
            return made

        @functools.wraps(elapsed_time)
        def between(start: Any, end_event: Any) -> Any:
            pair = start, end_event
            if all(type(it) is cls and _NOTE in vars(it) and it.query() for it in pair) and not all(it.cuda_event for it in pair):
                first, last = (getattr(self.note_of(it), "seconds", None) for it in pair)
                if first is not None and last is not None:
                    return 1e3 * (last - first)
            return elapsed_time(start, end_event)

        cls.__new__, cls.elapsed_time = staticmethod(noted), between

    def note(self, it: Any, note: _Note) -> None:
        vars(it)[_NOTE] = note
        if note.is_timed:
            self._timed.add(note)

    def mark(self) -> None:
        """Called under a lease."""
        cuda = sys.modules["torch"].cuda
        for position in range(cuda.device_count() if self._timed else 0):
            cuda.synchronize(position)
            del vars(made := cuda.Event(enable_timing=True))[_NOTE]
            made.record(cuda.current_stream(position))
            made.synchronize()
            self._marks[position] = _Mark(made, time.time())

    def note_of(self, it: Any) -> _Note | None:
        note: _Note | None = vars(it).get(_NOTE)
        if note is None or not note.is_timed or not it.cuda_event:
            return note
        if TWINS.is_in_use:
            it.synchronize()
        if note.mark is None or note.mark.event.device != it.device or it.elapsed_time(note.mark.event) != note.before_mark:
            if TWINS.is_in_use:
                self.mark()
            note.mark = self._marks[it.device.index]
            note.before_mark = it.elapsed_time(note.mark.event)
            note.seconds = note.mark.seconds - note.before_mark / 1e3
        return note


def place_of(it: Any) -> tuple[int, int, int] | None:
    """The device, the priority and the number of a stream. None for one that another library has made."""
    it = sys.modules["torch"].cuda.Stream(stream_id=it.stream_id, device_index=it.device_index, device_type=it.device_type)
    return None if 0 != it.stream_id == it.cuda_stream else (it.device_index, it.priority, it.stream_id)


# Stored pickles call the functions below.


@stored("torch_cuda.stream")
def stream(cls: Any, position: int, priority: int, number: int) -> Any:
    """Equal streams stay equal, and others stay apart."""
    import torch

    found = torch.cuda.default_stream(position)
    for _ in range(_POOL):
        if found.stream_id != number:
            found = torch.cuda.Stream(position, priority)
    return cls(stream_id=found.stream_id, device_index=found.device_index, device_type=found.device_type)


@stored("torch_cuda.event")
def event(is_timed: bool, is_blocking: bool, seconds: float | None) -> Any:
    """An event that was never recorded counts as reached, and needs no CUDA."""
    import torch

    made = torch.cuda.Event(is_timed, is_blocking)
    EVENTS.note(made, _Note(is_timed, is_blocking, seconds))
    return made


# One for the process, as CUDA is.
EVENTS = Events()
