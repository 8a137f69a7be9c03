"""Enthought's traits: the pickle hook of a trait leaves out handlers such as ``_x_changed``, and crashes for a property with a type."""

from __future__ import annotations

import inspect
from typing import TYPE_CHECKING, Any

from nbos_kernel.objects.kind import Kind
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler


class Trait(Kind):
    types = ("traits.ctrait.CTrait",)

    def reduce(self, pickler: StatePickler, trait: Any) -> Any:
        fields, notifiers = trait.property_fields, trait._notifiers(False) or []
        is_typed = fields is not None and fields[2] is not None
        if not is_typed and not notifiers:
            return pickler.whole(trait)
        if Context.has_older_nodes:
            return pickler.pin(trait, "a node of an older version cannot load it")
        plain, of_property = trait, []
        if is_typed:
            plain = type(trait)(0)
            plain.clone(trait)
            plain.__dict__, plain.property_fields = vars(trait), (*fields[:2], None)
            of_property = [part for it in fields for part in (it, len(inspect.signature(it).parameters))]
        return type(trait), (0,), (plain.__getstate__(), of_property, notifiers), None, None, set_trait


@stored("traits.set_trait")
def set_trait(trait: Any, parts: tuple[Any, list[Any], list[Any]]) -> None:
    state, of_property, notifiers = parts
    trait.__setstate__(state)
    if of_property:
        trait._set_property(*of_property)
    if notifiers:
        trait._notifiers(True)[:] = notifiers
