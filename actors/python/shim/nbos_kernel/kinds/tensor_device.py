"""Which memory of torch, now on the host, was on a GPU of its session, and on which of them.

A process loads the tensors of a session into host memory. A storage that was on a GPU keeps the position that its device had among those
of its cell, and the first lease brings it to the device of the same position.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import Any

from nbos_kernel.internal.kinds.twins import TWINS

# A pickle with this name in it can only be loaded in a cell with GPUs.
MARK = "made_on_a_gpu"


class Homes:
    """By storage. Two tensors share memory if they have one storage; torch makes a new object for it whenever it is asked."""

    def __init__(self) -> None:
        # The weak references keep an address from being used again, not the memory.
        self._known: dict[int, tuple[Any, int]] = {}
        # What is gone is looked for whenever there are more than these.
        self._enough = 64
        # Storages so far.
        self.noted = 0

    def note(self, storage: Any, position: int) -> None:
        """Remembers the place of a storage."""
        from torch.multiprocessing.reductions import StorageWeakRef

        if len(self._known) > self._enough:
            self._known = {key: it for key, it in self._known.items() if not it[0].expired()}
            self._enough = 64 + 2 * len(self._known)
        self._known[storage._cdata] = StorageWeakRef(storage), position
        self.noted += 1

    def of(self, storage: Any) -> int | None:
        found = self._known.get(storage._cdata)
        return None if found is None or found[0].expired() else found[1]

    def forget(self, storage: Any) -> None:
        self._known.pop(storage._cdata, None)

    def __iter__(self) -> Iterator[int]:
        """The positions of all memory that still exists."""
        return iter([position for reference, position in self._known.values() if not reference.expired()])


def is_wrapper(tensor: Any) -> bool:
    """Whether a tensor only stands for others that it holds, as a ``DTensor`` does. Its storage has a size and a device, and no memory."""
    torch = sys.modules["torch"]
    if type(tensor).__torch_dispatch__ is torch.Tensor.__torch_dispatch__:
        return False
    try:
        storage = tensor.untyped_storage()
        return not TWINS.count({storage._cdata}) and not storage.data_ptr()
    except RuntimeError:
        return True


# One for the process: what a pickle brings is noted in it.
HOMES = Homes()
