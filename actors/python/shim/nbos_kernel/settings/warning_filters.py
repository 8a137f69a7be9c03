"""Filters of warnings, and what was already said once. The filters may name the notebook's own warning classes."""

from __future__ import annotations

import warnings
from typing import Any

from nbos_kernel.settings.places import PLACE_PREFIX
from nbos_kernel.settings.setting import Setting


class Warnings(Setting):
    key = PLACE_PREFIX + "registry:warnings"

    def __init__(self) -> None:
        self._own: tuple[Any, ...] = ()

    def ready(self) -> None:
        self._own = self._there()

    def _there(self) -> tuple[Any, ...]:
        said = getattr(warnings, "onceregistry", {})
        return tuple(warnings.filters), tuple(said.items()), getattr(warnings, "defaultaction", "default")

    def read(self) -> tuple[Any, ...]:
        there = self._there()
        return () if there == self._own else there

    def write(self, value: tuple[Any, ...]) -> None:
        filters, said, action = value or self._own
        # A filter whose class could not be loaded here would make every warning an error.
        warnings.filters[:] = [it for it in filters if isinstance(it[2], type)]  # type: ignore[index]
        warnings.onceregistry.clear()  # type: ignore[attr-defined]
        warnings.onceregistry.update(said)  # type: ignore[attr-defined]
        warnings.defaultaction = action  # type: ignore[attr-defined]
        warnings._filters_mutated()  # type: ignore[attr-defined]
