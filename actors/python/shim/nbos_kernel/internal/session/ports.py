"""The TCP ports on which this process listens."""

from __future__ import annotations

import os
import time
from contextlib import suppress

# The state of a listening socket in the tables of /proc/net.
_LISTEN = "0A"
# Seconds after which the tables are read again although the sockets are the same: one may have begun to listen.
_AGAIN = 5.0
# The node looks for this too: `isolation/src/listener.rs`.
_OWN = ".own-port-"


def keep_out(port: int, beside: str) -> None:
    """Tell the node that a port is the kernel's own by an open file, which forked processes inherit with the socket."""
    path = f"{beside}{_OWN}{port}"
    with suppress(OSError):
        os.open(path, os.O_CREAT | os.O_RDONLY, 0o600)
        os.unlink(path)


class Ports:
    def __init__(self) -> None:
        self._files: set[str] = set()
        self._ports: list[int] = []
        self._read_at = 0.0

    def listening(self) -> list[int]:
        """Without the kernel's own. The tables take milliseconds to read, so the answer is kept."""
        files, now = _open_files(), time.monotonic()
        if files != self._files or now - self._read_at > _AGAIN:
            ports = {port for port, inode in _listeners() if f"socket:[{inode}]" in files}
            self._ports = sorted(port for port in ports if not any(file.endswith(f"{_OWN}{port} (deleted)") for file in files))
            self._files, self._read_at = files, now
        return self._ports


def _open_files() -> set[str]:
    files = set()
    with suppress(OSError):  # no descriptor is left
        for descriptor in os.listdir("/proc/self/fd"):
            with suppress(OSError):
                files.add(os.readlink(f"/proc/self/fd/{descriptor}"))
    return {file for file in files if file.startswith("socket:") or _OWN in file}


def _listeners() -> list[tuple[int, str]]:
    found = []
    for table in ("/proc/net/tcp", "/proc/net/tcp6"):
        with suppress(OSError), open(table, "rb") as rows:
            rows.readline()
            for row in rows:
                fields = row.decode().split()
                if fields[3] != _LISTEN:
                    break  # Linux lists the listening sockets first
                found.append((int(fields[1].rpartition(":")[2], 16), fields[9]))
    return found
