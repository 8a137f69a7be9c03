"""Cuts the many objects of libraries below one variable into *batches*, such as the frames or the models of a dictionary.

A batch is an island that may refer to objects of the *mainland*, which is the rest of its group.
"""

from __future__ import annotations

import functools
import pickle
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from types import CellType
from typing import Any

from nbos_kernel.internal.groups.facts import Facts, merged
from nbos_kernel.internal.groups.groups import Group, Groups, is_variable
from nbos_kernel.internal.groups.routes import Island, Routes, Step
from nbos_kernel.internal.groups.walk import Walker
from nbos_kernel.internal.kinds import crowds
from nbos_kernel.internal.parts.island_seals import Sealer
from nbos_kernel.objects.segments import Store

# These count as `Facts.weight` does. The first objects of a variable stay in the mainland, with all that the others share.
OWN = 64
# A batch is pickled in about 10 ms, and its seal has a fixed cost of about 0.1 ms.
FULL, SMALLEST = 256, 96
# A lighter group is pickled as a whole.
WORTH = 600
# An entry of this weight ends its part. Parts with the model of one run and the optimizer of the next would form a chain.
_HEAVY = 24
# A part with objects of more other parts is mainland.
_BORROWERS = 3
# The walk seldom takes more steps than these for a unit of weight.
_STEPS = 32
# The pickler writes the first two without asking, and a cell is filled by its function.
_NO_ENTRIES = frozenset({bytearray, pickle.PickleBuffer, CellType})
# The scanner may be able to take the entries, so their classes get trials after so many.
_BETWEEN_TRIALS = 4096
_PART = "@batch:"


