"""The peaks in torch's statistics of GPU memory. Notebooks read them in the cell after a training, which may run in another process."""

from __future__ import annotations

import functools
import sys
from typing import Any

from nbos_kernel.objects.rebuild import Context
from nbos_kernel.settings.setting import Setting

_NAMES = ("allocated_bytes", "reserved_bytes")
# The compiled functions that read and reset the statistics, for ``torch.cuda`` and ``torch.accelerator``.
_FUNCTIONS = (("_cuda_memoryStats", "_cuda_resetPeakMemoryStats"), ("_accelerator_getDeviceStats", "_accelerator_resetPeakStats"))


class Peaks(Setting):
    """torch has no way to set a peak, so those of other processes are put into its answers."""

    key, rank = "@torch.cuda.peaks", 4

    def __init__(self) -> None:
        # The peaks of each device at the end of the last lease.
        self._last: tuple[tuple[int, ...], ...] = ()
        self._has_moved = False
        # By device: those that came from another process, until the notebook resets them.
        self._received: dict[int, tuple[int, ...]] = {}

    def wrap(self, torch: Any) -> None:
        for read, reset in _FUNCTIONS:
            if hasattr(torch._C, read):
                setattr(torch._C, read, functools.partial(self._statistics, getattr(torch._C, read)))
                setattr(torch._C, reset, functools.partial(self._reset, getattr(torch._C, reset)))
        statistics = torch.cuda.memory_stats_as_nested_dict

        @functools.wraps(statistics)
        def started(*args: Any, **kwargs: Any) -> Any:
            if self._received and not torch.cuda.is_initialized() and torch.cuda.is_available():
                torch.cuda.init()  # before that, torch has no statistics
            return statistics(*args, **kwargs)

        torch.cuda.memory_stats_as_nested_dict = torch.cuda.memory.memory_stats_as_nested_dict = started

    def _statistics(self, read: Any, position: int) -> Any:
        found = read(position)
        for name, peak in zip(_NAMES, self._received.get(position, ())):
            found[name]["all"]["peak"] = max(found[name]["all"]["peak"], peak)
        return found

    def _reset(self, reset: Any, position: int) -> None:
        reset(position)
        self._received.pop(position, None)

    def read(self) -> Any:
        return None if Context.has_older_nodes else self._last or None

    def write(self, value: Any) -> None:
        self._last, self._has_moved = value, True

    def begin(self) -> None:
        """A lease begins."""
        if self._has_moved and (cuda := sys.modules.get("torch.cuda")) is not None:
            for position in range(cuda.device_count() if cuda.is_initialized() else 0):
                cuda.reset_peak_memory_stats(position)
            self._received, self._has_moved = dict(enumerate(self._last)), False

    def end(self) -> None:
        """A lease ends, and CUDA runs."""
        if not self._has_moved:
            cuda = sys.modules["torch.cuda"]
            statistics = map(cuda.memory_stats_as_nested_dict, range(cuda.device_count()))
            now = tuple(tuple(it[name]["all"]["peak"] for name in _NAMES) for it in statistics)
            self._last = now + self._last[len(now) :]
