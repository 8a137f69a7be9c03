"""ipykernel: the methods that the kernel overrides, and those that ``run/lean.py`` and ``run/outputs.py`` replace to save time."""

from __future__ import annotations

import builtins
import contextlib
import getpass
from collections.abc import Iterator
from typing import Any

import ipykernel.kernelapp

from nbos_kernel.compat.library import Library

# `lean` and `outputs` are for these versions. Other versions run as they are.
IS_KNOWN = ipykernel.version_info[:2] in ((6, 29), (7, 3), (7, 4))

_OF_OUTPUTS = "IOPubThread._handle_event OutStream._is_master_process OutStream._watch_pipe_fd"

LIBRARY = Library(
    "ipykernel",
    checked={
        "ipykernel.iostream": f"OutStream._schedule_flush {_OF_OUTPUTS if IS_KNOWN else ''}",
        "ipykernel.ipkernel": f"IPythonKernel._cancel_on_sigint {'_accepts_parameters' if IS_KNOWN else ''}",
        "ipykernel.kernelapp": "IPKernelApp._bind_socket",
        "ipykernel.kernelbase": "Kernel._execute_sleep" if IS_KNOWN else "",
    },
    unchecked="_allow_stdin _events _fid _main_to_shell_channel _original_stdstream_copy _pipe_port "
    f"_reply_subshell_for _shell_channel_to_main _should_watch {'' if IS_KNOWN else _OF_OUTPUTS + ' _accepts_parameters'}",
    files="run/app.py run/comm_routes.py run/lean.py run/outputs.py",
)
LIBRARY.require()


@contextlib.contextmanager
def prompts_of(kernel: Any) -> Iterator[None]:
    """The kernel provides ``input`` and ``getpass``, as in a cell. Both functions raise during a load, because no user waits."""
    if kernel is None:
        yield
        return
    before = builtins.input, getpass.getpass, kernel._allow_stdin
    builtins.input, getpass.getpass, kernel._allow_stdin = kernel.raw_input, kernel.getpass, False
    try:
        yield
    finally:
        builtins.input, getpass.getpass, kernel._allow_stdin = before
