"""The *seal* of a group: the scanner's fingerprint of all its objects. While it holds, the group needs no walk and no pickle.

The scanner reads containers and instances of Python classes by itself. Any other object is described by its kind's `state`, or else by its
reduce value, and the scanner goes on with that. Large memory counts by `Chunks.digest`.
"""

from __future__ import annotations

import functools
import gc
import operator
import pickle
import weakref
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from itertools import chain
from types import CellType, CodeType, FunctionType, GetSetDescriptorType, MemberDescriptorType
from typing import TYPE_CHECKING, Any

from nbos_kernel.internal.encode.pickler import StatePickler
from nbos_kernel.internal.groups.groups import CLASS_PREFIX, Group, is_class, scan_cost, segments_cost
from nbos_kernel.internal.groups.walk import Facts, Walker
from nbos_kernel.internal.kinds import hints
from nbos_kernel.internal.kinds.twins import TWINS
from nbos_kernel.internal.objects import layouts, scanner, side_tables
from nbos_kernel.internal.objects.heap import Unit, rules
from nbos_kernel.internal.objects.panics import as_errors
from nbos_kernel.kinds import classes, pickle_hooks
from nbos_kernel.objects import rebuild
from nbos_kernel.objects.classify import ATOMS
from nbos_kernel.objects.kind import known
from nbos_kernel.objects.pins import BOOK, Pin, PinKind
from nbos_kernel.objects.singletons import Singletons
from nbos_kernel.objects.survey import is_value
from nbos_kernel.settings import modules
from nbos_kernel.settings.modules import TRACKED
from nbos_kernel.wire.chunks import Interrupted
from nbos_kernel.wire.streams import Sink

if TYPE_CHECKING:
    from nbos_kernel.internal.session.session import Session

# A group gets a seal if Python takes so many seconds for its objects.
_WORTH = 0.002
# Seconds for a mutable object, for a storage of a GPU with its tensors and their module, for a value of a heap, and for a byte of a stream.
_PER_OBJECT, _PER_TWIN, _PER_VALUE, _PER_BYTE = 4e-6, 2e-4, 1e-7, 1e-9
# With so many mutable objects, a seal takes a quarter to half of the time of a walk and a pickle.
_AT_REST = 64
# Descriptions may make new objects that need descriptions, without an end.
_ROUNDS = 200
# The scanner reads 65,536 items in a stride. The seal of some parts may take so many strides, and more for many parts.
_STRIDES, _PARTS_A_STRIDE = 8, 4096
_HASHED = frozenset({str, int, bool, type(None), CodeType, GetSetDescriptorType, MemberDescriptorType})
_HOLDERS = frozenset({tuple, dict, CellType, property, staticmethod, classmethod})
# After so many refusals of a compiled class, its other pinned objects are not asked again, and share their walks.
_REFUSALS, _IN_A_WALK = 16, 64
# The scanner is faster for more references than these.
_SMALL = 4000
_LABELS = operator.attrgetter("__name__", "__qualname__")
_OF_FUNCTION = operator.attrgetter(*"__name__ __qualname__ __module__ __doc__ __dict__ __defaults__ __kwdefaults__".split())


class Seal(int):
    # The signatures before each round of descriptions. Most changes show there, before the slow hooks have run.
    trail: list[int]


def is_worth(group: Group) -> bool:
    facts = group.facts
    if not scanner.IS_LOADED or group.travelling is None or any(pin.kind != "autograd" and not BOOK.is_own(pin) for pin in group.pins):
        return False
    if facts.identities and any(map(is_class, group.members)):
        return False
    spared = _PER_OBJECT * len(facts.tokens) + _PER_TWIN * TWINS.count(facts.addresses) + segments_cost(facts)
    spared += _WORTH * bool(layouts.WORTH_A_SEAL & facts.types)
    # A long text has a cached hash, whereas the bytes from a hook would cost a seal as much as a pickle.
    if _PER_BYTE * group.size >= _WORTH and all(layouts.is_all_python(it) or known(it).state for it in list[Any](facts.types)):
        spared += _PER_BYTE * group.size
    return spared >= _WORTH + scan_cost(facts) + _PER_VALUE * sum(map(len, _values(group)))


def is_worth_now(session: Session, group: Group) -> bool:
    """Beside threads a new seal takes two passes, and a pinned object is most likely at work there."""
    return is_worth(group) and not (session.chunks.copies and _own_pins(group))


