"""Attributes that were added to an object of a known library, or to a class derived from one. Its pickle hook leaves them out."""

from __future__ import annotations

import copyreg
import datetime
import decimal
import enum
from collections.abc import Container
from contextlib import suppress
from types import FunctionType
from typing import Any

from nbos_kernel.internal.kinds import hook_calls
from nbos_kernel.internal.objects import by_class, layouts
from nbos_kernel.kinds import instances, pickle_hooks
from nbos_kernel.objects import rebuild
from nbos_kernel.objects.bytecode import code_stores
from nbos_kernel.objects.classify import defines, is_a, is_notebook_class
from nbos_kernel.objects.kind import known
from nbos_kernel.objects.libraries import library_of
from nbos_kernel.objects.survey import is_value
from nbos_kernel.settings import holders, statements
from nbos_kernel.settings.modules import is_made_here

# Code with one of these names can set an attribute, or leave it out of a pickle, by a text.
_BY_TEXT = frozenset({"setattr", "__setattr__", "__dict__", "vars", "__getstate__"})
VALUES = (datetime.datetime, datetime.date, datetime.time, datetime.timedelta, decimal.Decimal)


def of(obj: Any, but: Container[str] = ()) -> dict[str, Any]:
    """The attributes that no code of the library's class sets. Private ones count only in a derived class."""
    cls: Any = type(obj)
    hidden = () if is_made_here(cls) else "_"
    own = [it for it in (instances.attributes_of(obj) or {}).items() if type(it[0]) is str and not it[0].startswith(hidden)]
    return {name: value for name, value in own if name not in but and name not in _names(cls)}


def with_them(obj: Any, reduced: Any) -> Any:
    """The reduce value, with the additions that its state lacks."""
    if type(reduced) is not tuple or reduced[0] is rebuild.pinned or not (own := instances.attributes_of(obj)):
        return reduced
    if len(reduced) > 2 and type(reduced[2]) is dict and own.keys() <= reduced[2].keys():
        return reduced
    cls: Any = type(obj)
    if _names(cls).issuperset(own):
        return reduced
    make, arguments, state = (*reduced, None)[:3]
    given = [it for it in (state if type(state) is tuple else (state,)) if type(it) is dict]
    added = of(obj, set[str]().union(*given))
    return reduced if not added or (state is None and _only_finds(obj, make, arguments)) else with_these(reduced, added)


def with_slots(obj: Any, reduced: Any) -> Any:
    """The reduce value, with the slots that a derived class has added."""
    cls: Any = type(obj)
    is_copied = type(reduced) is tuple and reduced[0] is not rebuild.pinned and not _has_own_hooks(cls)
    return with_these(reduced, known(cls).in_added_slots(obj)) if is_copied else reduced


def beside_base(obj: Any, reduced: Any) -> Any:
    """The reduce value of a library's object, with the attributes and slots that the hook of its known base has left out."""
    cls: Any = type(obj)
    if type(reduced) is not tuple or reduced[-1] is pickle_hooks.set_whole or not _names_class(cls, reduced):
        return reduced
    state, own = (*reduced, None)[2], instances.all_attributes(obj)
    names = own.keys() - (of_base(cls) or ())
    names.difference_update(*(it for it in (state if type(state) is tuple else (state,)) if type(it) is dict))
    added = {name: it for name, it in own.items() if name in names and not pickle_hooks.is_derived(name)} if names else {}
    return with_these(reduced, added)


@by_class.cached
def of_base(cls: Any) -> frozenset[str] | None:
    """The attributes of the known bases from which an unknown library's class has its pickle hooks. None for other classes."""
    bases = [it for it in cls.__mro__[:-1] if library_of(it) is None]
    has_hooks = any(name in vars(it) for it in bases for name in ("__reduce_ex__", "__reduce__", "__getstate__"))
    if not has_hooks or library_of(cls) is None or cls in copyreg.dispatch_table or issubclass(cls, enum.Enum):
        return None
    return frozenset[str]().union(*map(_names, bases))


def with_these(reduced: tuple[Any, ...], added: dict[str, Any]) -> Any:
    make, arguments, state, items, pairs, fill = (*reduced, None, None, None, None)[:6]
    return (make, arguments, (fill, state, added), items, pairs, pickle_hooks.set_whole) if added else reduced


