"""The islands of a group, and which member leads to which. A grid of seaborn leads to its frame, but the frame leads to no figure."""

from __future__ import annotations

import functools
import weakref
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any

from nbos_kernel.internal.analyse.picks import Pick
from nbos_kernel.internal.groups.walk import Facts
from nbos_kernel.objects import rebuild
from nbos_kernel.objects.segments import Store
from nbos_kernel.stored import stored
from nbos_kernel.wire.delta import Packed
from nbos_kernel.wire.streams import Body

# A step of the walk comes with the member that it counts for.
Step = tuple[str, Callable[[], Facts]]


@dataclass(eq=False)
class Island:
    """Objects with a pickle of their own, which holds while the rest of their group changes. It is a figure, or one of the ``batches``."""

    # The rest of the group refers only to these objects. Those of a batch have no weak references, and each look finds them again.
    entries: dict[int, weakref.ref[Any] | None]
    facts: Facts
    tokens: frozenset[int]
    is_batch: bool = False
    packed: Packed | None = None
    # The identities of the objects that the group's pickle passes to it.
    imports: list[int] = field(default_factory=list)
    # Its pickle has these objects, which the walk does not see. Each identity stands with that of the class.
    hidden: dict[int, int] = field(default_factory=dict)
    # The modules that its pickle names.
    libraries: list[str] = field(default_factory=list)
    # These count as those of a group do.
    size: int = 0
    hooked: int = 0
    seal: int | None = None
    # The seals of its imports, by their identities.
    shared_seals: dict[tuple[int, ...], int | None] = field(default_factory=dict)
    # `Groups.doubts` when the seal last held, or None if code could reach the island since.
    looked: int | None = None

    def objects(self, found: dict[int, Any]) -> list[Any]:
        return [found[key] if it is None else it() for key, it in self.entries.items()]

    def is_stored(self, store: Store) -> bool:
        """Whether other hosts have it as it is now."""
        is_sent = self.packed is not None and all(map(store.has, self.packed.buffers))
        return is_sent and self.seal is not None and self.looked is not None and all(it() is not None for it in self.entries.values() if it)

    @functools.cached_property
    def own(self) -> frozenset[int]:
        """Its pickle relies on nothing else in the group having these objects and arrays."""
        return self.tokens.union(self.facts.arrays.keys() - set(self.imports))


@stored("rebuild.island")
def load(inline: bytes, buffers: list[Any], imports: tuple[Any, ...] = (), _libraries: Any = None) -> Any:
    """The libraries stand in the group's pickle for ``postponed``, which searches it."""
    # The group's pickle gives read-only views of the received memory, which arrays must own.
    views = [memoryview(it) for it in buffers]
    owned = [it.obj if memoryview(it.obj).nbytes == it.nbytes else bytearray(it) for it in views]
    return rebuild.Context.load(Body(inline, owned), imports)


@dataclass
class Routes:
    """A *part* is a member, or what the walk has found below an entry. It has the objects that no earlier part had."""

    parts: dict[str, Facts] = field(default_factory=dict)
    leads_to: dict[str, set[str]] = field(default_factory=dict)
    islands: dict[str, Island] = field(default_factory=dict)
    # Code reaches classes and places without their names.
    unnamed: list[str] = field(default_factory=list)
    # The weight of the batches that have become mainland.
    dissolved: int = 0
    # A count of references could not show that no library holds a part of the group.
    is_held: bool = False
    # Code has used these parts of variables since the batches were compared.
    picks: list[tuple[str, Pick]] = field(default_factory=list)

    @functools.cached_property
    def batches(self) -> frozenset[int]:
        """The entries of all batches."""
        return frozenset[int]().union(*(it.entries for it in self.islands.values() if it.is_batch))

    @functools.cached_property
    def of_members(self) -> frozenset[int]:
        """The tokens that the walk has met on its way from the variables to the entries."""
        return frozenset[int]().union(*(it.tokens for name, it in self.parts.items() if not name.startswith("@")))

    def reached(self, names: Iterable[str]) -> set[str]:
        found = {*self.unnamed, *filter(self.parts.__contains__, names)}
        while further := {it for name in found for it in self.leads_to.get(name, ())} - found:
            found |= further
        return found

    def doubt(self, parts: Iterable[str], variables: set[str]) -> None:
        """Nearly every variable leads to the one that holds the batches, so the `picks` have to tell which of these code could reach."""
        figures = {name for name in self.reached(variables).intersection(self.islands) if not self.islands[name].is_batch}
        for name in self.reached(parts).intersection(self.islands) | figures:
            self.islands[name].looked = None
