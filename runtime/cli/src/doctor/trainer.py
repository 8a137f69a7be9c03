"""The first cell of the notebook with torch. Plain Python runs the same code, for comparison."""

import importlib.util
import os
import platform
import threading
import time
from pathlib import Path
from typing import Any

HAS_TORCH = importlib.util.find_spec("torch") is not None
if HAS_TORCH:
    import torch

EPOCHS = 4
PIECE_MIB = 16


def expect(condition: object, otherwise: str) -> None:
    """An `assert` would be left out under PYTHONOPTIMIZE."""
    if not condition:
        raise RuntimeError(otherwise)


def plain(mib: int) -> dict[str, object] | None:
    if not HAS_TORCH or torch.version.cuda is None:
        return None
    net, optimizer = new_model()
    host = torch.ones(min(mib, 256) << 20, dtype=torch.uint8).pin_memory()
    gpu = host.cuda()
    return {
        "versions": f"Python {platform.python_version()}, torch {torch.__version__}, CUDA {torch.version.cuda}",
        "losses": [epoch(net, optimizer) for _ in range(EPOCHS)],
        "to_gpu": max(rate(gpu, host) for _ in range(3)),
        "to_host": max(rate(host, gpu) for _ in range(3)),
    }


def rate(target: Any, source: Any) -> float:
    began = time.perf_counter()
    target.copy_(source)
    return len(source) / 1e9 / (time.perf_counter() - began)


def lent() -> str:
    return os.environ["NBOS_GPUS"]


def check_device() -> None:
    expect(torch.ones(8, device="cuda").sum().item() == 8, "the GPU computes a wrong sum")
    count = torch._C._cuda_getDeviceCount()
    expect(count == 1, f"CUDA shows {count} GPUs to a cell that has one")
    # An old torch tells no uuid, and a slice may tell that of its GPU.
    uuid = getattr(torch.cuda.get_device_properties(0), "uuid", None)
    expect(uuid is None or lent().startswith("MIG-") or lent() == f"GPU-{uuid}", "CUDA shows another GPU than the lent one")


def piece(number: int) -> Any:
    """No two words are equal, so a chunk in the wrong place shows."""
    words = PIECE_MIB << 17
    return torch.arange(words, device="cuda").add_(number * words).mul_(0x2545F4914F6CDD1D)


def fill(mib: int) -> tuple[list[Any], Any]:
    data = [piece(number) for number in range(-(-mib // PIECE_MIB))]
    torch.cuda.empty_cache()
    return data, data[0][1000:]


def check(data: list[Any], view: Any) -> None:
    expect(all(it.is_cuda for it in data), "the tensors are not on the GPU")
    expect(all(torch.equal(it, piece(number)) for number, it in enumerate(data)), "the tensors came back with other values")
    view += 1
    expect(torch.equal(view, data[0][1000:]), "a view no longer shares the memory of its tensor")
    view -= 1


def change(data: list[Any]) -> float:
    for it in data:
        it.add_(1)
    return touch(data)


def touch(data: list[Any]) -> float:
    data[-1][-1].item()
    return time.time()


def new_model() -> tuple[Any, Any]:
    torch.manual_seed(1)
    net = torch.nn.Sequential(torch.nn.Linear(128, 256), torch.nn.Tanh(), torch.nn.Linear(256, 1)).cuda()
    return net, torch.optim.Adam(net.parameters(), lr=0.01)


def epoch(net: Any, optimizer: Any) -> str:
    """The loss is a text, which keeps every bit and can also be `nan`."""
    for _ in range(10):
        x = torch.randn(64, 128, device="cuda")
        loss = (net(x) - x.sin().sum(1, keepdim=True)).pow(2).mean()
        optimizer.zero_grad()
        loss.backward()
        optimizer.step()
    return repr(loss.item())


def start_thread(data: list[Any], view: Any) -> None:
    def work() -> None:
        while os.path.exists("sleep.step"):
            time.sleep(0.02)
        try:
            check(data, view)
        except RuntimeError as error:
            Path("thread").write_text(f"{type(error).__name__}: {error}")
            return
        Path("thread").write_text("ok")
        while os.path.exists("work.step"):
            touch(data)
            time.sleep(0.02)

    threading.Thread(target=work, daemon=True).start()


def allocate_beside_torch() -> int:
    """The process gets more memory than it may keep beside others, and only the driver can move that."""
    from ctypes import CDLL, byref, c_size_t, c_void_p

    torch.cuda.synchronize()
    code = CDLL("libcuda.so.1").cuMemAlloc_v2(byref(c_void_p()), c_size_t(1 << 30))
    expect(code == 0, f"cuMemAlloc_v2 returned error {code}")
    return os.getpid()
