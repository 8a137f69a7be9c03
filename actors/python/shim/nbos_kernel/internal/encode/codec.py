"""A group's members to a payload and back; see ``pickler`` for the layout."""

from __future__ import annotations

import concurrent.futures
import functools
import pickle
import struct
import sys
import threading
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, TypeVar

from nbos_kernel.internal.encode import destructors, overwrites
from nbos_kernel.internal.encode.pickler import (
    ClassPart,
    Orders,
    Persistent,
    StatePickler,
    StateUnpickler,
    Substitutes,
    Variable,
)
from nbos_kernel.internal.encode.salvage import Salvager
from nbos_kernel.internal.groups.groups import is_class
from nbos_kernel.internal.groups.stale import passes
from nbos_kernel.internal.groups.walk import Facts
from nbos_kernel.internal.kinds import class_data, dictionaries, parts
from nbos_kernel.internal.objects import orders, positions
from nbos_kernel.internal.objects.heap import Heap, Unsent
from nbos_kernel.internal.objects.panics import as_errors
from nbos_kernel.kinds import classes
from nbos_kernel.objects import rebuild
from nbos_kernel.objects.filling import FILLING
from nbos_kernel.objects.kind import Call
from nbos_kernel.objects.pins import BOOK, Pin, Placeholder
from nbos_kernel.objects.segments import Cutter
from nbos_kernel.objects.singletons import Singletons
from nbos_kernel.objects.survey import private_objects
from nbos_kernel.wire.frames import Buffer
from nbos_kernel.wire.streams import Body, Payload, Sink, Source

Result = TypeVar("Result")

SKELETON_LENGTH = struct.Struct("<I")

# The C pickler takes about 1 KiB of stack a level; memory is only taken as far as it is used.
DEEP_LIMIT = 100_000
DEEP_STACK = 512 << 20


@dataclass
class Context:
    """A look's knowledge of a group beside its facts. Without it, every object is pickled in the stream."""

    cutter: Cutter
    heap: Heap | None = None
    # `Codec.dump` leaves its pickler's memo here.
    memo: Any = None
    # The reduce values of the entries of islands, by their identities.
    entries: dict[int, Any] = field(default_factory=dict)
    # `StatePickler.made` of the group's batches.
    made: dict[Any, Any] = field(default_factory=dict)


