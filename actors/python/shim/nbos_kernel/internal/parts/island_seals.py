"""Makes and compares the seals of islands. That of a batch ends at the objects that it shares, and each of these has a seal too."""

from __future__ import annotations

import functools
from typing import Any

from nbos_kernel.internal.encode import seals
from nbos_kernel.internal.groups.facts import Facts
from nbos_kernel.internal.groups.groups import Group
from nbos_kernel.internal.groups.routes import Island
from nbos_kernel.internal.groups.walk import nans_of
from nbos_kernel.internal.session.session import Session
from nbos_kernel.wire.chunks import Interrupted

# More shared objects of one batch get one seal together.
_FEW = 16


class Sealer:
    """A sealer serves one look, and holds objects of the notebook until `let_go`."""

    def __init__(self, session: Session, *, is_idle: bool) -> None:
        self._session, self._is_idle = session, is_idle
        self._compared: set[Island] = set()
        self._of_shared: dict[tuple[int, ...], int | None] = {}
        # The entries and imports of batches that seals and the walk have met, by their identities.
        self.found: dict[int, Any] = {}

    @functools.cached_property
    def nans(self) -> frozenset[int]:
        return nans_of(self._session.namespace)

    def compare_figures(self, group: Group) -> None:
        """Compares those that code could reach. The idle kernel compares the others too."""
        figures, doubts = (it for it in group.islands if not it.is_batch), self._session.groups.doubts
        self.compare(group, [it for it in figures if it.looked is None or (self._is_idle and it.looked != doubts)])

    def batches_hold(self, group: Group) -> bool:
        """The group's own seal has just been compared, which has found their entries."""
        batches = [it for it in group.islands if it.is_batch]
        return not batches or (all(it.entries.keys() <= self.found.keys() for it in batches) and self.compare(group, batches))

    @seals.one_pass()
    def compare(self, group: Group, islands: list[Island]) -> bool:
        """An island that has changed loses its seal, and so does the group."""
        for island in [it for it in islands if it.seal is not None and it not in self._compared]:
            if self._session.chunks.distrusts or self._seals_of(island) != (island.seal, island.shared_seals):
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

    def _seals_of(self, island: Island) -> tuple[int | None, list[int | None]]:
        try:
            seal, island.hooked, met = seals.of_objects(
                self._session, island.objects(self.found), island.facts, self.nans, island.imports, island.seal
            )
            island.looked = self._session.groups.doubts
            if seal is None or len(met) < len(island.imports):
                return None, []
            self.found.update(zip(map(id, met), met))
            of_shared = [self._seal_of_shared(met)] if len(met) > _FEW else [self._seal_of_shared([it]) for it in met]
            return None if None in of_shared else seal, of_shared
        except Interrupted:
            if self._is_idle:
                raise
            return None, []  # a cell's look goes on with the other groups

    def _seal_of_shared(self, objects: list[Any]) -> int | None:
        """A hook in a batch may have read them."""
        if (key := tuple(map(id, objects))) not in self._of_shared:
            self._of_shared[key] = seals.of_objects(self._session, objects, Facts(), self.nans)[0]
        return self._of_shared[key]
