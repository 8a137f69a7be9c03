"""Biopython: the result of an aligner draws its alignments from a compiled matrix. A copy has the list of all paths through it."""

from __future__ import annotations

from itertools import islice
from typing import Any

from nbos_kernel.internal.kinds.attributes import Attributes
from nbos_kernel.objects.kind import Call
from nbos_kernel.stored import stored

# Two sequences can have more best alignments than memory can hold.
_MOST = 256


@stored("Bio.Paths")
class Paths:
    """This class answers as the compiled generator of paths does."""

    def __init__(self, paths: tuple[Any, ...], taken: int) -> None:
        self.paths, self.taken = paths, taken

    def __len__(self) -> int:
        return len(self.paths)

    def __iter__(self) -> Paths:
        return self

    def __next__(self) -> Any:
        if self.taken == len(self.paths):
            raise StopIteration
        self.taken += 1
        return self.paths[self.taken - 1]

    def reset(self) -> None:
        self.taken = 0


class Alignments(Attributes):
    types, exact = ("Bio.Align.PairwiseAlignments",), True

    def stays(self, alignments: Any) -> str | None:
        return f"it has more than {_MOST} alignments" if _paths(alignments) is None else None

    def attributes(self, alignments: Any) -> dict[str, Any]:
        paths = _paths(alignments)
        return dict(vars(alignments)) if paths is None else {**vars(alignments), "_paths": Call(Paths, paths, alignments._index + 1)}


def _paths(alignments: Any) -> tuple[Any, ...] | None:
    """The generator ends where it was. Its `len` is not asked, because that takes as long as the alignment has taken."""
    generator, taken = alignments._paths, alignments._index + 1
    if taken > _MOST:
        return None
    try:
        generator.reset()
        paths = tuple(islice(generator, _MOST + 1))
    finally:
        generator.reset()
        tuple(islice(generator, taken))
    return paths if len(paths) <= _MOST else None
