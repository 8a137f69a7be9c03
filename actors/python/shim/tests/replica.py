"""A replica's end of the side channel, for tests: starts real kernel processes and keeps a manifest."""

from __future__ import annotations

import compileall
import json
import os
import re
import select
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import uuid
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, ClassVar
from urllib.parse import quote, unquote_to_bytes

import built_scanner  # noqa: F401 - before the shim loads it
import zmq
from blake3 import blake3
from jupyter_client.blocking import BlockingKernelClient

from nbos_kernel.packages.parcel import PART_PREFIX
from nbos_kernel.wire import frames
from nbos_kernel.wire.chunks import CHUNK
from nbos_kernel.wire.delta import INLINE_DELTA, INLINE_GROUP

PACKAGE = Path(__file__).resolve().parents[1]
# The node compiles the shim too. With PYTHONDONTWRITEBYTECODE, each process would spend a second on that.
compileall.compile_dir(PACKAGE / "nbos_kernel", quiet=2)
DEADLINE = 30.0
# Python starts the zygote with these arguments. The survey changes them to import a library first.
ZYGOTE = ["-m", "nbos_kernel.zygote"]
# The number of an apply that answers a request for a package's files.
FOR_NEED = 1 << 20
# A module with rules for objects, where a pickle names what it calls.
BY_FILE = re.compile(rb"\x8c.(nbos_kernel\.(?:objects|settings|kinds|extras|gpu)\.\w+)\x94\x8c", re.DOTALL)


class Store:
    """The chunks of all replicas; in tests there is one store."""

    chunks: ClassVar[dict[str, bytes]] = {}
    # Groups that a process gets when it asks for them, with their bytes.
    packed: ClassVar[dict[str, tuple[dict[str, Any], bytes]]] = {}

    @classmethod
    def put(cls, header: dict[str, Any], body: bytes) -> None:
        assert len(body) == header["size"] <= CHUNK and blake3(body).hexdigest() == header["id"]
        cls.chunks[header["id"]] = body

    @classmethod
    def content(cls, group: dict[str, Any]) -> bytes:
        """All the bytes of a group's buffers."""
        parts = []
        for buffer in group["buffers"]:
            chunks = [cls.chunks[name] for name in buffer["chunks"]]
            assert all(len(chunk) == CHUNK for chunk in chunks[:-1]) and sum(map(len, chunks)) == buffer["size"]
            parts += chunks
        return b"".join(parts)


Deltas = list[tuple[dict[str, Any], bytes]]


class Manifest:
    """The merge rule of the side channel, as small as it can be said.

    A delta's group replaces every group that has its key or shares a name with it; a deleted name or
    key removes the groups that have it. A fresh process gets the whole, ordered by rank and last change.
    """

    def __init__(self) -> None:
        self.groups: dict[str, tuple[int, dict[str, Any], bytes]] = {}
        self.pinned: dict[str, dict[str, Any]] = {}
        self.execution_count = 1
        self._changes = self._cells = 0
        self._frames: list[tuple[str, dict[str, Any], bytes]] = []
        self._followed: dict[str, int] = {}

    def take(self, result: Result, host: str) -> None:
        """Commit what a cell changed."""
        self._cells += 1
        self._take(result.deltas, host)

    def barrier(self, child: Child) -> Deltas:
        """A full pass and its answer, as before a planned move."""
        deltas = child.scrub()
        self._take(deltas, child.host)
        return deltas

    def _take(self, deltas: Deltas, host: str) -> None:
        for header, body in deltas:
            self._frames.append((host, *self.merge(header, body, host, self._cells)))

    def follow(self, child: Child) -> list[dict[str, Any]]:
        """Send a standby what was committed since it was last sent something; returns what failed there."""
        failed = []
        for host, frame, body in self._frames[self._followed.get(child.host, 0):]:
            if host != child.host:
                failed += child.apply(frame, body)
        self._followed[child.host] = len(self._frames)
        return failed

    def restore(self, child: Child) -> list[dict[str, Any]]:
        """Build a fresh process from the whole manifest."""
        self._followed[child.host] = len(self._frames)
        return child.apply(*self.rebuild())

    def merge(self, header: dict[str, Any], inline: bytes, host: str, cell: int) -> tuple[dict[str, Any], bytes]:
        """Merge a delta; returns the apply frame that a standby gets for it."""
        for item in header["deleted"]:
            self._remove({item}, {item})
        at, body = 0, []
        assert len(inline) <= INLINE_DELTA
        for group in header["groups"]:
            assert group["size"] <= INLINE_GROUP
            self._remove({group["key"]}, set(group["names"]))
            self._changes += 1
            body.append(inline[at:at + group["size"]] + Store.content(group))
            self.groups[group["key"]] = (self._changes, group, body[-1])
            at += group["size"]
            if group["key"].startswith(PART_PREFIX):
                Store.packed[group["key"]] = group, body.pop()
        assert at == len(inline)
        pinned = {}
        for entry in header["pinned"]:
            if entry["home"] is None:
                known = self.pinned.get(entry["name"])
                same = known is not None and known["home"] == host and known["type"] == entry["type"]
                entry = {**entry, "home": host, "cell": known["cell"] if same and known else cell}
            pinned[entry["name"]] = entry
        self.pinned = pinned
        self.execution_count = header["execution_count"]
        return self._apply(header["groups"], header["deleted"]), b"".join(body)

    def _remove(self, keys: set[str], names: set[str]) -> None:
        self.groups = {
            key: it for key, it in self.groups.items() if key not in keys and names.isdisjoint(it[1]["names"])
        }

    def rebuild(self) -> tuple[dict[str, Any], bytes]:
        sent = [it for key, it in self.groups.items() if not key.startswith(PART_PREFIX)]
        ordered = sorted(sent, key=lambda it: (it[1]["rank"], it[0]))
        return self._apply([group for _, group, _ in ordered], []), b"".join(body for _, _, body in ordered)

    def _apply(self, groups: list[dict[str, Any]], deleted: list[str]) -> dict[str, Any]:
        groups = [group for group in groups if not group["key"].startswith(PART_PREFIX)]
        return {"t": "apply", "need": None, "groups": groups, "deferred": [], "failed": [], "deleted": deleted,
                "pinned": list(self.pinned.values()), "execution_count": self.execution_count}


