"""polars: its hooks serialise a whole frame. Here a frame travels by columns, and a large column as its Arrow memory."""

from __future__ import annotations

import functools
import importlib.util
import io
import pickle
import weakref
from typing import Any

import polars

from nbos_kernel.internal.kinds import inner_pickles
from nbos_kernel.objects.kind import Call, Kind

# polars serialises fewer rows, and a plan of fewer bytes, in a few milliseconds.
_MANY_ROWS, _LARGE_PLAN = 20_000, 1 << 20
# A small column keeps up to so many chunks, which the hooks would join.
_CHUNKS = 16
# Columns of these types come back from Arrow as they were.
_AS_ARROW = "Int8 Int16 Int32 Int64 UInt8 UInt16 UInt32 UInt64 Float32 Float64 Boolean String Binary Date Time Datetime Duration".split()
_HAS_ARROW = importlib.util.find_spec("pyarrow") is not None and hasattr(polars.Series, "__arrow_c_stream__")
# The compiled plan of each large lazy frame and its bytes, by the frame's identity.
_PLANS: dict[int, tuple[Any, bytes]] = {}


class Frame(Kind):
    types, exact = (polars.DataFrame,), True

    def reduce(self, pickler: Any, frame: Any) -> Any:
        is_simple = frame.height < _MANY_ROWS and not 1 < max(frame.n_chunks("all"), default=1) <= _CHUNKS
        if is_simple or not frame.width or len(vars(frame)) > 1 or polars.Object in frame.dtypes:
            return pickler.whole(frame)
        return polars.DataFrame, (frame.to_dict(),)


class Column(Kind):
    types, exact = (polars.Series,), True

    def reduce(self, pickler: Any, column: Any) -> Any:
        item = type(getattr(column.dtype, "inner", column.dtype)).__name__
        if len(column) < _MANY_ROWS and 1 < column.n_chunks() <= _CHUNKS and len(vars(column)) == 1 and item != "Object":
            return _with_order(column, functools.partial(polars.concat, rechunk=False), column.get_chunks())
        if not _HAS_ARROW or len(column) < _MANY_ROWS or len(vars(column)) > 1 or item not in _AS_ARROW:
            return pickler.whole(column)
        try:
            data = importlib.import_module("pyarrow").chunked_array(column)
        except (OSError, TypeError, ImportError):  # older versions of the two disagree about some types
            return pickler.whole(column)
        # A slice has the buffers of its whole column. The estimate leaves out the 16 bytes that point to each text.
        if data.get_total_buffer_size() > 2 * (column.estimated_size() + 16 * len(column)):
            return pickler.whole(column)
        return _with_order(column, polars.Series, column.name, data)


def _with_order(column: Any, make: Any, *arguments: Any) -> Any:
    if column.flags["SORTED_ASC"] or column.flags["SORTED_DESC"]:
        return functools.partial(polars.Series.set_sorted, descending=column.flags["SORTED_DESC"]), (Call(make, *arguments),)
    return make, arguments


class Expression(Kind):
    types = (polars.Expr,)

    def reduce(self, pickler: Any, expression: Any) -> Any:
        return inner_pickles.whole(pickler, expression)


class Query(Kind):
    types, exact = (polars.LazyFrame,), True

    def reduce(self, pickler: Any, query: Any) -> Any:
        """A plan contains the frames that it reads, and never changes, unless it has pickled a function of the notebook."""
        plan, data = _PLANS.get(id(query), (None, b""))
        if plan is not query._ldf or Kind.distrusts or len(vars(query)) > 1:
            reduced = inner_pickles.whole(pickler, query)
            data = (*reduced, b"")[2]
            if type(data) is not bytes or len(data) < _LARGE_PLAN or b"__main__" in data:
                return reduced
            _PLANS[id(query)] = query._ldf, data
            weakref.finalize(query, _PLANS.pop, id(query), None).atexit = False
        return polars.LazyFrame.deserialize, (Call(io.BytesIO, pickle.PickleBuffer(data)),)
