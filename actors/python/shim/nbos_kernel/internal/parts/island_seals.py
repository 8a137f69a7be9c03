"""Makes and compares the seals of islands. That of a batch ends at the objects that it shares, and each of these has a seal too."""

from __future__ import annotations

import functools
import gc
import itertools
from types import FunctionType, ModuleType
from typing import Any

from nbos_kernel.internal.analyse import picks
from nbos_kernel.internal.encode import seals
from nbos_kernel.internal.groups.facts import Facts
from nbos_kernel.internal.groups.groups import Group
from nbos_kernel.internal.groups.routes import Island, Routes
from nbos_kernel.internal.groups.walk import nans_of
from nbos_kernel.internal.session.session import Session
from nbos_kernel.objects.classify import ATOMS, is_a
from nbos_kernel.wire.chunks import Interrupted

# More shared objects of one batch get one seal together.
_FEW = 16
# The search for references that seals leave out goes through so many objects.
_NEAR = 500
_ATOMS = frozenset(map(id, ATOMS))


class Sealer:
    """A sealer serves one look, and holds objects of the notebook until `let_go`."""

    def __init__(self, session: Session, *, is_idle: bool) -> None:
        self._session, self._is_idle = session, is_idle
        self._compared: set[Island] = set()
        # No code could reach these batches, but it may have changed their imports.
        self._unreached: set[Island] = set()
        self._of_shared: dict[tuple[int, ...], int | None] = {}
        # The entries and imports of batches that seals and the walk have met, by their identities.
        self.found: dict[int, Any] = {}

    @functools.cached_property
    def nans(self) -> frozenset[int]:
        return nans_of(self._session.namespace)

    def compare_figures(self, group: Group) -> None:
        """Compares those that code could reach. The idle kernel compares the others too."""
        self.compare(group, [it for it in group.islands if not it.is_batch and self._is_due(it)])

    def batches_hold(self, group: Group) -> bool:
        """Whether the batches that code could reach are unchanged. The group's own seal has just held, and has found their entries."""
        if (routes := group.routes) is None or not routes.batches:
            return True
        if not routes.batches <= self.found.keys():
            return False
        self._doubt_picked(routes, group.facts)
        self._unreached.update(it for it in group.islands if it.is_batch and not self._is_due(it))
        return self.compare(group, [it for it in group.islands if it.is_batch and it not in self._unreached])

    def _is_due(self, island: Island) -> bool:
        return island.looked is None or island.seal is None or (self._is_idle and island.looked != self._session.groups.doubts)

    def _doubt_picked(self, routes: Routes, facts: Facts) -> None:
        """The mainland is as it was, so the picks lead where they led before the code ran. No import leads to a batch."""
        batches = [it for it in routes.islands.values() if it.is_batch and it.looked is not None]
        if batches and routes.picks:
            parts = [picks.part(self._session.namespace, *it, routes.batches) for it in routes.picks]
            ends = [key for it in routes.islands.values() for key in it.entries]
            seal, _, met = seals.of_objects(self._session, parts, facts, self.nans, ends)
            reached = _near(parts, set(ends)).union(map(id, met))
            for island in batches:
                island.looked = island.looked if seal is not None and reached.isdisjoint(island.entries) else None
        routes.picks.clear()

    @seals.one_pass()
    def compare(self, group: Group, islands: list[Island]) -> bool:
        """An island that has changed loses its seal, and so does the group."""
        for island in [it for it in islands if it.seal is not None and it not in self._compared]:
            if self._session.chunks.distrusts or not self._holds(island):
                group.seal = island.seal = None
            self._compared.add(island)
        return all(it.seal is not None for it in islands)

    @seals.one_pass()
    def seal(self, group: Group) -> None:
        """Seals the islands that were just pickled. One that gets no seal counts as mainland, or the group's seal would end at it."""
        failed = []
        self._of_shared.clear()
        for island in [it for it in group.islands if it.seal is None]:
            island.seal, island.shared_seals = self._seals_of(island)
            failed += [island] * (island.seal is None)
        self._session.groups.dissolve(group, failed)

    def let_go(self) -> None:
        self.found.clear()

    def _holds(self, island: Island) -> bool:
        if island in self._unreached and all(map(self.found.__contains__, island.imports)):
            return all(self._seal_of_shared(keys) == seal for keys, seal in island.shared_seals.items())
        return self._seals_of(island) == (island.seal, island.shared_seals)

    def _seals_of(self, island: Island) -> tuple[int | None, dict[tuple[int, ...], int | None]]:
        try:
            seal, island.hooked, met = seals.of_objects(
                self._session, island.objects(self.found), island.facts, self.nans, island.imports, island.seal
            )
            island.looked = self._session.groups.doubts
            if seal is None or len(met) < len(island.imports):
                return None, {}
            self.found.update(zip(keys := tuple(map(id, met)), met))
            of_shared = {it: self._seal_of_shared(it) for it in ([keys] if len(keys) > _FEW else zip(keys))}
            return None if None in of_shared.values() else seal, of_shared
        except Interrupted:
            if self._is_idle:
                raise
            return None, {}  # a cell's look goes on with the other groups

    def _seal_of_shared(self, keys: tuple[int, ...]) -> int | None:
        """A hook in a batch may have read them."""
        if keys not in self._of_shared:
            self._of_shared[keys] = seals.of_objects(self._session, [self.found[it] for it in keys], Facts(), self.nans)[0]
        return self._of_shared[keys]


def _near(parts: list[Any], ends: set[int]) -> set[int]:
    """The identities of objects near these. A seal leaves out caches, such as that in which a frame of pandas 2 keeps its columns."""
    work, found = list(parts), set(map(id, parts))
    for it in itertools.islice(work, _NEAR):
        if id(it) not in ends and not is_a(it, type, ModuleType, FunctionType):
            new = {id(part): part for part in gc.get_referents(it) if id(type(part)) not in _ATOMS and id(part) not in found}
            found.update(new)
            work += (new[key] for key in new if key not in ends)
    return found
