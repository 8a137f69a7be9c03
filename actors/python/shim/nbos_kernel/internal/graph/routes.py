"""The islands of a group, and which member leads to which. A grid of seaborn leads to its frame, but the frame leads to no figure."""

from __future__ import annotations

import weakref
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from nbos_kernel.graph.walk import Facts
from nbos_kernel.objects import rebuild
from nbos_kernel.stored import stored
from nbos_kernel.wire.delta import Packed
from nbos_kernel.wire.streams import Body


@dataclass(eq=False)
class Island:
    """Objects that refer to nothing else in their group, so that their pickle holds while the rest changes."""

    # The rest of the group refers only to these objects.
    entries: dict[int, weakref.ref[Any]]
    facts: Facts
    tokens: frozenset[int]
    packed: Packed | None = None
    seal: int | None = None
    # `Groups.doubts` when the seal last held, or None if code could reach the island since.
    looked: int | None = None

    def objects(self) -> list[Any]:
        return [it() for it in self.entries.values()]


@stored("rebuild.island")
def load(inline: bytes, buffers: list[Any]) -> Any:
    """The group's pickle gives read-only views of the received memory, which arrays must own."""
    views = [memoryview(it) for it in buffers]
    return rebuild.Context.load(Body(inline, [it.obj if memoryview(it.obj).nbytes == it.nbytes else bytearray(it) for it in views]))


@dataclass
class Routes:
    """A *part* is a member, or what the walk has found below an entry. It has the objects that no earlier part had."""

    parts: dict[str, Facts] = field(default_factory=dict)
    leads_to: dict[str, set[str]] = field(default_factory=dict)
    islands: dict[str, Island] = field(default_factory=dict)
    # Code reaches classes and places without their names.
    unnamed: list[str] = field(default_factory=list)

    def reached(self, names: Iterable[str]) -> set[str]:
        found = {*self.unnamed, *filter(self.parts.__contains__, names)}
        while further := {it for name in found for it in self.leads_to.get(name, ())} - found:
            found |= further
        return found

    def doubt(self, names: Iterable[str]) -> None:
        for name in self.reached(names).intersection(self.islands):
            self.islands[name].looked = None
