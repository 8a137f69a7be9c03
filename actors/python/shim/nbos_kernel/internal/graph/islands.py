"""Finds the islands of a group, such as the figures that were drawn from one frame, and gives each a pickle of its own.

The walk leaves their objects until it has met all others. Those that then share nothing with a member are an island.
"""

from __future__ import annotations

import functools
import gc
import operator
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from types import ModuleType
from typing import Any

from nbos_kernel.graph.codec import Context
from nbos_kernel.graph.groups import Group, is_variable
from nbos_kernel.graph.session import Session
from nbos_kernel.graph.walk import Facts, OwnRef, Walker
from nbos_kernel.internal.graph import seals
from nbos_kernel.internal.graph.routes import Island, Routes, load
from nbos_kernel.internal.graph.stale import passes
from nbos_kernel.objects import rebuild
from nbos_kernel.objects.classify import ATOMS
from nbos_kernel.objects.kind import Call, known
from nbos_kernel.objects.segments import Store, Stored
from nbos_kernel.objects.survey import MANY
from nbos_kernel.wire.chunks import Interrupted
from nbos_kernel.wire.delta import pack
from nbos_kernel.wire.streams import Payload

# Fewer mutable objects are pickled in a few milliseconds.
_SMALLEST = 500
# The search for an entry near a variable ends after so many objects.
_NEAR = 100
_PART = "@entry:"
_SIZED = (list, dict, set, deque, tuple, frozenset)

# A step of the walk comes with the member that it counts for.
Step = tuple[str, Callable[[], Facts]]


def verify(session: Session, group: Group, nans: frozenset[int], *, is_idle: bool) -> None:
    """Compares the seals of the islands that code could reach. The idle kernel compares the others too."""
    for island in group.islands:
        if island.seal is not None and (island.looked is None or (is_idle and island.looked != session.groups.doubts)):
            if session.chunks.distrusts or _seal_of(session, island, nans, is_idle) != island.seal:
                group.seal = island.seal = None


def seal(session: Session, group: Group, nans: frozenset[int], *, is_idle: bool) -> bool:
    """Seals the islands that were just pickled. False if one has no seal, because the group's seal would then hide its changes."""
    for island in group.islands:
        if island.seal is None:
            island.seal = _seal_of(session, island, nans, is_idle)
    return all(it.seal is not None for it in group.islands)


def _seal_of(session: Session, island: Island, nans: frozenset[int], is_idle: bool) -> int | None:
    try:
        found, island.looked = seals.of_island(session, island, nans), session.groups.doubts
    except Interrupted:
        if is_idle:
            raise
        return None  # a cell's look goes on with the other groups
    return found


