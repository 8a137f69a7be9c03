"""geopandas: the hook of a column writes each row's geometry anew, without its precision, its SRID and its identity."""

from __future__ import annotations

from nbos_kernel.kinds.pickle_hooks import ByAttributes


class Column(ByAttributes):
    types = ("geopandas.array.GeometryArray",)