def suits_at_rest(session: Session, group: Group, *, had_seal: bool) -> bool:
    """A pickle has found the group unchanged. A seal makes each change dearer, so a smaller group gets one only then."""
    group.seals_in_vain |= had_seal and not session.chunks.distrusts
    is_simple = len(group.names) == len(group.members) and not (group.pins or group.facts.identities or group.facts.cuts)
    # A seal reads all of a heap, whereas a scan skips the tables that were not written.
    is_faster = _PER_OBJECT * (len(group.facts.tokens) - _AT_REST) >= scan_cost(group.facts)
    return scanner.IS_LOADED and is_simple and is_faster and not (group.seals_in_vain or session.chunks.copies)


def prepare(group: Group, memo: Any, before: Group | None) -> None:
    """The group has just been pickled with this memo."""
    if _own_pins(group) and is_worth(group):
        has_failed = before is not None and before.travelling is None and before.pins == group.pins
        group.travelling = None if has_failed else (memo.copy().keys() & group.facts.tokens) - BOOK.owned_ids().keys()


def _own_pins(group: Group) -> dict[str, Pin]:
    return {pin.id: pin for pin in group.pins if pin.kind != "autograd" and BOOK.is_own(pin)}


def _values(group: Group) -> list[list[Any]]:
    """The group keeps the values of its heap alive, so their addresses stand for them."""
    return [it.values for it in group.units if isinstance(it, Unit)]


def _is_current(group: Group) -> bool:
    return all(it.is_current() for it in group.units if isinstance(it, Unit))


def is_of_module(group: Group) -> bool:
    """Whether it has a module of the user, or a class from any module. Each is small, but one call into a package reaches hundreds."""
    has_only_variables = len(group.names) == len(group.members)
    if has_only_variables or not scanner.IS_LOADED or group.pins or group.facts.identities or scan_cost(group.facts) > _WORTH:
        return False
    made = (group.facts.classes[it.removeprefix(CLASS_PREFIX)] for it in group.members if is_class(it))
    return any(it.startswith(modules.PREFIX) for it in group.members) or any(it.__module__ != "__main__" for it in made)


def of(
    session: Session,
    group: Group,
    nans: frozenset[int],
    inside: Iterable[int] = (),
    outside: Iterable[int] = (),
    *,
    old: int | None = None,
    found: dict[int, Any] | None = None,
) -> int | None:
    """None if the scanner cannot tell, or unless the group has objects at all addresses `inside` and at none `outside`.

    It may also be None as soon as it is sure to differ from `old`. The entries of batches go into `found`.
    """
    if not _is_current(group):
        return None
    if not (inside or outside) and all(map(is_class, group.members)):
        with suppress(Exception):  # a metaclass may refuse anything
            if (seal := _of_code(session.values(group).values())) is not None:
                return seal
    named = chain(nans, map(id, chain.from_iterable(_values(group))), *(it.entries for it in group.islands))
    # The describer takes out each pin that it meets.
    own = _own_pins(group)
    describer = _WithPins(session, group, own) if own else _Describer(session, group.facts)
    describer.ends = [key for it in group.islands if it.is_batch for key in it.entries]
    seal = _sign(describer, lambda: session.values(group), named, [*inside], [*outside], old=old)
    if found is not None:
        found.update(zip(map(id, describer.met), describer.met))
    group.hooked = describer.hooked + sum(it.hooked for it in group.islands if it.is_batch)
    return None if own else seal


def note_failure(group: Group) -> None:
    """The group has got no seal right after its pickle."""
    group.seals_in_vain = True
    if _own_pins(group):
        group.travelling = None


def _of_code(made: Iterable[Any]) -> int | None:
    """The quick way for classes that have only constants and the functions of the user's modules."""
    level: list[Any] = [it for cls in made for it in (*_LABELS(cls), type(cls), *cls.__bases__, *vars(cls), *vars(cls).values())]
    signed: list[Any] = []
    passed: set[int] = set()
    while level:
        signed += map(id, level)
        # The values tell new objects from dead ones at the same addresses.
        signed += [it for it in level if type(it) in _HASHED]
        others, level = [it for it in level if type(it) not in _HASHED and id(it) not in passed], []
        passed.update(map(id, others))
        for it in others:
            cls: Any = type(it)
            if cls is FunctionType and (id(it.__globals__) in passed or TRACKED.of_globals(it.__globals__) is not None):
                passed.update((id(it.__globals__), id(it.__builtins__)))
                level += gc.get_referents(it)
            elif cls in _HOLDERS:
                level += [*dict.keys(it), *dict.values(it)] if cls is dict else gc.get_referents(it)
                signed += cls, len(level)
            elif cls is float:
                signed.append(repr(it))
            elif not issubclass(cls, type):
                return None
        if len(signed) + len(level) > _SMALL:
            return None
    return hash(tuple(signed))


