"""TensorBoard's writer, as in torch's ``SummaryWriter``. A copy goes on in a further file of the run, because a crash may have left half
an event in the last one. TensorBoard reads the files in the order of their names."""

from __future__ import annotations

import os
import time
from typing import Any

from nbos_kernel.internal.kinds.attributes import Attributes
from nbos_kernel.internal.project import renames
from nbos_kernel.objects.kind import Call
from nbos_kernel.project.disks import DISKS
from nbos_kernel.stored import stored


class Writer(Attributes):
    types = ("tensorboard.summary.writer.event_file_writer.EventFileWriter",)

    def stays(self, writer: Any) -> str | None:
        if type(writer._async_writer) is Sink or writer._async_writer._closed:
            return None
        return DISKS.why_it_stays(writer._file_name) if os.path.isfile(writer._file_name) else "its file is not found on this disk"

    def attributes(self, writer: Any) -> dict[str, Any]:
        sink = writer._async_writer
        if type(sink) is Sink:
            made = Call(Sink, sink.first_file, sink._closed, sink.events)
        else:
            if not sink._closed and sink._worker.is_alive():
                sink.flush()  # the events of a cell are in the file at its reply
            made = Call(Sink, renames.to_store(os.path.abspath(writer._file_name)), sink._closed, 0)
        return vars(writer) | {"_general_file_writer": None, "_async_writer": made}


@stored("tensorboard.Sink")
class Sink:
    """Takes the place of the library's thread. It makes its file at the first event, so a standby makes none."""

    def __init__(self, first_file: str, is_closed: bool, events: int) -> None:
        self.first_file, self._file, self._closed = first_file, "", is_closed
        # A new count replaces the writers of other processes, whose files TensorBoard has left behind.
        self.events = events

    def write(self, event: bytes) -> None:
        from tensorboard.summary.writer.record_writer import RecordWriter

        self.flush()
        self._file = self._file or f"{self.first_file}.{time.time_ns()}"
        os.makedirs(os.path.dirname(path := renames.to_open(self._file)), exist_ok=True)
        with open(path, "ab") as opened:
            RecordWriter(opened).write(event)
        self.events += 1

    def flush(self) -> None:
        if self._closed:
            raise OSError("Writer is closed")

    def close(self) -> None:
        self._closed = True
