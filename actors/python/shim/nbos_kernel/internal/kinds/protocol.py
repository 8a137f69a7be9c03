"""Asks the pickle protocol about an object, and corrects the answers that would run the wrong code or fail to load."""

from __future__ import annotations

import contextlib
import copyreg
import inspect
import sys
from typing import Any

from nbos_kernel.internal.kinds import hook_calls, typed_views, unhooked
from nbos_kernel.internal.objects import by_class, layouts
from nbos_kernel.kinds import instances, pickle_hooks
from nbos_kernel.objects import rebuild
from nbos_kernel.objects.classify import HEAP_TYPE, covers_attributes, defines, is_a, is_notebook_class
from nbos_kernel.objects.libraries import library_of

BUILTIN_NEW = type(object.__new__)
# Classes whose `__new__` takes the arguments that pickle gives it.
PROVEN = by_class.forgetful_set()


def is_usual(cls: Any) -> bool:
    """Whether the reduce value of `object` is right as it is, as for the thousands of parts of a figure or a model."""
    has_own_way = any(name in vars(base) for base in cls.__mro__[:-1] for name in ("__reduce__", "__reduce_ex__", "__getattr__"))
    return not (has_own_way or answers_for_its_class(cls) or hook_calls.has_foreign_hooks(cls)) and isinstance(cls.__new__, BUILTIN_NEW)


def are_all_alike(cls: Any) -> bool:
    """Whether the rules that look at an instance cannot apply to those of this usual class."""
    is_known = library_of(cls) is None and pickle_hooks.of(cls) is None and cls not in unhooked.SHAPES
    return is_known and defines(cls, "__dict__") and not (covers_attributes(cls) or defines(cls, "__call__"))


def reduce_value(obj: Any) -> Any:
    """Python would ask an object's ``__getattr__`` for its empty slots, which may fill them. Python 3.10 would also ask it for
    ``__getstate__``, and a proxy answers with the state of its target."""
    cls: Any = type(obj)
    if _makes_up_attributes(cls) and _is_readable(cls) and ((slots := instances.slots_of(obj)) or sys.version_info < (3, 11)):
        arguments = (cls, tuple(obj)) if is_a(obj, tuple) else (cls,)
        items, pairs = iter(obj) if is_a(obj, list) else None, iter(obj.items()) if is_a(obj, dict) else None
        state = instances.attributes_of(obj) or None
        filled = {name: it for name, it in instances.all_attributes(obj).items() if name in slots}
        return copyreg.__newobj__, arguments, (state, filled) if filled else state, items, pairs  # type: ignore[attr-defined]
    return typed_views.reduce_value(obj)


def hides_its_hooks(obj: Any) -> bool:
    """Whether a plain object's ``__getattribute__`` denies the hook of `object`, as in an archive of numpy, or gives another object's."""
    cls: Any = type(obj)
    if not answers_for_its_class(cls) or not _is_readable(cls) or instances.slots_of(obj):
        return False
    with contextlib.suppress(Exception):
        return obj.__reduce_ex__.__self__ is not obj
    return True


@by_class.cached
def _is_readable(cls: Any) -> bool:
    """Whether its instances are only attributes and items, and it has no hooks."""
    own = [base for base in cls.__mro__ if base not in (object, tuple, list, dict)]
    is_plain = layouts.is_only_attributes(cls) or (issubclass(cls, (tuple, list, dict)) and all(it.__flags__ & HEAP_TYPE for it in own))
    return is_plain and not any(name.startswith(("__reduce", "__getstate", "__getnewargs")) for base in own for name in vars(base))


def constructed(cls: Any, reduced: tuple[Any, ...]) -> Any:
    """A reduce value that calls ``cls.__new__``, made so that no code of the notebook runs and nothing
    raises where it is loaded."""
    if cls not in PROVEN:
        if not isinstance(cls.__new__, BUILTIN_NEW) and not is_notebook_class(cls):
            try:
                _takes(cls.__new__, reduced[1])
                PROVEN.add(cls)
            except TypeError:
                # A class that derives from a text or a number inherits the arguments of that base.
                base = getattr(getattr(cls, "__getnewargs__", None), "__objclass__", object)
                if base is object and (len(reduced[1]) > 1 or not layouts.is_only_attributes(cls)):
                    raise
                reduced = (instances.instance, (cls, base, *reduced[1][1:]), *reduced[2:])
        else:
            PROVEN.add(cls)
    if reduced[0] is not instances.instance and len(reduced[1]) == 1 and _may_choose_a_class(cls) and not rebuild.Context.has_older_nodes:
        reduced = (rebuild.exactly, *reduced[1:])
    if defines(cls, "__getattr__") and len(reduced) > 2 and reduced[2] is not None and not defines(cls, "__setstate__"):
        # The unpickler would ask the still empty object for __setstate__; a proxy recurses for ever.
        return (*reduced[:3], *reduced[3:5], *(None,) * (5 - len(reduced)), rebuild.set_state)
    return reduced


@by_class.cached
def _may_choose_a_class(cls: Any) -> bool:
    return not isinstance(cls.__new__, BUILTIN_NEW) and layouts.is_only_attributes(cls) and not answers_for_its_class(cls)


@by_class.cached
def _makes_up_attributes(cls: type) -> bool:
    return defines(cls, "__getattr__")


@by_class.cached
def answers_for_its_class(cls: type) -> bool:
    """Whether code of the class runs when an instance is asked for ``__class__``."""
    return any(not {"__class__", "__getattribute__"}.isdisjoint(vars(base)) for base in cls.__mro__ if base.__flags__ & HEAP_TYPE)


def _takes(maker: Any, arguments: tuple[Any, ...]) -> None:
    """Raises TypeError where the call would for want of arguments. It is not tried: it might register the instance that it
    makes, and the end of that bare instance would run the class's ``__del__``."""
    try:
        signature = inspect.signature(maker)
    except ValueError:
        return  # compiled code that does not tell
    signature.bind(*arguments)