def of_objects(
    session: Session, objects: list[Any], facts: Facts, nans: frozenset[int], ends: Iterable[int] = (), old: int | None = None
) -> tuple[int | None, int, list[Any]]:
    """The seal of an island, the number of its hooks, and the objects at the `ends` that it has met."""
    describer = _Describer(session, facts)
    describer.ends, describer.has_nodes = list(ends), False
    return _sign(describer, lambda: {"": objects}, chain(nans, ends), [], [], old=old), describer.hooked, describer.met


def of_parts(session: Session, group: Group, parts: list[Any]) -> int | None:
    """The seal of some of the group's objects. None if they lead to so many others that a look at the group may be faster."""
    strides = iter(range(_STRIDES + len(parts) // _PARTS_A_STRIDE))
    describer = _OfParts(session, group.facts)
    describer.parts, describer.after_stride = parts, lambda: _give_up() if next(strides, None) is None else None
    return _sign(describer, lambda: {"": parts}, (), [], [])


@contextmanager
def one_pass() -> Iterator[None]:
    """The seals inside share what describers have found out, such as the hash of a column with slices in many batches."""
    if id(one_pass) in layouts.IN_THIS_SCAN:
        yield
        return
    layouts.IN_THIS_SCAN.clear()
    try:
        layouts.IN_THIS_SCAN[id(one_pass)] = True
        yield
    finally:
        layouts.IN_THIS_SCAN.clear()


@one_pass()
def _sign(
    describer: _Describer, read: Callable[[], dict[str, Any]], named: Iterable[int], *addresses: list[int], old: int | None = None
) -> int | None:
    codec, facts, describer.old = describer.session.codec, describer.facts, old
    how = rules(describer.layout, codec.singletons, [*codec.by_name, *named], describer.after_stride)
    if type(describer).layout is _Describer.layout:
        # Each figure has the same hundred classes.
        key = _Describer, len(layouts.WITH_HANDLES)
        how[0] = codec.singletons.of_libraries.setdefault(key, _Layouts(codec.singletons)).__getitem__
    # Only its reference count shows that an object is still private to a segment.
    counts = any(segment.ids for cut in facts.cuts.values() for segment in cut.segments)
    try:
        values = read()
        values |= {member: (classes.skeleton(it), classes.state(it)) for member, it in values.items() if is_class(member)}
        notes = describer.trail, describer.ends, describer.met, describer.has_nodes
        seal = Seal(scanner.call(b"fingerprint", how, values, describer, facts.tokens, counts, *addresses, *notes))
        seal.trail = describer.trail
        return seal
    except Interrupted:
        raise
    except (Exception, scanner.Refused):  # noqa: BLE001 - the look that follows deals with errors of libraries
        return None


class _Layouts(dict[type, tuple[Any, ...]]):
    def __init__(self, singletons: Singletons) -> None:
        self._singletons = weakref.proxy(singletons)

    def __missing__(self, cls: type) -> tuple[Any, ...]:
        return self.setdefault(cls, layouts.to_sign(cls).for_scanner(cls, self._singletons.of_class(cls)))


class _Describer(StatePickler):
    """Asks for reduce values, and writes nothing."""

    def __init__(self, session: Session, facts: Facts) -> None:
        super().__init__(Sink(), session.namespace, session.codec.singletons, facts)
        self.session, self.facts, self.trail, self.hooked = session, facts, list[int](), 0
        self.old: int | None = None
        self.ends, self.met, self.has_nodes = list[int](), list[Any](), True
        self.after_stride: Callable[[], None] = session.codec.check or (lambda: None)

    @as_errors
    def __call__(self, hidden: list[Any]) -> list[Any]:
        if len(self.trail) > _ROUNDS or (isinstance(self.old, Seal) and self.trail != self.old.trail[: len(self.trail)]):
            raise scanner.Refused
        return list(map(self.describe, hidden))

    def layout(self, cls: Any) -> layouts.Layout:
        return layouts.to_sign(cls)

    def describe(self, obj: Any) -> Any:
        cls: Any = type(obj)
        if self.session.codec.check is not None:
            self.session.codec.check()
        if cls is pickle.PickleBuffer or cls is bytearray:
            return self.session.chunks.digest(pickle.PickleBuffer(obj).raw())
        if cls is FunctionType and TRACKED.of_globals(obj.__globals__) is not None:
            # The hash tells new code from a dead one at the same address.
            code = id(obj.__globals__), id(obj.__code__), hash(obj.__code__)
            return code, _OF_FUNCTION(obj), hints.closure_of(obj), hints.of_function(obj), getattr(obj, "__type_params__", ())
        kind = known(cls)
        if kind.state is not None and not side_tables.entries(obj) and (state := kind.state(obj, self.session.chunks.digest)) is not None:
            return state
        if cls in ATOMS and kind.reduce is None:
            return pickle.dumps(obj, 5)
        if is_value(cls):
            return obj.__reduce_ex__(5)
        self.hooked += kind.children is None
        reduced = self.reducer_override(obj)
        if type(reduced) is not tuple:
            return id(obj)  # it travels by its name
        return *reduced[:3], *(it if it is None else list(it) for it in reduced[3:5])

    def pinned(self, obj: Any, why: str, kind: PinKind = "object") -> Pin:
        """Only a look may make a pin, or give it the name of a variable."""
        if kind != "autograd":
            raise scanner.Refused
        return Pin(str(id(obj)), "", "", why, kind=kind)

    def received(self, pin: Pin) -> Pin:
        return pin


class _WithPins(_Describer):
    """A pinned object counts by its pin, and by what the walk finds between it and the objects that travel."""

    def __init__(self, session: Session, group: Group, unmet: dict[str, Pin]) -> None:
        super().__init__(session, group.facts)
        self._unmet, self._owned = unmet, BOOK.owned_ids()
        self._pinned_classes = {id(BOOK.class_of(it)) for it in unmet}
        self._walker = Walker(session.namespace, session.codec.by_name, session.codec.singletons, {}, check=_give_up)
        self._walker.ends = group.travelling or ()
        self._refusals, self._unasked = Counter[type](), list[Any]()

    def __call__(self, hidden: list[Any]) -> list[Any]:
        found = super().__call__(hidden)
        if unasked := [self._unasked[at : at + _IN_A_WALK] for at in range(0, len(self._unasked), _IN_A_WALK)]:
            found[0], self._unasked = (found[0], [self._below(tuple(it)) for it in unasked]), []
        return found

    def describe(self, obj: Any) -> Any:
        if self._refusals.get(type(obj), 0) < _REFUSALS or id(obj) not in self._owned:
            return super().describe(obj)
        self._unasked.append(obj)
        return self._meet(obj)

    def layout(self, cls: Any) -> layouts.Layout:
        """A hook may read the state of a pinned object, which the scanner cannot see."""
        layout = layouts.to_sign(cls)
        has_hook = layout.is_derived and layout.sort is not layouts.Sort.ARRAY and (pickle_hooks.of(cls) or known(cls).reduce)
        return layouts.Layout(layouts.Sort.OTHER) if has_hook or id(cls) in self._pinned_classes else layout

    def pin(self, obj: Any, why: str) -> Any:
        cls: Any = type(obj)
        self._refusals[cls] += known(cls).reduce is None and not layouts.is_only_attributes(cls)
        return rebuild.pinned, (self._meet(obj), self._below(obj))

    def _meet(self, obj: Any) -> str:
        if id(obj) not in self._owned or (old := self._unmet.pop(self._owned[id(obj)].id, None)) is None:
            raise scanner.Refused
        # The book holds the object again, as after any look.
        return BOOK.pin(obj, old.name, old.why).id

    def _below(self, obj: Any) -> tuple[Any, ...]:
        below = self._walker.place(str(len(self._walker.facts)), obj)
        return below.tokens, *map(sorted, (below.reads, below.classes, below.uses))


def _give_up() -> None:
    """The walk has gone through thousands of objects, so a seal would spare little."""
    raise scanner.Refused


class _OfParts(_Describer):
    parts: list[Any]

    @functools.cached_property
    def _addresses(self) -> set[int]:
        return set(map(id, self.parts))

    @functools.cached_property
    def _has_wrappers(self) -> bool:
        classes: set[Any] = self.facts.types
        return any(pickle_hooks.of(it) and not layouts.adds_fields(it, object) for it in classes)

    def pinned(self, obj: Any, why: str, kind: PinKind = "object") -> Pin:
        """A hook leaves out such objects as locks. But a part may be the handle through which the hook of a wrapper reads its state."""
        if kind != "autograd" and self._has_wrappers and id(obj) in self._addresses:
            raise scanner.Refused
        return Pin(str(id(obj)), "", "", "", kind=kind)
