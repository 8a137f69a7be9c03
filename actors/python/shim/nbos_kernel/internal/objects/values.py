"""Pickles many values at once, such as the dates of a unit."""

from __future__ import annotations

import datetime
import decimal
import io
import operator
import pickle
import sys
import uuid
import zoneinfo
from collections.abc import Callable
from contextlib import suppress
from types import FunctionType
from typing import Any

from nbos_kernel.internal.objects import loading
from nbos_kernel.internal.objects.by_class import module_name
from nbos_kernel.internal.objects.layouts import CONSTANTS, is_any_value
from nbos_kernel.internal.objects.scanner import Refused
from nbos_kernel.objects import rebuild
from nbos_kernel.objects.classify import ATOMS, defines, is_a, is_notebook_class
from nbos_kernel.objects.kind import Call
from nbos_kernel.objects.singletons import Singletons
from nbos_kernel.objects.survey import MANY
from nbos_kernel.stored import stored

# Libraries for tests put a class of their own in their place.
_DATE, _DECIMAL = datetime.date, decimal.Decimal
# Each function takes values of its class, and gives an object that loads as their copies.
COLUMNS: dict[type, Callable[[list[Any]], Any]] = {_DATE: lambda dates: Call(map, _DATE.fromordinal, list(map(_DATE.toordinal, dates)))}
COLUMNS[_DECIMAL] = lambda numbers: Call(map, _DECIMAL, list(map(str, numbers)))
_OF_TIME = "hour", "minute", "second", "microsecond", "tzinfo"
# The constructor of each class takes these attributes.
_FIELDS: dict[type, tuple[str, ...]] = {
    datetime.time: _OF_TIME,
    datetime.datetime: ("year", "month", "day", *_OF_TIME),
    datetime.timedelta: ("days", "seconds", "microseconds"),
}
# These are the kinds of numpy's scalars that hold no object and are no view.
_KINDS = "biufcmMSU"
# These zones are values too.
_FIXED_ZONES = frozenset({type(None), datetime.timezone, zoneinfo.ZoneInfo})


class _ValuePickler(pickle.Pickler):
    singletons: Singletons
    # The instances of these classes need no questions.
    plain: set[type]

    def reducer_override(self, obj: Any) -> Any:
        """A value may hold an object of the notebook, as a date does its time zone."""
        if type(obj) in self.plain:
            return NotImplemented
        if is_notebook_class(obj) if is_a(obj, type) else _is_of_main(obj):
            raise Refused
        if is_a(obj, datetime.tzinfo) and type(obj) is not datetime.timezone:
            if (found := self.singletons.find(obj)) is not None:
                return rebuild.singleton, found
            # Each unit gets its own zone. If its offset varies, two times need the very same one to be subtracted by the wall clock.
            if obj.utcoffset(None) is None and pickle.loads(pickle.dumps(obj)) is not obj:
                raise Refused
        elif not callable(obj):
            self.plain.add(type(obj))
        return NotImplemented


def section_of(values: list[Any], singletons: Singletons) -> bytes:
    pickler = _ValuePickler(file := io.BytesIO(), 5)
    pickler.singletons, pickler.plain = singletons, set()
    try:
        pickler.dump(by_classes(values[::-1]))
    except MemoryError:
        raise
    except Exception as error:
        raise Refused from error
    return loading.SECTION.pack(loading.VALUES, file.tell()) + file.getvalue()


def are_alike(values: list[Any]) -> bool:
    """Whether they are many values of one class that hold nothing of the notebook, as the dates along a line of a figure do."""
    if len(values) < MANY or (cls := type(values[0])) in ATOMS or not is_any_value(cls) or rebuild.Context.has_older_nodes:
        return False
    if not all(type(it) is cls for it in values):
        return False
    return not defines(cls, "tzinfo") or set(map(type, map(operator.attrgetter("tzinfo"), values))) <= _FIXED_ZONES


def has_fixed_zone(value: Any) -> bool:
    return type(getattr(value, "tzinfo", None)) in _FIXED_ZONES


def at_once(values: list[Any]) -> bytes | None:
    """The pickle of values that are alike. The group's pickler would run Python code for each of them."""
    with suppress(pickle.PicklingError, TypeError):  # a patch may have taken the name of their class
        return pickle.dumps(by_classes(values), 5) if are_alike(values) else None
    return None


def flags_of(values: list[Any]) -> list[Callable[[], bytes]]:
    classes = CONSTANTS.keys() & set(map(type, values)) if CONSTANTS else ()
    return [CONSTANTS[cls].flags([it for it in values if type(it) is cls]) for cls in classes]


def by_classes(values: list[Any]) -> Any:
    """A date or a scalar of numpy takes several microseconds to pickle, so those of one class travel together."""
    classes = dict.fromkeys(map(type, values), 0)
    makers = {it: maker for it in classes if (maker := _column_of(it))}
    if not makers:
        return values
    classes.update((it, number) for number, it in enumerate(makers, 1))
    order = bytes(map(classes.__getitem__, map(type, values))) if len(classes) > 1 else b"\1" * len(values)
    columns: list[Any] = [[], values]
    if len(classes) > 1:
        columns = [[it for it, at in zip(values, order) if at == number] for number in range(len(makers) + 1)]
    return Call(merged, order, [columns[0], *(maker(column) for maker, column in zip(makers.values(), columns[1:]))])


def _column_of(cls: Any) -> Callable[[list[Any]], Any] | None:
    if cls in CONSTANTS:
        return CONSTANTS[cls].column
    if cls in _FIELDS:
        return _by_fields
    return _of_numpy if module_name(cls) == "numpy" and sys.modules["numpy"].dtype(cls).kind in _KINDS else COLUMNS.get(cls)


def _by_fields(times: list[Any]) -> Any:
    cls = type(times[0])
    if "tzinfo" in _FIELDS[cls] and any(map(operator.attrgetter("fold"), times)):
        return times  # the constructor takes that only as a keyword
    return Call(map, cls, *(list(map(operator.attrgetter(name), times)) for name in _FIELDS[cls]))


def _by_numbers(ids: list[uuid.UUID]) -> Any:
    """The number is the constructor's fifth argument, and `is_safe` can only be a keyword."""
    if list(map(operator.attrgetter("is_safe"), ids)).count(uuid.SafeUUID.unknown) < len(ids):
        return ids
    return Call(map, uuid.UUID, *[[None] * len(ids)] * 4, list(map(operator.attrgetter("int"), ids)))


COLUMNS[uuid.UUID] = _by_numbers


def _of_numpy(scalars: list[Any]) -> Any:
    numpy, cls = sys.modules["numpy"], type(scalars[0])
    if issubclass(cls, (str, bytes)):
        return Call(map, cls, list(map(str.__str__ if issubclass(cls, str) else b"".__add__, scalars)))
    dtype = cls
    if cls in (numpy.datetime64, numpy.timedelta64):
        # Dtypes of different units can be equal, as those of a second and of 1000 ms are.
        (unit, _), *others = set(map(numpy.datetime_data, map(operator.attrgetter("dtype"), scalars)))
        if others or unit == "generic":
            return scalars
        dtype = scalars[0].dtype
    return Call(numpy.frombuffer, numpy.array(scalars, dtype).tobytes(), dtype)


@stored("rebuild.merged")
def merged(order: bytes, columns: list[Any]) -> list[Any]:
    """Each byte says which column has the next value."""
    sources = list(map(iter, columns))
    return [next(sources[it]) for it in order]


def _is_of_main(obj: Any) -> bool:
    return bool((obj.__module__ if type(obj) is FunctionType else module_name(type(obj))) == "__main__")
