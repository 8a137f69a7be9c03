"""Cuts the many objects of libraries below one variable into *batches*, such as the frames or the models of a dictionary.

A batch is an island that may refer to objects of the *mainland*, which is the rest of its group.
"""

from __future__ import annotations

import functools
from collections import Counter, OrderedDict
from collections.abc import Iterable, Iterator
from typing import Any

from nbos_kernel.graph.groups import Group, Groups, is_variable
from nbos_kernel.graph.walk import Walker
from nbos_kernel.internal.graph.facts import Facts, OwnRef, merged
from nbos_kernel.internal.graph.island_seals import Sealer
from nbos_kernel.internal.graph.routes import Island, Routes, Step
from nbos_kernel.internal.objects import layouts
from nbos_kernel.objects.kind import known
from nbos_kernel.objects.pins import Placeholder
from nbos_kernel.objects.segments import Store

# These count as `Facts.weight` does. The first objects of a variable stay in the mainland, with all that the others share.
OWN = 64
# A batch is pickled in about 10 ms, and its seal has a fixed cost of about 0.1 ms.
FULL, SMALLEST = 256, 96
# A lighter group is pickled as a whole.
WORTH = 600
_PART = "@batch:"


class Batches:
    """The batches of one walk."""

    def __init__(self, groups: Groups, walker: Walker, store: Store, sealer: Sealer) -> None:
        self._groups, self._walker, self._store, self._sealer = groups, walker, store, sealer
        self._earlier = [(it, it.routes) for it in groups.by_key.values() if it.routes is not None and it.routes.batches]
        self._met: dict[str, Group] = {}
        # Each entry stands with the members that hold it, and with whether a heap may begin below it.
        self._entries: dict[int, tuple[Any, list[str], bool]] = {}
        self._kept: list[Island] = []
        self.parts: dict[str, Facts] = {}
        self._full = FULL
        # These new batches consist of several parts.
        self._tangled: set[Island] = set()

    def takes(self, member: str, obj: Any, may_enter: bool) -> bool:
        """Whether the walk is to leave this object until it has met all members. An object keeps the place that it had."""
        key, is_due = id(obj), self._walker.found.weight >= OWN
        if not (is_due or self._earlier) or not _may_be_entry(type(obj)) or not is_variable(member) or member in self._groups.unsplit:
            return False
        for group, routes in self._earlier:
            if key in routes.batches:
                if group.key not in self._met:
                    self._walker.met.append(self._met.setdefault(group.key, group))
                is_due = True
                break
            if key in routes.of_members:
                return False
            is_due = is_due or (member in routes.parts and id(self._walker.namespace[member]) in routes.of_members)
        if is_due:
            self._entries.setdefault(key, (obj, [], may_enter))[1].append(member)
        return is_due

    def steps(self) -> Iterator[Step]:
        """One round. Each walk may come into a batch that was to be kept, so only a round without a step is the last one."""
        seen, entries = self._walker.seen, self._entries
        for group in self._met.values():
            self._sealer.verify(group)
        earlier = [it for group in self._met.values() for it in group.islands if it.is_batch]
        whole = (it for it in earlier if it.entries.keys() <= entries.keys() and it.is_stored(self._store))
        self._kept = [it for it in whole if not self._walker.has_met(it.own)]
        left = entries.keys() - seen.keys() - set[int]().union(*(it.entries for it in self._kept))
        # The facts of a shared object come from the part that has met it first, which may be gone.
        if not left and (orphan := next((it for it in self._kept if not it.facts.borrowed <= seen.keys()), None)):
            left = set(orphan.entries)
        # The same entries in the same order give the same bytes, so a planned move has nothing to send.
        for island in earlier:
            yield from self._steps_for([it for it in island.entries if it in left], 2 * island.facts.weight)
        yield from self._steps_for([it for it in entries if it in left], 0)

    def _steps_for(self, keys: list[int], room: int) -> Iterator[Step]:
        queues: dict[tuple[str, bool], list[Any]] = {}
        for obj, holders, may_enter in map(self._entries.__getitem__, reversed(keys)):
            if id(obj) not in self._walker.seen:
                queues.setdefault((holders[0], may_enter), []).append(obj)
        for (member, may_enter), queue in queues.items():
            while queue:
                yield member, functools.partial(self._walk, queue, room, may_enter)

    def _walk(self, queue: list[Any], room: int, may_enter: bool) -> Facts:
        name = _PART + str(len(self.parts))
        facts = self.parts[name] = Facts()

        def objects() -> Iterator[Any]:
            while queue and facts.weight < max(room, self._full):
                if id(obj := queue.pop()) not in self._walker.seen:
                    yield obj
                    self._walker.meet(obj)  # a heap may have taken it, or nothing at all

        self._walker.batch(name, objects(), facts, may_enter=may_enter)
        if facts.nodes:
            self._full *= 2  # each part with a heap costs a pass over all tokens
        return facts

    def lenders(self, *batches: Island) -> set[str]:
        """The members and parts with objects that these batches share, or that any kept one does."""
        seen = self._walker.seen
        return {seen[key] for it in batches or self._kept for key in it.imports if key in seen}

    def join(self, routes: Routes) -> None:
        """The walk is over. The routes get all parts, and each joins the members that lead to it."""
        if not self._entries:
            return
        walker, seen, names = self._walker, self._walker.seen, dict[str, str]()
        entries_of: dict[str, list[int]] = {}
        for key in filter(seen.__contains__, self._entries):
            entries_of.setdefault(seen[key], []).append(key)
        islands = {f"{_PART}kept:{at}": it for at, it in enumerate(self._kept)}
        of_kept = {key: name for name, it in islands.items() for key in it.entries}
        lenders = {name: self.lenders(it) for name, it in islands.items()}
        for together in self._apart(self.lenders()):
            facts, keys = merged(map(self.parts.__getitem__, together)), [key for it in together for key in entries_of.get(it, ())]
            facts.borrowed.difference_update(tokens := frozenset(facts.tokens))
            if facts.weight >= SMALLEST and facts.borrowed.isdisjoint(facts.addresses):
                islands[together[0]] = Island({it: OwnRef(self._entries[it][0]) for it in sorted(keys)}, facts, tokens, is_batch=True)
                lenders[together[0]] = set[str]().union(*(routes.leads_to.pop(it, ()) for it in together)).difference(together)
                self._tangled.update([islands[together[0]]] if together[1:] else ())
                names |= dict.fromkeys(together, together[0])
        routes.parts |= {name: it for name, it in self.parts.items() if name not in names} | {n: it.facts for n, it in islands.items()}
        routes.islands |= islands
        ways = {(holder, of_kept.get(key) or names.get(seen[key], seen[key])) for key, it in self._entries.items() for holder in it[1]}
        for start, end in [*ways, *((name, it) for name in lenders for it in lenders[name])]:
            walker.tie((start, end))
            routes.leads_to.setdefault(start, set()).add(end)

    def are_worth(self, facts: Facts, islands: Iterable[Island]) -> bool:
        """Whether a group gains by its batches. Most objects of a model and its optimizer hang together, and an alias would pickle them."""
        apart = (it.facts.weight for it in islands if it.is_batch and not (it in self._tangled and 2 * it.facts.weight > facts.weight))
        return WORTH <= facts.weight <= 2 * sum(apart) and not (facts.cuts or facts.identities)

    def _apart(self, mainland: set[str]) -> list[list[str]]:
        """The new parts that can be batches. A part joins the only other one that leads into it, and with several it is mainland."""
        leads_to = self._walker.leads_to
        mainland |= leads_to.keys() - self.parts.keys()
        mainland |= {name for name, count in Counter(it for ends in leads_to.values() for it in ends).items() if count > 1}
        mainland |= {name for name, it in self.parts.items() if it.needs_group()}
        while further := {it for name in mainland for it in leads_to.get(name, ())} - mainland:
            mainland |= further
        together = {name: [name] for name in self.parts if name not in mainland}
        for name in list(together):
            for other in sorted(leads_to.get(name, set()) - mainland):
                together[name] += together.pop(other, ())
        return list(together.values())


@functools.lru_cache(maxsize=4096)
def _may_be_entry(cls: Any) -> bool:
    """The scanner is faster for the classes that it takes. A weak reference would keep torch from swapping a tensor."""
    is_memory = any(map(layouts.can_lend, cls.__mro__))
    is_slow = not layouts.likely_sort(cls) or cls is OrderedDict
    return bool(cls.__weakrefoffset__) and is_slow and not (is_memory or known(cls).forms_islands or cls is Placeholder)
