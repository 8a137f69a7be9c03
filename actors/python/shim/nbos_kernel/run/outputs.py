"""ipykernel's way of outputs, with fewer changes of thread.

ipykernel flushes its two streams twice a cell, waits each time for the thread that sends outputs, and sleeps before the reply so that
another thread may read what C code has written. Here a flush reads that text itself, and waits only when there is text. The methods
are replaced in ipykernel's own classes, because libraries recognise a notebook by the class of ``sys.stdout``.
"""

from __future__ import annotations

import codecs
import os
import select
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from ipykernel import iostream

_STREAM: Any = iostream.OutStream
_THREAD: Any = iostream.IOPubThread
_flush_and_wait, _schedule_flush, _schedule_by_socket = _STREAM.flush, _STREAM._schedule_flush, _THREAD.schedule

# With more unsent outputs than this, writers take ipykernel's way, which makes them wait for a slow reader.
_BACKLOG = 4
# Bytes: all that a pipe holds.
_PIPE = 1 << 16


class _Pipe:
    """What C code and child processes write to a stream's file descriptor."""

    def __init__(self, stream: Any) -> None:
        self._stream = stream
        self._lock = threading.RLock()  # a signal handler may print in the middle of a read
        self._decoder = codecs.getincrementaldecoder("utf-8")("replace")
        self._poll = select.poll()
        self._poll.register(stream._fid, select.POLLIN)
        os.set_blocking(stream._fid, False)

    def watch(self) -> None:
        while self._poll.poll() and self.read():
            pass

    def read(self) -> bool:
        """Move what is in the pipe to the stream. False at its end."""
        stream = self._stream
        with self._lock:
            try:
                data = os.read(stream._fid, _PIPE)
            except BlockingIOError:
                return bool(stream._should_watch)
            except OSError:
                return False  # the notebook has closed the descriptor
            if not data or not stream._should_watch:
                return False
            stream.write(self._decoder.decode(data))
            with suppress(OSError):  # the disk of the kernel's log is full
                os.write(stream._original_stdstream_copy, data)
            return True


def _watch_pipe_fd(self: Any) -> None:
    try:
        self._pipe = _Pipe(self)
        self._pipe.watch()
    except Exception:  # noqa: BLE001 - ipykernel shows it when the stream is closed
        self._exc = sys.exc_info()
    finally:
        self._pipe = None


def _written(self: Any) -> None:
    self._last_write = object()
    _schedule_flush(self)


def flush(self: Any) -> None:
    """Send what was written."""
    is_usual = self.pub_thread is not None and self._is_master_process()
    if is_usual and (pipe := self._pipe) is not None:
        pipe.read()
    write = self._last_write
    if not is_usual or write is not self._last_flushed or len(self.pub_thread._events) > _BACKLOG:
        _flush_and_wait(self)
        self._last_flushed = write


def schedule(self: Any, f: Callable[[], Any]) -> None:
    """Have the thread that sends outputs call a function."""
    if len(self._events) > _BACKLOG or not self.thread.is_alive():
        _schedule_by_socket(self, f)
    else:
        self._events.append(f)
        self.io_loop.asyncio_loop.call_soon_threadsafe(self._handle_event, None)


def open_sockets(thread: Any) -> None:
    """`schedule` needs a socket only under a backlog, and a cell may have used up the descriptors by then."""
    _schedule_by_socket(thread, lambda: _schedule_by_socket(thread, lambda: None))


def install() -> None:
    _STREAM._pipe = _STREAM._last_write = _STREAM._last_flushed = None
    _STREAM._watch_pipe_fd, _STREAM._schedule_flush, _STREAM.flush = _watch_pipe_fd, _written, flush
    _THREAD.schedule = schedule
