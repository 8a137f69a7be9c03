"""SQLAlchemy: a mapped class is tied to the listeners and registries of its process, which its pickle hooks expect to find."""

from __future__ import annotations

from typing import Any

from nbos_kernel.internal.kinds import constructors
from nbos_kernel.internal.kinds.attributes import Attributes
from nbos_kernel.internal.objects.layouts import Described, likely_sort
from nbos_kernel.kinds import instances
from nbos_kernel.objects.digests import Named
from nbos_kernel.objects.kind import Kind
from nbos_kernel.stored import stored


class Mapping(Kind):
    types = ("sqlalchemy.orm.decl_api.registry", "sqlalchemy.orm.mapper.Mapper", "sqlalchemy.orm.instrumentation.ClassManager")

    def stays(self, part: Any) -> str | None:
        return "mapped classes belong to their process"


class _Statements(Named):
    """The compiled statements of an engine stay behind, because their hooks leave out what a second run needs."""

    types, exact = ("sqlalchemy.util._collections.LRUCache",), True

    def children(self, cache: Any) -> tuple[Any, ...]:
        return (cache.size_alert,)

    def reduce(self, pickler: Any, cache: Any) -> Any:
        return type(cache), (cache.capacity, cache.threshold), (None, {"size_alert": cache.size_alert})


class Result(Attributes):
    """A result keeps the functions that make its rows. They cannot be pickled, and the copy makes its own."""

    types = ("sqlalchemy.engine.result.ResultInternal",)

    def attributes(self, result: Any) -> dict[str, Any]:
        own = instances.all_attributes(result)
        left_out = {"_memoized_keys", *own.get("_memoized_keys", ())}
        return {name: it for name, it in own.items() if name not in left_out}

    def reduce(self, pickler: Any, result: Any) -> Any:
        return instances.instance, (type(result), object), self.attributes(result), None, None, constructors.assign


class Row(Described):
    types, exact = ("sqlalchemy.engine.row.Row",), True

    def reduce(self, pickler: Any, row: Any) -> Any:
        return pickler.whole(row)

    def describe(self, row: Any) -> tuple[Any, ...]:
        """Its hook reads the description of the columns, so that must be an outside object, which is loaded first."""
        state = row.__getstate__()
        if state.keys() != {"_parent", "_data"} or likely_sort(state["_parent"].__class__):
            return ()
        return b"", (described_row, type(row), state["_parent"], state["_data"])


@stored("sqlalchemy.described_row")
def described_row(_memory: bytes, cls: Any, columns: Any, values: Any) -> Any:
    made = cls.__new__(cls)
    made.__setstate__({"_parent": columns, "_data": values})
    return made