@dataclass
class Result:
    status: str
    ename: str | None
    evalue: str
    text: str  # stdout, results and errors
    stderr: str
    reply: dict[str, Any]
    delta: dict[str, Any] = field(default_factory=dict)
    body: bytes = b""
    deltas: Deltas = field(default_factory=list)  # what was found before, and the cell's own
    chunks: list[str] = field(default_factory=list)  # sent with them
    reply_to: str = ""


def outcome(client: BlockingKernelClient, reply: dict[str, Any], deadline: float, shown: Sequence[dict[str, Any]] = ()) -> Result:
    """What a cell showed and answered; `reply` is its execute_reply, `shown` what was read from iopub before it."""
    text, stderr = [], []
    before = iter(shown)
    while True:
        message = next(before, None) or client.get_iopub_msg(timeout=deadline)
        if message["parent_header"].get("msg_id") != reply["parent_header"]["msg_id"]:
            continue
        content, kind = message["content"], message["msg_type"]
        if kind == "status" and content["execution_state"] == "idle":
            break
        if kind == "stream":
            (text if content["name"] == "stdout" else stderr).append(content["text"])
        elif kind in ("execute_result", "display_data"):
            text.append(content["data"].get("text/plain", ""))
    content = reply["content"]
    return Result(content["status"], content.get("ename"), content.get("evalue", ""), "".join(text), "".join(stderr), content)


