"""pandas: frames that share blocks go on sharing them, with the counts that copy-on-write needs."""

from __future__ import annotations

import functools
import gc
import io
import operator
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any

import numpy
import pandas

from nbos_kernel.internal.kinds import additions
from nbos_kernel.internal.kinds.attributes import Attributes
from nbos_kernel.internal.objects.layouts import SignedByIdentity, is_only_attributes
from nbos_kernel.internal.objects.values import COLUMNS, by_classes
from nbos_kernel.kinds import instances
from nbos_kernel.kinds import numpy_memory as arrays
from nbos_kernel.objects.classify import is_notebook_class
from nbos_kernel.objects.digests import Shown, attributes, hash_of
from nbos_kernel.objects.kind import Call, Found, Kind, Sharing, Type
from nbos_kernel.objects.rebuild import Context, bare, pinned
from nbos_kernel.objects.survey import MANY
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler
    from nbos_kernel.internal.groups.walk import Walker

# What is made again with a frame. Anything else that is in its dictionary and not in its state was put there by the
# notebook, or belongs to a class whose `_metadata` leaves out what pandas has in its own (a series' name).
_MADE_AGAIN = frozenset({"_mgr", "_flags", "_item_cache", "_is_copy", "_metadata"})
_CACHES = frozenset({"_id", "_references", "_cache"})
_ALWAYS_COPIES = int(pandas.__version__.partition(".")[0]) >= 3


def copy_on_write() -> bool:
    """Whether frames that share memory behave as copies."""
    return _ALWAYS_COPIES or bool(pandas.options.mode.copy_on_write)


class NDFrame(Kind):
    types: tuple[Type, ...] = ("pandas.core.generic.NDFrame",)

    def walk(self, walker: Walker, frame: Any) -> None:
        """Under copy-on-write a shared buffer behaves as a copy: only objects inside cells are shared."""
        manager: Any = getattr(frame, "_mgr", None)
        if not hasattr(manager, "blocks"):
            walker.push(*gc.get_referents(frame))
            return
        own = [value for name, value in frame.__dict__.items() if name not in _MADE_AGAIN]
        walker.push(*manager.axes, *own)  # the names of the axes can be changed
        if not copy_on_write():
            walker.meet(manager)
            walker.meet(frame.__dict__)
            walker.push(*[it.values for it in manager.blocks])
            return
        for block in [it.values for it in manager.blocks]:
            if not isinstance(block, numpy.ndarray) and _is_known(block):
                walker.meet(block)  # what is written through `frame["x"].array` is in all frames that have it
            _walk_values(walker, block)
        for block in manager.blocks:
            if block.refs not in walker.made:  # the question goes through all frames that share the block
                walker.made[block.refs] = block.refs.has_reference()
            if walker.made[block.refs]:  # pandas writes in another way then, and keeps the frame's index
                walker.meet(block.refs)

    def reduce(self, pickler: StatePickler, frame: Any) -> Any:
        reduced = pickler.ordinary(frame)
        if len(reduced) < 3 or any(it is not None for it in reduced[3:]) or not isinstance(reduced[2], dict):
            return reduced
        own = frame.__dict__
        # An attribute that was never set is None there, and `attrs` would become another dictionary.
        state = {name: value for name, value in reduced[2].items() if name != "attrs" and (name in own or name not in frame._metadata)}
        extras = {name: value for name, value in own.items() if name not in _MADE_AGAIN and name not in state}
        return (*reduced[:2], (state, extras), None, None, set_frame)

    def state(self, frame: Any, digest: Callable[[Any], bytes]) -> Any:
        manager = getattr(frame, "_mgr", None) if _is_of_pandas(type(frame)) else None
        if manager is None or not hasattr(manager, "blocks"):
            return None
        blocks = [(id(it), getattr(it, "refs", None), it.values, _places(it)) for it in manager.blocks]
        own = {name: it for name, it in vars(frame).items() if name not in _MADE_AGAIN}
        return id(manager), blocks, own, frame._metadata, frame.flags.allows_duplicate_labels, *manager.axes


