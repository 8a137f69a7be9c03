"""What a process that began before anyone knew for whom is given once that is known."""

from __future__ import annotations

import os
import sys

from ipykernel.kernelapp import IPKernelApp
from IPython.core.getipython import get_ipython

from nbos_kernel.objects.pins import BOOK
from nbos_kernel.packages import environment


def move(env: dict[str, str], cwd: str | None) -> None:
    """Make it as if it had begun with these variables, in this directory."""
    os.environ.update(env)
    shell = get_ipython()
    if shell is not None and "JPY_SESSION_NAME" in env:
        # ipykernel does this when it makes the kernel.
        shell.user_ns["__session__"] = env["JPY_SESSION_NAME"]
    if cwd is not None:
        os.chdir(cwd)
        sys.path[0] = cwd
    environment.enter()
    BOOK.arrive()
    if shell is not None:
        app = IPKernelApp.instance()
        app.connection_file = look_like_jupyter(app.connection_file)


def look_like_jupyter(connection_file: str) -> str:
    """Libraries recognise Jupyter by ``JPY_PARENT_PID``, and find their notebook by the kernel's id in the connection file's name.

    Gives the file under that name.
    """
    kernel = os.environ.pop("NBOS_KERNEL", None)
    if kernel is None:
        return connection_file
    # ipykernel has read the variable when it was imported, so it does not watch this parent. The guard ends kernels here.
    os.environ["JPY_PARENT_PID"] = str(os.getppid())
    named = os.path.join(os.path.dirname(connection_file), f"kernel-{kernel}.json")
    try:
        os.symlink(connection_file, named)
    except OSError:
        return connection_file
    return named
