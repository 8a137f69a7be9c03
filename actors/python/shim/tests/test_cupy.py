"""CuPy has no stand-in, so these tests need a real GPU."""

from __future__ import annotations

import importlib.util
import shutil
import subprocess
from pathlib import Path

import pytest
from bed import Machine, Notebook
from test_cuda import same_as_plain

HAS_GPU = shutil.which("nvidia-smi") is not None and importlib.util.find_spec("cupy") is not None
pytestmark = [pytest.mark.skipif(not HAS_GPU, reason="there is no GPU with CuPy"), pytest.mark.heavy]


@pytest.fixture
def machine(tmp_path_factory: pytest.TempPathFactory) -> Machine:
    uuid = subprocess.check_output(["nvidia-smi", "--id=0", "--query-gpu=uuid", "--format=csv,noheader"], text=True, timeout=60)
    return Machine(Path(tmp_path_factory.mktemp("machine")), 1, uuid.strip())


def test_views_go_on_sharing_their_memory(notebook: Notebook) -> None:
    made = "import cupy; a = cupy.arange(12.0).reshape(3, 4); row, turned, steps, empty = a[1], a.T, a[::-1, ::2], cupy.zeros((0, 3))"
    shown = "print(a, row, turned, steps, turned.flags.f_contiguous, steps.strides, empty.shape)"
    same_as_plain(notebook, [made, "row += 1", shown, "a[1, 0] = 9", shown])


def test_an_array_in_the_memory_of_a_tensor_is_pinned(notebook: Notebook) -> None:
    notebook.run("import cupy, torch; tensor = torch.zeros(4, device='cuda'); array = cupy.asarray(tensor)")
    assert "array" in notebook.manifest.pinned


@pytest.mark.parametrize(
    "making",
    [
        "array = cupy.zeros(4); a = torch.as_tensor(array, device='cuda')",
        "array = cupy.zeros(4); a = torch.from_dlpack(array[1:])",
        "array = [cupy.zeros(4)]; a = torch.from_dlpack(array[0])",
    ],
)
def test_a_tensor_in_the_memory_of_an_array_is_pinned(notebook: Notebook, making: str) -> None:
    notebook.run("import cupy, torch; " + making)
    assert "a" in notebook.manifest.pinned
    notebook.here.send({"t": "touches", "id": 1, "code": "array[0] += 1", "of": sorted(notebook.manifest.pinned)})
    assert "a" in notebook.here.frame()[0]["names"]


def test_a_tensor_that_alone_has_the_memory_of_an_array_moves(notebook: Notebook) -> None:
    same_as_plain(notebook, ["import cupy, torch; a = torch.from_dlpack(cupy.arange(4.0))", "a += 1", "print(a)"])


def test_a_kernel_that_has_run_is_compiled_again(notebook: Notebook) -> None:
    making = "import cupy; square = cupy.ElementwiseKernel('T x', 'T y', 'y = x * x', 'square'); a = cupy.arange(4.0)"
    same_as_plain(notebook, [making, "square(a)", "square(a + 1)", "square(a.astype(int))"])


def test_a_universal_function_stays_that_of_the_library(notebook: Notebook) -> None:
    importing = "import cupy; from cupy import add; from cupyx.scipy.special import erf; a = cupy.arange(4.0)"
    same_as_plain(notebook, [importing, "add(a, erf(a))", "add(a, erf(a)), add is cupy.add"])


def test_a_loaded_function_is_pinned(notebook: Notebook) -> None:
    notebook.run("""import cupy; function = cupy.RawKernel('extern "C" __global__ void f() {}', 'f').kernel""")
    assert "function" in notebook.manifest.pinned