class Frame(NDFrame):
    types = ("pandas.DataFrame", "pandas.core.frame.DataFrame")

    def digest(self, frame: Any) -> Found:
        columns = [(f".iloc[:, {i}]", frame.iloc[:, i].array) for i in range(frame.shape[1])]
        return f"{type(frame).__name__} {frame.shape} {frame.flags.allows_duplicate_labels}", [
            (".index", frame.index),
            (".columns", frame.columns),
            *columns,
            (".attrs", dict(frame.attrs)),
        ]


class Series(NDFrame):
    types = ("pandas.Series", "pandas.core.series.Series")

    def digest(self, series: Any) -> Found:
        return f"{type(series).__name__} {series.shape} {series.name!r}", [
            (".index", series.index),
            (".array", series.array),
            (".attrs", dict(series.attrs)),
        ]


class Index(Kind):
    types = ("pandas.Index", "pandas.core.indexes.base.Index")
    is_value = True

    def sharing(self, cls: type) -> Sharing:
        """Only its names can change. Before copy-on-write every frame made from another one has the same."""
        return Sharing.OBJECT if copy_on_write() else Sharing.PARTS

    def state(self, index: Any, digest: Callable[[Any], bytes]) -> Any:
        """The levels of a `MultiIndex` travel from its cache."""
        own = None if isinstance(index, pandas.MultiIndex) else _without_caches(index)
        return own and (own, vars(index).get("_references"))

    def reduce(self, pickler: StatePickler, index: Any) -> Any:
        """An index can lie in the memory of a column. pandas copies that column before a write only if it counts the index."""
        reduced = pickler.whole(index) if _is_of_pandas(type(index)) else pickler.derived(index)
        references = vars(index).get("_references")
        if references is None or reduced[0] is pinned or not copy_on_write() or Context.has_older_nodes:
            return reduced
        return counted_index, (*reduced[:2], references), *reduced[2:]

    def digest(self, index: Any) -> Found:
        frequency = getattr(index, "freqstr", None) if hasattr(index, "freq") else None
        kind = type(index).__name__
        if kind == "MultiIndex":
            return f"MultiIndex {index.shape} {list(index.names)!r}", [
                ("<levels>", tuple(index.levels)),
                ("<codes>", tuple(tuple(c.tolist()) for c in index.codes)),
            ]
        return f"{kind} {index.dtype} {index.name!r} {frequency} {len(index)}", [("<values>", list(index))]


class MultiIndex(Kind):
    types = ("pandas.MultiIndex", "pandas.core.indexes.multi.MultiIndex")

    def reduce(self, pickler: StatePickler, index: Any) -> Any:
        """The hook of pandas has only the names of the levels."""
        reduced = pickler.ordinary(index)
        return additions.with_them(index, reduced if index.name is None or any(reduced[2:]) else (*reduced[:2], {"_name": index.name}))


class CopiedIndex(Kind):
    """From pandas 3 on. A frame that is made from another one has views of its indexes, which behave as copies."""

    types = ("pandas.Index",)

    def walk(self, walker: Walker, index: Any) -> None:
        own = vars(index)
        if "_data" in own:
            _walk_values(walker, own["_data"])
        walker.push(*(value for name, value in own.items() if name != "_data" and name not in _CACHES))


class OlderIndex(Kind):
    """Before pandas 3 an index may lie in the memory of an array that can be changed, although it does not change with it."""

    types = ("pandas.core.indexes.base.Index",)

    def walk(self, walker: Walker, index: Any) -> None:
        """Only objects in it can change. Many of them travel as those of a column do, or each look would pickle them."""
        own = vars(index)
        if type(values := own.get("_data")) is numpy.ndarray and values.dtype == object:
            if len(values) >= MANY:
                _walk_values(walker, values)
            else:
                walker.elements(values.tolist())
        walker.push(*own.get("_levels", ()), *additions.of(index).values())
        walker.has_class(type(index))


