"""faiss: the hook of an index makes several copies of all its vectors. A seal only hashes them as they are written."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import faiss
from xxhash import xxh3_128

from nbos_kernel.internal.objects.layouts import WORTH_A_SEAL
from nbos_kernel.objects.kind import Kind

# A block of so many bytes stays in the processor's cache.
_BLOCK = 256 << 10


class Index(Kind):
    types = (faiss.Index,)

    def children(self, index: Any) -> Any:
        return _attributes(index).values()

    def state(self, index: Any, digest: Callable[[Any], bytes]) -> Any:
        content = xxh3_128()

        def write(block: bytes) -> int:
            content.update(block)
            return len(block)

        try:
            faiss.write_index(index, faiss.PyCallbackIOWriter(write, _BLOCK))
        except RuntimeError:
            return None  # the hook fails too, as for an index on a GPU
        return content.digest(), _attributes(index)


def _attributes(index: Any) -> dict[str, Any]:
    return {name: it for name, it in vars(index).items() if name != "this"}


WORTH_A_SEAL.update(it for it in vars(faiss).values() if isinstance(it, type) and issubclass(it, faiss.Index))
