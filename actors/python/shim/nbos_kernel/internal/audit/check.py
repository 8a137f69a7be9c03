"""Decides which groups need a ``trial``, holds it while the kernel rests or before the session leaves, and pins the variables that fail."""

from __future__ import annotations

import asyncio
import os
import re
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field

from nbos_kernel.audit.auditor import distrust
from nbos_kernel.audit.digest import Own
from nbos_kernel.gpu.driver import DRIVER, NATIVE
from nbos_kernel.internal.audit import trust
from nbos_kernel.internal.audit.comparison import SUSPECTS
from nbos_kernel.internal.audit.description import Describer, Description
from nbos_kernel.internal.audit.ledger import Ledger, mark_of
from nbos_kernel.internal.audit.trial import CRASHED, LARGE, Examiner, Trial, Undecided, size_of
from nbos_kernel.internal.audit.trust import package_of
from nbos_kernel.internal.detect.capture import Capture
from nbos_kernel.internal.detect.scrub import Send
from nbos_kernel.internal.groups.groups import Group, is_class
from nbos_kernel.internal.kinds import unhooked
from nbos_kernel.internal.session.session import Session
from nbos_kernel.objects.kind import full_name
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.packages import environment
from nbos_kernel.settings import collector
from nbos_kernel.settings.history import OUTPUT_NAME
from nbos_kernel.settings.torch_options import neutral
from nbos_kernel.wire.chunks import Interrupted

# Seconds without a request until the check begins.
REST = 1.0
# The pickle of a large group cannot give way at once. So the kernel first rests so many times as long as that pickle takes.
_RESTS = 10
# All trials before a move take at most so many seconds. `CHECK_US` in `core/process/passes.rs` is longer.
PATIENCE = 100.0
# The same for one trial in the background, where it gets only spare time of the processors.
_IN_BACKGROUND = 1000.0
# The examiner keeps its imports for so many seconds after a trial.
_LINGER = 60.0
# Seconds between two looks for an answer, with and without a move that waits.
_SOON, _LATER = 0.005, 0.25
# One trial has groups of about so many bytes, and of so many seconds of pickling.
_BYTES, _SECONDS = 4 * LARGE, 0.5
# A variable that changes during so many trials in a row is left alone until the next cell.
_ATTEMPTS = 3
# The examiner has no GPU, so a difference that speaks of one says nothing about a host that has one.
_OF_GPUS = re.compile("cuda|gpu", re.IGNORECASE)


@dataclass
class Pending:
    """The trial that runs."""

    # The marks of its groups' descriptions, by key.
    marks: dict[str, str]
    is_complete: bool
    answer: dict[str, str] | None = None
    faulty: set[type] = field(default_factory=set)


