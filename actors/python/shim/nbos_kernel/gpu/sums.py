"""Whether memory has changed, found out where it lies: the bus to the host is many times slower than a device's own memory.

A piece of memory is read as 32-bit words. Two sums are taken, modulo 2**64, of each word times a random number that belongs to its
place. Two contents have the same sums with a chance of one in 2**64, wherever and in whatever way they differ.
"""

from __future__ import annotations

import ctypes
import sys
from typing import Any

from nbos_kernel.wire.chunks import CHUNK

_WORDS = CHUNK // 4
# The sums of so many pieces cross the bus together.
_RESULTS = 4096
# The parts of an adder's memory in bytes: random numbers, products, small pieces side by side, results, and zeros that fill up a word.
_PARTS = (16 * _WORDS, 16 * _WORDS, CHUNK, 16 * _RESULTS, 8)


class Adder:
    """Adds up pieces of one device. Its memory comes from CUDA itself, so that torch's statistics show only the user's own.
    Raises MemoryError where it gets none."""

    def __init__(self, position: int) -> None:
        torch = sys.modules["torch"]
        self._device, self._address = torch.device("cuda", position), ctypes.c_void_p()
        self._runtime = ctypes.CDLL(None)
        if not hasattr(self._runtime, "cudaMalloc"):
            raise MemoryError
        with torch.cuda.device(self._device):
            if self._runtime.cudaMalloc(ctypes.byref(self._address), ctypes.c_size_t(sum(_PARTS))):
                self._runtime.cudaGetLastError()  # torch would report the error at the user's next operator
                raise MemoryError
        self.storage = torch._C._construct_storage_from_data_pointer(self._address.value, self._device, sum(_PARTS))
        memory = torch.empty(0, dtype=torch.uint8, device=self._device).set_(self.storage)
        weights, products, self._rows, results, self._zeros = memory.split(_PARTS)
        # The seed is fixed because sums outlive their adder.
        generator = torch.Generator(self._device).manual_seed(0x6E626F73)
        self._weights = weights.view(torch.int64).random_(generator=generator).view(2, _WORDS)
        self._products, self._results = products.view(torch.int64), results.view(torch.int64).view(_RESULTS, 2)
        self._zeros.zero_()

    def free(self) -> None:
        self._runtime.cudaFree(self._address)

    def sums(self, pieces: list[Any]) -> list[bytes]:
        """The sums of tensors of bytes, each of a chunk at most."""
        return [it for at in range(0, len(pieces), _RESULTS) for it in self._sums(pieces[at : at + _RESULTS])]

    def _sums(self, pieces: list[Any]) -> list[bytes]:
        """Pieces of one size share their kernels: a model has thousands of small tensors, in a few sizes."""
        by_size: dict[int, list[int]] = {}
        for number, piece in enumerate(pieces):
            by_size.setdefault(piece.numel(), []).append(number)
        order: list[int] = []
        for size, numbers in by_size.items():
            words = -(-size // 4)
            for at in range(0, len(numbers), _WORDS // words):
                batch = numbers[at : at + _WORDS // words]
                self._add([pieces[it] for it in batch], words, self._results[len(order) : len(order) + len(batch)])
                order += batch
        results = self._results[: len(order)].cpu().numpy().tobytes()
        found = {number: results[16 * at : 16 * at + 16] for at, number in enumerate(order)}
        return [found[number] for number in range(len(pieces))]

    def _add(self, pieces: list[Any], words: int, results: Any) -> None:
        torch, count, rows = sys.modules["torch"], len(pieces), pieces[0]
        if missing := 4 * words - rows.numel():
            zeros = self._zeros[:missing]
            pieces = [it for piece in pieces for it in (piece, zeros)]
        if len(pieces) > 1 or rows.data_ptr() % 4:
            rows = torch.cat(pieces, out=self._rows[: 4 * words * count])
        products = self._products[: 2 * words * count].view(count, 2, words)
        torch.mul(rows.view(torch.int32).view(count, 1, words), self._weights[:, :words], out=products)
        torch.sum(products, 2, out=results)
