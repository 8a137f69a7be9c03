"""A cluster of three nodes on this machine, and its kernels as a client sees them."""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import time
import uuid
from contextlib import ExitStack, suppress
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import websocket

# Seconds. The first start on a machine makes a Python environment.
PATIENCE = 300
HOSTS = ("h1", "h2", "h3")
NODE = """[[node]]
name = "{name}"
roles = ["control", "host", "gateway"]
mesh = "127.0.0.1:{mesh}"
gateway = "127.0.0.1:{gateway}"
"""


def free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


class Cluster:
    """`settings` are added to its cluster.toml."""

    def __init__(self, nbos: Path, folder: Path, settings: str = "") -> None:
        self.nbos, self.folder, self.token = nbos, folder, uuid.uuid4().hex
        ports = free_ports(2 * len(HOSTS))
        self.address = f"127.0.0.1:{ports[-1]}"
        nodes = [NODE.format(name=name, mesh=ports.pop(0), gateway=ports.pop()) for name in HOSTS]
        folder.mkdir()
        (folder / "cluster.toml").write_text("".join(nodes) + f'[python]\npackages = ["numpy"]\n[gateway]\nlab = false\n{settings}')

    def __enter__(self) -> Cluster:
        log = self.folder / "up.log"
        with log.open("w") as file:
            command, env = [self.nbos, "up", "--state-dir", "state"], {**os.environ, "NBOS_TOKEN": self.token}
            self.up = subprocess.Popen([*map(str, command)], cwd=self.folder, env=env, stdout=file, stderr=subprocess.STDOUT)
        end = time.monotonic() + PATIENCE
        while not any(line.startswith("ready ") for line in log.read_text().splitlines()):
            if self.up.poll() is not None or time.monotonic() > end:
                self.__exit__()
                raise SystemExit(f"the cluster did not start:\n{log.read_text()}")
            time.sleep(0.05)
        return self

    def __exit__(self, *_: object) -> None:
        self.up.terminate()
        self.up.wait(PATIENCE)

    def kill_and_start(self) -> None:
        """`kill -9` of `nbos up` and all nodes. Their guards end the Python processes."""
        nodes = json.loads((self.folder / "state/connection.json").read_text())["nodes"]
        for pid in (self.up.pid, *(node["pid"] for node in nodes)):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self.up.wait(PATIENCE)
        time.sleep(1)
        self.__enter__()

    def ask(self, method: str, path: str, body: object = None) -> Any:
        connection = HTTPConnection(self.address, timeout=PATIENCE)
        try:
            connection.request(method, path, None if body is None else json.dumps(body), {"Authorization": f"token {self.token}"})
            answer = connection.getresponse()
            text = answer.read()
        finally:
            connection.close()
        if answer.status >= 400:
            raise SystemExit(f"{method} {path}: {answer.status} {text.decode()}")
        return json.loads(text or "null")

    def kernel(self) -> Kernel:
        return Kernel(self, self.ask("POST", "/api/kernels", {})["id"])

    def chunk_bytes(self) -> list[int]:
        """The bytes that each host's store of chunks takes on the disk."""
        stores = (self.folder / "state/nodes" / host / "objects" for host in HOSTS)
        return [sum(map(_on_disk, store.rglob("*"))) for store in stores]


def _on_disk(path: Path) -> int:
    try:
        return path.stat().st_blocks * 512
    except FileNotFoundError:  # a collection has just removed it
        return 0


class Kernel:
    def __init__(self, cluster: Cluster, kernel_id: str) -> None:
        self.cluster, self.id = cluster, kernel_id
        url = f"ws://{cluster.address}/api/kernels/{kernel_id}/channels"
        self.socket = websocket.create_connection(
            url, PATIENCE, header=[f"Authorization: token {cluster.token}"], skip_utf8_validation=True
        )

    def ask(self, route: str = "", body: object = None) -> Any:
        return self.cluster.ask("GET" if body is None else "POST", f"/api/cluster/kernels/{self.id}{route}", body)

    def send(self, code: str) -> str:
        msg_id = uuid.uuid4().hex
        header = {"msg_id": msg_id, "msg_type": "execute_request", "session": "bench", "username": "bench", "version": "5.3"}
        content = {"code": code, "silent": False}
        self.socket.send(json.dumps({"channel": "shell", "header": header, "parent_header": {}, "metadata": {}, "content": content}))
        return msg_id

    def wait(self, msg_id: str) -> str:
        """Returns after the cell's reply and its `idle`, with what it has printed."""
        printed, awaited = "", {"execute_reply", "idle"}
        while awaited:
            message = json.loads(self.socket.recv())
            kind, content = message["header"]["msg_type"], message["content"]
            if message["parent_header"].get("msg_id") != msg_id:
                continue
            if kind == "execute_reply" and content["status"] != "ok":
                raise SystemExit(f"a cell failed: {content}")
            printed += content["text"] if kind == "stream" and content["name"] == "stdout" else ""
            awaited -= {kind, content.get("execution_state")}
        return printed

    def run(self, code: str) -> str:
        return self.wait(self.send(code))

    def settle(self) -> None:
        """Waits until the standbys have loaded all cells, so that their work is not part of the next figure."""
        end = time.monotonic() + PATIENCE
        while any(replica["applied"] != record["cells"] for record in [self.ask()] for replica in record["replicas"]):
            if time.monotonic() > end:
                raise SystemExit(f"the standbys stay behind: {self.ask()}")
            time.sleep(0.05)

    def delete(self) -> None:
        self.socket.close()
        self.cluster.ask("DELETE", f"/api/kernels/{self.id}")
