"""An apply that leads back to an earlier state (``%undo``, ``%checkout``), while files and the page have gone on."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from nbos_kernel.objects import rebuild
from nbos_kernel.settings import comms
from nbos_kernel.wire.streams import Body

# A frame with this group is a checkout: `CHECKOUT` in `actors/kernel/src/state/history/difference.rs`.
KEY = "@checkout"
# This group lists the keys of the frame's groups that a checkout has brought, however long ago.
RESTORED = "@restored"
# A full pass whose number has this bit leaves out the parts in which no change can be hidden.
IF_NEEDED = 1 << 48


@contextmanager
def noticed(shell: Any, header: dict[str, Any], bodies: list[Body]) -> Iterator[tuple[dict[str, Any], list[Body]]]:
    """A frame is applied inside. Gives it without the two groups above; its restored groups say so themselves, because some are loaded
    much later."""
    parts = list(zip(header["groups"], bodies))
    marks = {group["key"]: body for group, body in parts if group["key"] in (KEY, RESTORED)}
    if not marks:
        yield header, bodies
        return
    restored = set(json.loads(bytes(marks[RESTORED].inline))) if RESTORED in marks else set()
    parts = [({**group, "restored": group["key"] in restored}, body) for group, body in parts if group["key"] not in marks]
    with comms.page_follows(shell, closes=KEY in marks):
        yield {**header, "groups": [group for group, _ in parts]}, [body for _, body in parts]


@contextmanager
def loading(group: dict[str, Any], not_restored: list[dict[str, Any]]) -> Iterator[None]:
    """A group is loaded inside. `not_restored` gets a failure for each file that is not opened again."""
    unopened: list[str] = []
    rebuild.Context.unopened = unopened if group.get("restored") else None
    try:
        yield
    finally:
        rebuild.Context.unopened = None
    not_restored += [{"key": group["key"], "names": group["names"], "why": why} for why in unopened]
