"""Entries of the namespace whose keys cannot name a group's variable, as after ``globals()[2024] = frame``."""

from __future__ import annotations

from typing import Any

from nbos_kernel.objects.rebuild import Context
from nbos_kernel.settings.places import PLACE_PREFIX, Scope
from nbos_kernel.settings.setting import Setting


def is_odd(name: Any) -> bool:
    """The names of settings and members begin with an at sign."""
    return not isinstance(name, str) or name[:1] == "@"


class OddNames(Setting):
    key = PLACE_PREFIX + "odd_names"
    calls = frozenset({"globals", "locals", "vars", "user_ns"})
    unasked = False

    def __init__(self, namespace: dict[Any, Any]) -> None:
        self._namespace = namespace

    def hot(self, member: str, scope: Scope) -> bool:
        return scope.reaches(self.calls)

    def read(self) -> tuple[Any, ...]:
        return () if Context.has_older_nodes else tuple(it for it in self._namespace.copy().items() if is_odd(it[0]))

    def write(self, value: tuple[Any, ...]) -> None:
        for name, _ in self._now:
            self._namespace.pop(name, None)
        self._namespace.update(value)
