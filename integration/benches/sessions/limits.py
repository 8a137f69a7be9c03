"""limits.py BYTES FOLDER: prints as JSON the median seconds that this machine needs for so many random bytes, without nbos."""

from __future__ import annotations

import json
import os
import socket
import statistics
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import numpy as np
from blake3 import blake3

PIECE = 4 << 20
RUNS = 5


class Limits:
    """The threads work side by side, because sockets, files and BLAKE3 release Python's lock."""

    def __init__(self, size: int, folder: Path) -> None:
        self.array = np.frombuffer(np.random.default_rng(0).bytes(size), np.uint8)
        self.pieces = [self.array.data[at : at + PIECE] for at in range(0, size, PIECE)]
        self.folder = folder

    def hash(self) -> None:
        for piece in self.pieces:
            blake3(piece).digest()

    def write(self, *, sync: bool = False) -> None:
        with (self.folder / "own").open("wb", buffering=0) as file:
            file.writelines(self.pieces)
            if sync:
                os.fsync(file.fileno())

    def send(self, to: Path) -> None:
        with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as threads:
            with socket.create_connection(listener.getsockname()) as sender:
                received = threads.submit(receive, listener.accept()[0], to)
                for piece in self.pieces:
                    sender.sendall(piece)
            received.result()

    def three_hosts(self) -> None:
        """The files are not synced, as with the default `[objects] sync = "background"`."""
        parts: list[Callable[[], None]] = [self.hash, self.write, *(partial(self.send, self.folder / name) for name in "ab")]
        with ThreadPoolExecutor(len(parts)) as threads:
            for part in [threads.submit(part) for part in parts]:
                part.result()

    def median(self, work: Callable[[], object]) -> float:
        times = []
        for _ in range(RUNS):
            began = time.perf_counter()
            work()
            times.append(time.perf_counter() - began)
            for file in self.folder.iterdir():
                file.unlink()
        return statistics.median(times)


def receive(connection: socket.socket, to: Path) -> None:
    piece = memoryview(bytearray(1 << 20))
    with connection, to.open("wb", buffering=0) as file:
        while count := connection.recv_into(piece):
            file.write(piece[:count])


def main() -> None:
    limits = Limits(int(sys.argv[1]), Path(sys.argv[2]))
    works: dict[str, Callable[[], object]] = {
        "copy in memory": limits.array.copy,
        "hash with BLAKE3": limits.hash,
        "write to disk and sync": partial(limits.write, sync=True),
        "send over loopback": partial(limits.send, Path(os.devnull)),
        "hash, and store on three hosts": limits.three_hosts,
    }
    print(json.dumps({name: limits.median(work) for name, work in works.items()}))


if __name__ == "__main__":
    main()