class Codec:
    """Pickles and loads for one process. `by_name` maps tags to objects of builtin type that must
    not be copied: the namespace, ``In``, ``Out``, ``sys.path``."""

    def __init__(self, namespace: dict[str, Any], by_name: Callable[[], dict[str, Any]]) -> None:
        self.namespace = namespace
        self.tags = by_name
        self.singletons = Singletons()
        self.by_name: dict[int, str] = {}
        self._tagged: dict[str, Any] | None = None
        # Variables whose copies were found wrong, with the identity and the class of their value then, and why: they stay here.
        self.distrusted: dict[str, tuple[int, type, str]] = {}
        # Asked for every 64 KiB or so of a stream; it may raise to give up.
        self.check: Callable[[], None] | None = None
        # Of the last `load`.
        self.has_loaded_islands = False
        self.refresh()

    def refresh(self) -> None:
        """Look again at what travels by name: done once a capture."""
        self.singletons = Singletons()
        tags = self.tags()
        if tags is not self._tagged:
            self._tagged, self.by_name = tags, {id(obj): tag for tag, obj in tags.items()}

    def why_distrusted(self, name: str, value: Any) -> str | None:
        found = self.distrusted.get(name)
        return found[2] if found is not None and found[0] == id(value) and found[1] is type(value) else None

    def pickle(
        self, obj: Any, facts: Facts, name: str = "", *, of: Collection[Any] = (), skeletons: bool = False, context: Context | None = None
    ) -> tuple[Sink, StatePickler]:
        """One stream; with `of` it holds the content of these classes, or their `skeletons` and their large memory too.
        Raises what the pickler could not isolate."""
        try:
            return self._pickle(obj, facts, name, of, skeletons, context)
        except (RecursionError, pickle.PicklingError) as error:
            if isinstance(error, RecursionError) or isinstance(error.__cause__, RecursionError):
                return on_a_deep_stack(lambda: self._pickle(obj, facts, name, of, skeletons, context))
            raise

    @as_errors
    def _pickle(
        self, obj: Any, facts: Facts, name: str, of: Collection[Any], skeletons: bool, context: Context | None, families: Any = None
    ) -> tuple[Sink, StatePickler]:
        sink = Sink(self.check, skeletons)
        instead: dict[int, Any] = self.by_name if facts.by_name else {}
        cuttings = {} if context is None else context.cutter.cuttings(facts.cuts)
        heap = None if context is None else context.heap
        if cuttings:
            instead = instead | {key: it for key, it in cuttings.items() if it.is_replaced}
        pickler = StatePickler(sink, self.namespace, self.singletons, facts)
        if instead or facts.by_name or heap is not None:
            pickler.persistent_id = Substitutes(self.namespace, facts, instead, heap).for_pickler()
        if heap is not None:
            heap.is_written = isinstance(heap, Unsent)
        pickler.cuttings, pickler.heap, pickler.whole_families = cuttings, heap, families or {}
        pickler.entries, pickler.made = ({}, {}) if context is None else (context.entries, context.made or {})
        pickler.name, pickler.classes, pickler.skeletons = name, set(of), skeletons
        pickler.dump(Call(orders.restore, obj, Orders()) if facts.has_sets and not rebuild.Context.has_older_nodes else obj)
        if families is None and any(len(it) > 1 for it in pickler.families.values()):
            families = pickler.families
            del sink, pickler
            return self._pickle(obj, facts, name, of, skeletons, context, families)
        return sink, pickler

    def dump(self, values: dict[str, Any], facts: Facts, context: Context | None = None) -> Payload:
        """A payload for members (variables, and classes by member name) and their values."""
        skeletons: list[Buffer] = []
        states: list[Any] = []
        variables: dict[str, Any] = {}
        made, inseparable = [], parts.inseparable(values) if len(values) > 1 else {}
        free = {name: it for name, it in values.items() if name not in inseparable and not self.why_distrusted(name, it)}
        fields = parts.read_from_owners(free) if len(free) > 1 else {}
        for member, value in values.items():
            if is_class(member):
                made.append(value)
                states += [ClassPart(value.__name__, part) for part in classes.state(value)]
            else:
                if why := self.why_distrusted(member, value) or inseparable.get(member):
                    value = stand_in(value, member, why)
                else:
                    value = fields.get(member, value)
                # Alone, a variable needs no mark: the pickler knows its name from the start.
                variables[member] = Variable(member, value) if len(values) > 1 else value
        pins: dict[tuple[str, str], Pin] = {}
        if made:
            # Bases and metaclasses come first, because a class of another group may stand between two of this one.
            in_order = sorted(made, key=lambda cls: (len(type(cls).__mro__), len(cls.__mro__)))
            sink, pickler = self.pickle(in_order, facts, made[0].__name__, of=made, skeletons=True)
            skeletons, pins = sink.parts, dict(pickler.pins)
        # All methods come first, then the rest of the classes, then what may hold instances of them.
        states.sort(key=lambda part: part.part[2] is not None)
        if context is not None and context.heap is not None and not isinstance(context.heap, Unsent):
            last = () if class_data.runs_at_load(facts.classes.values()) else zip(made, states[len(made) :])
            data = [ClassPart(it.name, part) for cls, it in last for part in class_data.set_aside(cls, it.part)]
            states += context.heap.call, context.heap, *data
        sink, pickler = self.pickle(
            (states, variables, [classes.identity(cls) for cls in made]),
            facts,
            "".join(variables) if len(values) == 1 else "",
            of=made,
            context=context,
        )
        dictionaries.write_pairs(pickler)
        if context is not None:
            context.memo = pickler.memo
        length = sum(memoryview(part).nbytes for part in skeletons)
        return Payload([SKELETON_LENGTH.pack(length), *skeletons, *sink.parts], sink.buffers, pins | pickler.pins)

    def dump_stand_in(self, name: str, value: Any, why: str) -> Payload:
        """The last resort for a variable. The recipe of a placeholder may be what cannot be pickled."""
        with suppress(Exception):
            return self.dump({name: stand_in(value, name, why)}, Facts())
        return self.dump({name: Placeholder(BOOK.pin(value, name, why))}, Facts())

    def dump_isolated(self, values: dict[str, Any], facts: Facts, context: Context | None) -> Payload:
        """As `dump`, but a member that cannot be pickled even with its leaves replaced becomes a
        placeholder as a whole: the others must not go down with it."""
        try:
            return self.dump(values, facts, context)
        except Exception as whole:
            if passes(whole):
                raise
            sound: dict[str, Any] = {}
            for member, value in values.items():
                try:
                    self.dump({member: value}, facts)
                    sound[member] = value
                except Exception as error:
                    if is_class(member) or passes(error):
                        raise  # half a class is worse than none: the caller pins what needs it
                    sound[member] = stand_in(value, member, str(error) or type(error).__name__)
            if len(sound) == 1 and next(iter(sound.values())) is next(iter(values.values())):
                raise whole
            return self.dump(sound, facts, context)

    def skeletons(self, body: Body) -> None:
        """First pass of loading: make the classes, empty."""
        source, _ = body.open()
        (length,) = SKELETON_LENGTH.unpack(source.read(SKELETON_LENGTH.size))
        if length:
            self._load(source, iter(()))

    @positions.set_afterwards()
    @as_errors
    def load(self, body: Body, salvage: str | None = None) -> tuple[dict[str, Any], list[str]]:
        """Second pass: variables by name, and the tracker ids of the classes that are complete now. With `salvage`,
        the name of a variable, what cannot be loaded is replaced where it hangs."""
        source, buffers = body.open()
        (length,) = SKELETON_LENGTH.unpack(source.read(SKELETON_LENGTH.size))
        source.read(length)

        of_islands, pairs = list[Any](), list[Any]()

        def unpickler(source: Source, buffers: Iterator[Any], persistent: Persistent) -> Any:
            return StateUnpickler(source, persistent, buffers) if salvage is None else Salvager(source, persistent, buffers, salvage)

        def load_island(island: Body, imports: tuple[Any, ...]) -> Any:
            (stream, memory), persistent = island.open(), Persistent(self.tags())
            persistent.resolve = imports.__getitem__
            of_islands.append(own := unpickler(stream, memory, persistent))
            if salvage is not None:
                own.unnamed = first.unnamed
            entries = own.load()
            pairs.extend(own.load() if stream.read(len(dictionaries.MARK)) else ())
            return entries

        first, rebuild.Context.load = unpickler(source, buffers, Persistent(self.tags())), load_island
        try:
            with overwrites.refused():
                _, variables, made = first.load()
        except BaseException:
            destructors.disarm([obj for it in (first, *of_islands) for obj in it.memo.copy().values()])
            raise
        finally:
            self.has_loaded_islands, rebuild.Context.load = bool(of_islands), None
            of_islands.clear()
        mark = source.read(SKELETON_LENGTH.size)
        if mark == dictionaries.MARK:
            pairs, mark = pairs + first.load(), source.read(SKELETON_LENGTH.size)
        if mark:  # an appendix, which has no skeletons
            persistent = Persistent(self.tags())
            persistent.resolve = _resolver(first.memo.copy())
            variables.update(unpickler(source, buffers, persistent).load()[1])
            persistent.resolve = None
        first.memo.clear()  # it would count as a holder of dictionaries
        for pair in pairs:
            dictionaries.join(*pair)
        return variables, made

    def dump_value(self, value: Any) -> Payload:
        """A payload for state that is not a variable."""
        facts = Facts()
        facts.by_name = True
        sink, pickler = self.pickle(value, facts)
        return Payload(sink.parts, sink.buffers, pickler.pins)

    def load_value(self, body: Body) -> Any:
        return self._load(*body.open())

    @positions.set_afterwards()
    @as_errors
    def _load(self, source: Source, buffers: Iterator[Any]) -> Any:
        return StateUnpickler(source, Persistent(self.tags()), buffers).load()


