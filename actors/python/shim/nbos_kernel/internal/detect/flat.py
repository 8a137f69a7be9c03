"""A lone variable is compared without a pickle if it cannot change, or is a *flat* container of values that cannot."""

from __future__ import annotations

import operator
import sys
from types import ModuleType
from typing import Any

from nbos_kernel.internal.groups.groups import NOTHING, Group, is_variable
from nbos_kernel.objects.classify import ATOMS
from nbos_kernel.wire.streams import Payload

# Containers up to this length are compared item by item with what was in them.
SNAPSHOT = 1 << 17
Content = tuple[tuple[Any, ...], tuple[Any, ...]]


def note(group: Group, values: dict[str, Any], payload: Payload) -> None:
    """Note what the next look at a lone variable can do without a pickle."""
    group.held, group.flat, group.size = NOTHING, None, payload.size + sum(it.size for it in group.islands if it.is_batch)
    if len(values) == 1 and is_variable(group.members[0]):
        (value,) = values.values()
        facts = group.facts
        if type(value) in ATOMS and not facts.identities:
            group.held = value
        elif type(value) is ModuleType:
            if not (facts.tokens or facts.uses or facts.by_name):
                group.held = value
        elif len(facts.tokens) == 1 + len(facts.entries) and facts.tokens[0] == id(value) and not facts.by_name and not facts.types:
            group.flat = _content(value)


def stays(held: Any) -> bool:
    """Whether what cannot change still travels as it did: a module by its name, while it is found there."""
    return type(held) is not ModuleType or sys.modules.get(held.__name__) is held


def _content(value: Any) -> Content | None:
    """The items of a short list, set or dictionary of values that cannot change; None for any other."""
    kind = type(value)
    if not (kind is list or kind is set or kind is dict) or len(value) > SNAPSHOT or not ATOMS.issuperset(map(type, value)):
        return None
    if kind is dict and not ATOMS.issuperset(map(type, value.values())):
        return None
    return tuple(value), tuple(value.values()) if kind is dict else ()


def is_still(value: Any, content: Content) -> bool:
    items, values = content
    if len(value) != len(items) or not all(map(operator.is_, value, items)):
        return False
    return not values or all(map(operator.is_, value.values(), values))


def cost(content: Content) -> float:
    """Seconds that the quick comparison takes, about."""
    return 1.5e-6 + 20e-9 * (len(content[0]) + len(content[1]))
