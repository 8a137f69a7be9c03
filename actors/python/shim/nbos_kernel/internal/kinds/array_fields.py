"""Arrays in the memory of a compiled object that shows this memory as a field, as `data.qpos` of MuJoCo does.

The object's pickle has the content in its own form. So the array's copy is made over the field of the object's copy.
"""

from __future__ import annotations

import bisect
from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy

from nbos_kernel.internal.kinds import hook_calls, parts
from nbos_kernel.internal.objects import bindings, by_class
from nbos_kernel.kinds import instances, pickle_hooks
from nbos_kernel.kinds import numpy_memory as arrays
from nbos_kernel.objects.classify import ATOMS, is_a
from nbos_kernel.settings.modules import is_made_here

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler
    from nbos_kernel.internal.groups.walk import Walker

# The fields of these classes are not read again, because a getter may copy much.
_WITHOUT_ARRAYS = by_class.forgetful_set()


class Field(NamedTuple):
    start: int
    owner: Any
    name: str
    array: Any


def under(asker: Walker | StatePickler, root: Any, lender: Any) -> Field | None:
    """The field in which an array lies. Where its lender is missing or a capsule, the variables are searched for the owner."""
    lender = bindings.behind(lender)
    is_unnamed = root.base is None or type(lender).__name__ == "PyCapsule"
    if not (is_unnamed or parts.has_fields(lender)) or not root.size or any(it < 0 for it in root.strides):
        return None
    if (key := (Field, is_unnamed or id(lender))) not in asker.made:
        owners = _near_variables(asker.namespace) if is_unnamed else [lender]
        asker.made[key] = sorted((it for owner in owners for it in _fields(owner)), key=lambda it: (it.start, it.array.nbytes))
    fields: list[Field] = asker.made[key]
    start = arrays.address(root)
    if not (place := bisect.bisect(fields, start, key=lambda it: it.start)):
        return None
    field = fields[place - 1]
    return field if start + arrays.span(root).nbytes <= field.start + field.array.nbytes else None


def is_loaded_first(pickler: StatePickler, owner: Any) -> bool:
    """Whether the owner's copy is complete before any array is made over it. Its pickle then leads to no object of the session."""
    if (key := (is_loaded_first, id(owner))) not in pickler.made:
        pickler.made[key] = False
        with suppress(Exception):  # an object without a pickle is pinned by itself, and its arrays travel as copies
            given = pickle_hooks.contents(hook_calls.reduce_value(owner)[1:], pickle_hooks.LEVELS)
            pickler.made[key] = pickler.walked(owner) and not instances.all_attributes(owner) and all(_is_data(pickler, it) for it in given)
    return bool(pickler.made[key])


def _is_data(pickler: StatePickler, it: Any) -> bool:
    if type(it) is numpy.ndarray:
        return not (it.dtype.hasobject or pickler.walked(it))
    if type(it) in (tuple, list, dict):
        return not it or len(pickle_hooks.contents(it, 1)) > 1  # a long one has not been read
    return type(it) in ATOMS or is_a(it, type)


def _near_variables(namespace: dict[str, Any]) -> list[Any]:
    found = [it for it in list(namespace.values()) if type(it) not in ATOMS]
    found += [it for holder in found if is_made_here(type(holder)) for it in instances.all_attributes(holder).values()]
    return list({id(it): it for it in found if parts.has_fields(it)}.values())


def _fields(owner: Any) -> list[Field]:
    values = {} if type(owner) in _WITHOUT_ARRAYS else parts.read_fields(owner)
    if values and not any(it is None or type(it) is numpy.ndarray for it in values.values()):
        _WITHOUT_ARRAYS.add(type(owner))
    lent = {name: it for name, it in values.items() if type(it) is numpy.ndarray and not it.flags.owndata}
    return [Field(arrays.address(it), owner, name, it) for name, it in lent.items() if it.size and it.flags.forc and not it.dtype.hasobject]
