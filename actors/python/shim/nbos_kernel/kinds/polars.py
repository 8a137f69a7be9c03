"""polars: its hooks serialise a whole frame. Here a frame travels by columns, and a large column as its Arrow memory."""

from __future__ import annotations

import functools
import importlib.util
import io
import pickle
import weakref
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import polars

from nbos_kernel.internal.kinds import arrow_streams, inner_pickles
from nbos_kernel.internal.objects.layouts import WORTH_A_SEAL
from nbos_kernel.internal.objects.parsing import without_warnings
from nbos_kernel.internal.settings.polars_categories import texts_of
from nbos_kernel.internal.settings.polars_steps import BUILDERS, MANY_ROWS, Step, step_of
from nbos_kernel.objects.kind import Call, Kind
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.stored import stored

# polars serialises a plan of fewer bytes in a few milliseconds.
_LARGE_PLAN = 1 << 20
# A column that the hooks serialise keeps up to so many chunks, which they would join.
_CHUNKS = 16
# The hooks describe a column of fewer rows faster than its memory is found.
_FEW_ROWS = 1000
_HAS_STREAMS = hasattr(polars.Series, "__arrow_c_stream__")
_HAS_ARROW = _HAS_STREAMS and importlib.util.find_spec("pyarrow") is not None
# The compiled plan of each large lazy frame and its bytes, by the frame's identity.
_PLANS: dict[int, tuple[Any, bytes]] = {}


class Frame(Kind):
    types, exact = (polars.DataFrame,), True

    def reduce(self, pickler: Any, frame: Any) -> Any:
        is_simple = frame.height < MANY_ROWS and not 1 < max(frame.n_chunks("all"), default=1) <= _CHUNKS
        if is_simple or not frame.width or len(vars(frame)) > 1 or polars.Object in frame.dtypes:
            return pickler.whole(frame)
        return polars.DataFrame, (frame.to_dict(),)


class Column(Kind):
    types, exact = (polars.Series,), True

    def reduce(self, pickler: Any, column: Any) -> Any:
        if len(vars(column)) > 1 or column.dtype == polars.Object:
            return pickler.whole(column)
        data, join = _as_arrow(column), functools.partial(polars.concat, rechunk=False)
        if data is None:
            return _with_order(column, join, column.get_chunks()) if 1 < column.n_chunks() <= _CHUNKS else pickler.whole(column)
        if data.num_chunks == 1:
            return _with_order(column, polars.Series, column.name, data)
        # The constructor would join the chunks. The copy would then add its numbers in another order, and be sent once more.
        return _with_order(column, join, [Call(polars.Series, column.name, it) for it in data.chunks])


def _as_arrow(column: Any) -> Any:
    """None unless Arrow has a large column's memory, with little else, and gives back its type."""
    if not _HAS_ARROW or len(column) < MANY_ROWS:
        return None
    export = importlib.import_module("pyarrow").chunked_array
    try:
        if not (dtype := column.dtype).is_float() and not dtype.is_integer():  # a wide frame has thousands of those
            sample = export(polars.Series([], dtype=dtype))
            if "dictionary<" in str(sample.type) or polars.Series(sample).dtype != dtype:
                return None
        (data := export(column)).validate()
    except (OSError, TypeError, ValueError, ImportError):  # the two disagree about some types and slices
        return None
    if "fixed_size_list<" in str(data.type) and any(it.offset for it in data.chunks):
        return None  # polars 1 cannot take such a slice back
    # A slice has the buffers of its whole column. The estimate leaves out the 16 bytes that point to each text.
    beyond = data.get_total_buffer_size() // 2 - column.estimated_size()
    return data if beyond <= 16 * len(column) or beyond <= 16 * sum(map(_count_values, data.chunks)) else None


def _count_values(chunk: Any) -> int:
    """The values inside its lists and records count one by one."""
    if not chunk.type.num_fields:
        return len(chunk)
    with suppress(NotImplementedError):  # Arrow cannot take every type apart
        return sum(map(_count_values, parts if type(parts := chunk.flatten()) is list else [parts]))
    return len(chunk)


