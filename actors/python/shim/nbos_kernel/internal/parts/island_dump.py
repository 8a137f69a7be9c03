"""Pickles a group with its islands.

The memos of the pickles show what they really have in common, which a hook can hide from the walk. Such an object becomes an *import*:
the group's pickle has it, and passes it to the loads of the batches. An island for which that fails becomes mainland.
"""

from __future__ import annotations

import dataclasses
import functools
import operator
import sys
from collections import Counter
from collections.abc import Callable, Iterable
from pickle import PickleBuffer
from types import BuiltinMethodType, MethodType, ModuleType
from typing import Any, NamedTuple

from nbos_kernel.internal.encode.codec import Context
from nbos_kernel.internal.groups.groups import Group
from nbos_kernel.internal.groups.routes import Island, load
from nbos_kernel.internal.groups.stale import passes
from nbos_kernel.internal.objects import scanner
from nbos_kernel.internal.parts import island_pickle
from nbos_kernel.internal.parts.island_pickle import NoIsland
from nbos_kernel.internal.session.session import Session
from nbos_kernel.objects.classify import defines, is_a
from nbos_kernel.objects.kind import Call
from nbos_kernel.objects.segments import Stored
from nbos_kernel.wire.delta import Packed, spill
from nbos_kernel.wire.streams import BUFFER_MIN, Payload

# A batch or its group is pickled so often at most, each time with further imports.
_ATTEMPTS = 3


class _Draft(NamedTuple):
    """The pickle of an island before it is sent."""

    payload: Payload
    # The objects that hooks have made stay alive, as in one pickle of the group, so compiled code hands out the same ones again.
    hidden: dict[int, Any]
    marks: list[Any]


def dump(session: Session, group: Group, found: dict[int, Any], context: Context, whole: Callable[[], Payload]) -> Payload:
    """Calls `whole` with the islands in its context. `found` is that of the look's `Sealer`."""
    return _Dump(session, group, found, context).run(whole) if group.islands else whole()


