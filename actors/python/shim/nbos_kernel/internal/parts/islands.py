"""Finds the islands of a group, such as the figures that were drawn from one frame.

The walk leaves their objects until it has met all others. Those that then share nothing with a member are an island.
"""

from __future__ import annotations

import functools
import gc
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from types import ModuleType
from typing import Any

from nbos_kernel.internal.groups.facts import Facts, OwnRef, merged
from nbos_kernel.internal.groups.groups import Group, is_class, is_variable
from nbos_kernel.internal.groups.routes import Island, Routes, Step
from nbos_kernel.internal.groups.walk import Walker
from nbos_kernel.internal.parts import batches
from nbos_kernel.internal.parts.island_seals import Sealer
from nbos_kernel.internal.session.session import Session
from nbos_kernel.objects import rebuild
from nbos_kernel.objects.classify import ATOMS
from nbos_kernel.objects.kind import known
from nbos_kernel.objects.segments import Store
from nbos_kernel.objects.survey import MANY

# Fewer mutable objects are pickled in a few milliseconds.
_SMALLEST = 500
# The search for an entry near a variable ends after so many objects.
_NEAR = 100
_PART = "@entry:"
_SIZED = (list, dict, set, deque, tuple, frozenset)


class Finder:
    """The islands of one walk. `old` has the groups that the walk replaces."""

    def __init__(self, session: Session, walker: Walker, store: Store, old: dict[str, Group], sealer: Sealer) -> None:
        self._session, self._walker, self._store, self._old = session, walker, store, old
        self._waiting: dict[str, Any] = {}
        self._entries: dict[int, tuple[Any, list[str]]] = {}
        self._below: dict[int, Facts] = {}
        self._kept: list[Island] = []
        self._steps: Iterator[Step] = iter(())
        self._routes = Routes()
        self._is_on = not (session.chunks.copies or rebuild.Context.has_older_nodes)
        walker.put_off = self._entries if self._is_on else None
        self._batches = batches.Batches(session.groups, walker, store, sealer)
        walker.batches = self._batches.takes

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
            self._kept = [it for group in self._old.values() for it in group.islands if not it.is_batch and self._holds(it)]
            done = set(self._below).union(*(it.entries for it in self._kept))
            self._steps = iter([(it[1][0], functools.partial(self._walk, key)) for key, it in self._entries.items() if key not in done])
            step = next(self._steps, None)
        if step is None:
            self._steps = self._batches.steps()
        return step or next(self._steps, None)

    def _holds(self, island: Island) -> bool:
        used = island.tokens.intersection(self._entries)
        return island.is_stored(self._store) and bool(used) and used <= island.entries.keys() and not self._walker.has_met(island.tokens)

    def _walk(self, key: int) -> Facts:
        return self._walker.entry(_PART + str(key), self._entries[key][0], self._below.setdefault(key, Facts()))

    def join(self) -> None:
        """The walk is over, and each part joins the members that lead to it."""
        if self._entries:
            self._join_figures()
        self._batches.join(self._routes)

    def _join_figures(self) -> None:
        walker, routes, together = self._walker, self._routes, dict[str, list[int]]()
        for key in self._below:
            together.setdefault(walker.find(_PART + str(key)), []).append(key)
        not_apart = set(map(walker.find, [*walker.facts, *walker.with_copies(), *self._batches.parts, *self._batches.lenders()]))
        for root, keys in together.items():
            parts = {_PART + str(key): self._below[key] for key in keys}
            if root not in not_apart and (island := self._island(keys)) is not None:
                self._kept.append(island)
            else:
                routes.parts |= parts
        routes.islands = {_PART + str(min(it.entries)): it for it in self._kept}
        routes.parts |= {name: it.facts for name, it in routes.islands.items()}
        routes.leads_to = {name: set(it) for name, it in walker.leads_to.items() if name not in routes.islands}
        of_islands = {key: name for name, it in routes.islands.items() for key in it.entries}
        for key, (_, holders) in self._entries.items():
            walker.tie((*holders, part := of_islands.get(key, _PART + str(key))))
            for holder in holders:
                routes.leads_to.setdefault(holder, set()).add(part)

    def _island(self, keys: list[int]) -> Island | None:
        facts = merged(map(self._below.__getitem__, keys))
        tokens = frozenset(facts.tokens)
        if (
            facts.needs_group()
            or facts.classes
            or facts.addresses
            or facts.mortals
            or len(tokens) < _SMALLEST
            or not tokens.issuperset(keys)
        ):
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
        facts, islands = merged(parts.values()), {name: it for name, it in whole.islands.items() if name in parts}
        if any(map(is_class, members)) or not self._batches.are_worth(facts, islands.values()):
            islands = {name: it for name, it in islands.items() if not it.is_batch}
        # Other bytes for an object that is pinned elsewhere would count as a change of it.
        if not islands or facts.stand_ins:
            return facts, None
        leads_to = {it: whole.leads_to.get(it, set()) for it in parts}
        return facts, Routes(parts, leads_to, islands, [it for it in members if not is_variable(it)])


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
