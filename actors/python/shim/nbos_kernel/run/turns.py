"""What the replica sends takes its turn among the requests of the main shell.

An apply or a full pass is done between two requests, in the order of arrival and in the context of the cells (decimal's and
numpy's settings live in one). ipykernel 7 receives requests on a thread of their own, which hands them to the main thread
through a socket; ipykernel 6 receives them on the main thread's event loop and keeps them in a queue.
"""

from __future__ import annotations

from typing import Any

import zmq
from ipykernel.ipkernel import IPythonKernel

# ipykernel posts a message of the same kind to end the aborting of requests; no Jupyter message has one frame.
_MARK = b"nbos turn"
# Of a request without buffers: sender, delimiter, signature, header, parent, metadata, content.
_FRAMES = 7


class TurnKernel(IPythonKernel):
    """An IPython kernel that serves the replica between requests and counts what arrives."""

    def __init__(self, **kwargs: Any) -> None:
        super().__init__(**kwargs)
        self._arrivals = 0

    def on_turn(self) -> None:
        """Called on the main thread, between two requests, once for each `take_turn`."""
        raise NotImplementedError

    def take_turn(self) -> None:
        """Have `on_turn` called after the requests that are there. On any thread."""
        self._arrivals += 1
        thread = getattr(self, "shell_channel_thread", None)
        if thread is None:
            self.io_loop.add_callback(self.schedule_dispatch, self.dispatch_shell, [zmq.Frame(_MARK)])
        else:
            thread.io_loop.add_callback(lambda: thread.manager.get_shell_channel_to_subshell_socket(None).send(_MARK, copy=False))

    def arrived(self) -> int:
        """How many requests and frames have arrived. Called on the main thread, also in the middle of a pass over the session."""
        if getattr(self, "shell_channel_thread", None) is None and self.shell_stream is not None:
            self.shell_stream.flush(zmq.POLLIN)  # the event loop, which would receive them, waits for this pass
        return self._arrivals

    async def dispatch_shell(self, msg: Any, /, *args: Any, **kwargs: Any) -> None:
        if len(msg) == 1 and msg[0].buffer == _MARK:
            self.on_turn()
        else:
            await super().dispatch_shell(msg, *args, **kwargs)

    async def shell_channel_thread_main(self, msg: Any) -> None:
        """ipykernel 7, on the thread that receives requests."""
        self._arrivals += 1
        header = msg[-4].bytes if len(msg) == _FRAMES else b""
        if b'"execute_request"' in header and b"subshell_id" not in header:
            # The main thread reads the request and checks its signature in any case.
            self.shell_channel_thread.manager.get_shell_channel_to_subshell_socket(None).send_multipart(msg, copy=False)
        else:
            await super().shell_channel_thread_main(msg)

    def schedule_dispatch(self, dispatch: Any, *args: Any) -> None:
        """ipykernel 6, on the main thread."""
        if dispatch == self.dispatch_shell:  # and not a step of a graphical event loop
            self._arrivals += 1
        super().schedule_dispatch(dispatch, *args)
