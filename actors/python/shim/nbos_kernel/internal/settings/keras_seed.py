"""The generator behind ``keras.random``. Keras makes it at the first draw, so the observer of libraries takes it for a cache."""

from __future__ import annotations

import importlib
from typing import Any

from nbos_kernel.objects.rebuild import Context
from nbos_kernel.settings.library import Library
from nbos_kernel.settings.places import PLACE_PREFIX

_NAME = "global_seed_generator"


class KerasSeed(Library):
    key, module = PLACE_PREFIX + "state:keras:seed", "keras.src.backend.common.global_state"
    # A plain cell calls no code of Keras.
    unasked = False
    _arrived: tuple[Any, ...] | None = None

    def differences(self, module: Any) -> tuple[Any, ...]:
        generator = module.get_global_attribute(_NAME)
        return () if generator is None or Context.has_older_nodes else (generator,)

    def write(self, value: tuple[Any, ...]) -> None:
        self._arrived = value

    def applied(self) -> None:
        """The same frame may bring the None that ``set_random_seed`` has put there earlier."""
        arrived, self._arrived = self._arrived, None
        if arrived is not None:
            importlib.import_module(self.module).set_global_attribute(_NAME, arrived[0] if arrived else None)
