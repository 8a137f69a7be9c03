"""Work that ipykernel does for every request and that a kernel under a replica can do without."""

from __future__ import annotations

import functools
import json
from collections.abc import Sequence
from typing import Any

import zmq
from ipykernel import ipkernel
from jupyter_client.jsonutil import json_default
from jupyter_client.session import DELIM
from traitlets.config import Config

from nbos_kernel.compat.ipykernel import IS_KNOWN
from nbos_kernel.run import outputs

_SOCKET: Any = zmq.backend.Socket
_MORE = int(zmq.SNDMORE)


def before_start(config: Config) -> None:
    if IS_KNOWN:
        outputs.install()
        # The replica holds a reply back until the cell's last output has come.
        config.Kernel["_execute_sleep"] = 0.0
        module: Any = ipkernel
        accepts = functools.lru_cache(maxsize=4)(module._accepts_parameters)
        module._accepts_parameters = lambda method, names: accepts(method, tuple(names))


def after_start(app: Any) -> None:
    # Its logger makes records of every level, which its handlers then drop.
    app.log.setLevel(app.log_level)
    if not IS_KNOWN:
        return
    outputs.open_sockets(app.iopub_thread)
    sockets = [app.shell_socket, app.iopub_thread.socket]
    app.session.serialize = _Serializer(app.session)
    thread: Any = getattr(app, "shell_channel_thread", None)
    if thread is not None:
        requests, replies = thread.manager._shell_channel_to_main, thread.manager._main_to_shell_channel
        sockets += [requests.from_socket, requests.to_socket]
        vars(replies.from_socket).update(send_multipart=functools.partial(_reply, thread.io_loop.asyncio_loop, app.kernel.shell_stream))
    for socket in sockets:
        vars(socket).update(send_multipart=functools.partial(_send, socket), recv_multipart=functools.partial(_receive, socket))


class _Serializer:
    """As jupyter_client's ``Session.serialize``. All messages about one request have the same parent, which is encoded once."""

    def __init__(self, session: Any) -> None:
        self._general = session.serialize
        self._sign = session.sign
        self._encode = json.JSONEncoder(default=json_default, ensure_ascii=False, allow_nan=False).encode
        self._parent: tuple[dict[str, Any], bytes] = {}, b"{}"

    def __call__(self, msg: Any, ident: Any = None) -> Any:
        if (
            msg["header"].get("msg_type") not in ("status", "execute_input", "execute_reply", "stream")
            or type(msg.get("content")) is not dict
        ):
            return self._general(msg, ident)
        encode, parent = self._encode, self._parent
        try:
            if parent[0] != msg["parent_header"]:
                parent = self._parent = dict(msg["parent_header"]), encode(msg["parent_header"]).encode()
            metadata = encode(msg["metadata"]).encode() if msg["metadata"] else b"{}"
            parts = [encode(msg["header"]).encode(), parent[1], metadata, encode(msg["content"]).encode()]
        except (TypeError, ValueError):
            return self._general(msg, ident)  # it mends what is no JSON or no Unicode
        way = ident if isinstance(ident, list) else [] if ident is None else [ident]
        return [*way, DELIM, self._sign(parts), *parts]


def _reply(loop: Any, shell: Any, parts: Sequence[Any], **_: Any) -> None:
    """Hand a reply to the thread that owns the shell's socket, without a pair of sockets in between."""

    def send() -> None:
        _send(shell.socket, parts)
        shell._rebuild_io_state()  # a send uses up the signal that a request has come

    loop.call_soon_threadsafe(send)


def _send(socket: Any, parts: Sequence[Any], flags: int = 0, copy: bool = True, track: bool = False) -> Any:
    """As pyzmq's ``send_multipart``, which spends most of its time on enums."""
    more = int(flags) | _MORE
    for part in parts:
        memoryview(part)  # raises before half of the message has left
    for part in parts[:-1]:
        _SOCKET.send(socket, part, more, copy, track)
    return _SOCKET.send(socket, parts[-1], flags, copy, track)


def _receive(socket: Any, flags: int = 0, copy: bool = True, track: bool = False) -> list[Any]:
    """The same for ``recv_multipart``."""
    frames = [socket.recv(flags, False, track)]
    while frames[-1].more:
        frames.append(socket.recv(flags, False, track))
    return [frame.bytes for frame in frames] if copy else frames
