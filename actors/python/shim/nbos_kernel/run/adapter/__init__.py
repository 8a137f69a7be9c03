"""Keeps other accounts of the host away from debugpy, which listens on loopback and runs the code of any client.

debugpy starts its adapter by running a folder. It is given this one, which starts the real adapter with the same check.
"""

from __future__ import annotations

import importlib
import os
import socket
import struct
from pathlib import Path
from typing import Any

_TABLES = {socket.AF_INET: Path("/proc/net/tcp"), socket.AF_INET6: Path("/proc/net/tcp6")}


class Listener(socket.socket):
    def accept(self) -> tuple[socket.socket, Any]:
        while True:
            connection, peer = super().accept()
            if _is_own(connection, peer):
                return connection, peer
            connection.close()


def _is_own(connection: socket.socket, peer: Any) -> bool:
    """Whether a process of this account holds the other end. An end that was closed has no inode, and no owner."""
    ends = [_written(connection.family, *end[:2]) for end in (peer, connection.getsockname())]
    rows = map(str.split, _TABLES[connection.family].read_text().splitlines())
    return any(row[1:3] == ends and int(row[7]) == os.geteuid() and row[9] != "0" for row in rows)


def _written(family: int, host: str, port: int) -> str:
    """An address as those tables have it."""
    return "".join(f"{word:08X}" for (word,) in struct.iter_unpack("=I", socket.inet_pton(family, host))) + f":{port:04X}"


def guard_listeners() -> None:
    """Of debugpy in this process. Systems without the tables have no isolation either."""
    sockets: Any = importlib.import_module("debugpy.common.sockets")
    create = sockets.create_server

    def create_server(*args: Any, **kwargs: Any) -> Listener:
        plain = create(*args, **kwargs)
        timeout, listener = plain.gettimeout(), Listener(fileno=plain.detach())
        listener.settimeout(timeout)
        return listener

    if _TABLES[socket.AF_INET].exists():
        sockets.create_server = create_server


def install() -> None:
    """In the kernel, before debugpy listens."""
    guard_listeners()
    api: Any = importlib.import_module("debugpy.server.api")
    api.adapter = importlib.import_module(__name__)
