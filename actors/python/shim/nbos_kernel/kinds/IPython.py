"""IPython: its shell is every process's own, and so are the parts of it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from nbos_kernel.objects import rebuild
from nbos_kernel.objects.digests import Named
from nbos_kernel.objects.kind import Kind, Sharing

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler


class Shell(Named):
    types = ("IPython.core.interactiveshell.InteractiveShell",)

    def sharing(self, cls: type) -> Sharing:
        return Sharing.NOTHING

    def reduce(self, pickler: StatePickler, shell: Any) -> Any:
        return rebuild.shell, ()


class Part(Kind):
    types = ("IPython.core.display_trap.DisplayTrap", "IPython.core.history.HistoryManager")
    exact = True

    def stays(self, part: Any) -> str | None:
        return "it is a part of the shell"