class _Dump:
    def __init__(self, session: Session, group: Group, found: dict[int, Any], context: Context) -> None:
        self._session, self._group, self._found, self._context = session, group, found, context
        self._imports = {key for it in group.islands for key in it.imports}
        self._drafts: dict[Island, _Draft] = {}
        self._waiting = [it for it in group.islands if it.packed is None]
        self._attempts = Counter[frozenset[int]]()
        self._failures = 0
        self._standing = set(group.islands)
        self._of_entry = {key: it for it in group.islands for key in it.entries}
        # By identity, the island that has an object.
        self._owners: dict[int, Island] = {}
        for it in group.islands:
            self._owners |= dict.fromkeys(it.hidden, it)
        for it in group.islands:
            self._owners |= dict.fromkeys(it.tokens, it)
        self._followed: set[int] = set()

    def run(self, whole: Callable[[], Payload]) -> Payload:
        context, attempts = self._context, 0
        while True:
            context.memo = None
            while self._waiting:
                if (island := self._waiting.pop()) in self._standing:
                    self._draft(island)
            context.entries = {key: reduced for it in self._group.islands for key, reduced in self._entries_of(it)}
            payload, attempts = whole(), attempts + 1
            if not self._standing or self._fits(payload):
                self._send()
                return payload
            del payload
            if attempts == _ATTEMPTS:
                self._dissolve(self._group.islands)

    def _entries_of(self, island: Island) -> Iterable[tuple[int, Any]]:
        assert island.packed is not None
        marks = self._drafts[island].marks if island in self._drafts else list(map(Stored.mark, island.packed.buffers))
        loaded = Call(load, island.packed.inline[0], marks, tuple(map(self._found.__getitem__, island.imports)), island.libraries)
        return ((key, (operator.getitem, (loaded, at))) for at, key in enumerate(island.entries))

    def _fits(self, payload: Payload) -> bool:
        """Whether the group's pickle stands. A hook may have left an entry out, perhaps because it cannot be loaded."""
        memo = self._context.memo.copy()
        self._dissolve([it for it in self._standing if it.is_batch and memo.keys().isdisjoint(it.entries)])
        before = set(self._standing)
        # Another host has no batches in a group with pins, and must not take its own bytes for a change.
        self._dissolve([it for it in before if it.is_batch and (payload.pins or not it.entries.keys() <= memo.keys())])
        self._settle({key: memo[key][1] for key in (memo.keys() & self._owners.keys()) - self._context.entries.keys()})
        return before == self._standing

    def _draft(self, island: Island) -> None:
        facts, self._attempts[island.tokens] = island.facts, self._attempts[island.tokens] + 1
        # Frames may lie in one array without sharing an object.
        roots = [key for key, count in facts.arrays.items() if island.is_batch and self._group.facts.arrays[key] > count]
        facts.arrays.update([it for it in roots if facts.arrays[it] == 1])
        try:
            if self._attempts[island.tokens] > _ATTEMPTS:
                raise NoIsland
            wanted, made = (self._imports.union(facts.borrowed, roots), self._context.made) if island.is_batch else (set(), {})
            written = island_pickle.write(
                self._session.codec, island.objects(self._found), facts, made, wanted, functools.partial(self._import, island)
            )
            hidden = written.objects(but=island.tokens) if island.is_batch else {}
            if self._context.heap is not None and any(self._matters(hidden[it]) for it in scanner.call(b"met", list(hidden))):
                raise NoIsland
        except (Exception, NoIsland) as error:
            if passes(error):
                raise
            self._failures += island.is_batch
            is_hopeless = self._failures >= _ATTEMPTS + len(self._drafts)
            return self._dissolve([island, *(it for it in self._waiting if is_hopeless and it.is_batch and it in self._standing)])
        payload, island.imports, island.libraries = written.payload, written.imports, written.libraries()
        inline, pieces = payload.spilled()
        island.size, island.packed = payload.size, Packed([inline], len(inline), [])
        self._drafts[island] = _Draft(payload, hidden, [Stored.mark({}) for _ in (*pieces, *payload.buffers)])
        if self._settle({key: hidden[key] for key in hidden.keys() & self._owners.keys()}):
            self._again(island)
        else:
            self._owners |= dict.fromkeys(hidden, island)

    def _settle(self, common: dict[int, Any]) -> bool:
        """A new pickle has these objects, which other islands have had too. True if there are new imports."""
        has_imports = False
        for key, other in [(key, self._owners[key]) for key in common if self._owners[key] in self._standing]:
            if key in other.tokens:
                self._dissolve([other])
            elif not self._matters(common[key]):
                continue
            elif type(common[key]) is Call:
                self._dissolve([it for it in self._standing if it.is_batch])  # no seal would find this import again
            elif not other.hidden:
                self._imports.add(key)
                self._found[key], has_imports = common[key], True
                self._again(other)
            elif other.hidden[key] == id(type(common[key])):
                self._again(other)  # the address may be that of a dead object, which only a new pickle shows
        return has_imports

    def _matters(self, obj: Any) -> bool:
        """Whether each pickle would have a copy of it, in place of a name."""
        if type(obj) is Call or type(obj) is PickleBuffer:
            # Reducers share such memory only in order to save room.
            return any(type(it) is PickleBuffer and memoryview(it).nbytes >= BUFFER_MIN for it in getattr(obj, "arguments", ()))
        if is_a(obj, MethodType, BuiltinMethodType):
            return obj.__self__ is not None and not is_a(obj.__self__, type, ModuleType) and self._matters(obj.__self__)
        is_function = callable(obj) and defines(type(obj), "__get__")
        return not (is_function or self._session.codec.singletons.find(obj) is not None or id(obj) in self._of_classes)

    @functools.cached_property
    def _of_classes(self) -> set[int]:
        """A hook may pass an attribute of its class. Even a single pickle would only have a copy of that."""
        return {id(it) for base in {base for cls in self._group.facts.types for base in cls.__mro__} for it in list(vars(base).values())}

    def _import(self, island: Island, obj: Any) -> None:
        """An import has to be whole when the batch is loaded, so the islands to which it leads become mainland."""
        self._found[id(obj)] = obj
        while id(obj) not in self._followed and island in self._standing:
            entries = island_pickle.leads_to(self._session.codec, obj, self._group.facts, self._of_entry)
            if entries is None:
                self._dissolve([island, *(it for it in self._standing if id(obj) in it.facts.borrowed)])
            elif entries:
                self._dissolve([self._of_entry[it] for it in entries])
            else:
                self._followed.add(id(obj))
        if island not in self._standing:
            raise NoIsland

    def _again(self, island: Island) -> None:
        """A copy takes its place, because an interrupted look goes back to the earlier group and its islands."""
        if island in self._standing and (routes := self._group.routes) is not None:
            new = dataclasses.replace(island, packed=None, seal=None, hidden={})
            routes.islands = {name: new if it is island else it for name, it in routes.islands.items()}
            self._forget(island)
            self._standing.add(new)
            self._waiting.append(new)
            self._owners |= dict.fromkeys(new.tokens, new)
            self._of_entry |= dict.fromkeys(new.entries, new)

    def _dissolve(self, islands: list[Island]) -> None:
        self._session.groups.dissolve(self._group, islands)
        for island in self._standing.intersection(islands):
            self._forget(island)

    def _forget(self, island: Island) -> None:
        self._standing.remove(island)
        self._drafts.pop(island, None)
        for key in island.entries:
            del self._of_entry[key]

    def _send(self) -> None:
        self._context.made.clear()
        while self._drafts:
            island, (payload, hidden, marks) = self._drafts.popitem()
            island.packed = spill(payload, self._session.chunks)
            island.packed.buffers += self._context.cutter.store.layouts(payload.buffers)
            for mark, layout in zip(marks, island.packed.buffers, strict=True):
                memoryview(mark).obj.layout = layout  # type: ignore[attr-defined]
            del payload
            island.hidden = _lasting(hidden)


def _lasting(hidden: dict[int, Any]) -> dict[int, int]:
    """The identities of those that no hook has made, each with that of its class. The others end here."""
    objects, count = list(hidden.values()), 0
    hidden.clear()
    while count != (count := len(objects)):
        # The dictionary of an instance comes and goes.
        objects[:] = [it for it, holders in zip(objects, list(map(sys.getrefcount, objects))) if holders > 2 + (type(it) is dict)]
    return {id(it): id(type(it)) for it in objects}
