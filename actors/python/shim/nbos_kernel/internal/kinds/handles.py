"""A *handle* is a number or a text that stands for state outside Python. The attributes of its wrapper do not show a change of that state.

A library's pickle hook gives the state, and a copy gets a new handle. So a hook's answer shows whether seals have to ask its class.
"""

from __future__ import annotations

import copyreg
from contextlib import suppress
from typing import Any

from nbos_kernel.internal.kinds import hook_calls
from nbos_kernel.internal.objects import layouts
from nbos_kernel.kinds import instances, pickle_hooks
from nbos_kernel.objects.classify import ATOMS
from nbos_kernel.objects.kind import known
from nbos_kernel.objects.libraries import library_of

# Each class stands with the names of the numbers and texts that an instance had, because only some instances may have a handle.
_TRIED: set[tuple[Any, ...]] = set()
# The set is emptied at this size, because the names may be data.
_MOST = 4096
# Bytes count as texts here.
_HANDLES = (int, str, bytes)


def note(obj: Any) -> None:
    """The walk has met this instance."""
    cls: Any = type(obj)
    hooks, by_type = pickle_hooks.of(cls), copyreg.dispatch_table.get(cls)
    if not ((hooks and hooks.pickles) or (by_type and library_of(by_type))) or known(cls).reduce or cls in layouts.WITH_HANDLES:
        return
    with suppress(Exception):  # the pickler deals with the errors of a hook
        attributes = instances.all_attributes(obj)
        names = [name for name, it in attributes.items() if type(it) in _HANDLES]
        if not names or (cls, *names) in _TRIED:
            return
        if len(_TRIED) >= _MOST:
            _TRIED.clear()
        _TRIED.add((cls, *names))
        if layouts.is_all_python(cls) and _shows_handle(cls, attributes, by_type(obj) if by_type else hook_calls.reduce_value(obj)):
            layouts.WITH_HANDLES.add(cls)


def has_one(obj: Any) -> bool:
    note(obj)
    return type(obj) in layouts.WITH_HANDLES


def _shows_handle(cls: type, attributes: dict[str, Any], answer: Any) -> bool:
    if type(answer) is not tuple:
        return False  # the object travels by its name
    arguments, state = answer[1], answer[2] if len(answer) > 2 else None
    tables = [it for it in (state if type(state) is tuple else (state,)) if type(it) is dict]
    kept = {name: it for name, it in attributes.items() if not pickle_hooks.is_derived(name)}
    missing = {name for name, it in kept.items() if not any(table.get(name, answer) is it for table in tables)}
    # An attribute that is merely left out travels beside the answer.
    renewed = pickle_hooks.computed_at_load(cls, answer[0]).union(*(missing.intersection(it) for it in tables))
    suspects = {name: it for name, it in kept.items() if name in renewed and type(it) in _HANDLES}
    # Small numbers are often equal by chance, so a table counts only by its names.
    unnamed = pickle_hooks.contents((arguments, None if tables else state), pickle_hooks.LEVELS)
    numbers = {it for it in unnamed if type(it) is int}
    # A hook that leaves out a parameter of the constructor has only dropped a number.
    anew = missing - pickle_hooks.only_passed(cls) if answer[0] is cls else missing
    if any(type(it) is int and name in anew and it not in numbers for name, it in suspects.items()):
        return True
    given = pickle_hooks.contents((arguments, state), pickle_hooks.LEVELS)
    if not suspects or not pickle_hooks.has_further_data(given, attributes):
        return False
    # The further data may be another form of an attribute, unless the answer has all of them as they are.
    addresses = set(map(id, given))
    is_whole = all(id(it) in addresses for it in kept.values() if type(it) not in ATOMS)
    return is_whole or any(type(it) is not int and id(it) not in addresses for it in suspects.values())