def is_derived(cls: Any) -> bool:
    """Whether this class of the notebook has pickle hooks, and has inherited all of them from libraries."""
    has_hooks = any(name in vars(it) for it in cls.__mro__[:-1] for name in pickle_hooks.HOOKS)
    return has_hooks and not _has_own_hooks(cls)


@by_class.cached
def compiled_base(cls: Any) -> type | None:
    """The class of values, such as `timedelta`, whose hook a library's class has inherited. That hook would drop the attributes."""
    base = getattr(cls.__reduce__, "__objclass__", object)
    is_inherited = library_of(cls) is not None and library_of(base) is None and pickle_hooks.of(cls) is None
    return base if is_inherited and holders.is_value(base) and not layouts.adds_fields(cls, base) else None


@by_class.cached
def value_base(cls: Any) -> Any:
    """The base of a class of Python that is a date, a time or a decimal, and has pickle hooks of its own. None for other classes."""
    base = next((it for it in VALUES if issubclass(cls, it)), None)
    has_hooks = base and any(type(vars(it).get(name)) is FunctionType for it in cls.__mro__ for name in pickle_hooks.HOOKS)
    return base if base and has_hooks and not layouts.adds_fields(cls, base) else None


def as_value(obj: Any) -> Any:
    """The reduce value that asks only the `value_base`, because a derived hook may forget a field such as ``fold``.

    None if the object shows a reason for its hook. A function or a ``__new__`` of its own may find an existing object.
    """
    cls: Any = type(obj)
    base, attributes = value_base(cls), instances.all_attributes(obj)
    is_plain = all(is_value(type(it)) and not pickle_hooks.is_derived(name) for name, it in attributes.items())
    if not is_plain or cls.__new__ is not base.__new__ or defines(cls, "__del__") or instances.shares_attributes(obj):
        return None
    with suppress(Exception):  # the pickler deals with the errors of a hook
        if cls not in copyreg.dispatch_table and hook_calls.reduce_value(obj)[0] in (cls, *pickle_hooks.BARE):
            return with_these((instances.of_base, (cls, base, True, *value_of(obj, base))), attributes)
    return None


def value_of(obj: Any, base: Any) -> tuple[Any, ...]:
    """The arguments with which one of `VALUES` makes it."""
    return tuple((base.__reduce_ex__(obj, 5) if "__reduce_ex__" in vars(base) else base.__reduce__(obj))[1])


def loses_class(cls: Any, reduced: Any) -> bool:
    """Some hooks name their own class in place of the object's. A library that has made the class knows how to make it again."""
    return type(reduced) is tuple and reduced[0] is not rebuild.pinned and is_made_here(cls) and not _names_class(cls, reduced)


def _names_class(cls: Any, reduced: tuple[Any, ...]) -> bool:
    return id(cls) in map(id, (reduced[0], getattr(reduced[0], "__self__", None), *reduced[1]))


def _has_own_hooks(cls: Any) -> bool:
    """Its author may leave something out on purpose."""
    own = filter(is_notebook_class, cls.__mro__)
    return cls in copyreg.dispatch_table or any(name in vars(it) for it in own for name in pickle_hooks.HOOKS)


def _only_finds(obj: Any, make: Any, arguments: Any) -> bool:
    """A function such as `getLogger` returns the process's own object, and loading must not write into that."""
    try:
        # The function could use up arguments that can change.
        return not is_a(make, type) and holders.is_fixed(arguments) and make(*arguments) is obj
    except Exception:  # noqa: BLE001 - code of the library
        return False


@by_class.cached
def can_be_lost(cls: Any) -> bool:
    """Each process has its own members of an enumeration, so loading must not write into them."""
    has_hooks = cls in copyreg.dispatch_table or any(name in vars(it) for it in cls.__mro__[:-1] for name in pickle_hooks.HOOKS)
    is_known = library_of(cls) is None and not is_notebook_class(cls)
    return has_hooks and is_known and bool(cls.__dictoffset__) and not issubclass(cls, enum.Enum)


@by_class.cached
def _names(cls: type) -> frozenset[str]:
    """The attributes that the library's methods and descriptors can set, also by a name in a text."""
    members = [it for base in cls.__mro__ if not is_made_here(base) for it in vars(base).items()]
    found = {name for name, it in members if defines(type(it), "__get__") and not callable(it)}
    for code in [function.__code__ for _, it in members for function in holders.functions_of(it)]:
        code_stores(code, found)
        if not _BY_TEXT.isdisjoint(code.co_names):
            found.update(it for it in statements.constants(code) if type(it) is str)
    return frozenset(found)
