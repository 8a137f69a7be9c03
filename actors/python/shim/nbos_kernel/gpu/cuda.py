"""CUDA's devices, through torch, for ``residents``: what is there, how to copy, how to let go."""

from __future__ import annotations

import sys
from typing import Any

from nbos_kernel.gpu import sums
from nbos_kernel.gpu.devices import Device, gpus
from nbos_kernel.gpu.driver import DRIVER, is_lasting
from nbos_kernel.gpu.offload import Failed
from nbos_kernel.gpu.torch_state import TorchState
from nbos_kernel.settings.setting import Setting

# A page-locked copy crosses the bus several times as fast (12.6 against 1.4 GB/s on an A100, pytorch issue 138018), but
# such memory is not the system's to move any more: as much as this at most, in all.
_PINNED = 4 << 30
# The sum that torch rounds an allocation of page-locked memory up to is the next power of two.
_ROUNDED = 2
# Less memory than this is copied sooner than it is added up.
_ADDED_UP = 1 << 20


class Cuda:
    """Every call but `release` is of the kernel's main thread. Until torch has started CUDA nothing here does."""

    def __init__(self) -> None:
        # Page-locked storages that were made here, by size.
        self._pinned: list[tuple[Any, int]] = []
        self.state = TorchState()

    def started(self) -> bool:
        torch = sys.modules.get("torch")
        return torch is not None and bool(torch.cuda.is_initialized())

    def begin(self, devices: int) -> None:
        DRIVER.check(gpus())
        try:
            self.state.begin(devices)
        except RuntimeError as error:
            raise Failed(f"NB0910: the session's state does not go back to its GPUs: {error}") from None

    def settle(self) -> None:
        self._synchronize()
        self.state.end()

    def _synchronize(self) -> None:
        cuda = sys.modules["torch"].cuda
        for position in range(cuda.device_count()):
            cuda.synchronize(position)

    def fault(self) -> str | None:
        """The error that every call gets since a kernel has failed."""
        try:
            if self.started():
                self._synchronize()
        except RuntimeError as error:
            if is_lasting(error):
                return str(error).partition("\n")[0]
        return None

    def position(self, storage: Any) -> int | None:
        return storage.device.index if storage.device.type == "cuda" else None

    def to_host(self, storage: Any) -> Any:
        import torch

        made = self._page_locked(storage.nbytes())
        if made is None:
            made = torch.empty(storage.nbytes(), dtype=torch.uint8, device="cpu")
        host = made.untyped_storage()
        self.write(host, storage)
        return host

    def write(self, target: Any, source: Any) -> None:
        from nbos_kernel.kinds import torch_memory

        torch_memory.over(target).copy_(torch_memory.over(source))

    def _page_locked(self, size: int) -> Any:
        """Memory of that kind, if there is some left."""
        import torch
        from torch.multiprocessing.reductions import StorageWeakRef

        self._pinned = [it for it in self._pinned if not it[0].expired()]
        if _ROUNDED * (size + sum(known for _, known in self._pinned)) > _PINNED:
            return None
        try:
            made = torch.empty(size, dtype=torch.uint8, device="cpu", pin_memory=True)
        except RuntimeError:
            return None  # the system grants no more
        self._pinned.append((StorageWeakRef(made.untyped_storage()), size))
        return made

    def to_device(self, storage: Any, position: int) -> Any:
        import torch

        device = torch.empty(storage.nbytes(), dtype=torch.uint8, device=f"cuda:{position}").untyped_storage()
        self.write(device, storage)
        return device

    def sums_of(self, storages: list[Any]) -> list[bytes | None]:
        from nbos_kernel.kinds import torch_memory

        weights: dict[int, Any] = {}
        begun: list[list[Any] | None] = []
        for storage in storages:
            # The words of borrowed memory may lie askew.
            if storage.nbytes() < _ADDED_UP or storage.data_ptr() % 4:
                begun.append(None)
                continue
            try:
                position = storage.device.index
                if position not in weights:
                    weights[position] = sums.weights(storage.device)
                begun.append(sums.begin(torch_memory.over(storage), weights[position]))
            except RuntimeError:
                begun.append(None)  # the device is full to the last megabytes
        return [None if it is None else sums.finish(it) for it in begun]

    def release(self) -> None:
        torch = sys.modules["torch"]
        torch._C._cuda_clearCublasWorkspaces()  # a few megabytes for each thread that has multiplied matrices
        torch.cuda.empty_cache()
        torch.cuda.ipc_collect()

    def held(self) -> list[int]:
        torch = sys.modules["torch"]
        held = [_allocated(position) for position in range(torch.cuda.device_count())]
        for position, size in _of_others(len(held)):
            held[position] += size
        return held

    def fixing(self) -> tuple[tuple[type, str], ...]:
        return ((sys.modules["torch"].cuda.CUDAGraph, "a recorded CUDA graph works with fixed addresses"),)


def _allocated(position: int) -> int:
    """Bytes as they were asked for: what torch rounds them up to depends on where it found room. Its asynchronous allocator counts
    the latter only."""
    cuda = sys.modules["torch"].cuda
    return int(cuda.memory_stats(position).get("requested_bytes.all.current", 0) or cuda.memory_allocated(position))


def _of_others(devices: int) -> list[tuple[int, int]]:
    """Bytes that libraries beside torch have on devices; these cannot be moved in place."""
    found: list[tuple[int, int]] = []
    cupy = sys.modules.get("cupy")
    if hasattr(cupy, "get_default_memory_pool"):
        for position in range(devices):
            with cupy.cuda.Device(position):  # type: ignore[union-attr]
                pool = cupy.get_default_memory_pool()  # type: ignore[union-attr]
                pool.free_all_blocks()
                found.append((position, int(pool.used_bytes())))
    jax = sys.modules.get("jax")
    if hasattr(jax, "live_arrays"):
        for array in jax.live_arrays():  # type: ignore[union-attr]
            for shard in array.addressable_shards:
                if shard.device.platform == "gpu" and shard.device.local_hardware_id < devices:
                    found.append((shard.device.local_hardware_id, int(shard.data.nbytes)))
    return found


class CudaRandom(Setting):
    """The default random generators of the GPUs. Where they come to, they are set when the next cell with GPUs runs."""

    key = "@torch.cuda.random"
    rank = 4

    def __init__(self, cuda: Cuda) -> None:
        self._state = cuda.state

    def read(self) -> Any:
        return self._state.random or None

    def write(self, value: Any) -> None:
        self._state.set_random(value)


# One for the process, as CUDA is.
CUDA = Cuda()


def shown() -> list[Device]:
    """The GPUs of the running cell that CUDA shows, in its order. The notebook may have chosen among them."""
    lent = gpus()
    return [lent[position] for position in CUDA.state.positions(len(lent))]
