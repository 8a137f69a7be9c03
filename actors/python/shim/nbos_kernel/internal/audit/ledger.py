"""The session's knowledge of its copies: which have passed a trial, and which wait for one.

Two records take it to the log, and from there to other processes. `PASSED` has short hashes of the classes and descriptions that have
passed. `WAITING` has the variables that are not yet checked, and the notices that the next cell shows, on whichever host.
"""

from __future__ import annotations

import json
import marshal
from typing import Any

from nbos_kernel.internal.audit import trust
from nbos_kernel.internal.audit.description import Description
from nbos_kernel.internal.audit.trust import Trust
from nbos_kernel.internal.groups.groups import Group
from nbos_kernel.internal.kinds import unhooked
from nbos_kernel.internal.session.session import Session
from nbos_kernel.objects.digests import hash_of
from nbos_kernel.objects.kind import full_name
from nbos_kernel.objects.pins import Placeholder
from nbos_kernel.wire.delta import Delta, Packed
from nbos_kernel.wire.streams import Body

# `Unchecked::KEY` in `actors/kernel/src/state/gaps.rs`.
WAITING = "@check.waiting"
PASSED = "@check.passed"
# The records stay below 64 KiB.
_MARKS, _NAMES, _NEWS = 2000, 200, 10
_DIGITS, _LONGEST = 16, 500


