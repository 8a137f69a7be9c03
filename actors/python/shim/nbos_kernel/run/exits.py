"""``exit()``, ``quit()`` and ``do_shutdown``: in Jupyter they end the process, and the notebook gets an empty kernel.

A process that ends here is replaced by one with the same variables. So the process stays, and asks its replica for a restart.
"""

from __future__ import annotations

import threading
from typing import Any

from nbos_kernel.saves.points import Cell, warn


def install(kernel: Any) -> None:
    shell = kernel.shell

    def ask_for_restart(change: dict[str, Any]) -> None:
        if not change["new"]:
            return
        shell.exit_now = False  # a later call counts too, if the hosts could not agree on this one
        warn("NB0175: the code has ended its kernel, so the notebook continues in an empty one; `%undo` brings the variables back")
        if Cell.running is not None and threading.current_thread() is threading.main_thread():
            # Programs that run a notebook learn from the reply that its next cell would find nothing.
            shell.payload_manager.write_payload({"source": "ask_exit", "keepkernel": False})
        kernel.session.send(kernel.iopub_socket, "shutdown_reply", {"status": "ok", "restart": True}, kernel.get_parent())

    shell.unobserve_all("exit_now")  # ipykernel's observer stops the event loop
    shell.observe(ask_for_restart, "exit_now")
