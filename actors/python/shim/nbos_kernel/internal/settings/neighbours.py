"""Revises the verdict on a change by the changes beside it. Half of one piece of work could damage another process."""

from __future__ import annotations

import collections
from collections.abc import Iterable
from types import FunctionType, ModuleType
from typing import Any

from nbos_kernel.internal.settings.census import Change
from nbos_kernel.internal.settings.verdicts import MOST_NEAR, Evidence, Verdict, added_to, inside, is_named_as_cache, name_of, writers_of
from nbos_kernel.objects.classify import ATOMS, is_a
from nbos_kernel.objects.originals import MISSING
from nbos_kernel.settings import holders
from nbos_kernel.settings.holders import ATTRIBUTE, CONTENT, ITEM, ORDER

# A module with more own changes in one cell is preparing itself.
_MUCH_WORK = 200


def without_own_work(judged: list[tuple[Change, Verdict]], cell: Evidence) -> list[tuple[Change, Verdict]]:
    """A module may prepare hundreds of its objects at their first use, as a grammar or a schema. Some of these changes look like options,
    but half of that work would damage another process. So only the cell's own things count there."""
    deep = [(change.path[0], verdict <= Verdict.ALONG) for change, verdict in judged if type(root_of(change)) is tuple]
    counts = collections.Counter(deep)
    busy = {module for module, _ in counts if counts[module, True] > max(_MUCH_WORK, counts[module, False])}
    return [
        (change, verdict if change.path[0] not in busy or type(root_of(change)) is not tuple or cell.is_in(change) else Verdict.OWN)
        for change, verdict in judged
    ]


def root_of(change: Change) -> Any:
    """Changes below one global belong together, and so do those of a module's own globals and tables."""
    module, steps = change.path
    return module if len(steps) < 1 + (change.how in (ITEM, CONTENT, ORDER)) else (module, steps[0])


def in_stores(changes: list[Change]) -> set[Any]:
    """The places of the entries that lead from a name to an object and back."""
    entries = [it for it in changes if it.how == ITEM]
    named = {(id(it.key), id(it.now)): it.place for it in entries if type(it.key) is str and not holders.is_fixed(it.now)}
    return {place for it in entries if (other := named.get((id(it.now), id(it.key)))) for place in (it.place, other)}


def beside_meant(judged: Iterable[tuple[Change, Verdict]]) -> list[Change]:
    """The further entries with the key of a meant one, in the tables next to it. Together they are one record."""
    entries = [it for it in judged if it[0].how == ITEM and holders.is_key(it[0].key)]
    records = {(it.path[0], it.path[1][:-1], it.key) for it, verdict in entries if verdict is Verdict.MEANT}
    others = (it for it, verdict in entries if Verdict.OWN < verdict < Verdict.MEANT)
    return [it for it in others if (it.path[0], it.path[1][:-1], it.key) in records]


def with_pointers(judged: list[tuple[Change, Verdict]]) -> list[tuple[Change, Verdict]]:
    """A registry often has a current entry, which looks like an object that is made on demand. It shares the verdict of that entry."""
    entries: dict[int, tuple[Change, Verdict]] = {}
    for change, verdict in judged:
        if verdict > Verdict.ALONG and change.how in (ITEM, CONTENT) and change.row is not None:
            values = added_to(change.before, change.now) if change.how == CONTENT else (change.now,)
            entries |= {id(it): (change, verdict) for it in values if it is not MISSING and not holders.is_fixed(it)}

    def verdict_of(change: Change, own: Verdict) -> Verdict:
        if id(change.now) not in entries or change.how != ATTRIBUTE or change.row is None or is_named_as_cache(str(change.key)):
            return own
        entry, verdict = entries[id(change.now)]
        code = writers_of(entry)
        return own if writers_of(change).users.isdisjoint(code.setters | code.fillers) else max(own, verdict)

    return [(change, verdict_of(change, verdict)) for change, verdict in judged]


def fillings(changes: Iterable[Change]) -> list[Change]:
    """One new entry of each table, and the attributes that have got an object."""
    found = {}
    for it in changes:
        if (
            it.row is None
            or it.how == ORDER
            or it.now is MISSING
            or is_a(it.now, ModuleType)
            or (type(it.key) is str and it.key[:2] == "__")
        ):
            continue
        if it.before is MISSING if it.how == ITEM else type(it.now) not in ATOMS and not _is_empty(it.now):
            found[id(it.holder), it.how == ITEM or it.key] = it
    return list(found.values())


def marks_as_done(change: Change, verdict: Verdict, filled: list[Change], cell: Evidence) -> bool:
    """Whether the change notes that one of these was filled: by a flag, in a list, or by crossing the work off."""
    _, holder, how, _, before, now, row = change
    if row is None or not (how == CONTENT or now is MISSING or type(now) in (bool, type(None)) or _is_empty(now)):
        return False
    near = [it for it in filled if it.path[0] == change.path[0]]
    if not near or verdict < Verdict.LIKELY:
        return False
    gone = tuple(added_to(now, before)) if how == CONTENT and before is not MISSING else before
    if verdict is Verdict.LIKELY and any(type(it) is FunctionType for it in inside(gone, callable, MOST_NEAR)):
        return True
    # Any other change may be an option. It is a mark only if nothing writes there but the code that fills.
    name, code = name_of(change), writers_of(change)
    if not cell.names.isdisjoint((name, name.lstrip("_"), *code.users)) or (how != ATTRIBUTE and id(holder) in cell.objects):
        return False
    codes = map(writers_of, near)
    fillers = {function for it in codes for function in (it.fillers | it.setters if verdict is Verdict.LIKELY else it.fillers)}
    if now is MISSING or (how == CONTENT and not list(added_to(before, now))):
        return not fillers.isdisjoint(code.users)
    return set() < code.setters | code.fillers <= fillers


def _is_empty(value: Any) -> bool:
    return type(value) in (dict, list, set, tuple) and not value