class Child:
    """One kernel process."""

    def __init__(self, host: str = "h1", transport: str = "ipc", cwd: str | None = None, fork: bool = True,
                 deadline: float = DEADLINE, arguments: Sequence[str] = (), more_env: dict[str, str] | None = None,
                 python: str = sys.executable) -> None:
        self.host = host
        self.deadline = deadline
        self.dir = tempfile.mkdtemp(prefix="nbk")
        listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        side = os.path.join(self.dir, "side")
        listener.bind(side)
        listener.listen(1)
        connection = {"transport": transport, "key": uuid.uuid4().hex, "signature_scheme": "hmac-sha256",
                      "ip": os.path.join(self.dir, "k") if transport == "ipc" else "127.0.0.1", "kernel_name": "python3"}
        names = ("shell", "iopub", "stdin", "control", "hb")
        ports = range(1, 6) if transport == "ipc" else [_free_port() for _ in names]
        connection |= {f"{name}_port": port for name, port in zip(names, ports)}
        self.connection_file = os.path.join(self.dir, "c.json")
        Path(self.connection_file).write_text(json.dumps(connection))
        self.log_path = os.path.join(self.dir, "log")
        self.cwd = cwd or self.dir
        argv = ["-f", self.connection_file, "--side", side, *arguments, *os.environ.get("NBOS_TEST_ARGUMENTS", "").split()]
        env = {"IPYTHONDIR": os.path.join(self.dir, "ip"), "NBOS_CHECK": os.environ.get("NBOS_CHECK", "off"), **(more_env or {})}
        self.process, self.reaped = None, False
        if fork and python == sys.executable and "NBOS_WITHOUT_KINDS" not in env:  # the zygote has read that variable already
            self.pid = _Forks.start({"argv": argv, "env": env, "cwd": self.cwd, "log": self.log_path})
        else:
            self.process = subprocess.Popen(
                [python, "-m", "nbos_kernel", *argv], env={**environment(), **env}, cwd=self.cwd,
                stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=open(self.log_path, "wb"), start_new_session=True)
            self.pid = self.process.pid
        listener.settimeout(self.deadline)
        self.side, _ = listener.accept()
        self.side.settimeout(self.deadline)
        listener.close()
        self.client: Any = None
        self.shown: list[dict[str, Any]] = []
        self.chunks: list[str] = []
        self.found: Deltas = []
        self.released: list[dict[str, Any]] = []
        # The GPUs that work beside cells gets at once; with None it waits for `grant`.
        self.for_work: list[dict[str, Any]] | None = []
        self.work: list[dict[str, Any]] = []
        # Each lease of such work: GPU, beginning and end in microseconds.
        self.work_leases: list[list[float]] = []
        self.vacated: list[list[int]] = []
        self.asked: list[str] = []
        self.cuda: list[list[str]] = []
        # Files that the process has told of.
        self.files: list[str] = []
        self.written: list[dict[str, Any]] = []
        # Each save point, with all deltas up to it; and what becomes of the next ones: "saved", "late", "yields", or why they fail.
        self.saves: list[tuple[dict[str, Any], Deltas]] = []
        self.fates: list[str] = []
        # What the cluster has of its project: folders, and packages by name.
        self.folders: list[str] = []
        self.shelf: dict[str, dict[str, Any]] = {}

    def ready(self) -> Child:
        if self.client is None:
            hello, _ = self.frame()
            assert hello["t"] == "hello" and hello["pid"] == self.pid
            self.client = BlockingKernelClient()
            self.client.load_connection_file(self.connection_file)
            self.client.start_channels()
            self.client.wait_for_ready(timeout=self.deadline)
        return self

    def vacate(self, indices: Any) -> None:
        """Have copies on these GPUs let go of, and wait for the answer."""
        self.send({"t": "vacate", "indices": indices})
        self.frame("vacated")

    def frame(self, wanted: str | None = None) -> tuple[dict[str, Any], bytes]:
        """The next frame that is the answer to something. Chunks go to the store, what was found between cells is kept."""
        while True:
            got = frames.read_frame(self.side)
            assert got is not None, f"the side channel was closed: {self.log()}"
            header, body = got[0], bytes(got[1])
            assert not BY_FILE.search(body), f"state names a function by its file, not as `nbos_kernel.stored` says: {BY_FILE.findall(body)}"
            if header["t"] == "chunk":
                Store.put(header, body)
                self.chunks.append(header["id"])
            elif header["t"] == "delta" and header.get("save") is not None:
                self._save(header, body)
            elif header["t"] == "delta" and [group["key"] for group in header["groups"]] == ["@written"]:
                self.written.append(json.loads(body))
            elif header["t"] == "delta" and header["kind"] == "scrub" and header["scrub"] is None:
                assert header["groups"] or header["deleted"]
                self.found.append((header, body))
            elif header["t"] == "released":
                self.released.append({**header, "at": time.time_ns() // 1000})
            elif header["t"] == "vacated":
                self.vacated.append(header["indices"])
            elif header["t"] == "gpu_work":
                self.work.append(header)
                if self.for_work is not None:
                    self.grant(self.for_work)
            elif header["t"] == "gpu_rest":
                self.work_leases = [[gpu, start, min(end, time.time_ns() // 1000)] for gpu, start, end in self.work_leases]
            elif header["t"] == "need" and header["keys"][0].startswith(PART_PREFIX):
                self._send_packed(header)
            elif header["t"] == "applied" and header["id"] == FOR_NEED:
                pass
            elif header["t"] == "files":
                self.files += [os.fsdecode(unquote_to_bytes(path)) for path in header["paths"]]
                self.send({"t": "filed", "need": header["id"], "news": [], "again": False})
            elif header["t"] == "ask":
                self._answer(header["id"], header["question"])
            elif header["t"] == "cuda":
                self.cuda.append(header["shown"])
            else:
                return header, body
            if header["t"] == wanted:
                return header, body

    def grant(self, devices: list[dict[str, Any]], why: str | None = None) -> None:
        """Answers the last request of work beside cells."""
        self.work_leases += [[it["index"], time.time_ns() // 1000, float("inf")] for it in devices]
        self.send({"t": "gpu_lent", "need": self.work[-1]["id"], "devices": devices, "why": why})

    def holds_for_work(self) -> bool:
        return any(end == float("inf") for _, _, end in self.work_leases)

    def _save(self, header: dict[str, Any], body: bytes) -> None:
        *groups, record = header["groups"]
        cut = len(body) - record["size"]
        fate = self.fates.pop(0) if self.fates else "saved"
        if fate in ("saved", "late", "yields"):
            self.found.append(({**header, "groups": groups}, body[:cut]))
            self.saves.append(({**json.loads(body[cut:]), "files": list(self.files)}, list(self.found)))
        why = None if fate in ("saved", "late", "yields") else fate
        self.send({"t": "answer", "need": header["save"], "why": why, "texts": [fate] if fate in ("late", "yields") else []})

    def _answer(self, need: int, question: dict[str, Any]) -> None:
        if question["for"] == "shelving":
            assert all(len(Store.chunks[name]) == size for name, size in question["chunks"])
            self.shelf[question["name"]] = max(self.shelf.get(question["name"], question), question, key=lambda it: it["when"])
        texts = {"folders": self.folders, "labels": [it["label"] for it in self.shelf.values()]}.get(question["for"], [])
        chunk = Store.chunks[question["name"]] if question["for"] == "chunk" else b""
        self.send({"t": "answer", "need": need, "why": None, "texts": [quote(text) for text in texts]}, chunk)

    def _send_packed(self, header: dict[str, Any]) -> None:
        (key,) = header["keys"]
        group, body = Store.packed.get(key, ({"key": key, "names": [], "why": "no host has it"}, b""))
        found = [group] if key in Store.packed else []
        self.asked.append(key)
        self.send({"t": "apply", "id": FOR_NEED, "need": header["id"], "groups": found, "deferred": [], "failed": [] if found else [group],
                   "deleted": [], "pinned": [], "execution_count": 1}, body)

    def scrub(self) -> Deltas:
        """Order a full pass; returns what was found, and the answer."""
        self.send({"t": "scrub", "id": 5})
        answer = self.frame()
        assert answer[0]["t"] == "delta" and answer[0]["kind"] == "scrub" and answer[0]["scrub"] == 5 and answer[0]["msg_id"] is None
        deltas, self.found = [*self.found, answer], []
        return deltas

    def send(self, header: dict[str, Any], body: bytes = b"") -> None:
        frames.write_frame(self.side, header, [body])

    def pending(self) -> bool:
        return bool(select.select([self.side], [], [], 0)[0])

    def log(self) -> str:
        return Path(self.log_path).read_text(errors="replace")

    def execute(self, code: str, interrupt_when: Any = None, **kwargs: Any) -> Result:
        client = self.client
        kwargs.setdefault("allow_stdin", False)
        msg_id = client.execute(code, **kwargs)
        if interrupt_when is not None:
            interrupt_when()
            self.interrupt()
        return self.result(msg_id)

    def interrupt(self) -> None:
        """As Jupyter's servers do: the whole process group of the kernel gets the signal."""
        os.killpg(self.pid, signal.SIGINT)

    def lend(self, code: str, devices: Sequence[dict[str, Any]], interrupt_when: Any = None) -> Result:
        """A cell with these GPUs."""
        content = {"code": code, "silent": False, "store_history": True, "user_expressions": {}, "allow_stdin": False, "stop_on_error": True}
        message = self.client.session.msg("execute_request", content, metadata={"nbos": {"devices": list(devices)}})
        self.client.shell_channel.send(message)
        if interrupt_when is not None:
            interrupt_when()
            self.interrupt()
        return self.result(message["header"]["msg_id"])

    def result(self, msg_id: str, delta: bool = True, own: tuple[dict[str, Any], bytes] | None = None) -> Result:
        """The result of a cell; `own` is its delta, if that was read already."""
        client = self.client
        reply, shown, self.shown = None, self.shown, []
        poller = zmq.Poller()
        poller.register(client.iopub_channel.socket, zmq.POLLIN)  # a kernel waits while its outputs are not read
        if delta and own is None:
            poller.register(self.side, zmq.POLLIN)
        poller.register(client.shell_channel.socket, zmq.POLLIN)
        while reply is None:
            ready = dict(poller.poll(self.deadline * 1000))
            assert ready, f"no reply to {msg_id}: {self.log()}"
            if self.side.fileno() in ready:
                own = self.frame()
                poller.unregister(self.side)
            if client.iopub_channel.socket in ready:
                shown.append(client.get_iopub_msg(timeout=self.deadline))
            if client.shell_channel.socket in ready:
                message = client.get_shell_msg(timeout=self.deadline)
                reply = message if message["parent_header"].get("msg_id") == msg_id else None
        if delta and own is None:
            assert self.pending(), "the delta comes before the reply"
            own = self.frame()
        result = outcome(client, reply, self.deadline, shown)
        # A request that waits behind this one may have been answered while its own reply was on the way.
        self.shown = [message for message in shown if message["parent_header"].get("msg_id") != msg_id]
        if own is not None:
            assert own[0]["t"] == "delta" and own[0]["kind"] == "cell" and own[0]["msg_id"] == msg_id
            result.delta, result.body, result.reply_to = *own, msg_id
            result.deltas, result.chunks = [*self.found, own], self.chunks
            self.found, self.chunks = [], []
        return result

    def apply(self, header: dict[str, Any], body: bytes) -> list[dict[str, Any]]:
        self.send({**header, "id": 7}, body)
        answer, _ = self.frame()
        assert answer["t"] == "applied" and answer["id"] == 7
        return answer["failed"]

    def close(self) -> None:
        if self.client is not None:
            self.client.stop_channels()
        self.side.close()
        try:
            os.killpg(self.pid, signal.SIGKILL)  # with the workers of its pools, which would wait for ever
        except ProcessLookupError:
            pass  # it ends by itself when the side channel closes
        if self.process is not None:
            self.process.wait()
        elif not self.reaped:
            _Forks.reap(self.pid)
            self.reaped = True

    def end(self) -> None:
        """Close, and leave no files."""
        self.close()
        shutil.rmtree(self.dir, ignore_errors=True)


class _Forks:
    """The zygote, started at first use and ended with the tests (its socket closes)."""

    control: socket.socket | None = None
    answers: Any = None
    lock = threading.Lock()

    @classmethod
    def start(cls, order: dict[str, Any]) -> int:
        with cls.lock:
            return int(cls._ask({"t": "fork", **order})["pid"])

    @classmethod
    def reap(cls, pid: int) -> None:
        """Of a process that was killed."""
        end = time.monotonic() + DEADLINE
        while True:
            with cls.lock:
                if cls._ask({"t": "reap", "pid": pid})["status"] is not None:
                    return
            assert time.monotonic() < end, f"{pid} does not end"
            time.sleep(0.005)

    @classmethod
    def _ask(cls, order: dict[str, Any]) -> dict[str, Any]:
        if cls.control is None:
            cls._open()
        assert cls.control is not None
        cls.control.sendall(json.dumps(order).encode() + b"\n")
        return json.loads(cls.answers.readline())

    @classmethod
    def _open(cls) -> None:
        with tempfile.TemporaryDirectory(prefix="nbz") as place, socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as listener:
            listener.bind(os.path.join(place, "zygote"))
            listener.listen(1)
            listener.settimeout(DEADLINE)
            subprocess.Popen(
                [sys.executable, *ZYGOTE, os.path.join(place, "zygote")], env=environment(), stdin=subprocess.DEVNULL)
            cls.control, _ = listener.accept()
        cls.control.settimeout(DEADLINE)
        cls.answers = cls.control.makefile("rb")
        assert json.loads(cls.answers.readline())["t"] == "ready"


def environment() -> dict[str, str]:
    """What test kernels see."""
    values = {**os.environ, "PYTHONPATH": str(PACKAGE), "PYTHONHASHSEED": os.environ.get("NBOS_TEST_HASHSEED", "0"),
                   "MPLCONFIGDIR": os.path.join(tempfile.gettempdir(), "nbk-mpl"), "OMP_NUM_THREADS": "1"}
    values.pop("PYTEST_CURRENT_TEST", None)
    return values


_RESERVED: list[socket.socket] = []


def _free_port() -> int:
    """A socket that is bound and does not listen keeps the system from giving its port to another program."""
    _RESERVED.append(reserved := socket.socket())
    reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reserved.bind(("127.0.0.1", 0))
    return reserved.getsockname()[1]
