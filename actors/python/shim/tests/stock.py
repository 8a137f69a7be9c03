"""A plain ipykernel, started as every Jupyter front end starts it: what the shim is compared with."""

from __future__ import annotations

import os
import subprocess
import tempfile
import time

from jupyter_client.blocking import BlockingKernelClient
from jupyter_client.kernelspec import KernelSpecManager
from jupyter_client.manager import KernelManager
from replica import DEADLINE, Result, environment, outcome


class StockKernel:
    def __init__(self, cwd: str, deadline: float = DEADLINE, more_env: dict[str, str] | None = None) -> None:
        self.deadline = deadline
        # A kernel of that name in the user's home may belong to another Python.
        self._manager = KernelManager(kernel_name="python3", kernel_spec_manager=KernelSpecManager(kernel_dirs=[]))
        # The manager lets go of its free TCP ports before the kernel listens, and another test can take them meanwhile.
        self._sockets = tempfile.TemporaryDirectory(prefix="nbk")
        self._manager.transport, self._manager.ip = "ipc", os.path.join(self._sockets.name, "k")
        # Not the tests' package: nothing of the shim is to be near.
        values = {**environment(), "IPYTHONDIR": os.path.join(cwd, ".ipython"), **(more_env or {})}
        values.pop("PYTHONPATH")
        self._manager.start_kernel(cwd=cwd, env=values, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self._client: BlockingKernelClient = self._manager.client()
        self._client.start_channels()
        self._client.wait_for_ready(timeout=deadline)

    def execute(self, code: str) -> Result:
        msg_id = self._client.execute(code, allow_stdin=False)
        until = time.monotonic() + self.deadline
        while True:
            reply = self._client.get_shell_msg(timeout=max(0.0, until - time.monotonic()))
            if reply["parent_header"].get("msg_id") == msg_id:
                return outcome(self._client, reply, self.deadline)

    def send(self, kind: str, content: dict[str, object]) -> None:
        self._client.shell_channel.send(self._client.session.msg(kind, content))

    def end(self) -> None:
        self._client.stop_channels()
        self._manager.shutdown_kernel(now=True)
        self._sockets.cleanup()
