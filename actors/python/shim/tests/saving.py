"""Cuts a cell at one of its save points, and lets it go on in a new process."""

from __future__ import annotations

import copy
from typing import Any

from moving import Moving

# Makes every iteration worth a save point.
EAGER = "import nbos_kernel.saves.points as points; points._SHORTEST = points._WORK_A_PAUSE = 0; del points"


def run_and_cut(session: Moving, code: str, at: int) -> tuple[str, dict[str, Any]]:
    """Runs the cell to its end, and then puts the session back to its save point with this index. Gives what the cell has shown, and
    that save point."""
    before, session.here.saves = copy.deepcopy(session.manifest), []
    shown = session.run(code)
    point, deltas = session.here.saves[at]
    for header, body in deltas:
        before.merge(header, body, session.here.host, 0)
    session.manifest = before
    session.crash()
    return shown, point
