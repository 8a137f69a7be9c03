"""Bases for the kinds of libraries."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from nbos_kernel.internal.objects.layouts import WithoutHooks
from nbos_kernel.kinds import instances, pickle_hooks
from nbos_kernel.objects import rebuild
from nbos_kernel.objects.classify import is_a
from nbos_kernel.objects.kind import Call, Found, Kind, full_name

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

OLDER_NODES = "some nodes of the cluster have not been upgraded yet"


class Recent(Kind):
    """Older nodes cannot load the copies of such a kind."""

    def stays(self, x: Any) -> str | None:
        return None

    def _travel(self, pickler: StatePickler, x: Any) -> Any:
        return pickler.stay(x, OLDER_NODES) if rebuild.Context.has_older_nodes else Kind._travel(self, pickler, x)


class Attributes(Recent):
    """The objects travel as their attributes, without their class's pickle hooks."""

    def attributes(self, x: Any) -> dict[str, Any]:
        """The copy gets these. A `Call` stands for a value that is computed where it is loaded."""
        return dict(vars(x))

    def children(self, x: Any) -> Any:
        return [_given(it) for it in self.attributes(x).values()]

    def reduce(self, pickler: StatePickler, x: Any) -> Any:
        return instances.instance, (type(x), list if is_a(x, list) else object), self.attributes(x), None, None, rebuild.set_state

    def digest(self, x: Any) -> Found:
        return full_name(type(x)), [(f".{name}", _given(it)) for name, it in sorted(self.attributes(x).items())]


class AllAttributes(WithoutHooks):
    """As `Attributes`, and none is left out or replaced. So the scanner can read such objects."""

    exact = True

    def reduce(self, pickler: StatePickler, x: Any) -> Any:
        return pickle_hooks.by_attributes(x)


def _given(it: Any) -> Any:
    """The walk needs no token for a call, which lives only for a moment."""
    return tuple(map(_given, it.arguments)) if type(it) is Call else it
