"""shapely: a geometry's pickle leaves out its precision and its index. Only functions of the library show them, so no check would."""

from __future__ import annotations

import functools
import itertools
import weakref
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import numpy
import shapely

from nbos_kernel.internal.objects.layouts import CONSTANTS, WORTH_A_SEAL, Constant
from nbos_kernel.objects.kind import Call, Kind
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

# A geometry never changes, so a serial number can stand for it. This table has them by address.
_SERIALS: dict[int, tuple[int, Any]] = {}
_NEXT = itertools.count()


class Geometry(Kind):
    types = ("shapely.lib.Geometry",)

    def reduce(self, pickler: StatePickler, shape: Any) -> Any:
        reduced, more = pickler.ordinary(shape), (float(shapely.get_precision(shape)), bool(shapely.is_prepared(shape)))
        return (geometry, (*reduced[:2], *more)) if any(more) and not Context.has_older_nodes else reduced

    def state(self, shape: Any, digest: Any) -> Any:
        if type(shape) not in CONSTANTS:
            return None
        if id(shape) not in _SERIALS:
            _SERIALS[id(shape)] = next(_NEXT), weakref.ref(shape, functools.partial(_SERIALS.pop, id(shape)))
        return _SERIALS[id(shape)][0], bool(shapely.lib.is_prepared(shape))


def _size(shape: Any) -> int:
    return 16 if type(shape) is shapely.Point else 16 * int(shapely.lib.get_num_coordinates(shape))


def _column(items: list[Any]) -> Call:
    """A frame may have a geometry in each row."""
    shapes, make = numpy.fromiter(items, object), items[0].__reduce__()[0]
    contents, grids, flags = shapely.to_wkb(shapes, include_srid=True).tolist(), shapely.get_precision(shapes), shapely.is_prepared(shapes)
    if make is shapely.from_wkb and not grids.any() and not flags.any():
        return Call(make, contents)
    return Call(map, geometry, [make] * len(items), Call(zip, contents), grids.tolist(), flags.tolist())


def _flags(items: list[Any]) -> Callable[[], bytes]:
    shapes = numpy.fromiter(items, object)
    return lambda: shapely.is_prepared(shapes).tobytes()


_CLASSES = [it for it in vars(shapely).values() if isinstance(it, type) and it.__module__.startswith("shapely.geometry.")]
CONSTANTS.update(dict.fromkeys(_CLASSES, Constant(_size, _column, _flags)))
WORTH_A_SEAL.update(_CLASSES)


@stored("shapely.geometry")
def geometry(make: Any, arguments: tuple[Any, ...], grid: float, is_prepared: bool) -> Any:
    shape = shapely.set_precision(make(*arguments), grid, mode="pointwise") if grid else make(*arguments)
    if is_prepared:
        shapely.prepare(shape)
    return shape
