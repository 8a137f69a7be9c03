"""Pickles a group with its islands.

The memos of the pickles show what they really have in common, which a hook can hide from the walk. Such an object becomes an *import*:
the group's pickle has it, and passes it to the loads of the batches. An island for which that fails becomes mainland.
"""

from __future__ import annotations

import dataclasses
import functools
import inspect
import operator
import sys
from collections import Counter
from collections.abc import Callable, Container, Iterable
from types import CodeType, ModuleType
from typing import Any, NamedTuple

from nbos_kernel.graph.codec import Context
from nbos_kernel.graph.groups import Group
from nbos_kernel.graph.pickler import UNNAMED, ByNamePickler, Orders
from nbos_kernel.graph.session import Session
from nbos_kernel.internal.graph.facts import Facts
from nbos_kernel.internal.graph.routes import Island, load
from nbos_kernel.internal.graph.stale import passes
from nbos_kernel.internal.kinds import dictionaries
from nbos_kernel.internal.objects import orders, scanner
from nbos_kernel.internal.objects.panics import as_errors
from nbos_kernel.kinds.tensor_device import MARK
from nbos_kernel.objects.classify import ATOMS
from nbos_kernel.objects.kind import Call, Sharing, known
from nbos_kernel.objects.pins import Pin, PinKind
from nbos_kernel.objects.segments import Stored
from nbos_kernel.wire.delta import Packed, spill
from nbos_kernel.wire.streams import BUFFER_MIN, Payload, Sink

# A batch or its group is pickled so often at most, each time with further imports.
_ATTEMPTS = 3
# The imports of a batch may lead to so many values.
_MOST_SHARED = 100_000
_FROZEN = (str, bytes, tuple, frozenset, slice)
# The number and the object, by its identity.
Memo = dict[int, tuple[int, Any]]


class _NoIsland(BaseException):
    """This is no `Exception`, which the code around a library's hooks would turn into a pin."""


class _Draft(NamedTuple):
    """The pickle of an island before it is sent. The memo keeps the objects that hooks have made, as one pickle of the group would."""

    payload: Payload
    memo: Memo
    marks: list[Any]


def dump(session: Session, group: Group, shared: dict[int, Any], context: Context, whole: Callable[[], Payload]) -> Payload:
    """Calls `whole` with the islands in its context. `shared` has the imports of the batches that are kept."""
    return _Dump(session, group, shared, context).run(whole) if group.islands else whole()


class _Dump:
    def __init__(self, session: Session, group: Group, shared: dict[int, Any], context: Context) -> None:
        self._session, self._group, self._shared, self._context = session, group, shared, context
        self._imports = {key for it in group.islands for key in it.imports}
        self._drafts: dict[Island, _Draft] = {}
        self._waiting = [it for it in group.islands if it.packed is None]
        self._attempts = Counter[frozenset[int]]()
        self._standing = set(group.islands)
        self._of_entry = {key: it for it in group.islands for key in it.entries}
        # By identity, the island that has an object.
        self._owners: dict[int, Island] = {}
        for it in group.islands:
            self._owners |= dict.fromkeys(it.hidden, it)
        for it in group.islands:
            self._owners |= dict.fromkeys(it.tokens, it)
        self._followed: set[int] = set()
        self._harmless: set[int] = set()
        self._made: dict[Any, Any] = {}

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
        loaded = Call(load, island.packed.inline[0], marks, tuple(map(self._shared.__getitem__, island.imports)), island.libraries)
        return ((key, (operator.getitem, (loaded, at))) for at, key in enumerate(island.entries))

    def _fits(self, payload: Payload) -> bool:
        """Whether the group's pickle stands. A hook may have left an entry out, perhaps because it cannot be loaded."""
        memo: Memo = self._context.memo.copy()
        self._dissolve([it for it in self._standing if it.is_batch and memo.keys().isdisjoint(it.entries)])
        before = set(self._standing)
        # Another host has no batches in a group with pins, and must not take its own bytes for a change.
        self._dissolve([it for it in before if it.is_batch and (payload.pins or not it.entries.keys() <= memo.keys())])
        self._settle(memo, (memo.keys() & self._owners.keys()) - self._context.entries.keys())
        return before == self._standing

    def _draft(self, island: Island) -> None:
        facts, self._attempts[island.tokens] = island.facts, self._attempts[island.tokens] + 1
        # Frames may lie in one array without sharing an object.
        roots = [key for key, count in facts.arrays.items() if island.is_batch and self._group.facts.arrays[key] > count]
        facts.arrays.update([it for it in roots if facts.arrays[it] == 1])
        try:
            if self._attempts[island.tokens] > _ATTEMPTS:
                raise _NoIsland
            wanted = self._imports.union(facts.borrowed, roots) if island.is_batch else ()
            pickler = _Pickler(self._session, facts, self._made if island.is_batch else {}, wanted, functools.partial(self._import, island))
            memo = pickler.write(island.objects())
            if island.is_batch and (pickler.families or dictionaries.pairs_of(pickler, wanted) or self._has_nodes(memo)):
                raise _NoIsland
        except (Exception, _NoIsland) as error:
            if passes(error):
                raise
            return self._dissolve([island])
        payload = Payload(pickler.sink.parts, pickler.sink.buffers)
        inline, pieces = payload.spilled()
        island.imports, island.size, island.packed = list(pickler.numbers), payload.size, Packed([inline], len(inline), [])
        texts = {it for _, it in memo.values() if type(it) is str}
        island.libraries = sorted(sys.intern(it) for it in texts if it in sys.modules or it == MARK)
        self._drafts[island] = _Draft(payload, memo, [Stored.mark({}) for _ in (*pieces, *payload.buffers)])
        if island.is_batch:
            hidden = memo.keys() - island.tokens - self._harmless
            if self._settle(memo, hidden & self._owners.keys()):
                self._again(island)
            else:
                self._owners |= dict.fromkeys(hidden - self._harmless, island)

    def _has_nodes(self, memo: Memo) -> bool:
        return self._context.heap is not None and any(self._matters(memo[it][1]) for it in scanner.call(b"met", list(memo)))

    def _settle(self, memo: Memo, keys: set[int]) -> bool:
        """A new pickle has these objects, which other islands have had too. True if there are new imports."""
        count = len(self._imports)
        for key, other in [(key, self._owners[key]) for key in keys if self._owners[key] in self._standing]:
            if key in other.tokens:
                self._dissolve([other])
            elif not self._matters(memo[key][1]):
                self._harmless.add(key)
                self._shared[key] = memo[key][1]
            elif not other.hidden:
                self._imports.add(key)
                self._shared[key] = memo[key][1]
                self._again(other)
            elif other.hidden[key] == id(type(memo[key][1])):
                self._again(other)  # the address may be that of a dead object, which only a new pickle shows
        return len(self._imports) > count

    def _matters(self, obj: Any) -> bool:
        """Whether two copies of it would differ from one, in behaviour or in size."""
        cls: Any = type(obj)
        if cls in _FROZEN:
            return sys.getsizeof(obj) >= BUFFER_MIN
        is_of_library = self._session.codec.singletons.find(obj) is not None or id(obj) in self._of_classes
        return _can_change(cls) and not (is_of_library or inspect.isroutine(obj))

    @functools.cached_property
    def _of_classes(self) -> set[int]:
        """A hook may pass an attribute of its class. Even a single pickle would only have a copy of that."""
        return {id(it) for base in {base for cls in self._group.facts.types for base in cls.__mro__} for it in list(vars(base).values())}

    def _import(self, island: Island, obj: Any) -> None:
        """An import has to be whole when the batch is loaded, so the islands to which it leads become mainland."""
        self._shared[id(obj)] = obj
        while id(obj) not in self._followed and island in self._standing:
            pickler = _Pickler(self._session, self._group.facts, {}, _Bounded(self._of_entry), lambda _: None)
            try:
                pickler.write(obj)
            except _NoIsland:
                self._dissolve([it for it in self._standing if id(obj) in it.facts.borrowed])
                raise
            self._dissolve([self._of_entry[it] for it in pickler.numbers])
            if not pickler.numbers:
                self._followed.add(id(obj))
        if island not in self._standing:
            raise _NoIsland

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
        self._made.clear()
        while self._drafts:
            island, (payload, memo, marks) = self._drafts.popitem()
            island.packed = spill(payload, self._session.chunks)
            island.packed.buffers += self._context.cutter.store.layouts(payload.buffers)
            for mark, layout in zip(marks, island.packed.buffers, strict=True):
                memoryview(mark).obj.layout = layout  # type: ignore[attr-defined]
            if island.is_batch:
                hidden = [memo[key][1] for key in memo.keys() - island.tokens - self._harmless]
                del payload, memo
                island.hidden = _lasting(hidden)