class Check:
    """Belongs to the main thread. `arrivals` counts what arrived for this process, `busy` tells whether a cell runs."""

    def __init__(
        self, session: Session, capture: Capture, send: Send, arrivals: Callable[[], int], busy: Callable[[], bool], lock: threading.Lock
    ) -> None:
        self._session, self._capture, self._send, self._arrivals, self._busy, self._lock = session, capture, send, arrivals, busy, lock
        self.ledger = Ledger(session)
        self._own = Own(session.shell)
        self._environment: dict[str, str] = {}
        self._examiner: Examiner | None = None
        self._examined: tuple[str, int] | None = None
        self._pending: Pending | None = None
        # The trials of each group since the last cell that have not decided. The next one is thorough, and has that group alone.
        self._attempts: dict[str, int] = {}
        self._unhooked: set[type] = set()
        self._timer: asyncio.TimerHandle | None = None
        self._seen, self._is_in_cell = 0, False
        # The answer to the order of a move, and its deadline.
        self._then: Callable[[], None] | None = None
        self._until = 0.0
        self._rests_since = 0.0
        # While a cell stands at a save point for the check, this raises if the cell is interrupted.
        self._standing: Callable[[], None] | None = None

    def begin(self) -> None:
        """The process has the variables with which a new one of this session would start."""
        self._environment, self._own = dict(os.environ), Own(self._session.shell)
        self.ledger.is_on = os.environ.get("NBOS_CHECK") != "off"

    def cell_begins(self, show: Callable[[str], None] | None) -> None:
        self._is_in_cell = True
        if self._pending is not None and self._examiner is not None:
            self._examiner.make_way(is_in_cell=True)
        self.ledger.take_over()
        while show is not None and self.ledger.news:
            show(self.ledger.news.pop(0))

    def cell_ended(self) -> None:
        self._is_in_cell, self._rests_since = False, time.monotonic()
        self._until = self._rests_since + PATIENCE
        self._attempts.clear()
        if self._examiner is not None:
            self._examiner.make_way(is_in_cell=False)
        self.changed()

    def changed(self) -> None:
        if self._timer is None and self.ledger.is_in_use:
            self._later(REST)

    def before_move(self, then: Callable[[], None]) -> None:
        """Calls `then` under the lock, once every copy has passed, is pinned, or cannot be checked."""
        self._then, self._until = then, time.monotonic() + PATIENCE
        if self._examiner is not None and not self._examiner.hurry():
            self._end_examiner()
        self._later(0)

    def at_save_point(self, interrupts: Callable[[], None]) -> list[str]:
        """Checks the copies of a cell that stands still, under the lock. Gives a notice for each variable that the next capture pins."""
        then, self._standing, known = self._then, interrupts, len(self.ledger.news)
        self._attempts.clear()
        self._session.groups.doubt()
        self.before_move(lambda: None)
        try:
            while not self._advance():
                interrupts()
                time.sleep(_SOON)
        finally:
            self._then, self._standing = then, None
        return [self.ledger.news.pop(known) for _ in self.ledger.news[known:]]

    def _later(self, seconds: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._seen = self._arrivals()
        with suppress(RuntimeError):  # a cell was run without the event loop
            self._timer = asyncio.get_running_loop().call_later(seconds, self._step)

    def _give_way(self) -> None:
        if self._standing is not None:
            self._standing()
        elif self._is_in_cell or (self._then is None and (self._busy() or self._arrivals() != self._seen)):
            raise Interrupted

    @collector.held()  # the many objects of a description would start a full collection, which cannot give way
    def _step(self) -> None:
        self._timer = None
        if self._pending is None and self._examiner is not None and time.monotonic() > self._examiner.asked_at + _LINGER:
            self._end_examiner()
        try:
            self._give_way()
            with self._lock:
                is_done = self._advance()
                if is_done and self._then is not None:
                    then, self._then = self._then, None
                    then()
                elif self.ledger.has_news_for_log():
                    self._send(self._capture.nothing(), time.perf_counter())
        except Interrupted:
            return self._later(REST)
        if not is_done:
            self._later(_LATER if self._then is None else _SOON)
        elif self._examiner is not None:
            self._later(REST)

    def _advance(self) -> bool:
        """True when nothing is left to do."""
        if not self.ledger.is_ours:
            if self._pending is not None:
                self._end_examiner()
            return True
        if self._capture.narrow:
            return True  # the memory of a suspended process cannot be read
        try:
            if self._then is not None and time.monotonic() > self._until:
                self._end_examiner()
                raise Undecided(f"the check takes more than {PATIENCE:.0f} s")
            if self._pending is not None:
                if not self._is_answered(self._pending):
                    return False
                self._conclude(self._pending)
                self._pending = None
            self._send_unhooked()
            return not self._begin_trial()
        except Interrupted:
            raise
        except Exception as error:  # noqa: BLE001 - code of libraries runs in there, and the check must not cost the session
            keys = list(self._pending.marks) if self._pending is not None else [it.key for it in self.ledger.due()]
            marks = self._pending.marks if self._pending is not None else {}
            for key in keys:
                self.ledger.give_up(key, str(error) or type(error).__name__, marks.get(key))
            self._end_examiner()
            return not marks

    def _is_answered(self, pending: Pending) -> bool:
        assert self._examiner is not None
        if pending.answer is None:
            pending.answer = self._examiner.answer()
        if pending.answer is None and self._then is None and time.monotonic() > self._examiner.asked_at + _IN_BACKGROUND:
            raise Undecided("its copy does not finish loading")
        return pending.answer is not None

    def _begin_trial(self) -> bool:
        """False if no group needs one."""
        session, described = self._session, self._next_groups()
        if not described:
            return bool(self.ledger.due())
        # A process cannot forget its imports.
        if self._examined != (now := (session.shell.starting_dir, environment.changed())):
            self._end_examiner()
        self._pending, self._examined = Pending({key: mark_of(it) for key, it in described.items()}, False), now
        session.codec.check = self._give_way
        try:
            with collector.held(), neutral():
                trial = Trial(session, described, is_thorough=not self._attempts.keys().isdisjoint(described))
            self._examiner = self._examiner or Examiner(self._environment, is_awaited=self._then is not None)
            self._examiner.ask(trial, self._give_way)
        except Interrupted:
            self._pending = None
            raise
        finally:
            session.codec.check = None
        self._pending.is_complete = trial.is_complete
        return True

    def _next_groups(self) -> dict[str, Description]:
        found: dict[str, Description] = {}
        size = seconds = 0.0
        for group in self.ledger.due():
            if DRIVER.shown and not NATIVE.isdisjoint(map(package_of, group.facts.types)):
                self.ledger.give_up(group.key, None, None)
                continue
            if self._then is None and time.monotonic() < self._rests_since + _RESTS * _seconds(group):
                continue
            description = self._describe(group)
            if self.ledger.recalls(group, mark_of(description)):
                continue
            if group.key in self._attempts:
                return {group.key: description}
            found[group.key] = description
            size, seconds = size + size_of(group), seconds + _seconds(group)
            if size > _BYTES or seconds > _SECONDS:
                break
        return found

    def _describe(self, group: Group) -> Description:
        session = self._session
        session.codec.refresh()
        session.unfolded.add(group.key)
        describer = Describer(session.namespace, session.codec.by_name | self._own.names, is_outline=size_of(group) > LARGE)
        with collector.held(), neutral():
            return describer.describe(self.ledger.travelling(group), self._give_way)

    def _conclude(self, pending: Pending) -> None:
        """A verdict counts only for a group that is still as it was described."""
        answer = pending.answer or {}
        is_final = pending.is_complete and (CRASHED not in answer or len(pending.marks) == 1)
        for key, mark in list(pending.marks.items()):
            if (group := self._session.groups.by_key.get(key)) is not None:
                of_all = answer.get(CRASHED) or self._unmade_class(group, answer)
                wrong = {name: where for name in self.ledger.travelling(group) if (where := answer.get(name) or of_all)}
                if DRIVER.shown and any(map(_OF_GPUS.search, wrong.values())):
                    self.ledger.give_up(key, None, mark)
                elif (is_final or not wrong) and mark_of(self._describe(group)) == mark:
                    if faulty := self._faulty_hooks(group, [answer.get(name + SUSPECTS, "") for name in wrong]):
                        pending.faulty |= faulty
                    else:
                        self._decide(group, mark, wrong)
                else:
                    self._attempts[key] = self._attempts.get(key, 0) + 1
                    if self._attempts[key] >= _ATTEMPTS:
                        self.ledger.give_up(key, "it keeps changing" if wrong else None, mark)
            del pending.marks[key]
        for cls in pending.faulty:
            unhooked.add(cls)

    def _unmade_class(self, group: Group, answer: dict[str, str]) -> str | None:
        """A description leaves out the members of classes, so a copy can equal it although one of its classes has not loaded."""
        needed = self._session.groups.closure(group.members, set()) if answer else ()
        return next((why for key, why in answer.items() if is_class(key) and key in needed), None)

    def _faulty_hooks(self, group: Group, suspects: list[str]) -> set[type]:
        """The nearest class with hooks above each difference, if its objects can be tried again without them."""
        if self._standing is not None or Context.has_older_nodes:
            return set()
        hooked = [it for it in group.facts.types if trust.of(it) is trust.Trust.VALUE and it not in unhooked.SHAPES]
        names = set(map(full_name, hooked))
        nearest = {next((name for name in above.splitlines() if name in names), None) for above in suspects}
        return {it for it in hooked if full_name(it) in nearest and unhooked.can_be(it)}

    def _send_unhooked(self) -> None:
        """A trial must speak of the bytes that the other hosts have."""
        new, self._unhooked = unhooked.SHAPES.keys() - self._unhooked, set(unhooked.SHAPES)
        if new:
            self._send_again([it for it in self.ledger.due() if not new.isdisjoint(it.facts.types)])

    def _send_again(self, groups: list[Group]) -> None:
        for group in groups:
            group.unsent()
        if groups and self._standing is None:
            start = time.perf_counter()
            self._send(self._capture.idle_groups([it.key for it in groups], lambda: None)[0], start)

    def _decide(self, group: Group, mark: str, wrong: dict[str, str]) -> None:
        session = self._session
        before = {name for name in group.names if session.codec.why_distrusted(name, session.namespace.get(name))}
        for name in before - wrong.keys():
            del session.codec.distrusted[name]
        for name in sorted(wrong.keys() - before):
            notice = distrust(session, name, wrong[name])
            if not OUTPUT_NAME.match(name) and session.bindings.matters(name):
                self.ledger.news.append(notice)
        if before != wrong.keys():
            self._send_again([group])
        self.ledger.decide(group, mark, has_passed=not wrong)

    def _end_examiner(self) -> None:
        if self._examiner is not None:
            self._examiner.end()
        self._examiner = self._pending = None


def _seconds(group: Group) -> float:
    """The time of its pickle, which is made without the scanner."""
    return group.cost + 5e-6 * group.facts.nodes
