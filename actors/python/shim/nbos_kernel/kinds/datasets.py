"""Hugging Face's datasets: tables that are mapped from files in a cache.

Their own hooks give the name of the file. Where only this host has the file, a small table travels with its content, and a large one
is pinned by the rule in ``pickle_hooks``.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any

from nbos_kernel.objects.kind import Kind
from nbos_kernel.objects.rebuild import bare
from nbos_kernel.project.disks import DISKS
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

# Bytes of a table that travels. Each cell that can touch it reads it once more, and other hosts keep it in memory.
_LARGEST = 128 << 20


class MappedTable(Kind):
    types = ("datasets.table.MemoryMappedTable",)

    def reduce(self, pickler: StatePickler, table: Any) -> Any:
        is_local = not os.path.exists(table.path) or DISKS.why_it_stays(table.path) is not None
        if not is_local or table.table.get_total_buffer_size() > _LARGEST and os.path.exists(table.path):
            return pickler.whole(table)
        return bare, (type(table),), (table.table, table.path, table.replays), None, None, set_table


# What payloads call.


@stored("datasets.set_table")
def set_table(table: Any, state: tuple[Any, str, Any]) -> None:
    type(table).__init__(table, *state)
