"""``pynvml.nvmlInit``, whose effect lies in NVIDIA's compiled library."""

from __future__ import annotations

import importlib
import sys
from contextlib import suppress

from nbos_kernel.settings.setting import Setting, Value


def setting() -> Setting:
    return Value("@pynvml", _is_started, _start, rank=4, calls=("nvmlInit", "nvmlInitWithFlags", "nvmlShutdown"))


def _is_started() -> bool:
    return bool(vars(sys.modules.get("pynvml", sys)).get("_nvmlLib_refcount"))


def _start(is_wanted: bool) -> None:
    """Other libraries of this process may have started it for themselves, so it is never shut down."""
    if is_wanted:
        nvml = importlib.import_module("pynvml")
        with suppress(nvml.NVMLError):  # a host without GPUs has no NVML
            nvml.nvmlInit()
