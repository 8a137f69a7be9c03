"""shapely: a geometry's pickle leaves out its precision and its index. Only functions of the library show them, so no check would."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import shapely

from nbos_kernel.internal.objects.layouts import DESCRIBERS
from nbos_kernel.objects.kind import Kind
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.stored import stored
from nbos_kernel.wire.streams import BUFFER_MIN

if TYPE_CHECKING:
    from nbos_kernel.graph.pickler import StatePickler


class Geometry(Kind):
    types = ("shapely.lib.Geometry",)

    def reduce(self, pickler: StatePickler, shape: Any) -> Any:
        reduced, more = pickler.ordinary(shape), (float(shapely.get_precision(shape)), bool(shapely.is_prepared(shape)))
        return (geometry, (*reduced[:2], *more)) if any(more) and not Context.has_older_nodes else reduced


def describe(shape: Any) -> tuple[Any, ...]:
    """A frame may have a geometry in each row."""
    if shapely.get_precision(shape) or shapely.is_prepared(shape):
        return ()
    make, (content,) = shape.__reduce__()
    return (content, (make,)) if len(content) < BUFFER_MIN else ()


DESCRIBERS.update((it, describe) for it in vars(shapely).values() if isinstance(it, type) and it.__module__.startswith("shapely.geometry."))


@stored("shapely.geometry")
def geometry(make: Any, arguments: tuple[Any, ...], grid: float, is_prepared: bool) -> Any:
    shape = shapely.set_precision(make(*arguments), grid, mode="pointwise") if grid else make(*arguments)
    if is_prepared:
        shapely.prepare(shape)
    return shape