@functools.lru_cache(maxsize=4096)
def _can_change(cls: Any) -> bool:
    is_fixed = cls in ATOMS or cls in _FROZEN or issubclass(cls, (type, ModuleType, CodeType))
    return not is_fixed and (known(cls).sharing is Sharing.OBJECT or known(cls).walk is not None)


def _lasting(objects: list[Any]) -> dict[int, int]:
    """The identities of those that no hook has made, each with that of its class. The list has to be the last holder of the others."""
    objects[:], count = [it for it in objects if type(it) not in _FROZEN and _can_change(type(it))], 0
    while count != (count := len(objects)):
        # The dictionary of an instance comes and goes.
        objects[:] = [it for it, holders in zip(objects, list(map(sys.getrefcount, objects))) if holders > 2 + (type(it) is dict)]
    return {id(it): id(type(it)) for it in objects}


class _Bounded:
    """A set of identities that ends a pickle which asks too often."""

    def __init__(self, keys: Container[int]) -> None:
        self._keys, self._left = keys, _MOST_SHARED

    def __contains__(self, key: object) -> bool:
        self._left -= 1
        if self._left < 0:
            raise _NoIsland
        return key in self._keys


class _Pickler(ByNamePickler):
    """Writes numbers for the `wanted` objects, and tells `found` of each."""

    def __init__(self, session: Session, facts: Facts, made: dict[Any, Any], wanted: Container[int], found: Callable[[Any], None]) -> None:
        codec = session.codec
        super().__init__(Sink(codec.check), session.namespace, codec.singletons, facts, codec.by_name if facts.by_name else {})
        self.made, self._wanted, self._found, self._has_names = made, wanted, found, facts.by_name
        self.numbers: dict[int, tuple[int]] = {}

    @as_errors
    def write(self, obj: Any) -> Memo:
        self.dump(Call(orders.restore, obj, Orders()) if self._facts.has_sets else obj)
        memo: Memo = self.memo.copy()
        return memo

    def persistent_id(self, obj: Any) -> Any:
        if id(obj) not in self._wanted:
            return super().persistent_id(obj) if self._has_names and type(obj) not in UNNAMED else None
        if id(obj) not in self.numbers:
            self._found(obj)
            self.numbers[id(obj)] = (len(self.numbers),)
        return self.numbers[id(obj)]

    def walked(self, obj: Any) -> bool:
        return id(obj) in self._facts.borrowed or super().walked(obj)

    def pinned(self, obj: Any, why: str, kind: PinKind = "object") -> Pin:
        """Only the group's pickle can give a pin the name of a variable."""
        raise _NoIsland

    def received(self, pin: Pin) -> Pin:
        raise _NoIsland
