"""The *data* of a class, such as the list of its instances, may lie in a heap. The rest of the class is loaded before that heap."""

from __future__ import annotations

import abc
from collections.abc import Iterable
from types import FunctionType
from typing import Any

from nbos_kernel.compat import stdlib
from nbos_kernel.objects.classify import ATOMS, CLASS_NOISE, is_a, is_notebook_class, own_dict_member

# Attributes of these types are methods, to be in place before anything else.
METHODS = (FunctionType, staticmethod, classmethod, property)
# A load may call these methods, and they may read the data of any class.
_AT_LOAD = ("__hash__", "__setstate__", "__reduce__", "__reduce_ex__")


def runs_at_load(classes: Iterable[type]) -> bool:
    own = (base for cls in classes for base in cls.__mro__ if any(map(callable, map(vars(base).get, _AT_LOAD))))
    return any(map(is_notebook_class, own))


def names(cls: type) -> set[str]:
    """A class that derives from a library's has no data, because that library may read any attribute while it loads an instance."""
    found = {name for name, it in list(vars(cls).items()) if type(it) not in ATOMS and not is_a(it, *METHODS) and _is_free(name)}
    return found if found and all(map(_is_plain, (*cls.__mro__, *type.mro(type(cls))))) and not runs_at_load([cls]) else set()


def below(cls: type) -> tuple[list[Any], list[Any]]:
    """All that hangs from a class but its data, and then its data."""
    own, data = dict(vars(cls)), names(cls)
    registered = stdlib.registered_with(cls) if isinstance(cls, abc.ABCMeta) else []
    rest = [it for name, it in own.items() if name not in data and name not in CLASS_NOISE]
    return [*rest, own_dict_member(cls), *registered, *cls.__bases__, type(cls)], [it for name, it in own.items() if name in data]


def set_aside(cls: type, part: tuple[Any, ...]) -> list[tuple[Any, ...]]:
    """Takes the data out of the last part of a class's state, and gives it as a further part."""
    tracker_id, attributes, whole = part
    data = {name: attributes.pop(name) for name in sorted(names(cls) & attributes.keys())}
    return [(tracker_id, data, whole)] if data else []


def _is_free(name: Any) -> bool:
    """Whether Python gives this name no meaning."""
    return type(name) is str and name[:2] != "__" and name not in CLASS_NOISE


def _is_plain(base: type) -> bool:
    return base.__module__ in ("builtins", "abc") or is_notebook_class(base)
