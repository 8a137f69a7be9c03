"""geopandas: the hook of a column writes each row's geometry anew, without its precision, its SRID and its identity."""

from __future__ import annotations

from typing import Any

from nbos_kernel.kinds.pickle_hooks import by_attributes
from nbos_kernel.objects.kind import Kind


class Column(Kind):
    types, exact = ("geopandas.array.GeometryArray",), True

    def reduce(self, pickler: Any, column: Any) -> Any:
        return by_attributes(column)
