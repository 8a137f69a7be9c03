"""Sends memory over a unix socket without a copy into the socket: the node reads the pages of this process."""

from __future__ import annotations

import fcntl
import os
import socket
import termios
from contextlib import ExitStack
from ctypes import c_int, c_size_t, py_object
from select import POLLOUT, poll

from nbos_kernel.internal.wire.native import LIBRARY

# A smaller part is copied faster than the node is waited for. Linux gives every account pipes of this size.
LARGE = 1 << 20

if LIBRARY is not None:
    LIBRARY.nbos_pages_lend.argtypes, LIBRARY.nbos_pages_lend.restype = (py_object, c_int), c_size_t


def send(sock: socket.socket, data: memoryview) -> int:
    """Gives the number of bytes that were sent and read. The caller copies the rest: a container may forbid the calls, for instance."""
    if LIBRARY is None or not hasattr(os, "splice") or sock.gettimeout() is not None:
        return 0
    sent = 0
    with ExitStack() as ending:
        try:
            source, sink = os.pipe()
            ending.callback(os.close, source)
            ending.callback(os.close, sink)
            fcntl.fcntl(sink, fcntl.F_SETPIPE_SZ, LARGE)
            while (end := sent + LIBRARY.nbos_pages_lend(data[sent:], sink)) > sent:
                while sent < end:
                    sent += os.splice(source, sock.fileno(), end - sent)
        except OSError as error:
            if error.errno is None:
                raise  # a signal's handler has raised it, so the count may be wrong
    if sent:
        _until_read(sock)
    return sent


def _until_read(sock: socket.socket) -> None:
    """The node would see any later write to the pages. A socket with the smallest buffer is writable only when it is nearly empty."""
    size, unread, writable = sock.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF), c_int(), poll()
    writable.register(sock, POLLOUT)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 0)
    # Linux counts one byte more while it wakes the sender.
    while writable.poll() and fcntl.ioctl(sock, termios.TIOCOUTQ, unread) == 0 and unread.value > 1:
        poll().poll(1)
    # Linux reports twice the size that was set.
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, size // 2)
