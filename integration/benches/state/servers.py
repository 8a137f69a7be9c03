"""The two servers of the benchmark, and one client for both."""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
import time
import urllib.request
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil
import websocket

TOKEN = "benchmark"
# No cell, start or wait for quiet may take longer.
LONGEST = 900
HOSTS = ("h1", "h2", "h3")
NODE = """[[node]]
name = "{name}"
roles = ["control", "host", "gateway"]
mesh = "127.0.0.1:{mesh}"
gateway = "127.0.0.1:{gateway}"
"""


@dataclass
class Reply:
    seconds: float
    # The Unix time of its arrival.
    at: float
    stdout: str


class Server:
    def __init__(self, process: subprocess.Popen[bytes], port: int, folder: Path) -> None:
        self.process, self.port, self.folder = psutil.Process(process.pid), port, folder
        deadline = time.monotonic() + LONGEST
        while process.poll() is None and time.monotonic() < deadline:
            with suppress(OSError):
                self.ask("GET", "kernels")
                return
            time.sleep(0.1)
        raise SystemExit(f"{process.args!r} does not answer")

    def ask(self, method: str, path: str) -> Any:
        body = b"{}" if method == "POST" else None
        request = urllib.request.Request(
            f"http://127.0.0.1:{self.port}/api/{path}", body, {"Authorization": f"token {TOKEN}"}, method=method
        )
        with urllib.request.urlopen(request, timeout=LONGEST) as answer:
            return json.loads(answer.read() or "null")

    def processes(self) -> list[psutil.Process]:
        return [self.process, *self.process.children(recursive=True)]

    def rest(self) -> None:
        """Return when the server has finished what it does after its replies."""
        deadline = time.monotonic() + LONGEST
        while time.monotonic() < deadline:
            before = processor_time(self.processes())
            time.sleep(0.6)
            if processor_time(self.processes()) - before < 0.05:
                return

    def hosts(self) -> list[Path]:
        """The state directories of the nodes. jupyter_server has none."""
        return list(self.folder.glob("state/nodes/*"))

    def disk(self) -> int:
        """Bytes in the state directory of the fullest host."""
        return max(map(size_of, self.hosts()))


class Kernel:
    def __init__(self, server: Server) -> None:
        self.server, self.id = server, server.ask("POST", "kernels")["id"]
        url = f"ws://127.0.0.1:{server.port}/api/kernels/{self.id}/channels?session_id={uuid.uuid4()}"
        self._socket = websocket.create_connection(url, LONGEST, header=[f"Authorization: token {TOKEN}"], skip_utf8_validation=True)

    def run(self, code: str) -> Reply:
        """Run a cell until it has replied and the kernel is idle."""
        header = {"msg_id": str(uuid.uuid4()), "msg_type": "execute_request", "session": self.id, "version": "5.3"}
        request = {"header": header, "parent_header": {}, "metadata": {}, "channel": "shell", "content": {"code": code, "silent": False}}
        awaited, stdout, began = 2, "", time.perf_counter()
        self._socket.send(json.dumps(request))
        while awaited:
            # jupyter_server leaves Nagle's algorithm on, so it would otherwise wait 40 ms for a delayed acknowledgement.
            self._socket.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
            message = json.loads(self._socket.recv())
            content = message["content"]
            if message["parent_header"].get("msg_id") != header["msg_id"]:
                continue
            if content.get("status", "ok") != "ok":
                raise SystemExit(f"{code}\n{content}")
            stdout += content["text"] if content.get("name") == "stdout" else ""
            awaited -= "status" in content or content.get("execution_state") == "idle"
        return Reply(time.perf_counter() - began, time.time(), stdout)

    def parts(self) -> list[list[psutil.Process]]:
        """The Python process that runs the cells, those of the standbys, and all other processes of the server."""
        own = int(self.run("print(__import__('os').getpid())").stdout)
        replicas = self.server.ask("GET", f"cluster/kernels/{self.id}")["replicas"] if self.server.hosts() else []
        standbys = {replica["pid"] for replica in replicas} - {own}
        every = self.server.processes()
        rest = [it for it in every if it.pid != own and it.pid not in standbys]
        return [[psutil.Process(own)], [it for it in every if it.pid in standbys], rest]

    def delete(self) -> None:
        self._socket.close()
        self.server.ask("DELETE", f"kernels/{self.id}")


@contextmanager
def cluster(nbos: Path, python: Path, folder: Path) -> Iterator[Server]:
    ports = free_ports(2 * len(HOSTS))
    nodes = [NODE.format(name=name, gateway=ports[2 * at], mesh=ports[2 * at + 1]) for at, name in enumerate(HOSTS)]
    (folder / "cluster.toml").write_text("".join(nodes) + "[gateway]\nlab = false\n")
    command = [str(nbos), "up", "--state-dir", "state", "--python", str(python)]
    with running(command, folder, {"NBOS_TOKEN": TOKEN}) as process:
        server = Server(process, ports[0], folder)
        server.rest()
        yield server


@contextmanager
def jupyter(python: Path, folder: Path) -> Iterator[Server]:
    spec = folder / "kernels/python3/kernel.json"
    spec.parent.mkdir(parents=True)
    argv = [str(python), "-m", "ipykernel_launcher", "-f", "{connection_file}"]
    spec.write_text(json.dumps({"argv": argv, "language": "python", "display_name": "Python"}))
    (port,) = free_ports(1)
    command = [sys.executable, "-m", "jupyter_server", "--no-browser", "--allow-root", f"--port={port}", "--ip=127.0.0.1"]
    places = dict.fromkeys(("JUPYTER_PATH", "JUPYTER_RUNTIME_DIR", "IPYTHONDIR"), str(folder))
    with running(command, folder, {"JUPYTER_TOKEN": TOKEN, **places}) as process:
        yield Server(process, port, folder)


@contextmanager
def running(command: list[str], folder: Path, variables: dict[str, str]) -> Iterator[subprocess.Popen[bytes]]:
    with (folder / "log").open("w") as log:
        process = subprocess.Popen(command, cwd=folder, env=os.environ | variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    try:
        yield process
    finally:
        process.terminate()
        process.wait(LONGEST)


def free_ports(count: int) -> list[int]:
    listeners = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [listener.getsockname()[1] for listener in listeners]
    for listener in listeners:
        listener.close()
    return ports


def processor_time(processes: list[psutil.Process]) -> float:
    total = 0.0
    for process in processes:
        with suppress(psutil.Error):
            total += sum(process.cpu_times()[:2])
    return total


def memory(processes: list[psutil.Process]) -> int:
    """Bytes of these processes, with an equal share of the pages that they have in common with others."""
    total = 0
    for process in processes:
        with suppress(psutil.Error):
            total += process.memory_full_info().pss
    return total


def size_of(folder: Path) -> int:
    total = 0
    for parent, _, names in os.walk(folder):
        for name in names:
            with suppress(OSError):
                total += os.lstat(os.path.join(parent, name)).st_blocks * 512
    return total


def loopback_bytes() -> int:
    return int(psutil.net_io_counters(pernic=True)["lo"].bytes_sent)