class Batches:
    """The batches of one walk."""

    def __init__(self, groups: Groups, walker: Walker, store: Store, sealer: Sealer) -> None:
        self._groups, self._walker, self._store, self._sealer = groups, walker, store, sealer
        self._earlier = [(it, it.routes) for it in groups.by_key.values() if it.routes is not None and it.routes.batches]
        self._met: dict[str, Group] = {}
        # Each entry stands with the members that hold it, and with whether a heap may begin below it.
        self._entries: dict[int, tuple[Any, list[str], bool]] = {}
        self._by_class = defaultdict[type, list[Any]](list)
        self._kept: list[Island] = []
        self._order: list[int] = []
        self.parts: dict[str, Facts] = {}
        # Each part stands with the member and the earlier batch that had its entries.
        self._origins: dict[str, tuple[str, Island | None]] = {}
        self._growth = 1
        # These new batches have parts that share objects.
        self._tangled: set[Island] = set()

    def takes(self, member: str, obj: Any, may_enter: bool, is_slow: bool) -> bool:
        """Whether the walk is to leave this object until it has met all members. An object keeps the place that it had."""
        key, found = id(obj), self._walker.found
        is_due = is_slow and found.weight >= OWN
        if not (is_due or self._earlier) or not is_variable(member) or (member, *found.tokens[:1]) in self._groups.unsplit:
            return False
        if type(obj) in _NO_ENTRIES:
            return False
        for group, routes in self._earlier:
            if key in routes.batches:
                if group.key not in self._met:
                    self._walker.met.append(self._met.setdefault(group.key, group))
                is_due = True
                break
            if key in routes.of_members:
                return False
            is_due = is_due or (is_slow and member in routes.parts and id(self._walker.namespace[member]) in routes.of_members)
        if is_due:
            if key not in self._entries:
                self._entries[key] = obj, [], may_enter
                self._by_class[type(obj)].append(obj)
                if len(self._entries) % _BETWEEN_TRIALS == 0:
                    crowds.find(self._by_class)
            self._entries[key][1].append(member)
        return is_due

    def steps(self) -> Iterator[Step]:
        """One round. Each walk may come into a batch that was to be kept, so only a round without a step is the last one."""
        seen, entries = self._walker.seen, self._entries
        earlier, self._kept = [it for group in self._met.values() for it in group.islands if it.is_batch], []
        for group in self._met.values():
            whole = [it for it in group.islands if it.is_batch and it.entries.keys() <= entries.keys() and not self._walker.has_met(it.own)]
            self._sealer.found |= {key: entries[key][0] for it in whole for key in it.entries}
            self._sealer.compare(group, whole)
            self._kept += [it for it in whole if it.is_stored(self._store)]
        left = set(filter(self._walker.is_new, set(entries).difference(*(it.entries for it in self._kept))))
        # The facts of a shared object come from the part that has met it first, which may be gone.
        if not left and (orphan := next((it for it in self._kept if not it.facts.borrowed <= seen.keys()), None)):
            left = set(orphan.entries)
        # The same entries in the same order give the same bytes, so a planned move has nothing to send.
        self._order = [key for it in earlier for key in it.entries if key in entries]
        for island in earlier:
            yield from self._steps_for([it for it in island.entries if it in left], island)
        yield from self._steps_for([it for it in entries if it in left], None)

    def _steps_for(self, keys: list[int], earlier: Island | None) -> Iterator[Step]:
        queues: dict[tuple[str, bool], list[Any]] = {}
        for obj, holders, may_enter in map(self._entries.__getitem__, reversed(keys)):
            if self._walker.is_new(id(obj)):
                queues.setdefault((holders[0], may_enter), []).append(obj)
        for (member, may_enter), queue in queues.items():
            while queue:
                yield member, functools.partial(self._walk, queue, member, earlier, may_enter)

    def _walk(self, queue: list[Any], member: str, earlier: Island | None, may_enter: bool) -> Facts:
        name, walker = _PART + str(len(self.parts)), self._walker
        facts = self.parts[name] = Facts()
        self._origins[name] = member, earlier
        room, heavy = (FULL, _HEAVY) if earlier is None else (2 * earlier.facts.weight,) * 2

        def objects() -> Iterator[Any]:
            before = 0
            while queue and facts.weight < room * self._growth and facts.weight - before < heavy * self._growth:
                if walker.is_new(id(obj := queue.pop())):
                    before = facts.weight
                    yield obj
                    walker.finish_with(obj)

        steps = walker.batch(name, objects(), facts, may_enter=may_enter)
        # Each part goes through a shared tuple or array of objects again, and one with a heap through all tokens. Few large ones cost less.
        if facts.needs_group() or steps > _STEPS * max(facts.weight, FULL):
            self._growth *= 4
        return facts

    def lenders(self, *batches: Island) -> set[str]:
        """The members and parts with the imports of these batches, or of all kept ones."""
        seen = self._walker.seen
        return {seen[key] for it in batches or self._kept for key in it.imports if key in seen}

    def join(self, routes: Routes) -> None:
        """The walk is over. The routes get all parts, and each joins the members that lead to it."""
        if not self._entries:
            return
        walker, seen = self._walker, self._walker.seen
        entries_of: dict[str, list[int]] = {}
        for key in filter(seen.__contains__, dict.fromkeys([*self._order, *self._entries])):
            entries_of.setdefault(seen[key], []).append(key)
        islands, taken = {f"{_PART}kept:{at}": it for at, it in enumerate(self._kept)}, set[str]()
        ways = {(name, lender) for name, it in islands.items() for lender in self.lenders(it)}
        for clumps in self._packed(self._clumps()):
            names = [name for it in clumps for name in it]
            facts, keys = merged(map(self.parts.__getitem__, names)), [key for it in names for key in entries_of.get(it, ())]
            facts.borrowed.difference_update(tokens := frozenset(facts.tokens))
            if keys and facts.weight >= SMALLEST:
                island = islands[names[0]] = Island(dict.fromkeys(keys), facts, tokens, is_batch=True)
                self._sealer.found |= {it: self._entries[it][0] for it in keys}
                self._tangled.update([island] if len(names) > len(clumps) else ())
                taken.update(names)
                ways.update((names[0], end) for it in names for end in walker.leads_to.get(it, set()) - taken)
        routes.parts |= {name: it for name, it in self.parts.items() if name not in taken} | {n: it.facts for n, it in islands.items()}
        routes.islands |= islands
        routes.leads_to = {name: it for name, it in routes.leads_to.items() if name not in taken}
        of_entry = {key: name for name, it in islands.items() for key in it.entries}
        ways.update((holder, of_entry.get(key) or seen[key]) for key, it in self._entries.items() for holder in it[1])
        for start, end in ways:
            walker.tie((start, end))
            routes.leads_to.setdefault(start, set()).add(end)

    def are_worth(self, facts: Facts, islands: Iterable[Island]) -> bool:
        """Whether a group gains by its batches. Most objects of a model and its optimizer hang together, and an alias would pickle them."""
        apart = (it.facts.weight for it in islands if it.is_batch and not (it in self._tangled and 2 * it.facts.weight > facts.weight))
        return WORTH <= facts.weight <= 2 * sum(apart) and not (facts.cuts or facts.identities)

    def _clumps(self) -> list[list[str]]:
        """The new parts that are no mainland, each together with those that it shares objects with."""
        leads_to, seen = self._walker.leads_to, self._walker.seen
        mainland = self.lenders().union(self._walker.facts, leads_to.keys() - self.parts.keys())
        mainland |= {name for name, count in Counter(it for ends in leads_to.values() for it in ends).items() if count > _BORROWERS}
        mainland |= {name for name, it in self.parts.items() if it.needs_group()}
        while further := {it for name in mainland for it in leads_to.get(name, ())} - mainland:
            mainland |= further
        clump_of = {name: [name] for name in self.parts if name not in mainland}
        for name in clump_of:
            for other in sorted(leads_to.get(name, set()) & clump_of.keys()):
                if (own := clump_of[name]) is not clump_of[other]:
                    clump_of[other] += own
                    clump_of.update(dict.fromkeys(own, clump_of[other]))
        # Memory that is known by its address cannot be an import.
        bound = {name for name, it in self.parts.items() if any(seen[key] not in clump_of for key in it.borrowed & it.addresses)}
        return [it for name, it in clump_of.items() if it[0] == name and bound.isdisjoint(it)]

    def _packed(self, clumps: list[list[str]]) -> list[list[list[str]]]:
        """The clumps of each batch. They have one origin, or the batch would join variables that share nothing."""
        batches, weight, origin = list[list[list[str]]](), 0, None
        for clump in clumps:
            if origin != (origin := self._origins[clump[0]]) or weight >= FULL:
                batches.append([])
                weight = 0
            batches[-1].append(clump)
            weight += sum(self.parts[it].weight for it in clump)
        return batches
