"""Messages for a comm reach a shell that exists.

Since ipykernel 7.4 a comm remembers the subshell from which it spoke last, and gets the page's messages there. The comm travels with the
session and the subshell does not, so that ipykernel would refuse every message for it.
"""

from __future__ import annotations

from typing import Any

from ipykernel.comm.comm import BaseComm


def install(kernel: Any) -> None:
    """Before the kernel serves."""
    remembered = getattr(BaseComm, "_reply_subshell_for", None)
    if remembered is None:
        return

    def living(comm: Any, data: Any, default: str | None) -> str | None:
        subshell: str | None = remembered(comm, data, default)
        return subshell if subshell is None or subshell in kernel.shell_channel_thread.manager.list_subshell() else default

    BaseComm._reply_subshell_for = living
