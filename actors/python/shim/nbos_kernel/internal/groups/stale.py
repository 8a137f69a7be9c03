"""Variables whose capture has failed for a reason that passes: an interrupt, or a lack of memory.

The log keeps their last stored version, and gets a record that names them. This process keeps a *stale* group in the place of each stored
one, so that its groups still mirror the manifest. The next capture that succeeds replaces it.
"""

from __future__ import annotations

import errno
import json
from collections.abc import Container, Iterable

from nbos_kernel.internal.analyse.cell import DYNAMIC
from nbos_kernel.internal.groups.groups import CLASS_PREFIX, Group, Groups, is_class
from nbos_kernel.internal.groups.walk import Facts
from nbos_kernel.settings.history import OUTPUT_NAME
from nbos_kernel.wire.chunks import Interrupted
from nbos_kernel.wire.delta import Delta, Packed

# `Stale::KEY` in `actors/kernel/src/state/gaps.rs`.
KEY = "@stale"


def passes(error: BaseException) -> bool:
    """Whether the same objects may be captured at another time."""
    causes = (error, error.__cause__)
    return any(isinstance(it, (Interrupted, MemoryError)) or (isinstance(it, OSError) and it.errno == errno.ENOMEM) for it in causes)


class Stale:
    def __init__(self, groups: Groups) -> None:
        self._groups = groups
        self._reported: dict[str, int] = {}
        # A node of an older version does not read the record, and would go on with an old value in silence. It gets placeholders.
        self.is_understood = True
        # Lines for the cell's stderr, by variable.
        self.news: dict[str, str] = {}

    def keep(self, failed: Iterable[str], old: Iterable[Group], walked: Container[str], cell: int) -> set[str]:
        """Puts the stored groups of these members back, as stale ones. The look has taken out the `old` groups, and made new ones of the
        members that it has `walked`. A group is stored whole, so all that overlaps stays too. Returns the members that stay."""
        groups, stored = self._groups, {member: group for group in old for member in group.members}
        work, held = list(failed), set[str]()
        kept: dict[str, Group] = {}
        while work:
            member = work.pop()
            if member in held:
                continue
            held.add(member)
            if (now := groups.by_member.get(member)) is not None:
                groups.remove(now)
                work += now.members
                if member not in walked:
                    stored.update(dict.fromkeys(now.members, now))
            if (before := stored.get(member)) is not None:
                if kept.get(before.key) is not before:
                    kept[before.key] = before
                    work += before.members
            elif is_class(member):  # no host could load its instances
                work += [it.members[0] for it in groups.by_key.values() if member[len(CLASS_PREFIX) :] in it.facts.classes]
        for group in kept.values():
            self._mark(group, cell)
        return held

    def _mark(self, stored: Group, cell: int) -> None:
        """The log's version of this group may lack the changes of this cell and of later ones."""
        # The objects below are unknown now, so a cell that reaches them can reach any variable.
        facts = Facts()
        facts.classes, facts.uses, facts.reads = stored.facts.classes, stored.facts.uses, set(DYNAMIC)
        group = Group(stored.key, stored.members, facts, pins=stored.pins, pinned_names=stored.pinned_names)
        group.stale_since = stored.stale_since or cell
        group.unsent()
        self._groups.add(group)

    def report(self, delta: Delta) -> None:
        """Every change repeats the record, because the log may have refused the one before."""
        now = {name: group.stale_since for group in self._groups.stale.values() for name in _names(group)} if self.is_understood else {}
        if now and (now != self._reported or not delta.empty):
            record = json.dumps({"variables": now}).encode()
            delta.add(KEY, [], 0, Packed([record], len(record), []))
        elif self._reported and not now:
            delta.deleted.append(KEY)
        self._reported = now
        self.news.clear()


def _names(group: Group) -> list[str]:
    """The names by which the user knows a group."""
    variables = [name for name in group.names if not OUTPUT_NAME.match(name)]
    return variables or group.names or [cls.__name__ for cls in group.facts.classes.values()] or [group.key]