class Content(Kind):
    """The compiled part of a frame or a column."""

    types = (type(polars.DataFrame()._df), type(polars.Series()._s))

    def state(self, content: Any, digest: Callable[[Any], bytes]) -> Any:
        is_frame = type(content) is self.types[0]
        frame = polars.DataFrame._from_pydf(content) if is_frame else polars.Series._from_pyseries(content).to_frame()
        if polars.Object in (dtypes := frame.dtypes) or not _HAS_STREAMS:
            return None
        if frame.height < _FEW_ROWS:
            return digest(frame.clone().serialize()), frame.n_chunks("all")
        return str((frame.height, frame.flags, dtypes)), b"".join(_fingerprint(it, digest) for it in frame.get_columns())


def _fingerprint(column: Any, digest: Callable[[Any], bytes]) -> bytes:
    if "Categorical" not in (shown := str(dtype := column.dtype)):
        return arrow_streams.fingerprint(column.to_physical() if "Enum" in shown else column, digest)
    values = column.to_physical()
    if dtype != polars.Categorical or not hasattr(dtype, "categories") or (last := values.max() or 0) > len(column):
        return digest(pickle.dumps(column))
    # The same numbers stand for other texts once polars has begun its table anew.
    return arrow_streams.fingerprint(values, digest) + digest(texts_of(dtype, last + 1, values.dtype).to_frame().serialize())


WORTH_A_SEAL.update((polars.DataFrame, polars.Series))


def _with_order(column: Any, make: Any, *arguments: Any) -> Any:
    if column.flags["SORTED_ASC"] or column.flags["SORTED_DESC"]:
        return functools.partial(polars.Series.set_sorted, descending=column.flags["SORTED_DESC"]), (Call(make, *arguments),)
    return make, arguments


class Expression(Kind):
    types = (polars.Expr, "*.PyExpr")

    def reduce(self, pickler: Any, expression: Any) -> Any:
        return inner_pickles.whole(pickler, expression)


@stored("polars.build")
def build(builder: str, arguments: tuple[Any, ...], keywords: dict[str, Any]) -> Any:
    with without_warnings(__name__):  # the cell has shown them
        return BUILDERS[builder](*arguments, **keywords)


def _call_of(step: Step) -> Any:
    if step.depth:
        return build, (step.builder, step.arguments, step.keywords)
    # The frame is the step's own, and changes only through an array of numpy below it.
    columns = step.arguments[0].to_dict()
    for name, column in columns.items():
        if (name not in step.pickles or Kind.distrusts) and column.dtype != polars.Object and _as_arrow(column) is None:
            step.pickles[name] = pickle.dumps(column)
    columns |= {name: Call(pickle.loads, pickle.PickleBuffer(it)) for name, it in step.pickles.items()}
    return build, (step.builder, (Call(polars.DataFrame, columns) if columns else step.arguments[0],), {})


class EarlierStep(Kind):
    types = (Step,)

    def reduce(self, pickler: Any, step: Any) -> Any:
        return _call_of(step)


class Query(Kind):
    types, exact = (polars.LazyFrame,), True

    def reduce(self, pickler: Any, query: Any) -> Any:
        """A plan contains the frames that it reads, and never changes, unless it has pickled a function of the notebook."""
        if (step := step_of(query)) and not Context.has_older_nodes:
            return _call_of(step)
        plan, data = _PLANS.get(id(query), (None, b""))
        if plan is not query._ldf or Kind.distrusts or len(vars(query)) > 1:
            reduced = inner_pickles.whole(pickler, query)
            data = (*reduced, b"")[2]
            if type(data) is not bytes or len(data) < _LARGE_PLAN or b"__main__" in data:
                return reduced
            _PLANS[id(query)] = query._ldf, data
            weakref.finalize(query, _PLANS.pop, id(query), None).atexit = False
        return polars.LazyFrame.deserialize, (Call(io.BytesIO, pickle.PickleBuffer(data)),)
