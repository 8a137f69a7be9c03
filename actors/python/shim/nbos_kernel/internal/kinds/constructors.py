"""Objects that a library's constructor makes again. A constructor may evaluate its arguments, or answer from a cache.

The loader therefore checks the constructor's answer. A wrong answer is left alone, and the copy is made from the original's attributes.
An object that the library holds is written only if the library has held the original in its place.
"""

from __future__ import annotations

import copyreg
import gc
import sys
import weakref
from collections.abc import Container
from contextlib import suppress
from types import FunctionType, ModuleType
from typing import TYPE_CHECKING, Any

from nbos_kernel.internal.kinds import hook_calls
from nbos_kernel.internal.objects import by_class, layouts
from nbos_kernel.kinds import instances
from nbos_kernel.objects import bytecode, rebuild
from nbos_kernel.objects.classify import ATOMS, is_a
from nbos_kernel.objects.kind import Call
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

# A cache lies at most so many references away from its class or constructor.
_CACHE_DEPTH = 5
# Attributes with more levels of containers, or with longer ones, are left to the constructor.
_LEVELS, _ITEMS = 3, 1000

Attributes = dict[str, Any]


def is_constructed(cls: Any, make: Any) -> bool:
    """Whether Python code of the class chooses the object that a load gets."""
    if make is cls and type(type(cls).__call__) is FunctionType:
        return True
    return make in (cls, copyreg.__newobj__, copyreg.__newobj_ex__, rebuild.exactly) and type(cls.__new__) is not type(object.__new__)  # type: ignore[attr-defined]


def spare_of(pickler: StatePickler, cls: Any, attributes: Attributes, sent: Container[int], derived: Container[str]) -> Attributes | None:
    """All attributes of a copy that needs no constructor. None if only the constructor can make one of them."""
    if not layouts.is_only_attributes(cls):
        return None
    if (_defaults, id(cls)) not in pickler.of_libraries:
        pickler.of_libraries[_defaults, id(cls)] = _defaults(cls)
    spare, defaults = {}, pickler.of_libraries[_defaults, id(cls)]
    for name, value in attributes.items():
        if name in derived and name in _initial(cls):
            value = _initial(cls)[name]
        elif shared := id(value) in defaults and next((it for it in defaults[id(value)] if getattr(cls, it) is value), None):
            value = Call(getattr, cls, shared)
        elif name in derived or not _is_light(value, _family(cls), sent, _LEVELS):
            return None
        spare[name] = value
    return spare


def reduce(pickler: StatePickler, obj: Any, reduced: tuple[Any, ...], spare: Attributes | None, derived: Container[str]) -> Any:
    """Wraps a reduce value of six parts, whose state is that of `set_whole`."""
    cls: Any = type(obj)
    make, arguments, whole, items, pairs, fill = reduced
    operands = [*arguments[1], *arguments[2].values()] if make is copyreg.__newobj_ex__ else arguments  # type: ignore[attr-defined]
    given = set(map(id, operands)) - {id(cls)}
    early = {name: it for name, it in (spare or {}).items() if name not in derived and _is_early(it, given)}
    is_value = cls.__eq__ is not object.__eq__
    if spare is not None and is_value and any(is_a(it, _family(cls)) for it in operands):
        # An expression is not evaluated again: that may take without end.
        return bare, (cls, early), spare, None, None, assign
    _, state, left_out = whole
    is_held = not given and is_constructed(cls, make)
    if not is_held and (state is not None or left_out or not is_value):
        if (_held, id(cls), id(make)) not in pickler.of_libraries:
            pickler.of_libraries[_held, id(cls), id(make)] = _held(cls, make)
        is_held = id(obj) in pickler.of_libraries[_held, id(cls), id(make)]
    # Both steps of the load get this list, in which the first one says what the second one may write.
    writes: list[str] = []
    has_more = not early.keys() >= {*left_out, *(state if type(state) is dict else () if state is None else [""])}
    checks = None if spare is None else early, is_held, has_more, writes
    return construct, (cls, make, arguments, *checks), (writes, fill, whole, spare), items, pairs, complete


@by_class.cached
def _family(cls: Any) -> Any:
    """The first class from which this one has inherited a constructor."""
    return next((base for base in cls.__mro__[-2::-1] if "__new__" in vars(base)), cls)


@by_class.cached
def _initial(cls: Any) -> Attributes:
    """The constants with which the constructors begin attributes, such as None for a hash that is computed later."""
    found = {}
    for base in reversed(cls.__mro__):
        for method in (it for it in (base.__new__, base.__init__) if type(it) is FunctionType):
            steps = bytecode.instructions(method.__code__)
            for load, store in zip(steps, steps[2:]):
                if load.opname == "LOAD_CONST" and store.opname == "STORE_ATTR":
                    found[store.argval] = load.argval
    return found


def _defaults(cls: Any) -> dict[int, list[str]]:
    """The names of the class's containers. Libraries tell a shared default by its identity, and copy it before they change it."""
    found: dict[int, list[str]] = {}
    for name, it in [pair for base in cls.__mro__ for pair in vars(base).items() if issubclass(type(pair[1]), (dict, list, set))]:
        found.setdefault(id(it), []).append(name)
    return found


