"""Mappings of ``mmap``. A small private one travels with its content, because no other process can see what is written there.

astropy reads each file of FITS through such a mapping.
"""

from __future__ import annotations

import mmap
import os
import pickle
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from nbos_kernel.kinds.unpicklable import WORKS_HERE, closed_copy
from nbos_kernel.objects.digests import hash_of
from nbos_kernel.objects.kind import Found, Kind
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

# A larger file (bytes) is mapped so that it need not be read.
_LARGEST = 128 << 20


class MappedFile(Kind):
    types = (mmap.mmap,)

    def stays(self, x: Any) -> str | None:
        return None if type(x) is mmap.mmap and (x.closed or has_own_content(x)) else WORKS_HERE

    def reduce(self, pickler: StatePickler, x: Any) -> Any:
        return closed_copy(type(x), -1, 1) if x.closed else (private_mapping, (pickle.PickleBuffer(x), x.tell()))

    def state(self, x: Any, digest: Callable[[Any], bytes]) -> Any:
        return (digest(x), x.tell()) if has_own_content(x) else None

    def digest(self, x: Any) -> Found:
        return f"mapping {hash_of(x[:])} {x.tell()}" if has_own_content(x) else "mapping", []


def has_own_content(x: Any) -> bool:
    """Only its text tells how it was mapped. It must have the whole file, whose size a copy could not tell otherwise."""
    if type(x) is not mmap.mmap or Context.has_older_nodes or "access=ACCESS_COPY" not in repr(x) or len(x) > _LARGEST:
        return False
    try:
        return repr(x).endswith("offset=0>") and len(x) == x.size()
    except (OSError, ValueError):
        return False  # it has no file


@stored("mapped_files.private_mapping")
def private_mapping(content: Any, position: int) -> mmap.mmap:
    with open(os.memfd_create("nbos-mapping"), "w+b") as file:
        file.write(content)
        file.flush()
        made = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY)
    made.seek(position)
    return made