class Column(Kind):
    """One of pandas' own arrays."""

    types = ("pandas.api.extensions.ExtensionArray", "pandas.core.arrays.base.ExtensionArray")

    def digest(self, column: Any) -> Found:
        kind = type(column).__name__
        if kind == "Categorical":
            return f"Categorical {column.ordered}", [(".categories", list(column.categories)), (".codes", column.codes.tolist())]
        if hasattr(column, "asi8"):
            return f"{kind} {column.dtype} {len(column)} {hash_of(column.asi8.tobytes())}", []
        if kind == "NumpyExtensionArray" and not column.dtype.numpy_dtype.hasobject:
            return f"{kind} {column.dtype} {len(column)} {hash_of(column.to_numpy().tobytes())}", []
        values = [repr(it) if type(it).__module__.startswith("pandas.") else it for it in column]
        return f"{kind} {column.dtype} {len(column)}", [("<values>", values)]


class BackedColumn(Kind):
    """Times, categories and texts without Arrow."""

    types = ("pandas._libs.arrays.NDArrayBacked",)

    def state(self, column: Any, digest: Callable[[Any], bytes]) -> Any:
        return None if (own := _without_caches(column)) is None else (own, column._ndarray, column.dtype)


class ArrowColumn(Kind):
    types = ("pandas.arrays.ArrowExtensionArray", "pandas.core.arrays.arrow.array.ArrowExtensionArray")

    def reduce(self, pickler: StatePickler, column: Any) -> Any:
        """The hook of pandas copies the whole column. Only a small slice of a larger one needs that."""
        data = vars(column).get("_pa_array")
        if data is None or not _is_known(column) or not 0 < data.get_total_buffer_size() <= 2 * data.nbytes:
            return pickler.whole(column)
        return bare, (type(column),), vars(column) | {"_pa_array": data.chunks, "_cache": {}}


class Moment(Kind):
    types = (
        "pandas.Timestamp",
        "pandas.Timedelta",
        "pandas._libs.tslibs.timestamps._Timestamp",
        "pandas._libs.tslibs.timestamps.Timestamp",
        "pandas._libs.tslibs.timedeltas._Timedelta",
        "pandas._libs.tslibs.nattype._NaT",
        "pandas._libs.missing.NAType",
    )
    is_value = True

    def state(self, moment: Any, digest: Callable[[Any], bytes]) -> Any:
        return moment.__reduce__()[1] if type(moment) in (pandas.Timestamp, pandas.Timedelta) and not vars(moment) else None

    def digest(self, moment: Any) -> Found:
        return f"{type(moment).__name__} {moment!r}", []


class Offset(Shown):
    types = ("pandas._libs.tslibs.offsets.BaseOffset", "pandas._libs.tslibs.period._Period", "pandas._libs.interval.IntervalMixin")


def _periods(periods: list[Any]) -> Any:
    """The hook of each would make its frequency anew."""
    if len(set(map(operator.attrgetter("freqstr"), periods))) > 1:
        return periods
    return Call(map, functools.partial(pandas.Period, None, periods[0].freq), list(map(operator.attrgetter("ordinal"), periods)))


def _intervals(intervals: list[Any]) -> Any:
    fields = (list(map(operator.attrgetter(it), intervals)) for it in ("left", "right", "closed"))
    return Call(map, pandas.Interval, *map(by_classes, fields))


COLUMNS.update({pandas.Period: _periods, pandas.Interval: _intervals})


class CustomOffset(Shown):
    types = tuple(f"pandas._libs.tslibs.offsets.{it}" for it in ("CustomBusinessDay", "CustomBusinessHour", "_CustomBusinessMonth"))

    def reduce(self, pickler: StatePickler, offset: Any) -> Any:
        """Its hook leaves out the calendar, whose weekdays count in place of the offset's own."""
        cls: Any = type(offset)
        if cls.__reduce__ is not pandas.offsets.CustomBusinessDay.__reduce__:
            return pickler.whole(offset)
        arguments = offset.__reduce__()[1]
        # All three constructors take the calendar in fifth place.
        reduced = cls, tuple(offset.calendar if at == 4 and it is None else it for at, it in enumerate(arguments))
        return instances.made_by_base(offset, reduced) if is_notebook_class(cls) else reduced


