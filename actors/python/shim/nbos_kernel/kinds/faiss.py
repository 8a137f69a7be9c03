"""faiss: the hook of an index makes several copies of all its vectors. A seal only hashes them as they are written.

An index can use another one, such as its quantizer. The hook gives it a copy of its own, which the load replaces.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import faiss
from xxhash import xxh3_128

from nbos_kernel.internal.objects.layouts import WORTH_A_SEAL
from nbos_kernel.kinds import pickle_hooks
from nbos_kernel.objects import rebuild
from nbos_kernel.objects.kind import Kind
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

# A block of so many bytes stays in the processor's cache.
_BLOCK = 256 << 10
# These fields have other indexes, or say who owns them. SWIG leaks a copy of some other fields at each read, and prints that.
_LINKS = re.compile(r"quantizer|storage|(base_|refine_)?index|own_\w+")


class Index(Kind):
    types = (faiss.Index,)

    def children(self, index: Any) -> Any:
        return _attributes(index).values()

    def reduce(self, pickler: StatePickler, index: Any) -> Any:
        reduced = pickler.whole(index)
        held = {int(it.this): it for it in vars(index).get("referenced_objects", ()) if isinstance(it, faiss.Index) and it.thisown}
        if not held or reduced[0] is rebuild.pinned or rebuild.Context.has_older_nodes:
            return reduced
        fields = {name: getattr(index, name) for name in dir(type(index)) if _LINKS.fullmatch(name)}
        used = {name: held[int(it.this)] for name, it in fields.items() if isinstance(it, faiss.Index) and int(it.this) in held}
        unowned = [name for name, it in fields.items() if name.startswith("own_") and it is False]
        make, arguments, state, items, pairs, fill = (*reduced, None, None, None, None)[:6]
        return make, arguments, (fill, state, used, unowned), items, pairs, link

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


@stored("faiss.link")
def link(index: Any, stored_state: tuple[Any, Any, dict[str, Any], list[str]]) -> None:
    fill, state, used, unowned = stored_state
    pickle_hooks.set_whole(index, (fill, state, {}))
    if all(isinstance(it, faiss.Index) for it in used.values()):  # one that stays on another host leaves the hook's copy in use
        for name in unowned:
            setattr(index, name, False)
        for name, other in used.items():
            copy = getattr(index, name)
            setattr(index, name, other)
            other.thisown = True  # the setter has cleared it
            # SWIG miscounts the users of its tables if a wrapper becomes an owner later, so `thisown` cannot free the copy.
            copy.__swig_destroy__(copy)


WORTH_A_SEAL.update(it for it in vars(faiss).values() if isinstance(it, type) and issubclass(it, faiss.Index))
