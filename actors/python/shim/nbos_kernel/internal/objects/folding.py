"""Keeps the attributes of instances as fast as in a plain kernel. The scanner's ``inline.rs`` says why they would not be."""

from __future__ import annotations

import dis
import functools
import sys
from collections import OrderedDict, defaultdict, deque
from collections.abc import Iterable
from contextlib import suppress
from types import CellType, FunctionType, GetSetDescriptorType, MethodType, SimpleNamespace
from typing import Any

from nbos_kernel.internal.objects import by_class, layouts, scanner
from nbos_kernel.internal.objects.orders import own_parts
from nbos_kernel.objects.classify import is_a, is_notebook_class
from nbos_kernel.objects.libraries import library_of

_PASSED = (list, tuple, dict, set, frozenset, deque, defaultdict, OrderedDict, SimpleNamespace, MethodType, CellType, functools.partial)
# The search goes through so many levels of closures and arrays.
_ROUNDS = 3
_STORE = dis.opmap["STORE_ATTR"]
# Python shares at most 30 keys, and needs room for those that other code sets.
_KEYS = 26
# A dictionary that only its instance holds has this count.
ALONE = sys.getrefcount(vars(_probe := SimpleNamespace()))


@by_class.cached
def folds(cls: Any) -> bool:
    """Known libraries do their work in compiled code, so their instances are left alone."""
    with suppress(Exception):  # a metaclass may refuse anything
        return scanner.FOLDS and bool(is_notebook_class(cls) or library_of(cls)) and _is_plain(cls)
    return False


def _is_plain(cls: Any) -> bool:
    """A base that answers for attributes, as torch's `Module` does, asks for the dictionary all the time."""
    if layouts.to_compare(cls).sort is not layouts.Sort.INSTANCE or not cls.__dictoffset__:
        return False
    return all(is_notebook_class(it) for it in cls.__mro__[:-1] if "__setattr__" in vars(it) or "__getattr__" in vars(it))


def fold_below(values: Iterable[Any], classes: Iterable[Any], ends: list[int]) -> None:
    """Folds the instances of these classes below the values of members. The search skips the objects at `ends`."""
    with suppress(Exception, scanner.Refused):  # only speed is at stake
        passed = [*_PASSED, *filter(_is_passed, classes)]
        handed_back = FunctionType, getattr(sys.modules.get("numpy"), "ndarray", FunctionType)
        roles = [list(map(id, it)) for it in (passed, filter(folds, passed), handed_back)]
        roots = [it for value in values for it in (own_parts(value) if is_a(value, type) else [value])]
        for _ in range(_ROUNDS):
            rest, roots = scanner.call(b"fold", roots, ends, *roles) if roots else [], []
            for it in rest:
                roots += own_parts(it) if type(it) is FunctionType else it.ravel().tolist() if it.dtype.kind == "O" else ()
            ends += map(id, rest)


@by_class.cached
def _is_passed(cls: Any) -> bool:
    return layouts.is_all_python(cls) or bool(cls.__dictoffset__ and layouts.is_only_attributes(cls))


def share_keys(cls: Any) -> None:
    """Tells a loaded class the attributes that its methods set. Python learns them from the first instances, which a load leaves empty."""
    with suppress(Exception):  # an abstract class has no instances
        if scanner.FOLDS and _is_plain(cls) and not any(map(_has_own_dict, cls.__mro__)):
            names: list[str] = list(vars(cls).get("__dataclass_fields__", ()))
            for method in (it for base in cls.__mro__ for it in vars(base).values() if type(it) is FunctionType):
                code = method.__code__.co_code
                stored = [method.__code__.co_names[at] for operation, at in zip(code[::2], code[1::2]) if operation == _STORE]
                names = stored + names if method.__name__ == "__init__" else names + stored
            # A key with the name of a method would slow its calls.
            names = [it for it in dict.fromkeys(names) if not any(callable(vars(base).get(it)) for base in cls.__mro__)]
            first = object.__new__(cls)
            fill(object.__getattribute__(first, "__dict__"), dict.fromkeys(names[:_KEYS]))


def _has_own_dict(cls: type) -> bool:
    return "__dict__" in vars(cls) and type(vars(cls)["__dict__"]) is not GetSetDescriptorType


def empty(it: Any) -> None:
    """Removes the attributes of an instance. A dictionary that something else has too keeps them."""
    if sys.getrefcount(object.__getattribute__(it, "__dict__")) > ALONE or type(own := object.__getattribute__(it, "__dict__")) is not dict:
        object.__setattr__(it, "__dict__", {})
    else:
        fill(own, {})


def fill(own: dict[Any, Any], attributes: dict[Any, Any]) -> None:
    """Gives the dictionary of an instance this content. `clear`, and `update` with a dictionary, would take the shared keys from it."""
    for name in list(own) if own else ():
        del own[name]
    own.update(attributes.items())