class Grouper(Kind):
    """Its cached `groups` have an index for each key, and are made again from its codes. Each cell that uses the frame would walk them."""

    types = ("pandas.core.groupby.ops.BaseGrouper", "pandas.core.groupby.grouper.Grouping")

    def children(self, grouper: Any) -> Iterable[Any]:
        own = self.state(grouper)
        return *own.pop("_cache").values(), *own.values()

    def state(self, grouper: Any, digest: Any = None) -> Any:
        return vars(grouper) | {"_cache": {name: it for name, it in vars(grouper).get("_cache", {}).items() if name != "groups"}}

    def reduce(self, pickler: StatePickler, grouper: Any) -> Any:
        return bare, (type(grouper),), self.state(grouper)

    def digest(self, grouper: Any) -> Found:
        return type(grouper).__name__, attributes(grouper, _CACHES)


# The parts of a frame.


class Constant(Kind):
    """Even a deep copy of a frame has the same objects of these classes. They cannot change, so they must not join the two."""

    types: tuple[Type, ...] = ("pandas._libs.internals.BlockPlacement", type(pandas.NA), type(pandas.NaT), pandas.offsets.BaseOffset)

    def sharing(self, cls: type) -> Sharing:
        return Sharing.NOTHING if _is_of_pandas(cls) else Sharing.OBJECT


class DType(Kind):
    types = tuple(it for it in vars(pandas).values() if isinstance(it, type) and issubclass(it, pandas.api.extensions.ExtensionDtype))
    is_value = exact = True

    def sharing(self, cls: type) -> Sharing:
        return Sharing.PARTS if _is_of_pandas(cls) else Sharing.OBJECT

    def children(self, dtype: Any) -> Iterable[Any]:
        """Many categories do join their frames, or each would have a copy of them."""
        if not _is_of_pandas(type(dtype)):
            return gc.get_referents(dtype)
        if additions.of(dtype):
            return (vars(dtype),)
        if type(dtype) is not pandas.CategoricalDtype or dtype.categories is None:
            return [getattr(dtype, it, None) for it in ("tz", "fill_value")]
        if len(dtype.categories) >= MANY:
            return (vars(dtype),)
        return dtype.categories if dtype.categories.dtype == object else ()

    def state(self, dtype: Any, digest: Callable[[Any], bytes]) -> Any:
        cls: Any = type(dtype)
        return _without_caches(dtype) if is_only_attributes(cls) else None

    def digest(self, dtype: Any) -> Found:
        return f"{type(dtype).__name__} {dtype}", attributes(dtype, frozenset({"_cache"}))


class Block(Kind):
    types = ("pandas._libs.internals.Block",)

    def reduce(self, pickler: StatePickler, block: Any) -> Any:
        references = getattr(block, "refs", None)
        if references is None:
            return pickler.ordinary(block)
        return make_block, (block.values, block.mgr_locs.indexer, block.ndim, references)


class References(SignedByIdentity):
    """The blocks and indexes that share one piece of memory. Any read of a frame adds to them, so a seal takes only the identity."""

    types = ("pandas._libs.internals.BlockValuesRefs",)

    def reduce(self, pickler: StatePickler, references: Any) -> Any:
        return SharedBlocks, ()


class SeriesManager(Kind):
    types = ("pandas.core.internals.managers.SingleBlockManager",)

    def children(self, manager: Any) -> Iterable[Any]:
        """Its cache is left out, because any read of the series would break the seal."""
        return *manager.blocks, *manager.axes

    def reduce(self, pickler: StatePickler, manager: Any) -> Any:
        """What pandas says of it leaves out with whom it shares its memory."""
        return make_manager, (type(manager), manager.blocks[0], manager.axes[0])


