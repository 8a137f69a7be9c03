"""The two servers of the benchmarks, and one client for both."""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import sys
import time
import urllib.request
import uuid
from contextlib import suppress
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
    # The cell's results and displays as text, and the notices of nbos.
    shown: str = ""
    # The seconds of its lease.
    held: float = 0


class Server:
    """The server runs inside a `with` statement."""

    def __init__(self, command: list[str], port: int, folder: Path, variables: dict[str, str]) -> None:
        self.command, self.port, self.folder, self.variables = command, port, folder, os.environ | variables

    def __enter__(self) -> Server:
        with (self.folder / "log").open("a") as log:
            self.process = psutil.Popen(self.command, cwd=self.folder, env=self.variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        deadline = time.monotonic() + LONGEST
        while self.process.poll() is None and time.monotonic() < deadline:
            with suppress(OSError):
                self.ask("GET", "kernels")
                self.rest()
                return self
            time.sleep(0.1)
        self.process.kill()
        raise SystemExit(f"{self.command} does not answer:\n{(self.folder / 'log').read_text()}")

    def __exit__(self, *_: object) -> None:
        self.process.terminate()
        self.process.wait(LONGEST)

    def kill_and_start(self) -> None:
        """`kill -9` of all its processes."""
        for process in self.processes():
            with suppress(psutil.Error):
                process.send_signal(signal.SIGKILL)
        self.process.wait(LONGEST)
        time.sleep(1)
        self.__enter__()

    def ask(self, method: str, path: str, body: object = None) -> Any:
        url, data = f"http://127.0.0.1:{self.port}/api/{path}", None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(url, data, {"Authorization": f"token {TOKEN}"}, method=method)
        with urllib.request.urlopen(request, timeout=LONGEST) as answer:
            return json.loads(answer.read() or "null")

    def processes(self) -> list[psutil.Process]:
        return [self.process, *self.process.children(recursive=True)]

    def rest(self, quiet: float = 0.6, longest: float = LONGEST) -> None:
        """Return when the server has finished what it does after its replies: it was nearly idle for `quiet` seconds."""
        deadline = time.monotonic() + longest
        while time.monotonic() < deadline:
            before = processor_time(self.processes())
            time.sleep(quiet)
            if processor_time(self.processes()) - before < 0.05:
                return

    def hosts(self) -> list[Path]:
        """The state directories of the nodes. jupyter_server has none."""
        return list(self.folder.glob("state/nodes/*"))

    def disks(self, part: str = "") -> list[int]:
        """The bytes in the state directory of each host, or in a part of it."""
        return [size_of(host / part) for host in self.hosts()]


class Kernel:
    def __init__(self, server: Server, existing: str | None = None) -> None:
        self.server, self.id = server, existing or server.ask("POST", "kernels", {})["id"]
        url = f"ws://127.0.0.1:{server.port}/api/kernels/{self.id}/channels?session_id={uuid.uuid4()}"
        self._socket = websocket.create_connection(url, LONGEST, header=[f"Authorization: token {TOKEN}"], skip_utf8_validation=True)

    def ask(self, route: str = "", body: object = None) -> Any:
        """A request to nbos about this kernel."""
        return self.server.ask("GET" if body is None else "POST", f"cluster/kernels/{self.id}{route}", body)

    def run(self, code: str) -> Reply:
        return self.wait(self.send(code))

    def send(self, code: str) -> str:
        header = {"msg_id": str(uuid.uuid4()), "msg_type": "execute_request", "session": self.id, "version": "5.3"}
        request = {"header": header, "parent_header": {}, "metadata": {}, "channel": "shell", "content": {"code": code, "silent": False}}
        self._began = time.perf_counter()
        self._socket.send(json.dumps(request))
        return header["msg_id"]

    def wait(self, msg_id: str) -> Reply:
        """Return when the cell has replied and the kernel is idle."""
        return self._replies([msg_id], self._began)[0]

    def run_all(self, cells: list[str]) -> list[Reply]:
        """Send all cells at once. A cell's time begins when the cell before it has ended."""
        began = time.perf_counter()
        return self._replies([self.send(code) for code in cells], began)

    def _replies(self, msg_ids: list[str], began: float) -> list[Reply]:
        awaited, replies = dict.fromkeys(msg_ids, 2), {msg_id: Reply(0, 0, "") for msg_id in msg_ids}
        while any(awaited.values()):
            # jupyter_server leaves Nagle's algorithm on, so it would otherwise wait 40 ms for a delayed acknowledgement.
            self._socket.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
            message = json.loads(self._socket.recv())
            content, msg_id = message["content"], message["parent_header"].get("msg_id")
            if not awaited.get(msg_id):
                continue
            if content.get("status", "ok") != "ok":
                raise SystemExit(f"a cell has failed: {content}")
            reply, text = replies[msg_id], content.get("text", "")
            reply.stdout += text if content.get("name") == "stdout" else ""
            shown = text if "nbos: " in text else content.get("data", {}).get("text/plain", "")
            # The line of progress goes away at the cell's end.
            reply.shown += "" if shown.startswith("nbos: saving the session") else shown
            reply.held += message["metadata"].get("nbos", {}).get("held_us", 0) / 1e6
            awaited[msg_id] -= "status" in content or content.get("execution_state") == "idle"
            if not awaited[msg_id]:
                now = time.perf_counter()
                reply.seconds, reply.at, began = now - began, time.time(), now
        return list(replies.values())

    def parts(self) -> list[list[psutil.Process]]:
        """The Python process that runs the cells, those of the standbys, and all other processes of the server."""
        own = int(self.run("print(__import__('os').getpid())").stdout)
        replicas = self.ask()["replicas"] if self.server.hosts() else []
        standbys = {replica["pid"] for replica in replicas} - {own}
        every = self.server.processes()
        rest = [it for it in every if it.pid != own and it.pid not in standbys]
        return [[psutil.Process(own)], [it for it in every if it.pid in standbys], rest]

    def delete(self) -> None:
        self._socket.close()
        self.server.ask("DELETE", f"kernels/{self.id}")


def cluster(
    nbos: Path,
    python: Path | None,
    folder: Path,
    settings: str = "",
    lab: bool = False,
    *,
    hosts: tuple[str, ...] = HOSTS,
    node: str = NODE,
) -> Server:
    """A node for each host. `settings` are added to their cluster.toml. Without `python`, kernels have the private environment."""
    ports = free_ports(2 * len(hosts))
    nodes = [node.format(name=name, gateway=ports[2 * at], mesh=ports[2 * at + 1]) for at, name in enumerate(hosts)]
    folder.mkdir()
    # The client answers a ping only while it waits for a cell.
    gateway = f"[gateway]\nlab = {json.dumps(lab)}\npong_timeout_seconds = 3600\n"
    (folder / "cluster.toml").write_text("".join(nodes) + gateway + settings)
    own = ["--python", str(python)] if python else []
    return Server([str(nbos), "up", "--state-dir", "state", *own], ports[0], folder, {"NBOS_TOKEN": TOKEN})


def with_gpus(nbos: Path, python: Path, folder: Path) -> tuple[Server, Server]:
    """jupyter_server, and the one node that `nbos up` starts on a GPU machine. Each has a stand-in GPU of its own."""
    variables = stand_in(python, folder / "machine", 2)
    own = cluster(nbos, python, folder / "nbos", "[cluster]\nreplicas = 1\n", hosts=HOSTS[:1], node=NODE + "gpus = {{ nvml = true }}\n")
    servers = jupyter(python, folder / "plain"), own
    for gpu, server in enumerate(servers):
        server.variables |= variables | {"CUDA_VISIBLE_DEVICES": str(gpu)}
    return servers


def stand_in(python: Path, machine: Path, gpus: int) -> dict[str, str]:
    """Build a machine with stand-in GPUs. Returns the variables with which this Python's torch computes on them."""
    drivers = Path(__file__).resolve().parents[2] / "drivers"
    subprocess.run([drivers / "make", machine, str(gpus)], check=True)
    subprocess.run([drivers / "torch", machine, python], check=True)
    libraries = {"LD_LIBRARY_PATH": str(machine), "LD_PRELOAD": str(machine / "libruntime.so")}
    return libraries | {"OMP_NUM_THREADS": "1", "USE_HUB_KERNELS": "NO", "HF_HUB_OFFLINE": "1"}


def jupyter(python: Path, folder: Path) -> Server:
    spec = folder / "kernels/python3/kernel.json"
    spec.parent.mkdir(parents=True)
    argv = [str(python), "-m", "ipykernel_launcher", "-f", "{connection_file}"]
    spec.write_text(json.dumps({"argv": argv, "language": "python", "display_name": "Python"}))
    (port,) = free_ports(1)
    options = ["--no-browser", "--allow-root", f"--port={port}", "--ip=127.0.0.1", "--ServerApp.tornado_settings={'ws_ping_interval': 0}"]
    places = dict.fromkeys(("JUPYTER_PATH", "JUPYTER_DATA_DIR", "JUPYTER_CONFIG_DIR", "JUPYTER_RUNTIME_DIR", "IPYTHONDIR"), str(folder))
    return Server([sys.executable, "-m", "jupyter_server", *options], port, folder, {"JUPYTER_TOKEN": TOKEN, **places})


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
