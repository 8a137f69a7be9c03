"""Start-up: IPKernelApp without what a kernel under a replica does not need.

What is left out, and why: the history database (a session's history travels in its deltas, and
the file would be shared by every replica on the host), the scan of network interfaces (the
connection file says where to bind) and the random tip in the banner (it draws from the user's
``random``, so that a reconnecting client would shift the notebook's numbers).
"""

from __future__ import annotations

import argparse
import atexit
import importlib
import os
import sys
from contextlib import suppress
from typing import Any

import ipykernel
import zmq
from ipykernel.kernelapp import IPKernelApp
from tornado import ioloop
from traitlets import Type
from traitlets.config import Config

from nbos_kernel.compat import check
from nbos_kernel.internal.kinds import sql_functions
from nbos_kernel.internal.run import ending, repeats
from nbos_kernel.internal.session import ports
from nbos_kernel.objects.pins import BOOK
from nbos_kernel.packages import environment
from nbos_kernel.run import comm_routes, debugger, exits, gpu_magic, history_magics, lean, saver
from nbos_kernel.run.kernel import Kernel
from nbos_kernel.run.late_env import look_like_jupyter
from nbos_kernel.settings.visible import VISIBLE
from nbos_kernel.stored import stored
from nbos_kernel.wire.side import Side

# What a kernel imports while it boots, found by comparing `sys.modules`; a version that lacks one goes without.
_BOOT = (
    "IPython.core.completerlib",
    "IPython.core.debugger",
    "IPython.core.logger",
    "IPython.core.oinspect",
    "IPython.extensions.storemagic",
    "sqlite3",
    "tornado.gen",
    "tornado.platform.asyncio",
    "unicodedata",
)


@stored("app.KernelApp")
class KernelApp(IPKernelApp):
    """IPKernelApp with a side channel. Reached by ``IPKernelApp.instance()`` too, as libraries expect."""

    kernel_class = Type(Kernel, klass="ipykernel.kernelbase.Kernel")
    side: Side
    audited = False

    def _ip_default(self) -> str:
        # The base class lists every network interface to find this; a connection file names its
        # own address, and one that does not can only mean this machine.
        return "127.0.0.1" if self.transport == "tcp" else super()._ip_default()

    def _bind_socket(self, s: Any, port: int) -> int:
        if s.type in (zmq.PUB, zmq.XPUB):
            # Else a socket that publishes drops what its reader does not take in time: outputs, or the `idle` that ends a cell.
            s.setsockopt(zmq.XPUB_NODROP, 1)
        return int(super()._bind_socket(s, port))

    def start(self) -> None:
        ioloop.IOLoop.current().add_callback(self._ready)
        super().start()

    def _ready(self) -> None:
        # ipykernel opens a socket for a thread when it first sends an output, also for the thread that sends them all. If a cell has used
        # up the descriptors by then, that output is lost and the cell never ends.
        outputs: Any = self.iopub_thread
        outputs.schedule(lambda: outputs.schedule(lambda: None))
        lean.after_start(self)
        repeats.allow(self.session)
        comm_routes.install(self.kernel)
        exits.install(self.kernel)
        gpu_magic.register(self.shell)
        saver.register(self.shell)
        history_magics.register(self.shell)
        self.kernel.serve_side(self.side)
        if self.audited:
            self.kernel.audit()
        self.side.send(
            {
                "t": "hello",
                "pid": os.getpid(),
                "python": sys.version.split()[0],
                "ipykernel": ipykernel.__version__,
            }
        )


def load() -> None:
    """Import all of a kernel, so that nothing that comes later is taken for the notebook's doing."""
    for name in _BOOT:
        with suppress(ImportError):
            importlib.import_module(name)
    check.at_start()


def _settings() -> Config:
    config = Config()
    config.HistoryManager.hist_file = ":memory:"
    config.InteractiveShell.enable_tip = False
    lean.before_start(config)
    return config


def _close_stdin() -> None:
    """``input()`` goes through Jupyter; nothing may read from a terminal the node was started on."""
    null = os.open(os.devnull, os.O_RDONLY)
    os.dup2(null, 0)
    os.close(null)


def main(argv: list[str] | None = None) -> None:
    parser = argparse.ArgumentParser(prog="nbos_kernel", description="an IPython kernel that reports what its cells change")
    parser.add_argument("-f", dest="connection_file", required=True, help="Jupyter connection file")
    parser.add_argument("--side", required=True, help="unix socket of the replica")
    parser.add_argument("--audit", action="store_true", help="compare what each delta makes in another process")
    args = parser.parse_args(argv)
    _close_stdin()
    # torch.cuda.is_available() in a cell without GPUs would else start CUDA, which reads CUDA_VISIBLE_DEVICES once only.
    # A host without real GPUs has no NVML, and each step of an optimizer would search for it again.
    if "CUDA_VISIBLE_DEVICES" in os.environ:
        os.environ.setdefault("PYTORCH_NVML_BASED_CUDA_CHECK", "1")
    load()
    VISIBLE.watch()
    sql_functions.watch()
    environment.enter()
    BOOK.arrive()
    debugger.install()
    atexit.register(ending.publish_files)  # it runs after all that IPython and the notebook register
    side = Side(args.side)
    # As argv, not as a keyword: programs look for "IPKernelApp" in get_ipython().config.
    app: Any = KernelApp.instance(config=_settings())
    app.side, app.audited = side, args.audit
    # Notebooks give their parser of arguments the option ``-f``, and look for the launcher's name.
    sys.argv[:] = (
        os.path.join(os.path.dirname(ipykernel.__path__[0]), "ipykernel_launcher.py"),
        "-f",
        look_like_jupyter(args.connection_file),
    )
    app.initialize(sys.argv[1:])
    app.config.IPKernelApp.connection_file = app.connection_file
    # Forked processes send their outputs to this port.
    ports.keep_out(getattr(app.iopub_thread, "_pipe_port", 0), beside=args.side)
    app.start()
