"""Groups that exist but are not here yet: a new replica is useful before its last large object has arrived.

Their variables hold a placeholder that is never captured. Before a cell runs, static analysis says which of them
it can reach; these are asked for, and the cell waits.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from nbos_kernel.objects.pins import absent, describe, is_absent, pin_of
from nbos_kernel.settings.history import OUTPUT_NAME

ARRIVING = "NB0907: it has not arrived on this host yet; run the cell again"
# Names through which a cell reaches outputs.
_OUTPUTS = frozenset({"Out", "_oh", "_", "__", "___"})


class Deferred:
    def __init__(self) -> None:
        self._keys: dict[str, list[str]] = {}
        self._by_name: dict[str, str] = {}
        # The lost variables that the running cell was told of.
        self._told: set[str] = set()

    def __bool__(self) -> bool:
        return bool(self._keys)

    def add(self, groups: Iterable[dict[str, Any]]) -> dict[str, Any]:
        """Note groups; returns a placeholder for each of their variables."""
        placeholders = {}
        for group in groups:
            self.arrived(group["key"], group["names"])
            self._keys[group["key"]] = list(group["names"])
            for name in group["names"]:
                self._by_name[name] = group["key"]
                placeholders[name] = absent(name, "object", ARRIVING)
        return placeholders

    def arrived(self, key: str, names: Iterable[str]) -> None:
        """A group was installed or deleted, or another one that takes a name of it."""
        for gone in {key, *(self._by_name[name] for name in names if name in self._by_name)}:
            for name in self._keys.pop(gone, ()):
                if self._by_name.get(name) == gone:
                    del self._by_name[name]

    def begin(self) -> None:
        """A new cell begins."""
        self._told.clear()

    def lost_among(self, names: set[str], namespace: dict[str, Any]) -> list[str]:
        """What the cell is to be told of those variables whose bytes exist nowhere any more. A placeholder cannot say it by itself to code
        that only checks its type."""
        missing = [name for name in names - self._told if is_absent(namespace.get(name))]
        lost = sorted(name for name in missing if pin_of(namespace[name]).is_lost)
        self._told.update(lost)
        return [describe(pin_of(namespace[name])) for name in lost]

    def knows(self, keys: Iterable[str]) -> bool:
        """Whether all of these were left for later."""
        return all(key in self._keys for key in keys)

    def all_arrived(self, keys: Iterable[str]) -> bool:
        return all(key not in self._keys for key in keys)

    def behind(self, names: set[str], everything: bool) -> list[str]:
        """The keys of the groups that code can reach by these names."""
        if everything:
            return list(self._keys)
        outputs = not names.isdisjoint(_OUTPUTS)
        return [
            key
            for key, members in self._keys.items()
            if not names.isdisjoint(members) or (outputs and any(map(OUTPUT_NAME.match, members)))
        ]