def _resolver(memo: dict[int, Any]) -> Callable[..., Any]:
    """Finds an object for an appendix: by its number in the memo of the first pickle, or by that of its container, its segment, and its
    place among the private objects there."""

    @functools.cache
    def private(container: int, segment: int) -> list[Any]:
        items, outside = FILLING.filled[id(memo[container])].segments[segment]
        return list(private_objects(items, outside or []))

    return lambda number, *inside: private(number, inside[0])[inside[1]] if inside else memo[number]


def on_a_deep_stack(call: Callable[[], Result]) -> Result:
    """Run something that recurses deeply (a linked list of thousands of nodes) on a thread with room for it."""
    limit, size = sys.getrecursionlimit(), threading.stack_size()
    with concurrent.futures.ThreadPoolExecutor(1, "nbos-deep") as pool:
        try:
            sys.setrecursionlimit(max(limit, DEEP_LIMIT))
            threading.stack_size(DEEP_STACK)
            try:
                running = pool.submit(call)
            except RuntimeError as error:
                raise MemoryError("there is no room for a deep stack") from error
            return running.result()
        finally:
            threading.stack_size(size)
            sys.setrecursionlimit(limit)


def stand_in(value: Any, name: str, why: str) -> Any:
    """A placeholder for a whole value that is here but cannot be pickled."""
    if type(value) is Placeholder:
        return value
    return Placeholder(BOOK.pin(value, name, why))
