"""Arrow: each slice of a column pickles the memory of the whole column. Here the slices of a group go on sharing it."""

from __future__ import annotations

from typing import Any

from nbos_kernel.objects import rebuild
from nbos_kernel.objects.digests import Shown
from nbos_kernel.objects.kind import Call, Kind, Sharing, full_name

# A smaller buffer costs less than a reference to it (bytes).
_WORTH_SHARING = 256


class DataType(Shown):
    """Arrow has one object for each simple type, which must not join all datasets that use it."""

    types, exact = ("pyarrow.lib.DataType", "pyarrow.lib.TimestampType"), True

    def sharing(self, cls: type) -> Sharing:
        return Sharing.NOTHING if full_name(cls) in self.types else Sharing.OBJECT


class Buffer(Kind):
    types, exact = ("pyarrow.lib.Buffer",), True

    def reduce(self, pickler: Any, buffer: Any) -> Any:
        reduced = pickler.ordinary(buffer)
        if buffer.size < _WORTH_SHARING or reduced[0] is rebuild.pinned:
            return reduced
        key = "arrow", buffer.address, buffer.size, buffer.is_mutable
        return reduced[0], (pickler.made.setdefault(key, (Call(reduced[0], *reduced[1]), buffer))[0],)
