"""The groups of ``torch.distributed``. They are connections to other processes, so they pin torch until they are destroyed."""

from __future__ import annotations

from typing import Any

from nbos_kernel.compat.torch import backends_of_groups
from nbos_kernel.settings.library import Library
from nbos_kernel.settings.library_state import PREFIX, LibraryState

_WHY = "it has a process group; torch.distributed.destroy_process_group() ends that"


class ProcessGroups(Library):
    key, module = PREFIX + "torch:groups", "torch.distributed.distributed_c10d"

    def __init__(self, state: LibraryState) -> None:
        self._state = state

    def differences(self, module: Any) -> tuple[Any, ...]:
        if backends_of_groups():
            self._state.stay("torch", _WHY)
        else:
            self._state.let_go(_WHY)
        return ()
