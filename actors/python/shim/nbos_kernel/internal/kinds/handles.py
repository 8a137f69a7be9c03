"""A *handle* is a number that stands for state in compiled code. The attributes of its wrapper do not show a change of that state.

A library's pickle hook gives the state in place of the number. So one instance shows whether seals have to ask the hooks of its class.
"""

from __future__ import annotations

import copyreg
from contextlib import suppress
from typing import Any

from nbos_kernel.internal.kinds import hook_calls
from nbos_kernel.internal.objects import layouts
from nbos_kernel.kinds import instances, pickle_hooks
from nbos_kernel.objects.kind import known
from nbos_kernel.objects.libraries import library_of

# Each class stands with the names of the numbers that an instance had, because a wrapper may get its handle late.
_TRIED: set[tuple[Any, ...]] = set()


def note(obj: Any) -> None:
    """The walk has met its first instance of this class."""
    cls: Any = type(obj)
    hooks, by_type = pickle_hooks.of(cls), copyreg.dispatch_table.get(cls)
    if not ((hooks and hooks.pickles) or (by_type and library_of(by_type))) or known(cls).reduce or not layouts.is_all_python(cls):
        return
    with suppress(Exception):  # the pickler deals with the errors of a hook
        numbers = {name: it for name, it in instances.all_attributes(obj).items() if type(it) is int and not pickle_hooks.is_derived(name)}
        if numbers and cls not in layouts.WITH_HANDLES and (cls, *numbers) not in _TRIED:
            _TRIED.add((cls, *numbers))
            if _replaces(cls, numbers, by_type(obj) if by_type else hook_calls.reduce_value(obj)):
                layouts.WITH_HANDLES.add(cls)


def _replaces(cls: type, numbers: dict[str, int], answer: Any) -> bool:
    arguments, state = answer[1], answer[2] if len(answer) > 2 else None
    tables = [it for it in (state if type(state) is tuple else (state,)) if type(it) is dict]
    # Small numbers are often equal by chance, so a table counts only by its names.
    unnamed = {it for it in pickle_hooks.contents((arguments, None if tables else state), 4) if type(it) is int}
    missing = {name for name, it in numbers.items() if it not in unnamed and not any(table.get(name) is it for table in tables)}
    # A number that is merely left out travels beside the answer.
    return bool(missing) and not missing.isdisjoint(pickle_hooks.computed_at_load(cls, answer[0]).union(*tables))