def _is_light(value: Any, family: type, sent: Container[int], levels: int) -> bool:
    if type(value) in ATOMS or id(value) in sent or is_a(value, family):
        return True
    if not levels or not is_a(value, dict, list, tuple, set, frozenset):
        return False
    items = (*value, *dict.values(value)) if is_a(value, dict) else tuple(value)
    if ATOMS.issuperset(map(type, items)):
        return len(items) <= _ITEMS
    others = [it for it in items if not issubclass(type(it), family)]
    return len(others) <= _ITEMS and all(_is_light(it, family, sent, levels - 1) for it in others if type(it) not in ATOMS)


def _is_early(value: Any, given: set[int]) -> bool:
    """Whether the value can be loaded before the object, because it cannot lead back there."""
    if type(value) in ATOMS or id(value) in given:
        return True
    return type(value) is tuple and (given.issuperset(map(id, value)) or all(_is_early(it, given) for it in value))


def _held(cls: Any, make: Any) -> set[int]:
    """The identities of the instances in the caches and registries of a class and of its constructor."""
    level = [make, cls.__new__, type(cls).__call__]
    level += [it for base in (*cls.__mro__[:-1], type(cls)) for it in vars(base).values() if type(it) not in (FunctionType, property)]
    met: dict[int, Any] = {}
    ends = type, ModuleType, _family(cls)
    for _ in range(_CACHE_DEPTH):
        tracked = list(filter(gc.is_tracked, level))
        count = len(met)
        met.update(zip(map(id, tracked), tracked))
        new = list(met.values())[count:]
        # A cache has thousands of tuples as its keys.
        level = gc.get_referents(*[it for it in new if type(it) is tuple])
        level += [below for it in new if type(it) is not tuple and not issubclass(type(it), ends) for below in _below(it)]
    return {id(it) for it in (*met.values(), *level) if type(it) is cls}


def _below(it: Any) -> list[Any]:
    if type(it) is FunctionType:
        return [*map(it.__globals__.get, it.__code__.co_names), *gc.get_referents(*it.__closure__ or ()), *(it.__defaults__ or ())]
    return list(it.values()) if type(it) is weakref.WeakValueDictionary else gc.get_referents(it)


def _same(a: Any, b: Any) -> bool:
    if a is b or type(a) is not type(b):
        return a is b
    if type(a) is dict:
        return a.keys() == b.keys() and all(_same(a[key], b[key]) for key in a)
    if type(a) in (tuple, list):
        return len(a) == len(b) and all(map(_same, a, b))
    return (a == b) is True


def _is_made_of(made: Any, arguments: tuple[Any, ...]) -> bool:
    with suppress(Exception):  # a new object may need its state for the answer
        return _same(hook_calls.reduce_value(made)[1], arguments)
    return True


def _holders(box: list[Any]) -> int:
    return sys.getrefcount(box[0])


_ALONE = _holders([object()])


# Payloads call these functions.


@stored("rebuild.construct")
def construct(cls: Any, make: Any, arguments: Any, early: Attributes | None, is_held: bool, has_more: bool, writes: list[str]) -> Any:
    """`early` is None if no spare attributes follow. `has_more` says that the state has more than `early`."""
    writes[:] = ["spare"]
    try:
        box = [make(*arguments)]
        if type(box[0]) is not cls and not (early is None and _holders(box) == _ALONE and type(box[0]).__name__ == cls.__name__):
            raise TypeError(f"the pickle of a {cls.__qualname__} gives a {type(box[0]).__qualname__}")
    except Exception:
        if early is None:
            raise
        return bare(cls, early)
    is_new = _holders(box) == _ALONE
    made, is_value = box[0], cls.__eq__ is not object.__eq__
    if not is_new and is_held and _is_made_of(made, arguments):
        writes[:] = ["state"] if is_value else ["state", "spare"]
    elif is_new or not ((is_value and early is not None) or id(made) in _held(cls, make)):
        writes[:] = ["state", "spare"]
    elif early is not None:
        own = instances.all_attributes(made)
        if has_more or not is_value or not all(name in own and _same(own[name], it) for name, it in early.items()):
            return bare(cls, early)
        writes.clear()
    elif layouts.is_only_attributes(cls) and _is_made_of(made, arguments):
        writes[:] = ["state"]
        return bare(cls, instances.all_attributes(made))
    else:
        raise TypeError(f"the pickle of a {cls.__qualname__} gives another object, which its library holds")
    return made


@stored("rebuild.complete")
def complete(obj: Any, state: tuple[list[str], Any, Any, Attributes | None]) -> None:
    writes, fill, whole, spare = state
    if "state" in writes:
        fill(obj, whole)
    if "spare" in writes and spare is not None:
        assign(obj, spare)


@stored("rebuild.bare_with")
def bare(cls: Any, attributes: Attributes) -> Any:
    made = object.__new__(cls)
    assign(made, attributes)
    return made


@stored("rebuild.assign")
def assign(obj: Any, attributes: Attributes) -> None:
    own, slots = instances.attributes_of(obj), instances.slots_of(obj)
    for name, value in attributes.items():
        if name in slots:
            slots[name].__set__(obj, value)
        elif own is None:
            object.__setattr__(obj, name, value)
        else:
            own[name] = value
