"""Arrow: each slice of a column pickles the memory of the whole column. Here the slices of a group go on sharing it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from nbos_kernel.objects import rebuild
from nbos_kernel.objects.digests import Shown, hash_of
from nbos_kernel.objects.kind import Call, Found, Kind, Sharing, full_name

# A smaller buffer costs less than a reference to it (bytes).
_WORTH_SHARING = 256
# Many slices may have one large buffer, which a seal must read only once (bytes).
_SMALL = 16 << 10
# The audit compares so many values at each end of an array.
_COMPARED = 5000


class DataType(Shown):
    """Arrow has one object for each simple type, which must not join all datasets that use it."""

    types, exact = ("pyarrow.lib.DataType", "pyarrow.lib.TimestampType"), True

    def sharing(self, cls: type) -> Sharing:
        return Sharing.NOTHING if full_name(cls) in self.types else Sharing.OBJECT

    def state(self, kind: Any, digest: Callable[[Any], bytes]) -> Any:
        return str(kind) if full_name(type(kind)) in self.types else None


class Column(Kind):
    types = ("pyarrow.lib.ChunkedArray",)

    def state(self, column: Any, digest: Callable[[Any], bytes]) -> Any:
        """Its memory may be that of an array of numpy, and change."""
        if full_name(type(kind := column.type)) not in DataType.types or column.get_total_buffer_size() > _SMALL:
            return None
        return str(kind), [(it.offset, len(it), [part is None or part.to_pybytes() for part in it.buffers()]) for it in column.chunks]


class Values(Kind):
    types = ("pyarrow.lib.Array",)

    def digest(self, values: Any) -> Found:
        """Equal arrays differ in their memory. One from Parquet has a bitmap of nulls even without any, and its copy has none."""
        shown = values.to_string(window=_COMPARED).encode()
        return f"{values.type} {len(values)} {values.null_count} {hash_of(shown)}", []


class Buffer(Kind):
    types, exact = ("pyarrow.lib.Buffer",), True

    def reduce(self, pickler: Any, buffer: Any) -> Any:
        reduced = pickler.ordinary(buffer)
        if buffer.size < _WORTH_SHARING or reduced[0] is rebuild.pinned:
            return reduced
        key = "arrow", buffer.address, buffer.size, buffer.is_mutable
        return reduced[0], (pickler.made.setdefault(key, (Call(reduced[0], *reduced[1]), buffer))[0],)
