"""The end of a process at a restart or a shutdown. Only Python's own exit completes an open archive, or calls the functions of ``atexit``.

Other processes have copies of the session's objects, and only one process may close each.
"""

from __future__ import annotations

import gc
import logging
import multiprocessing
import os
import signal
import tempfile
from collections.abc import Callable
from contextlib import suppress
from types import AsyncGeneratorType, CoroutineType, GeneratorType
from typing import Any

import zmq

from nbos_kernel.compat import stdlib
from nbos_kernel.internal.encode import destructors
from nbos_kernel.internal.gpu.gate import GATE
from nbos_kernel.internal.session.session import Session
from nbos_kernel.objects.pins import BOOK
from nbos_kernel.project.directory import Project
from nbos_kernel.saves.points import Cell
from nbos_kernel.wire import told
from nbos_kernel.wire.side import Side

# This has the session's directory once the process ends.
_PROJECTS: list[Project] = []
_SUSPENDS = (GeneratorType, CoroutineType, AsyncGeneratorType)
_SUSPENDED: list[object] = []


def install(kernel: Any, side: Side, session: Session, is_ungated: Callable[[], bool]) -> None:
    of_clients = kernel.control_handlers["shutdown_request"]

    def on_request(stream: Any, ident: Any, request: Any) -> Any:
        """A client's request becomes a restart (``run/exits.py``). That of the replica has an `Exit` of ``driver.rs``."""
        if (how := told.value(request.get("metadata"), "exit")) is None:
            return of_clients(stream, ident, request)
        side.is_ending = True
        kernel.session.send(stream, "shutdown_reply", {"status": "ok", "restart": False}, request, ident=ident)
        stream.flush(zmq.POLLOUT)
        # The idle workers of a pool are spared, because one that ends with its lock held would block the end.
        with suppress(OSError):  # it leads no group
            (os.kill if Cell.running is None else os.killpg)(os.getpid(), signal.SIGINT)
        kernel.take_turn()  # a pass over the session gives way
        if how == "of_pins":
            kernel.io_loop.add_callback(_end_pins, kernel, session)
        else:
            kernel.io_loop.add_callback(_end, kernel, session, how, is_ungated)
        return None

    kernel.control_handlers["shutdown_request"] = on_request


def publish_files(*, closes_logs: bool = True) -> None:
    """Other hosts get the files that the end has completed. The variables are gone by now."""
    for project in _PROJECTS:
        gc.collect()
        if closes_logs:
            logging.shutdown()
        project.changed()


def _end(kernel: Any, session: Session, how: object, is_ungated: Callable[[], bool]) -> None:
    kernel.io_loop.stop()
    for end in stdlib.finalizers() if how == "keeping_folders" else ():
        if isinstance((end.peek() or [None])[0], tempfile.TemporaryDirectory):
            end.detach()
    _let_go(session)
    # A function of `atexit` could save an outdated object, or use a GPU that another session has.
    if session.groups.has_outdated or is_ungated():
        try:
            kernel.shell.reset(new_session=False)
            publish_files()
        finally:
            os._exit(0)
    GATE.leave()
    # Python would wait for these, and ipykernel ends them too.
    for child in multiprocessing.active_children():
        if not child.daemon:
            child.terminate()


def _end_pins(kernel: Any, session: Session) -> None:
    """Neither the functions of ``atexit`` nor the rest of a generator run, because they may undo what another process relies on."""
    try:
        if not BOOK.owns_any():
            return
        _SUSPENDED.extend(it for it in (BOOK.owned(pin.id) for pin in BOOK.owned_ids().values()) if type(it) in _SUSPENDS)
        destructors.disarm_all(session.groups)
        _let_go(session)
        kernel.shell.reset(new_session=False)
        publish_files(closes_logs=False)
    finally:
        os._exit(0)


def _let_go(session: Session) -> None:
    """Python frees nothing that the threads of the kernel can reach."""
    for group in list(session.groups.by_key.values()):
        session.groups.remove(group)
    session.chunks.check = lambda: None
    _PROJECTS.append(session.project)
    BOOK.keep_only(set())
    gc.unfreeze()
