"""Writes the pickle of one island, with numbers in place of its imports."""

from __future__ import annotations

import operator
import pickle
import re
import sys
from collections.abc import Callable, Collection
from itertools import compress, repeat
from types import BuiltinMethodType, CodeType, MethodType, ModuleType
from typing import Any

from nbos_kernel.internal.encode.codec import Codec
from nbos_kernel.internal.encode.pickler import Orders, StatePickler, Substitutes
from nbos_kernel.internal.groups.facts import Facts
from nbos_kernel.internal.kinds import dictionaries
from nbos_kernel.internal.objects import by_class, orders, scanner
from nbos_kernel.internal.objects.panics import as_errors
from nbos_kernel.kinds.tensor_device import MARK
from nbos_kernel.objects.classify import ATOMS
from nbos_kernel.objects.kind import Call, Sharing, known
from nbos_kernel.objects.pins import Pin, PinKind
from nbos_kernel.wire.streams import BUFFER_MIN, Payload, Sink

# The pickle of an import may have so many parts of about 64 KiB, beside its large memory.
_MOST_PARTS = 16
# More addresses take longer to sort for the scanner than a small pickle takes to ask for them.
_MOST_SORTED = 300
_SIZED = frozenset({str, bytes, tuple, frozenset})
# A short text stands between these two opcodes, after its length.
_NAME = re.compile(pickle.SHORT_BINUNICODE + rb"(?=.([\w.]+)%b)" % pickle.MEMOIZE, re.DOTALL)


class NoIsland(BaseException):
    """This is no `Exception`, which the code around a library's hooks would turn into a pin."""


class Written:
    def __init__(self, pickler: StatePickler, imports: list[int]) -> None:
        self.payload, self.imports = Payload(pickler.sink.parts, pickler.sink.buffers), imports
        self._memo = pickler.memo

    def objects(self, but: frozenset[int]) -> dict[int, Any]:
        """By identity, those of which two copies would differ from one, in behaviour or in size."""
        objects = list(map(operator.itemgetter(1), self._memo.copy().values()))
        classes: list[Any] = list(map(type, objects))
        found, sized = (list(compress(objects, map(it.__contains__, classes))) for it in (set(filter(_can_change, set(classes))), _SIZED))
        found += compress(sized, map(operator.ge, map(len, sized), repeat(BUFFER_MIN)))
        return {key: it for key, it in zip(map(id, found), found) if key not in but}

    def libraries(self) -> list[str]:
        texts = {it.decode() for part in self.payload.stream for it in set(_NAME.findall(part))}
        return sorted(map(sys.intern, (sys.modules.keys() & texts) | ({MARK} & texts)))


@as_errors
def write(codec: Codec, obj: Any, facts: Facts, made: dict[Any, Any], wanted: Collection[int], found: Callable[[Any], None]) -> Written:
    """The objects at the addresses `wanted` become imports, and `found` hears of each."""
    pickler, numbers = _pickler(codec, Sink(codec.check), facts, wanted, found)
    pickler.made = made
    pickler.dump(Call(orders.restore, obj, Orders()) if facts.has_sets else obj)
    dictionaries.write_pairs(pickler, wanted)
    # Only the pickle of a group can join objects that hang together by more than a reference, as the parts of a compiled one do.
    if pickler.families or not facts.borrowed <= numbers.keys():
        raise NoIsland
    return Written(pickler, list(numbers))


@as_errors
def leads_to(codec: Codec, obj: Any, facts: Facts, entries: Collection[int]) -> list[int] | None:
    """The entries that its pickle comes to. None if it is too large for an import, or has a pin."""
    parts = iter(range(_MOST_PARTS))

    def check() -> None:
        if next(parts, None) is None:
            raise NoIsland

    pickler, numbers = _pickler(codec, Sink(check), facts, entries, lambda _: None)
    try:
        pickler.dump(obj)
    except NoIsland:
        return None
    return list(numbers)


def _pickler(
    codec: Codec, sink: Sink, facts: Facts, wanted: Collection[int], found: Callable[[Any], None]
) -> tuple[StatePickler, dict[int, tuple[int]]]:
    pickler, numbers = _Pickler(sink, codec.namespace, codec.singletons, facts), dict[int, tuple[int]]()

    def number(obj: Any) -> Any:
        if id(obj) not in numbers:
            found(obj)
            numbers[id(obj)] = (len(numbers),)
        return numbers[id(obj)]

    named = codec.by_name if facts.by_name else {}
    name = Substitutes(codec.namespace, facts, named).for_pickler() if facts.by_name else lambda _: None

    def identify(obj: Any) -> Any:
        return number(obj) if id(obj) in wanted else name(obj)

    if len(wanted) > _MOST_SORTED or facts.identities:
        pickler.persistent_id = identify
    elif wanted or facts.by_name:
        pickler.persistent_id = scanner.only_for(identify, [*wanted, *named], nans=facts.by_name)
    return pickler, numbers


class _Pickler(StatePickler):
    def walked(self, obj: Any) -> bool:
        return id(obj) in self._facts.borrowed or super().walked(obj)

    def pinned(self, obj: Any, why: str, kind: PinKind = "object") -> Pin:
        """Only the group's pickle can give a pin the name of a variable."""
        raise NoIsland

    def received(self, pin: Pin) -> Pin:
        raise NoIsland


@by_class.cached
def _can_change(cls: Any) -> bool:
    is_fixed = cls in ATOMS or cls in _SIZED or issubclass(cls, (type, ModuleType, CodeType, slice))
    return not is_fixed and (known(cls).sharing is Sharing.OBJECT or known(cls).walk is not None or cls in (MethodType, BuiltinMethodType))