class Finder:
    """The islands of one walk. `old` has the groups that the walk replaces."""

    def __init__(self, session: Session, walker: Walker, store: Store, old: dict[str, Group]) -> None:
        self._session, self._walker, self._store, self._old = session, walker, store, old
        self._waiting: dict[str, Any] = {}
        self._entries: dict[int, tuple[Any, list[str]]] = {}
        self._below: dict[int, Facts] = {}
        self._kept: list[Island] = []
        self._steps: Iterator[Step] = iter(())
        self._routes = Routes()
        self._is_on = not (session.chunks.copies or rebuild.Context.has_older_nodes)
        walker.put_off = self._entries if self._is_on else None

    def delays(self, member: str, value: Any) -> bool:
        """Whether the member comes later. If a grid came before its frame, the frame would seem to lead to the grid."""
        if self._is_on and is_variable(member) and member not in self._waiting:
            if near := _near_entry(value):
                self._waiting[member] = value
                self._walker.met += filter(None, map(self._session.groups.owner.get, map(id, near)))
        return member in self._waiting

    def next_step(self) -> Step | None:
        """This is asked whenever no other member is left."""
        if self._waiting:
            member = next(iter(self._waiting))
            return member, functools.partial(self._walker.variable, member, self._waiting.pop(member))
        if (step := next(self._steps, None)) is None and self._entries:
            self._kept = [it for group in self._old.values() for it in group.islands if self._holds(it)]
            done = set(self._below).union(*(it.entries for it in self._kept))
            self._steps = iter([(it[1][0], functools.partial(self._walk, key)) for key, it in self._entries.items() if key not in done])
            return next(self._steps, None)
        return step

    def _holds(self, island: Island) -> bool:
        is_sent = island.packed is not None and all(map(self._store.has, island.packed.buffers))
        is_same = island.seal is not None and island.looked is not None and all(it is not None for it in island.objects())
        used = island.tokens.intersection(self._entries)
        return is_sent and is_same and bool(used) and used <= island.entries.keys() and not self._walker.has_met(island.tokens)

    def _walk(self, key: int) -> Facts:
        return self._walker.entry(_PART + str(key), self._entries[key][0], self._below.setdefault(key, Facts()))

    def join(self) -> None:
        """The walk is over, and each part joins the members that lead to it."""
        if not self._entries:
            return
        walker, routes, together = self._walker, self._routes, dict[str, list[int]]()
        for key in self._below:
            together.setdefault(walker.find(_PART + str(key)), []).append(key)
        not_apart = set(map(walker.find, [*walker.facts, *walker.with_copies()]))
        for root, keys in together.items():
            parts = {_PART + str(key): self._below[key] for key in keys}
            if root not in not_apart and (island := self._island(keys)) is not None:
                self._kept.append(island)
            else:
                routes.parts |= parts
        routes.islands = {_PART + str(min(it.entries)): it for it in self._kept}
        routes.parts |= {name: it.facts for name, it in routes.islands.items()}
        routes.leads_to = {name: it for name, it in walker.leads_to.items() if name not in routes.islands}
        of_islands = {key: name for name, it in routes.islands.items() for key in it.entries}
        for key, (_, holders) in self._entries.items():
            walker.tie((*holders, part := of_islands.get(key, _PART + str(key))))
            for holder in holders:
                routes.leads_to.setdefault(holder, set()).add(part)

    def _island(self, keys: list[int]) -> Island | None:
        facts = _merged(map(self._below.__getitem__, keys))
        tokens = frozenset(facts.tokens)
        needs_group = facts.entries or facts.cuts or facts.classes or facts.uses or facts.addresses or facts.mortals
        if needs_group or len(tokens) < _SMALLEST or min(tokens) < 0 or not tokens.issuperset(keys):
            return None
        # The same order gives the same bytes, so a planned move has nothing to send.
        keys = next((list(it.entries) for group in self._old.values() for it in group.islands if it.entries.keys() == set(keys)), keys)
        return Island({key: OwnRef(self._entries[key][0]) for key in keys}, facts, tokens)

    def of(self, members: tuple[str, ...]) -> tuple[Facts, Routes | None]:
        """The facts of a new group. Even one island is worth routes, because ``fig`` soon gets the next figure while ``Out`` keeps it."""
        walker, whole = self._walker, self._routes
        parts = {it: walker.facts[it] for it in members}
        parts |= {name: it for name, it in whole.parts.items() if walker.find(name) == walker.find(members[0])}
        if len(parts) == 1:
            return parts[members[0]], None
        facts, islands = _merged(parts.values()), {name: it for name, it in whole.islands.items() if name in parts}
        # Other bytes for an object that is pinned elsewhere would count as a change of it.
        if not islands or facts.stand_ins:
            return facts, None
        leads_to = {it: whole.leads_to.get(it, set()) for it in parts}
        return facts, Routes(parts, leads_to, islands, [it for it in members if not is_variable(it)])


def dump(session: Session, group: Group, context: Context, whole: Callable[[], Payload]) -> Payload:
    """Calls `whole` with the islands in its context, and again without them if a hook has taken an object from inside one."""
    if group.islands and all(it.packed or _pickle(session, it, context.cutter.store) for it in group.islands):
        for island in group.islands:
            assert island.packed is not None
            loaded = Call(load, b"".join(island.packed.inline), list(map(Stored.mark, island.packed.buffers)))
            context.entries |= {key: (operator.getitem, (loaded, at)) for at, key in enumerate(island.entries)}
        payload = whole()
        pickled = context.memo.copy().keys() - context.entries.keys()
        if all(it.tokens.isdisjoint(pickled) for it in group.islands):
            return payload
    group.routes, context.entries = None, {}
    return whole()


def _pickle(session: Session, island: Island, store: Store) -> bool:
    """False if the island has a pin or an error, which only the group's pickle can give the name of a variable."""
    try:
        sink, pickler = session.codec.pickle(island.objects(), island.facts)
    except Exception as error:
        if passes(error):
            raise
        return False
    if not pickler.pins:
        island.packed = pack(Payload(sink.parts, sink.buffers), store.layouts(sink.buffers), session.chunks)
    return not pickler.pins


def _merged(parts: Iterable[Facts]) -> Facts:
    facts = Facts()
    for part in parts:
        facts.merge(part)
    return facts


def _near_entry(value: Any) -> list[Any]:
    """The objects near this one, if an entry may be among them."""
    near = [value]
    with suppress(Exception):  # the walk reports a metaclass that raises
        for it in near:
            cls: Any = type(it)
            if known(cls).forms_islands:
                return near
            if len(near) < _NEAR and not (callable(it) or issubclass(cls, ModuleType)):
                if (cls in _SIZED and len(it) < MANY) or not issubclass(cls, _SIZED):
                    near += [part for part in gc.get_referents(it)[:_NEAR] if type(part) not in ATOMS]
    return []
