"""Objects with traits (traitlets): their pickle protocol forgets who observes them."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from traitlets.traitlets import EventHandler

from nbos_kernel.objects.kind import Kind
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler


class HasTraits(Kind):
    types = ("traitlets.traitlets.HasTraits",)

    def children(self, obj: Any) -> Iterable[Any]:
        """Not what the class put among the observers: it would join every instance with the class."""
        attributes = {name: value for name, value in vars(obj).items() if name not in ("_trait_notifiers", "_trait_validators")}
        return [*attributes.pop("_trait_values", {}).values(), *attributes.values(), *(function for *_, function in observers(obj))]

    def reduce(self, pickler: StatePickler, obj: Any) -> Any:
        reduced = pickler.ordinary_or_raise(obj)
        if not isinstance(reduced, tuple) or len(reduced) < 3 or not isinstance(reduced[2], dict) or any(reduced[3:]):
            return reduced
        registered = tuple(observers(obj))
        if not registered:
            return reduced
        return *reduced[:2], (reduced[2], registered), None, None, set_traits


def observers(obj: Any) -> Any:
    """``(trait, kind of event, function)`` of what the notebook registered; decorated methods register themselves."""
    for trait, kinds in getattr(obj, "_trait_notifiers", {}).items():
        for kind, functions in kinds.items():
            for function in functions:
                if not isinstance(function, EventHandler):
                    yield trait, kind, function


@stored("traits.set_traits")
def set_traits(obj: Any, state: tuple[dict[str, Any], tuple[Any, ...]]) -> None:
    attributes, observers = state
    obj.__setstate__(attributes)
    for trait, kind, function in observers:
        obj._add_notifiers(function, trait, kind)
