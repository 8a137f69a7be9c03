"""``time.perf_counter`` counts from the start of its machine. A session that uses it keeps the zero of its first machine.

``time.monotonic`` has the same zero, but cannot be set, because the kernel's own timers depend on it. So the user is told.
"""

from __future__ import annotations

import ctypes
import functools
import os
from collections.abc import Collection
from contextlib import suppress
from time import monotonic_ns, perf_counter, perf_counter_ns, time_ns
from typing import Any, NamedTuple

from nbos_kernel.internal.wire.native import LIBRARY
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.settings.setting import Setting

_COUNTERS = frozenset({"perf_counter", "perf_counter_ns", "default_timer"})
_MONOTONIC = frozenset({"monotonic", "monotonic_ns"})


class _Zero(NamedTuple):
    machine: str
    # The wall clock's time at that moment, in nanoseconds.
    at: int


class Clock(Setting):
    key = "@clock"

    def __init__(self) -> None:
        self._zero: _Zero | None = None
        # By the name of a clock, the machine from whose start its latest readings count.
        self._readers: dict[str, str] = {}
        self._counts_from: str | None = None

    def runs(self, names: Collection[str]) -> list[str]:
        """Returns the notices for a cell with these names."""
        if Context.has_older_nodes or (_COUNTERS.isdisjoint(names) and _MONOTONIC.isdisjoint(names)):
            return []
        self._zero = self._zero or _Zero(_machine(), time_ns() - monotonic_ns())
        clocks = (("perf_counter", _COUNTERS, self._counts_from or _machine()), ("monotonic", _MONOTONIC, _machine()))
        now = {clock: machine for clock, aliases, machine in clocks if not aliases.isdisjoint(names)}
        changed = [clock for clock, machine in now.items() if self._readers.get(clock, machine) != machine]
        self._readers = self._readers | now
        return [f"NB0905: time.{it}() has another zero on this machine, so its earlier readings do not hold here" for it in changed]

    def read(self) -> Any:
        return None if self._zero is None else (*self._zero, self._readers)

    def write(self, value: Any) -> None:
        self._zero, self._readers = _Zero(*value[:2]), value[2]
        if self._zero.machine != (self._counts_from or _machine()) and LIBRARY is not None:
            now = monotonic_ns() if self._zero.machine == _machine() else time_ns() - self._zero.at
            set_clock = ctypes.PYFUNCTYPE(ctypes.c_bool, ctypes.py_object, ctypes.py_object, ctypes.c_int64)(("nbos_clock_set", LIBRARY))
            if set_clock(perf_counter, perf_counter_ns, now):
                self._counts_from = self._zero.machine


@functools.cache
def _machine() -> str:
    """A text that differs for each start of a machine, and for each offset that a namespace gives its clock."""
    parts = []
    for path in ("/proc/sys/kernel/random/boot_id", "/proc/self/timens_offsets"):
        with suppress(OSError), open(path) as file:
            parts += file.read().split()[:3]
    return " ".join(parts) or os.uname().nodename
