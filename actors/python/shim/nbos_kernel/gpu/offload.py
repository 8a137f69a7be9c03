"""Without a lease a session uses no GPU, and the host has a copy of all that it keeps there.

Before a lease ends, each *backend* makes sure of that for the memory that it knows. It may keep the memory on the devices until another
session needs them. At the next lease all of it comes back, because what the code will use is not known for certain. A capture
remembers where memory belongs, so that another host continues in the same manner.

A device is known by its *position* among those that are lent to a cell, as CUDA numbers what it is shown.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

from nbos_kernel.stored import stored


@stored("offload.Failed")
class Failed(RuntimeError):
    """The GPUs of a cell cannot be used as the session needs them; the cell does not run."""


@dataclass(frozen=True)
class Left:
    """Bytes that could not leave a device."""

    position: int
    bytes: int
    why: str


class Backend:
    """What the methods do here is right for one that keeps no copies."""

    def bring_back(self, devices: int) -> None:
        """The cell about to run has so many devices. Raises `Failed`."""
        raise NotImplementedError

    def give_back(self) -> list[Left]:
        """The cell ended. Must not raise."""
        raise NotImplementedError

    def kept(self) -> dict[int, int]:
        """Bytes of copies, by the index of their GPU on this host."""
        return {}

    def tidy(self) -> None:
        """Let go of the copies of what no longer exists."""

    def vacate(self, indices: Collection[int]) -> None:
        """Let go of all copies on these GPUs of the host. On any thread, at any time."""


class Offload:
    """All backends, in the order in which they were added."""

    def __init__(self) -> None:
        self._backends: list[Backend] = []

    def add(self, backend: Backend) -> None:
        self._backends.append(backend)

    def bring_back(self, devices: int) -> None:
        for backend in self._backends:
            backend.bring_back(devices)

    def give_back(self) -> list[Left]:
        return [left for backend in self._backends for left in backend.give_back()]

    def kept(self) -> dict[int, int]:
        kept: dict[int, int] = {}
        for backend in self._backends:
            for index, size in backend.kept().items():
                kept[index] = kept.get(index, 0) + size
        return kept

    def tidy(self) -> None:
        for backend in self._backends:
            backend.tidy()

    def vacate(self, indices: Collection[int]) -> None:
        for backend in self._backends:
            backend.vacate(indices)
