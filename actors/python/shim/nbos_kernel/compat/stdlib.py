"""The standard library. Each of its rarer modules has one file in ``kinds/``, ``extras/`` or ``settings/`` that uses its names."""

from __future__ import annotations

import abc
import importlib
import logging
import opcode
import os
import pickle
import sys
import threading
import weakref
from collections.abc import Callable
from typing import Any

from nbos_kernel.compat.library import PYTHON, Library

LIBRARY = Library(
    PYTHON,
    checked={
        "_signal": "signal getsignal",
        "abc": "_get_dump _reset_caches _reset_registry",
        "asyncio": "Handle._callback",
        "copyreg": "_reconstructor _slotnames",
        "ctypes": "_Pointer",
        "dataclasses": "_FIELD_CLASSVAR Field._field_type",
        "importlib": "_bootstrap._ModuleLockManager",
        "inspect": "_ParameterKind",
        "logging": "_addHandlerRef _handlerList _handlers _levelToName _nameToLevel _startTime _warnings_showwarning Manager._clear_cache",
        "multiprocessing.process": "_children",
        "multiprocessing.util": "_finalizer_registry",
        "os": "environ._data",
        "pickle": "_Unpickler",
        "subprocess": "Popen._execute_child",
        "tempfile": "_TemporaryFileWrapper SpooledTemporaryFile._rolled",
        "unittest.mock": "_patch._active_patches",
        "warnings": "_filters_mutated",
        "weakref": "finalize._registry",
    },
    unchecked="""_FuncPtr _ThreadHandle _argtypes_ _base_executable _buffer _close_fp _closefp _closer _condition _db _decomp_args
        _done_callbacks _exception _finalizer _flags_ _fp _func_flags_ _handle _initializing _inline_cache_entries _is_protocol
        _log_traceback _member_map_ _max_workers _member_type_ _name _pool _restype_ _result _scheduled _started _state _target
        _thread _waiters""",
    files="""extras/futures.py extras/mock_patches.py kinds/classes.py kinds/compressed.py kinds/files.py kinds/generated.py kinds/logs.py
        kinds/memory.py kinds/pickle_hooks.py kinds/threads.py settings/environment.py settings/formats.py settings/visible.py
        settings/warning_filters.py internal/kinds/c_libraries.py""",
)
LIBRARY.require()

# The unpickler that is written in Python, whose steps can be replaced.
Unpickler: Any = pickle._Unpickler
# `signal.signal` is this with a search for an enum, which takes ten times as long.
_signal = importlib.import_module("_signal")
set_signal_handler = _signal.signal
# How much room each instruction leaves behind it; None before Python 3.11.
INLINE_CACHE_ENTRIES: Any = getattr(opcode, "_inline_cache_entries", None)


def registered_with(base: type) -> list[Any]:
    """The classes that an abstract class was told to take for derived from it."""
    found = (reference() for reference in abc._get_dump(base)[0])  # type: ignore[attr-defined]
    return [it for it in found if it is not None]


def unregister_all(base: type) -> None:
    """The answers that its abstract bases have cached go too."""
    abc._reset_registry(base)  # type: ignore[attr-defined]
    for it in base.__mro__:
        if isinstance(it, abc.ABCMeta):
            abc._reset_caches(it)  # type: ignore[attr-defined]


def is_protocol(cls: type) -> bool | None:
    return getattr(cls, "_is_protocol", None)


def finalizers() -> list[Any]:
    return list(weakref.finalize._registry)  # type: ignore[attr-defined]


def finalizers_of_multiprocessing() -> list[Any]:
    return list(getattr(sys.modules.get("multiprocessing.util"), "_finalizer_registry", {}).values())


def target_of(thread: threading.Thread) -> Any:
    return getattr(thread, "_target", None)


def callbacks_of(loop: Any) -> list[Any]:
    """The functions that an event loop of asyncio is going to call at a later time."""
    return [it._callback for it in list(getattr(loop, "_scheduled", ())) if not it.cancelled()]


def children_of_multiprocessing() -> list[Any]:
    return list(getattr(sys.modules.get("multiprocessing.process"), "_children", ()))


def raw_environment() -> dict[bytes, bytes]:
    """The table behind ``os.environ``, which is not to be changed."""
    return getattr(os.environb, "_data", {})


def base_executable() -> str:
    """The interpreter that a virtual environment was made from."""
    return getattr(sys, "_base_executable", None) or sys.executable


def count_log_times_from(start: float) -> None:
    """`start` is in seconds. Python 3.13 keeps it in nanoseconds."""
    records: Any = logging
    records._startTime = type(records._startTime)(start if isinstance(records._startTime, float) else start * 1e9)


def around_imports(before: Callable[[str], None], after: Callable[[str], None], reloading: Callable[[str], None] = lambda _: None) -> None:
    """Tells the name of each module that is imported or reloaded. A wrapper of the import would show in tracebacks and warnings."""
    machinery: Any = importlib.import_module("importlib._bootstrap")

    class Lock(machinery._ModuleLockManager):
        def __init__(self, name: str) -> None:
            super().__init__(name)
            # A package may ask for itself while it is imported, and the end of that request is not the end of its import.
            self.is_new = name not in sys.modules
            if self.is_new:
                before(name)
            elif name in vars(importlib)["_RELOADING"]:
                reloading(name)

        def __exit__(self, *error: object) -> None:
            super().__exit__(*error)
            if self.is_new:
                after(self._name)

    machinery._ModuleLockManager = Lock


def signal_handlers() -> list[Any]:
    """That of an interrupt is left out, because it is the kernel's."""
    return [_signal.getsignal(number) for number in range(1, _signal.NSIG) if number != _signal.SIGINT]
