"""Arrow: each slice of a column pickles the memory of the whole column. Here the slices of a group go on sharing it."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pyarrow

from nbos_kernel.internal.objects.layouts import IN_THIS_SCAN, WORTH_A_SEAL
from nbos_kernel.objects.digests import Shown, hash_of
from nbos_kernel.objects.kind import Call, Found, Kind, Sharing, full_name

# A smaller buffer costs less than a reference to it (bytes).
_WORTH_SHARING = 256
# A slice of so few bytes leaves behind a column of so many.
_PEEK, _LARGE = 1 << 16, 1 << 20
# The audit compares so many values at each end of an array.
_COMPARED = 5000


class DataType(Shown):
    """Arrow has one object for each simple type, which must not join all datasets that use it."""

    types, exact = ("pyarrow.lib.DataType", "pyarrow.lib.TimestampType"), True

    def sharing(self, cls: type) -> Sharing:
        return Sharing.NOTHING if full_name(cls) in self.types else Sharing.OBJECT

    def state(self, kind: Any, digest: Callable[[Any], bytes]) -> Any:
        return str(kind) if full_name(type(kind)) in self.types else None


class Table(Kind):
    types = (pyarrow.Table, pyarrow.RecordBatch)

    def state(self, table: Any, digest: Callable[[Any], bytes]) -> Any:
        return table.num_rows, digest(table.schema.serialize()), b"".join(_fingerprint(it, digest) for it in table.columns)


WORTH_A_SEAL.add(pyarrow.Table)


class Column(Kind):
    types = (pyarrow.ChunkedArray, pyarrow.Array)

    def state(self, column: Any, digest: Callable[[Any], bytes]) -> Any:
        if getattr(column, "__dict__", None):
            return None
        return str(kind) if full_name(type(kind := column.type)) in DataType.types else kind, _fingerprint(column, digest)


class Peek(Kind):
    """Each output such as ``table[:5]`` would cost a standby the memory of the whole table."""

    types, exact = (pyarrow.ChunkedArray,), True

    def reduce(self, pickler: Any, column: Any) -> Any:
        with suppress(pyarrow.ArrowException):  # some types cannot be measured or joined
            if len(column) <= _PEEK and column.get_total_buffer_size() > _LARGE and column.nbytes <= _PEEK:
                return pyarrow.chunked_array, ([pyarrow.concat_arrays([it]) for it in column.chunks], column.type)
        return pickler.whole(column)


def _fingerprint(column: Any, digest: Callable[[Any], bytes]) -> bytes:
    """Its memory may be that of an array of numpy, and change. Many slices may have one buffer, which a scan reads only once."""
    known, found = IN_THIS_SCAN.setdefault(id(_fingerprint), {}), []
    work = [it.__reduce__()[1][0] for it in getattr(column, "chunks", [column])]
    for _, length, _, offset, buffers, children, dictionary in work:
        work += filter(None, (*children, dictionary))
        found.append(b"%d,%d," % (offset, length))
        for it in filter(None, buffers):
            if (key := (it.address, it.size)) not in known:
                known[key] = digest(it), it
            found.append(known[key][0])
    return b"".join(found)


class Values(Kind):
    types = ("pyarrow.lib.Array",)

    def digest(self, values: Any) -> Found:
        """Equal arrays differ in their memory. One from Parquet has a bitmap of nulls even without any, and its copy has none."""
        shown = values.to_string(window=_COMPARED).encode()
        return f"{values.type} {len(values)} {values.null_count} {hash_of(shown)}", []


class Buffer(Kind):
    types, exact = ("pyarrow.lib.Buffer",), True

    def reduce(self, pickler: Any, buffer: Any) -> Any:
        reduced = buffer.__reduce_ex__(5)
        if buffer.size < _WORTH_SHARING:
            return reduced
        key = "arrow", buffer.address, buffer.size, buffer.is_mutable
        return reduced[0], (pickler.made.setdefault(key, (Call(reduced[0], *reduced[1]), buffer))[0],)
