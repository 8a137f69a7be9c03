"""shapely: a geometry's pickle leaves out its precision and its index. Only functions of the library show them, so no check would."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import shapely

from nbos_kernel.objects.kind import Kind
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.graph.pickler import StatePickler


class Geometry(Kind):
    types = ("shapely.lib.Geometry",)

    def reduce(self, pickler: StatePickler, shape: Any) -> Any:
        reduced, more = pickler.ordinary(shape), (float(shapely.get_precision(shape)), bool(shapely.is_prepared(shape)))
        return (geometry, (*reduced[:2], *more)) if any(more) and not Context.has_older_nodes else reduced


@stored("shapely.geometry")
def geometry(make: Any, arguments: tuple[Any, ...], grid: float, is_prepared: bool) -> Any:
    shape = shapely.set_precision(make(*arguments), grid, mode="pointwise") if grid else make(*arguments)
    if is_prepared:
        shapely.prepare(shape)
    return shape