class Parser(Attributes):
    """The parser behind ``read_csv(…, chunksize=…)``. Once it has reached the end, pandas only ever closes its compiled part."""

    types, exact = ("pandas.io.parsers.c_parser_wrapper.CParserWrapper",), True

    def stays(self, parser: Any) -> str | None:
        """pandas 2 does not note the end."""
        return None if vars(parser).get("_exhausted") else "its place in the file is in compiled code"

    def attributes(self, parser: Any) -> dict[str, Any]:
        return {**vars(parser), "_reader": Call(io.StringIO)}


class Flags(Kind):
    types = ("pandas.core.flags.Flags", "pandas.Flags")
    exact = True

    def reduce(self, pickler: StatePickler, flags: Any) -> Any:
        frame = flags._obj()
        return (flags_of, (frame,)) if frame is not None and frame.flags is flags else pickler.ordinary(flags)


def _is_of_pandas(cls: type) -> bool:
    return cls.__module__.partition(".")[0] == "pandas"


def _without_caches(obj: Any) -> dict[str, Any] | None:
    """The attributes that no mere read changes. A class of others may have more state than these."""
    return {name: it for name, it in vars(obj).items() if name not in _CACHES} if _is_of_pandas(type(obj)) else None


def _places(block: Any) -> Any:
    places = block.mgr_locs.indexer
    return (places.start, places.stop, places.step) if type(places) is slice else places


def _is_known(values: Any) -> bool:
    """False for an array class of the notebook, or of another library."""
    return isinstance(values, numpy.ndarray) or type(values).__module__.startswith("pandas.")


def _walk_values(walker: Walker, values: Any) -> None:
    """The values of a block or an index, under copy-on-write."""
    if not _is_known(values):
        walker.push(values)
        return
    for memory in _arrays_in(values):  # `frame["x"].array` is the frame's own column, copy-on-write or not
        root, _ = arrays.root_of(memory)
        walker.found.arrays[id(root)] += 1
        walker.copies(root)
        if memory.size == root.size:
            walker.weighs(root.nbytes)
        if memory.dtype.hasobject and not arrays.is_cut(walker, root):
            walker.elements(arrays.elements_of(memory))


def _arrays_in(block: Any) -> list[Any]:
    """The memory of one of pandas' own arrays."""
    if isinstance(block, numpy.ndarray):
        return [block]
    parts = [getattr(block, name, None) for name in ("_ndarray", "_data", "_mask", "_sparse_values", "_left", "_right")]
    return [it for part in parts if part is not None and part is not block for it in _arrays_in(part)]


# What payloads call.


@stored("frames.Sharing")
class SharedBlocks:
    """Stands for the list of blocks and indexes that share one piece of memory."""

    __slots__ = ("references",)

    def __init__(self) -> None:
        self.references: Any = None

    def __reduce__(self) -> Any:
        return SharedBlocks, ()


@stored("frames.make_block")
def make_block(values: Any, places: Any, dimensions: int, sharing: SharedBlocks) -> Any:
    from pandas._libs.internals import BlockPlacement
    from pandas.core.internals.blocks import ensure_block_shape, get_block_type

    values = ensure_block_shape(values, dimensions)
    made = get_block_type(values.dtype)(values, placement=BlockPlacement(places), ndim=dimensions, refs=sharing.references)
    sharing.references = made.refs
    return made


@stored("frames.counted_index")
def counted_index(make: Any, arguments: tuple[Any, ...], sharing: SharedBlocks) -> Any:
    index = make(*arguments)
    if sharing.references is None:
        sharing.references = index._references
    else:
        index._references = sharing.references
        sharing.references.add_index_reference(index)
    return index


@stored("frames.flags_of")
def flags_of(frame: Any) -> Any:
    return frame.flags


@stored("frames.make_manager")
def make_manager(cls: Any, block: Any, axis: Any) -> Any:
    return cls(block, axis)


@stored("frames.set_frame")
def set_frame(frame: Any, state: tuple[dict[str, Any], dict[str, Any]]) -> None:
    frame.__setstate__(state[0])
    for name, value in state[1].items():
        object.__setattr__(frame, name, value)
