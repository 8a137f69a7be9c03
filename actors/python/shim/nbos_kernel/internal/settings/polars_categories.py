"""polars numbers the texts of all categorical columns in one table, in the order in which it meets them. People use these numbers as
labels, so the table is filled before any column is loaded."""

from __future__ import annotations

import bisect
import importlib
import io
import sys
from typing import Any

from nbos_kernel.compat.library import is_being_imported
from nbos_kernel.objects.classify import is_a
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.settings.places import Scope
from nbos_kernel.settings.setting import Setting

# The table only grows, or begins anew. So many of its texts tell a new one from the last.
_SAMPLE = 64


class Categories(Setting):
    key = "@polars.categories"

    def __init__(self) -> None:
        self._sample: list[Any] = [0]
        self._table: bytes | None = None
        # polars drops the table with its last column, so this one keeps it until the variables are there.
        self._column: Any = None

    def unchanged(self, scope: Scope) -> bool:
        self._column = None
        return False

    def read(self) -> bytes | None:
        if self._column is not None:
            return self._table  # after an undo this process may have more entries, which the next cell sends
        polars: Any = sys.modules.get("polars")
        if is_being_imported(polars) or not is_a(getattr(polars, "Categories", None), type) or Context.has_older_nodes:
            return None
        table = polars.Categories()
        count = 0 if _is_unused(table, 0) else bisect.bisect(range(1 << 31), False, key=lambda it: _is_unused(table, it))
        sample = [count, *map(table.__getitem__, range(0, count, 1 + count // _SAMPLE))]
        if sample != self._sample:
            texts = texts_of(polars.Categorical, count, polars.UInt32)
            self._sample, self._table = sample, texts.to_frame().write_ipc(None).getvalue()
        return self._table

    def write(self, value: bytes) -> None:
        polars, self._column = importlib.import_module("polars"), None
        self._column = polars.read_ipc(io.BytesIO(value)).to_series().cast(polars.Categorical)
        self._sample, self._table = [], value


def texts_of(dtype: Any, count: int, physical: Any) -> Any:
    """The first texts in the table of a categorical type."""
    numbers = sys.modules["polars"].int_range(count, eager=True).cast(physical)
    return getattr(numbers.cat, "to", numbers.cast)(dtype, strict=False).cast(str)


def _is_unused(table: Any, number: int) -> bool:
    """Only newer versions tell the length of the table."""
    try:
        return table[number] is None
    except IndexError:
        return True
