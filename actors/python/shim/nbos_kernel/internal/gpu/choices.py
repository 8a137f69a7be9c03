"""The choices that torch keeps for each GPU and tells only once CUDA runs: the limit on memory, and the main thread's stream."""

from __future__ import annotations

import sys
import threading
from typing import Any, NamedTuple

from nbos_kernel.kinds import torch_cuda
from nbos_kernel.settings.setting import Setting


class _Choice(NamedTuple):
    fraction: float = 1.0
    # The priority and the number of the stream.
    stream: tuple[int, ...] = (0, 0)


class Choices(Setting):
    key, rank = "@torch.cuda.choices", 4

    def __init__(self) -> None:
        # A device has an entry once the notebook has chosen something for it.
        self._by_device: dict[int, _Choice] = {}
        self._has_moved = False

    def read(self) -> Any:
        return {position: tuple(it) for position, it in self._by_device.items()} or None

    def write(self, value: Any) -> None:
        self._by_device, self._has_moved = {position: _Choice(*it) for position, it in value.items()}, True

    def begin(self) -> None:
        """A lease begins."""
        if not self._has_moved or (cuda := sys.modules.get("torch.cuda")) is None:
            return
        for position in self._by_device.keys() & range(cuda.device_count()):
            fraction, stream = self._by_device[position]
            with cuda.device(position):  # a stream makes its device the current one
                cuda.set_stream(torch_cuda.stream(cuda.Stream, position, *stream))
                cuda.set_per_process_memory_fraction(fraction, position)
        self._has_moved = False

    def end(self) -> None:
        """A lease ends, and CUDA runs."""
        cuda = sys.modules["torch.cuda"]
        for position in range(0 if self._has_moved else cuda.device_count()):
            before = choice = self._by_device.get(position, _Choice())
            if hasattr(cuda, "get_per_process_memory_fraction"):  # since torch 2.6
                with cuda.device(position):  # in torch 2.6, this question makes its device the current one
                    # The setter refuses a number above one, which an allocator without a limit may tell.
                    choice = choice._replace(fraction=min(cuda.get_per_process_memory_fraction(position), 1.0))
            if threading.current_thread() is threading.main_thread():
                current = cuda.current_stream(position)
                place = torch_cuda.place_of(current) if current.stream_id else None
                choice = choice._replace(stream=place[1:] if place else _Choice().stream)
            if choice != before:
                self._by_device[position] = choice
