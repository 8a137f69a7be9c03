"""Makes save points: a full pass in the middle of a cell, whose commit the cell waits for."""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass
from typing import Any

from IPython.core.error import UsageError

from nbos_kernel.audit.auditor import Audit
from nbos_kernel.gpu.cuda import CUDA
from nbos_kernel.gpu.devices import gpus
from nbos_kernel.internal.audit.check import Check
from nbos_kernel.internal.detect.capture import Capture
from nbos_kernel.internal.session.session import Session
from nbos_kernel.internal.session.unsent import take_back
from nbos_kernel.internal.wire import pages
from nbos_kernel.run.shield import Shield
from nbos_kernel.saves.points import ITERATOR, Cell, Outcome, Point, warn, warn_of_failure
from nbos_kernel.wire import questions
from nbos_kernel.wire.calls import Call, Calls
from nbos_kernel.wire.chunks import Interrupted
from nbos_kernel.wire.delta import Delta, Packed
from nbos_kernel.wire.side import Side

# `SavePoint::KEY` in `actors/kernel/src/state/save_point.rs`.
_KEY = "@save"
# Seconds for which a cell stands still for a host that stops. It goes on if the host has not ended it by then.
_STANDS = 60.0


@dataclass
class Saver:
    session: Session
    capture: Capture
    # Held while the session is looked at.
    lock: threading.Lock
    shield: Shield
    calls: Calls
    side: Side
    # Gives the header of a delta's frame.
    header: Callable[[dict[str, Any], Delta, float], dict[str, Any]]
    audit: Audit | None = None
    copies: Check | None = None
    # Lets others have the GPUs, and says whether they could be given back.
    yield_gpus: Callable[[], bool] = lambda: False
    # The number of the cell after the running one. Versions of IPython differ in when they count a cell.
    _next_number = 0

    @contextmanager
    def cell(self, code: str, *, is_numbered: bool) -> Iterator[None]:
        """The code of a cell runs in the main shell."""
        shell = self.session.shell
        self._next_number = shell.execution_count + is_numbered
        cell = Cell.running = Cell(code, shell, self._commit, self.session.why_it_stays)
        pages.code_runs()
        try:
            yield
        finally:
            Cell.running = None
            for end in cell.at_end:
                end()

    def _commit(self, point: Point) -> Outcome:
        """An interrupt gives the save point up, and takes effect afterwards."""
        with self.shield.held(), self.lock, self.calls.open() as call:
            delta, outcome, said = Delta(), Outcome.UNDECIDED, b""
            try:
                self._look(delta, call.number)
                said = self._send(delta, point, call)
                if said == b"late":
                    warn_of_failure("most of this kernel's hosts do not answer")
                else:
                    outcome = Outcome.SAVED
            except Interrupted:
                pass
            except Exception as error:  # noqa: BLE001 - a save point must never cost the training
                outcome = Outcome.FAILED
                warn_of_failure(error)
            if outcome is Outcome.SAVED:
                self.session.chunks.hold(delta.groups, delta.deleted)
                if self.copies is not None:
                    self.copies.ledger.note(delta)
            else:
                take_back(self.session, delta)
        pages.code_runs()
        if said == b"stands":
            warn("NB0936: the cell has made a save point and waits there, because its host is being stopped")
            time.sleep(_STANDS)
        elif said == b"yields" and (cell := Cell.running) is not None:
            since = time.monotonic()
            if self._is_checked(point) and self.yield_gpus():
                pages.code_runs()
            else:
                self._commit(point)  # tells the replica that the process keeps its GPUs, and what it has pinned
            cell.yielded = time.monotonic() - since
        return outcome

    def _is_checked(self, point: Point) -> bool:
        """The replica may go on from a yielded save point in another process. False if the point has a copy that would be wrong there."""
        if self.copies is None or not point.resumes_unasked:
            return True
        before = set(self.session.codec.distrusted)
        with self.shield.held(), self.lock, suppress(Interrupted):
            for notice in self.copies.at_save_point(self._check):
                warn(notice)
        return self.session.codec.distrusted.keys() <= before

    def _look(self, delta: Delta, number: int) -> None:
        if gpus() and CUDA.started():
            CUDA.settle()  # reads the random generators of the GPUs
        self.side.save = number
        try:
            self.capture.save_point(delta, self._check)
            if self.audit is not None:
                vars(delta).update(vars(self.audit.checked(delta)))
        finally:
            self.side.save = None
        self._check()
        if self.capture.has_stale():
            raise MemoryError("the process is short of memory")
        if self.session.project.is_behind:
            raise OSError("files that the cell has written are on this host only")

    def _send(self, delta: Delta, point: Point, call: Call) -> bytes:
        """Gives what the replica says besides. Raises OSError when the save point could not be stored."""
        if point.rest is not None and any(it["name"] == ITERATOR for it in delta.pinned):
            point = Point(point.place, None, "the position in its loop could not be saved")
        record = json.dumps({**asdict(point), "need": call.number}, ensure_ascii=False).encode(errors="replace")
        sent = Delta(list(delta.groups), list(delta.inlines), delta.deleted, delta.pinned)
        sent.add(_KEY, [], 0, Packed([record], len(record), []))
        header = self.header({"kind": "scrub", "msg_id": None, "scrub": None, "save": call.number}, sent, time.perf_counter())
        self.side.send({**header, "execution_count": self._next_number}, sent.body)
        answer, (body,) = call.wait(self._check)
        return b"".join(questions.read(answer, body.inline).texts)

    def _check(self) -> None:
        if self.shield.interrupted:
            raise Interrupted


def register(shell: Any) -> None:
    """The kernel calls this before the state of the notebook begins, so the magic is the kernel's own."""
    shell.register_magic_function(_resume, "line", "resume")


def _resume(line: str) -> None:
    """Go on with the cell that was cut, from its last save point.

    ::

      %resume

    The line is all that its cell has. Save points are made by nbos_kernel.steps and nbos_kernel.save.
    """
    # The replica gives such a cell the code of the save point, so one that Python runs is in a wrong place.
    raise UsageError("NB0934: %resume takes no arguments, and needs a cell of its own")
