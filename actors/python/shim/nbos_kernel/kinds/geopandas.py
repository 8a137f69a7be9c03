"""geopandas: the hook of a column writes each row's geometry anew, without its precision, its SRID and its identity."""

from __future__ import annotations

from nbos_kernel.internal.kinds.attributes import AllAttributes


class Column(AllAttributes):
    types = ("geopandas.array.GeometryArray",)
