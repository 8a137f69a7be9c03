"""The errors after which a process cannot use its GPU again."""

from __future__ import annotations

import ctypes
import re
import sysconfig
from pathlib import Path

import pytest
from bed import Notebook

from nbos_kernel.gpu import driver

CUDA = Path(sysconfig.get_path("purelib"), "nvidia/cu13")
pytestmark = pytest.mark.skipif(not CUDA.exists(), reason="torch is not installed")


def test_the_lasting_errors_are_those_of_nvidias_header() -> None:
    documented = re.findall(r"/\*\*((?:(?!\*/).)*)\*/\s*CUDA_ERROR_\w+\s*=\s*(\d+)", (CUDA / "include/cuda.h").read_text(), re.DOTALL)
    # The driver's header asks only for a new context after a failed assert, and torch cannot make one.
    lasting = {int(code) for text, code in documented if "relaunched" in text} | {710}
    assert set(driver._LASTING) == lasting
    describe = ctypes.CDLL(str(CUDA / "lib/libcudart.so.13")).cudaGetErrorString
    describe.restype = ctypes.c_char_p
    assert [code for code in lasting if not driver.is_lasting(RuntimeError(describe(code).decode()))] == []


@pytest.mark.heavy
@pytest.mark.parametrize("code", [226, 721, 810, 911])
def test_after_a_lasting_error_of_the_driver_the_session_is_as_before_the_cell(notebook: Notebook, code: int) -> None:
    notebook.show("import ctypes; step = 1; assert ctypes.CDLL('libcuda.so.1').cuInit(0) == 0", lease=True)
    fault = notebook.machine.folder / "faults/cuCtxSynchronize"
    fault.write_text(str(code))
    try:
        ended = notebook.lose("step = 2")
    finally:
        fault.unlink()
    assert f"[NB0919] CUDA error {code}" in ended.stderr and notebook.show("step") == "1"
