"""The magics of the session's history, for IPython's help and completion.

The replica answers a cell that consists of one of them. So one that Python runs is in a wrong place.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from IPython.core.error import UsageError

_FORCE = "--force allows it to end pinned variables and background work, if Python has to be started anew."
_POINT = "POINT is the name of a mark, a point of %timeline such as v12, or the number of a cell: the state before it."

# The arguments and the help of each.
_MAGICS = {
    "undo": ("[CELLS] [--force]", "Take the variables back to before the last cell or restart. Files stay as they are.", _FORCE),
    "redo": ("[--force]", "Return to the state that the last %undo or %checkout has left.", _FORCE),
    "checkout": ("POINT [--force]", "Take the variables to a point of the history. Files stay as they are.", f"{_POINT}\n{_FORCE}"),
    "mark": ("NAME [POINT]", "Keep the present state, or a point, for good under a name.", _POINT),
    "forget": ("[POINT | --all]", "Remove a point from the history, or all points without a mark.", f"{_POINT}\n--all removes marks too."),
    "timeline": ("", "List the points of the session's history.", "%checkout leads to each of them."),
    "vars": ("[POINT]", "List the variables, now or at a point. This works while another cell runs.", _POINT),
    "changes": ("[CELL | POINT [POINT]]", "List what a cell has changed, the last one by default, or what differs from a point.", _POINT),
}


def register(shell: Any) -> None:
    """The kernel calls this before the state of the notebook begins, so the magics are the kernel's own."""
    for name in _MAGICS:
        shell.register_magic_function(_misplaced(name), "line", name)


def _misplaced(name: str) -> Callable[[str], None]:
    def magic(line: str) -> None:
        raise UsageError(f"NB0451: %{name} needs a cell of its own, with its %, and cannot run beside another cell")

    arguments, summary, more = _MAGICS[name]
    magic.__doc__ = f"{summary}\n\n::\n\n  %{name} {arguments}\n\n{more}\nThe line is all that its cell has."
    return magic
