"""debugpy's adapter, for clients of its own account. It runs as a folder, and so outside of the package."""

from __future__ import annotations

import importlib
import runpy
import socket
from typing import Any


def main() -> None:
    importlib.import_module("__init__").guard_listeners()
    sockets: Any = importlib.import_module("debugpy.common.sockets")
    create, kept = sockets.create_client, list[socket.socket]()

    def create_client(*args: Any) -> socket.socket:
        """The adapter tells the kernel its ports and closes at once; the kernel's check needs an end that is still held."""
        client: socket.socket = create(*args)
        kept.append(client.dup())
        return client

    sockets.create_client = create_client
    runpy.run_module("debugpy.adapter", run_name="__main__")


if __name__ == "__main__":
    main()