class Ledger:
    def __init__(self, session: Session) -> None:
        self._session = session
        self.is_on = False
        # The session has had an object that needs a trial.
        self.is_in_use = False
        # This process runs the session's cells, so it writes the records.
        self.is_ours = False
        self.news: list[str] = []
        # The oldest mark comes first.
        self._passed: dict[str, None] = {}
        self._has_more_passed = False
        # The keys of the groups that this process has sent and that are not yet checked.
        self._waiting: set[str] = set()
        # `Groups.doubts` and a group's seal when the check last had nothing to do for that group.
        self._settled: dict[str, tuple[int, int | None]] = {}
        # The last mark of each group that has failed or could not be checked, and the last reason of the latter.
        self._failed: dict[str, str] = {}
        self._undecided: dict[str, str | None] = {}
        self._why: list[str] = []
        self._reported: dict[str, list[str]] = {}

    def due(self) -> list[Group]:
        """A hook may leave out just the part that has changed. So a group with one is due after any code, also with the same bytes."""
        groups = self._session.groups
        if not self.is_in_use:
            return []
        unsettled = [it for it in groups.by_key.values() if not self._is_settled(it) and not it.stale_since]
        found = [it for it in unsettled if self._trust(it) < (Trust.ALWAYS if it.key in self._waiting else Trust.CLASS)]
        self._waiting -= {it.key for it in unsettled} - {it.key for it in found}
        return found

    def delays_move(self, delta: Delta) -> bool:
        """Whether the check has something to do after this last pass. The replica waits longer while the record has variables."""
        self.take_over()
        self.note(delta)
        due = self.due()
        self._waiting.update(it.key for it in due)
        return bool(due)

    def travelling(self, group: Group) -> list[str]:
        """The variables of a group that would travel whole, were it not for an earlier trial."""
        codec, namespace = self._session.codec, self._session.namespace
        pinned = {name for name, pin in group.pinned_names if pin.kind != "autograd"}
        names = (it for it in group.names if it in namespace and type(namespace[it]) is not Placeholder)
        return [it for it in names if it not in pinned or codec.why_distrusted(it, namespace[it])]

    def recalls(self, group: Group, mark: str) -> bool:
        """Whether the outcome for this description is known and in force. If not, the group waits for a trial."""
        is_distrusted = self._is_distrusted(group)
        if mark == self._failed.get(group.key) if is_distrusted else mark in self._passed:
            self._settle(group.key)
            return True
        self._waiting.add(group.key)
        if mark == self._undecided.get(group.key):
            self._leave(group.key)
            return True
        return False

    def decide(self, group: Group, mark: str, *, has_passed: bool) -> None:
        self._settle(group.key)
        if not has_passed:
            self._failed[group.key] = mark
            return
        # The classes of a pinned variable were not tried.
        classes = group.facts.types if len(self.travelling(group)) == len(group.names) else ()
        marks = [mark, *(_mark_of_class(it) for it in classes if trust.of(it) is Trust.CLASS)]
        self._passed, self._has_more_passed = dict.fromkeys([*self._passed, *marks][-_MARKS:]), True

    def give_up(self, key: str, why: str | None, mark: str | None) -> None:
        """The group stays unchecked. The user hears `why` if the session moves with it."""
        self._why = self._why if why is None else [why[:_LONGEST]]
        self._undecided[key] = mark
        self._leave(key)

    def take_over(self) -> None:
        """The session goes on here. Its user hears of the doubtful copies that have come unchecked, for example after a crash."""
        if self.is_ours:
            return
        self.is_ours, why, groups = True, self._reported.get("why"), self._session.groups.by_member
        came = (it for it in self._reported.get("variables", ()) if it[:1] != "_" and it in groups and groups[it].key not in self._waiting)
        if names := [repr(it) for it in came if why or self._trust(groups[it]) is Trust.VALUE]:
            because = f": {why[0]}" if why else ", and rely on the pickle hooks of their libraries"
            self.news.append(f"NB0905: the copies of {', '.join(names[:_NEWS])} were not checked before the session came here{because}")

    def has_news_for_log(self) -> bool:
        """A node of an older version would take a record for a setting."""
        may_differ = bool(self._waiting or self.news or self._reported)
        is_read = self.is_ours and self._session.stale.is_understood
        return is_read and (self._has_more_passed or (may_differ and self._record() != self._reported))

    def report(self, delta: Delta) -> None:
        """Notes the groups of a delta that is about to be sent, and adds the records that have changed."""
        self.note(delta)
        if not self.has_news_for_log():
            return
        if self._has_more_passed:
            _add(delta, PASSED, list(self._passed))
        if (record := self._record()) and record != self._reported:
            _add(delta, WAITING, record)
        elif record != self._reported:
            delta.deleted.append(WAITING)
        self._reported, self._has_more_passed = record, False

    def learn(self, header: dict[str, Any], bodies: list[Body]) -> None:
        """A frame was applied. Its groups are copies themselves, so they need no trial until code has run."""
        if WAITING in header["deleted"]:
            self._reported, self.news, self.is_ours = {}, [], False
        for group, body in zip(header["groups"], bodies):
            if group["key"] == PASSED:
                self._passed, self.is_in_use = dict.fromkeys(json.loads(bytes(body.inline))), self.is_on
            elif group["key"] == WAITING:
                self._reported, self.is_in_use = json.loads(bytes(body.inline)), self.is_on
                self.news, self.is_ours = list(self._reported.get("news", ())), False
            elif group["names"]:
                self._settle(group["key"])

    def note(self, delta: Delta) -> None:
        """Its groups wait for a trial, if they need one."""
        by_key = self._session.groups.by_key
        for group in (by_key[it["key"]] for it in delta.groups if self.is_on and it["key"] in by_key):
            if self._trust(group) < Trust.ALWAYS:
                self.is_in_use = True
                self._waiting.add(group.key)
                self._settled.pop(group.key, None)
            else:
                self._waiting.discard(group.key)

    def _is_settled(self, group: Group) -> bool:
        if group.received is not None and group.is_pinned_elsewhere():
            return True  # a verdict would send the group, and give it a second home
        doubts, seal = self._settled.get(group.key, (-1, None))
        return doubts == self._session.groups.doubts or (seal is not None and seal == group.seal)

    def _leave(self, key: str) -> None:
        groups = self._session.groups
        self._settled[key] = groups.doubts, groups.by_key[key].seal if key in groups.by_key else None

    def _settle(self, key: str) -> None:
        self._leave(key)
        self._waiting.discard(key)
        self._undecided.pop(key, None)

    def _trust(self, group: Group) -> Trust:
        if self._is_distrusted(group):
            return Trust.VALUE
        least = Trust.ALWAYS
        for cls in group.facts.types:
            if (own := trust.of(cls)) < least and (own is Trust.VALUE or _mark_of_class(cls) not in self._passed):
                least = own
        return least if least is Trust.ALWAYS or self.travelling(group) else Trust.ALWAYS

    def _is_distrusted(self, group: Group) -> bool:
        codec = self._session.codec
        return bool(codec.distrusted) and any(codec.why_distrusted(it, self._session.namespace.get(it)) for it in group.names)

    def _record(self) -> dict[str, list[str]]:
        self._waiting &= self._session.groups.by_key.keys()
        record = {"variables": self._names(self._waiting)[:_NAMES], "news": [it[:_LONGEST] for it in self.news[:_NEWS]]}
        record["why"] = [] if self._waiting.isdisjoint(self._undecided) else self._why
        return {field: value for field, value in record.items() if value}

    def _names(self, keys: set[str]) -> list[str]:
        """Outputs come last."""
        by_key = self._session.groups.by_key
        return sorted((name[:100] for key in keys if key in by_key for name in by_key[key].names), key=lambda it: (it[:1] == "_", it))


def mark_of(description: Description) -> str:
    """Version 2 of the format writes equal values alike, whether they are one object or two. A value that has passed without its
    hooks has another mark than with them."""
    without = sorted(set(map(full_name, unhooked.SHAPES)) & {it.cls for it in description.nodes}) if unhooked.SHAPES else ()
    return hash_of(marshal.dumps((list(description.variables.values()), list(map(tuple, description.nodes)), *without), 2))[:_DIGITS]


def _mark_of_class(cls: type) -> str:
    return hash_of(full_name(cls).encode(errors="replace"))[:_DIGITS]


def _add(delta: Delta, key: str, record: Any) -> None:
    text = json.dumps(record).encode()
    delta.add(key, [], 0, Packed([text], len(text), []))
