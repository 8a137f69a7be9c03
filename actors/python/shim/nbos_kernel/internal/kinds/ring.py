"""Copies between host and devices, through a ring of pinned buffers.

Pinned memory crosses the bus several times as fast as ordinary memory, but the system cannot move it. So only the ring is pinned: the bus
fills or empties one buffer while the processor copies another.
"""

from __future__ import annotations

import collections
import sys
from collections.abc import Iterator
from typing import Any, NamedTuple

from nbos_kernel.wire.chunks import CHUNK

_BUFFERS = 4


class Pair(NamedTuple):
    """Two tensors of bytes with the same size, which is a chunk at most."""

    device: Any
    host: Any


class Ring:
    def __init__(self) -> None:
        self._buffers: list[Any] = []

    def upload(self, pairs: list[Pair]) -> None:
        self._copy(pairs, is_upload=True)

    def download(self, pairs: list[Pair]) -> None:
        self._copy(pairs, is_upload=False)

    def _copy(self, pairs: list[Pair], *, is_upload: bool) -> None:
        cuda = sys.modules["torch"].cuda
        # Each buffer on the bus has an event, and the copies that follow it.
        flying: collections.deque[tuple[Any, list[tuple[Any, Any]]]] = collections.deque()

        def land() -> None:
            event, copies = flying.popleft()
            event.synchronize()
            for host, pinned in copies:
                host.copy_(pinned)

        try:
            for number, load in enumerate(_loads(pairs)):
                if len(flying) == _BUFFERS:
                    land()
                buffer, at, copies = self._buffer(number % _BUFFERS), 0, []
                for device, host in load:
                    pinned, at = buffer[at : at + host.numel()], at + host.numel()
                    if is_upload:
                        device.copy_(pinned.copy_(host), non_blocking=True)
                    else:
                        copies.append((host, pinned.copy_(device, non_blocking=True)))
                flying.append((cuda.current_stream(device.device).record_event(), copies))
            while flying:
                land()
        except BaseException:
            self._buffers = []  # the bus may still use them
            raise

    def _buffer(self, number: int) -> Any:
        torch = sys.modules["torch"]
        if number == len(self._buffers):
            try:
                self._buffers.append(torch.empty(CHUNK, dtype=torch.uint8, device="cpu", pin_memory=True))
            except RuntimeError:  # the system pins no more
                self._buffers.append(torch.empty(CHUNK, dtype=torch.uint8, device="cpu"))
        return self._buffers[number]


def _loads(pairs: list[Pair]) -> Iterator[list[Pair]]:
    """The pairs that share a buffer. They are on one device."""
    load: list[Pair] = []
    size = 0
    for pair in pairs:
        if load and (size + pair.host.numel() > CHUNK or pair.device.get_device() != load[0].device.get_device()):
            yield load
            load, size = [], 0
        load.append(pair)
        size += pair.host.numel()
    if load:
        yield load
