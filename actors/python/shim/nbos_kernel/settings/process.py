"""Switches of the interpreter, and what the system allows this process."""

from __future__ import annotations

import csv
import faulthandler
import gc
import importlib
import locale
import os
import resource
import socket
import sys
import threading
import tracemalloc
from typing import Any

from nbos_kernel.settings import collector
from nbos_kernel.settings.setting import Row, Setting, Switches, Value


def _thread_stack() -> int:
    """Asking for it sets it to the default."""
    size = threading.stack_size()
    threading.stack_size(size)
    return size


def _trace_memory(frames: int) -> None:
    tracemalloc.stop()
    if frames:
        tracemalloc.start(frames)


def _loaded(module: str) -> Any:
    return sys.modules[module]  # a module that is not loaded has no settings yet: the error says so


# Files of ``extras`` add rows.
INTERPRETER: list[Row] = [
    ("recursion limit", sys.getrecursionlimit, sys.setrecursionlimit),
    ("switch interval", sys.getswitchinterval, sys.setswitchinterval),
    ("digits of integers", lambda: sys.get_int_max_str_digits(), lambda it: sys.set_int_max_str_digits(it)),
    ("collector", collector.is_on, collector.switch),
    ("thresholds of the collector", gc.get_threshold, lambda it: gc.set_threshold(*it)),
    ("flags of the collector", gc.get_debug, gc.set_debug),
    ("bytecode", lambda: sys.dont_write_bytecode, lambda it: setattr(sys, "dont_write_bytecode", it)),
    ("coroutine origins", sys.get_coroutine_origin_tracking_depth, sys.set_coroutine_origin_tracking_depth),
    ("thread stack", _thread_stack, threading.stack_size),
    ("faults", faulthandler.is_enabled, lambda on: faulthandler.enable() if on else faulthandler.disable()),
    ("socket timeout", socket.getdefaulttimeout, socket.setdefaulttimeout),
    ("memory traces", lambda: tracemalloc.get_traceback_limit() if tracemalloc.is_tracing() else 0, _trace_memory),
    (
        "processes",
        lambda: _loaded("multiprocessing").get_start_method(allow_none=True),
        lambda method: importlib.import_module("multiprocessing").set_start_method(method, force=True),
    ),
    ("lazy imports", lambda: vars(sys)["get_lazy_imports"](), lambda it: vars(sys)["set_lazy_imports"](it)),
    ("csv field", csv.field_size_limit, csv.field_size_limit),
    ("locale", lambda: locale.setlocale(locale.LC_ALL), lambda it: locale.setlocale(locale.LC_ALL, it)),
]


def _umask() -> int:
    """Asking the system for it would set it."""
    with open("/proc/self/status") as status:
        return next(int(line.split()[1], 8) for line in status if line.startswith("Umask:"))


def _limit(name: str) -> Row:
    """The soft limit of a resource."""
    number = getattr(resource, name)
    return name, lambda: resource.getrlimit(number)[0], lambda soft: resource.setrlimit(number, (soft, resource.getrlimit(number)[1]))


_LIMITS = ("RLIMIT_NOFILE", "RLIMIT_CORE", "RLIMIT_STACK", "RLIMIT_AS", "RLIMIT_DATA", "RLIMIT_FSIZE", "RLIMIT_NPROC")


def process(shell: Any) -> list[Setting]:
    compiler = shell.compile
    return [
        # ``from __future__ import …``, which holds for all later cells.
        Value("@future", lambda: compiler.flags, lambda flags: setattr(compiler, "flags", flags)),
        Switches("@interpreter", INTERPRETER),
        # Reading them costs system calls.
        Switches(
            "@limits", [("umask", _umask, os.umask), *map(_limit, _LIMITS)], calls=("umask", "setrlimit", "prlimit", "nice", "setpriority")
        ),
    ]
