"""The record of the last look at all of a large group, so that a cell that only reads the group needs no other."""

from __future__ import annotations

import time
from array import array
from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from nbos_kernel.objects.segments import Segment
from nbos_kernel.wire.delta import Packed
from nbos_kernel.wire.streams import Payload

if TYPE_CHECKING:
    from nbos_kernel.graph.groups import Group
    from nbos_kernel.graph.pickler import StatePickler

# A group is large if a look at it takes so many seconds, by its size.
LARGE = 0.005
# Seconds that each mutable object adds to that.
PER_OBJECT = 4e-6
# Seconds that each storage of a GPU adds, with its tensors and their module.
PER_TWIN = 2e-4
# The idle kernel trusts a look for so many seconds, and for so many times what a look takes, while only reading cells run.
_TRUSTED, _TRUSTED_LOOKS = 60.0, 100
# Up to so many identities are searched for in a segment one by one.
_FEW = 12


class Base:
    """The pickle of a group as it was sent, and where its objects are in it. Objects are known by their identities only."""

    def __init__(self, group: Group, payload: Payload, packed: Packed | None, pickler: StatePickler, earlier: Base | None) -> None:
        """`packed` is None if the bytes that other hosts have are not these. `earlier` had the same objects and bytes."""
        self.members = frozenset(group.members)
        self.fingerprint, self.size = group.fingerprint, payload.size
        self.packed = packed and Packed([b"".join(packed.inline)], packed.size, list(packed.buffers))
        self.layouts, self.pins, self.pinned_names = group.layouts, group.pins, group.pinned_names
        # So many of the group's tokens are of this pickle. Those of the appendix follow.
        self.tokens = len(group.facts.tokens)
        self.cuts = dict(group.facts.cuts)
        self.addresses, self.arrays = frozenset(group.facts.addresses), Counter(group.facts.arrays)
        # The variables of the appendix.
        self.appended: frozenset[str] = frozenset()
        # The old values of variables that the appendix has replaced. While they live, no other object gets their identities.
        self.replaced: list[Any] = []
        self._looked: tuple[int, float] | None = None
        # Numbers in the pickle's memo: of mutable objects, of containers in segments, and of what reducers made (None: it is not there).
        self.numbers: dict[int, int]
        self._containers: dict[int, int]
        self.made: dict[Any, int | None]
        if earlier is not None and earlier.fingerprint == self.fingerprint and earlier.made.keys() == pickler.made.keys():
            self.numbers, self._containers, self.made = earlier.numbers, earlier._containers, earlier.made
        else:
            memo = pickler.memo.copy()
            self._containers = {key: memo[id(it)][0] for key, it in pickler.cuttings.items() if id(it) in memo}
            self.numbers = {key: number for key, number in self._containers.items() if pickler.cuttings[key].is_replaced}
            self.numbers.update((token, memo[token][0]) for token in group.facts.tokens if token in memo)
            self.made = {key: memo[id(it)][0] if id(it) in memo else None for key, it in pickler.made.items()}
        self._segments = {number: self.cuts[key].segments for key, number in self._containers.items()}

    def looked(self, doubts: int) -> None:
        """All of the group was looked at just now. `doubts`: see `Groups`."""
        self._looked = doubts, time.monotonic()

    def doubt(self) -> None:
        """The next idle pass is to look at the group."""
        self._looked = None

    def is_current(self, doubts: int) -> bool:
        """Whether no cell has run since the last look that could have changed the group."""
        return self._looked is not None and self._looked[0] == doubts

    def is_fresh(self, doubts: int, cost: float) -> bool:
        """Whether the idle pass may leave the group out. In the long run it looks for the work of signal handlers and native threads."""
        age = time.monotonic() - self._looked[1] if self._looked is not None else 0.0
        return self.is_current(doubts) and age < max(_TRUSTED, _TRUSTED_LOOKS * cost)

    def private(self, tokens: list[int]) -> dict[int, tuple[int, ...]]:
        """The places of those among these objects that are private to a segment."""
        tokens = sorted(tokens)
        return {
            token: (container, number, place)
            for container, segments in self._segments.items()
            for number, segment in enumerate(segments)
            if segment.ids
            for token, place in _find(segment, tokens)
        }


def _find(segment: Segment, tokens: list[int]) -> Iterator[tuple[int, int]]:
    low, high = segment.span
    near = tokens[bisect_left(tokens, low) : bisect_right(tokens, high)]
    if len(near) > _FEW:
        wanted = set(near)
        if not wanted.isdisjoint(segment.ids):
            yield from ((token, place) for place, token in enumerate(segment.ids) if token in wanted)
    elif near:
        raw = segment.ids.tobytes()
        for token in near:
            # Bytes are searched ten times as fast as numbers. They may match across two numbers.
            if array("Q", [token]).tobytes() in raw and token in segment.ids:
                yield token, segment.ids.index(token)
