"""The debugger and its breakpoints follow a session from process to process."""

from __future__ import annotations

import json
import os
import socket
from pathlib import Path
from typing import Any

import pytest
from replica import DEADLINE, Child, Manifest

FUNCTION = "def double(n):\n    twice = 2 * n\n    return twice"
CELL = "\na = 1\nb = 2"


def ask(child: Child, command: str, **arguments: Any) -> Any:
    client = child.client
    client.control_channel.send(client.session.msg("debug_request", {"seq": 7, "type": "request", "command": command, "arguments": arguments}))
    reply = client.get_control_msg(timeout=DEADLINE)["content"]
    assert reply.get("success"), (command, reply, child.log())
    return reply.get("body")


def break_at(child: Child, code: str, *lines: int) -> str:
    file = ask(child, "dumpCell", code=code)["sourcePath"]
    ask(child, "setBreakpoints", source={"path": file}, breakpoints=[{"line": line} for line in lines], sourceModified=False)
    return str(file)


def stops(manifest: Manifest, child: Child, code: str) -> tuple[str, int]:
    """Runs a cell to its end, and says where it has stopped."""
    cell = child.client.execute(code)
    while (message := child.client.get_iopub_msg(timeout=DEADLINE))["content"].get("event") != "stopped":
        assert (message["parent_header"].get("msg_id"), message["content"].get("execution_state")) != (cell, "idle"), child.log()
    thread = message["content"]["body"]["threadId"]
    frame = ask(child, "stackTrace", threadId=thread)["stackFrames"][0]
    ask(child, "continue", threadId=thread)
    result = child.result(cell)
    assert result.stderr == "" and result.delta["pinned"] == []
    manifest.take(result, child.host)
    return frame["source"]["path"], frame["line"]


def move(manifest: Manifest, source: Child, target: Child) -> None:
    manifest.barrier(source)
    assert manifest.follow(target) == []


@pytest.mark.heavy
def test_breakpoints_follow_the_session(pair: tuple[Child, Child]) -> None:
    (first, second), manifest = pair, Manifest()
    manifest.take(first.execute(FUNCTION), first.host)
    ask(first, "initialize", adapterID="t", pathFormat="path", linesStartAt1=True, columnsStartAt1=True)
    ask(first, "attach")
    function = break_at(first, FUNCTION, 2)
    assert stops(manifest, first, "double(1)") == (function, 2)

    move(manifest, first, second)
    Path(function).unlink()  # as on another host
    assert stops(manifest, second, "double(2)") == (function, 2)
    cell = break_at(second, CELL, 3)
    break_at(second, FUNCTION)

    move(manifest, second, first)
    info = ask(first, "debugInfo")
    assert info["isStarted"] and [it["source"] for it in info["breakpoints"] if it["breakpoints"]] == [cell]
    assert stops(manifest, first, CELL) == (cell, 3)
    ask(first, "disconnect", restart=False, terminateDebuggee=False)

    move(manifest, first, second)
    assert second.execute(CELL).stderr == ""
    assert not ask(second, "debugInfo")["isStarted"]


@pytest.mark.heavy
def test_the_debugger_is_no_part_of_the_session(child: Child) -> None:
    ask(child, "initialize", adapterID="t")
    ask(child, "attach")
    assert [it["key"] for it in child.execute("pass").delta["groups"] if "patch:" in it["key"]] == []


@pytest.mark.skipif(os.geteuid() != 0, reason="another account needs root")
def test_the_debugger_serves_no_other_account(child: Child) -> None:
    ask(child, "initialize", adapterID="t")
    ask(child, "attach")
    port = int(child.execute("print(get_ipython().kernel.debugger.debugpy_client.get_host_port()[1])").text)

    def answer(uid: int) -> bytes:
        request = json.dumps({"seq": 1, "type": "request", "command": "initialize", "arguments": {"adapterID": "t"}})
        with socket.socket() as client:
            os.fchown(client.fileno(), uid, -1)
            client.settimeout(DEADLINE)
            client.connect(("127.0.0.1", port))
            try:
                client.sendall(f"Content-Length: {len(request)}\r\n\r\n{request}".encode())
                return client.recv(14)
            except ConnectionError:
                return b""

    assert answer(54321) == b""
    assert answer(0) == b"Content-Length"
