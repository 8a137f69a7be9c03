"""CUDA's devices, through torch, for ``residents``: what is there, and how to let go."""

from __future__ import annotations

import sys
from contextlib import suppress
from typing import Any

from nbos_kernel.gpu.devices import Device, gpus
from nbos_kernel.gpu.driver import DRIVER, is_lasting
from nbos_kernel.gpu.offload import Failed
from nbos_kernel.gpu.torch_state import TorchState
from nbos_kernel.internal.gpu.choices import Choices
from nbos_kernel.internal.gpu.peaks import Peaks
from nbos_kernel.internal.kinds.twins import plainly
from nbos_kernel.kinds.torch_cuda import EVENTS
from nbos_kernel.settings.setting import Setting
from nbos_kernel.settings.visible import VISIBLE


class Cuda:
    """Until torch has started CUDA nothing here does."""

    def __init__(self) -> None:
        self.state, self.choices, self.peaks = TorchState(), Choices(), Peaks()

    def install(self, torch: Any) -> None:
        self.peaks.wrap(torch)
        EVENTS.install(torch)
        # ``torch.__config__.show()`` counts the GPUs, and torch_geometric calls it when it is imported.
        VISIBLE.watch_question(torch._C, "_show_config")
        VISIBLE.watch_question(torch._C, "_cuda_init")

    def started(self) -> bool:
        return getattr(sys.modules.get("torch.cuda"), "_initialized", False) is True

    def begin(self, devices: int) -> None:
        DRIVER.check(gpus())
        try:
            self.state.begin(devices)
            self.choices.begin()
            self.peaks.begin()
        except RuntimeError as error:
            raise Failed(f"NB0910: the session's state does not go back to its GPUs: {error}") from None

    def settle(self) -> None:
        self._synchronize()
        self.state.end()
        self.choices.end()
        self.peaks.end()
        EVENTS.mark()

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

    def free_workspaces(self) -> None:
        """cuBLAS keeps some megabytes for each thread that has multiplied matrices. They go to torch's cache."""
        sys.modules["torch"]._C._cuda_clearCublasWorkspaces()

    def finish_frees(self) -> None:
        """Memory that a second stream has used counts as taken until torch's next allocation, long after its tensor has ended."""
        torch = sys.modules["torch"]
        for position in range(torch.cuda.device_count()):
            statistics = _statistics(position)
            if statistics["active_bytes"]["all"]["current"] > statistics["allocated_bytes"]["all"]["current"]:
                with suppress(torch.cuda.OutOfMemoryError), plainly():
                    torch.empty(1, dtype=torch.uint8, device=f"cuda:{position}")

    def release(self) -> None:
        """Gives torch's cache back to the devices."""
        torch = sys.modules["torch"]
        torch.cuda.empty_cache()
        torch.cuda.ipc_collect()

    def allocations(self) -> int:
        """A count that grows with nearly every operator on a GPU."""
        devices = sys.modules["torch"].cuda.device_count() if self.started() else 0
        return sum(int(_statistics(position)["allocation"]["all"]["allocated"]) for position in range(devices))

    def held(self) -> list[int]:
        torch = sys.modules["torch"]
        held = [_allocated(position) for position in range(torch.cuda.device_count())]
        for position, size in _of_others(len(held)):
            held[position] += size
        return held


def _statistics(position: int) -> Any:
    return sys.modules["torch"].cuda.memory_stats_as_nested_dict(position)


def _allocated(position: int) -> int:
    """Bytes as they were asked for: what torch rounds them up to depends on where it found room. Its asynchronous allocator counts
    the latter only."""
    statistics = _statistics(position)
    return int(statistics["requested_bytes"]["all"]["current"] or statistics["allocated_bytes"]["all"]["current"])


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
