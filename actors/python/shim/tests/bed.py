"""Kernels on a host whose GPUs are the stand-ins of ``integration/drivers``, with which real torch computes on ``cuda``."""

from __future__ import annotations

import json
import re
import struct
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from replica import Child, Manifest, Result
from stock import StockKernel

from nbos_kernel.wire import frames

ROOT = Path(__file__).parents[4]
# Seconds: a cell may import large libraries on a busy machine.
DEADLINE = 300.0
# This notebook needs torch and pandas only; the others need the large libraries.
SHORT = "docs/examples/train.ipynb"
LARGE = ["docs/examples/finetune.ipynb", *(f"integration/gpu/notebooks/{name}.ipynb" for name in ("tutorial", "lora", "lightning"))]


class Machine:
    def __init__(self, folder: Path, gpus: int, real: str | None = None) -> None:
        """With the uuid of a `real` GPU it is this machine, which keeps no record of work."""
        self.folder = folder
        if real is None:
            subprocess.run([ROOT / "integration/drivers/make", folder, str(gpus)], check=True)
            subprocess.run([ROOT / "integration/drivers/torch", folder, sys.executable], check=True)
        self.gpus = [{"index": n, "uuid": real or (folder / f"gpus/{n}/uuid").read_text().strip()} for n in range(gpus)]
        self.env = {} if real else {"LD_LIBRARY_PATH": str(folder), "LD_PRELOAD": str(folder / "libruntime.so"), "USE_HUB_KERNELS": "NO"}
        self._expected: dict[str, list[str]] = {}

    def expected(self, path: str, cwd: Path) -> list[str]:
        """The losses and devices that a notebook prints in a plain kernel."""
        if path not in self._expected:
            self._expected[path] = printed(self.plainly([it["code"] for it in cells_of(path)], cwd))
        return self._expected[path]

    def work(self) -> list[tuple[int, int, int]]:
        """All work so far: process, GPU, and the time in microseconds."""
        files = [(gpu["index"], self.folder / f"gpus/{gpu['index']}/work") for gpu in self.gpus]
        lines = [(index, line.split()) for index, file in files if file.exists() for line in file.read_text().splitlines()]
        return [(int(pid), index, int(when)) for index, (pid, when) in lines]

    def moved(self) -> tuple[int, int]:
        """The bytes that all processes, also ended ones, have copied to devices and to the host."""
        counts = [struct.unpack("QQ", file.read_bytes() or bytes(16)) for file in self.folder.glob("processes/*/moved")]
        return sum(up for up, _ in counts), sum(down for _, down in counts)

    @contextmanager
    def copying_at(self, bytes_a_second: int) -> Iterator[None]:
        """Delays the copies between host and device by their size."""
        (self.folder / "copy_rate").write_text(str(bytes_a_second))
        try:
            yield
        finally:
            (self.folder / "copy_rate").unlink()

    def has_started(self, child: Child) -> bool:
        """Whether CUDA runs in a process."""
        return any(self.folder.glob(f"processes/{child.pid}-*"))

    def memory_of(self, child: Child) -> dict[int, int]:
        """The bytes that a process has on each GPU."""
        return {int(file.name): int(file.read_text()) for file in self.folder.glob(f"processes/{child.pid}-*/[0-9]")}

    def plainly(self, cells: list[str], cwd: Path, gpus: int = 1) -> list[Result]:
        """What cells give in a plain kernel that has GPUs to itself."""
        kernel = StockKernel(str(cwd), DEADLINE, {**self.env, "CUDA_VISIBLE_DEVICES": ",".join(it["uuid"] for it in self.gpus[:gpus])})
        try:
            return [kernel.execute(cell) for cell in cells]
        finally:
            kernel.end()


class Ended(NamedTuple):
    code: int
    stderr: str
    log: str


class Notebook:
    """A session as its replicas run it: each cell that the process cannot clear has a lease, and all processes follow the log."""

    def __init__(self, machine: Machine, cwd: Path) -> None:
        self.machine, self.cwd = machine, cwd
        self.manifest = Manifest()
        self.children: list[Child] = []
        # Each lease: process, GPU, beginning and end in microseconds.
        self.leases: list[tuple[int, int, int, int]] = []
        self.here = self.start()
        # The GPUs that the next lease has.
        self.gpus = machine.gpus[:1]

    def start(self) -> Child:
        """A new process, built from the log."""
        env = {**self.machine.env, "CUDA_VISIBLE_DEVICES": ""}
        child = Child(f"h{len(self.children) + 1}", cwd=str(self.cwd), fork=False, deadline=DEADLINE, more_env=env).ready()
        self.children.append(child)
        if self.manifest.groups:
            assert self.manifest.restore(child) == []
            self.manifest._followed[child.host] = len(self.manifest._frames)
        return child

    def move(self, to: Child | None = None) -> Child:
        """Hands the session over to a standby, or to a new process. Gives the process that had it."""
        self.manifest.barrier(self.here)
        self.here.send({"t": "standby", "again": []})
        before, self.here = self.here, to or self.start()
        assert self.manifest.follow(self.here) == []
        return before

    def why(self, code: str) -> str | None:
        """Why the process wants a lease for a cell."""
        self.here.send({"t": "touches", "id": 1, "code": code, "of": []})
        return self.here.frame()[0]["gpu"]["why"]

    def run(self, code: str, lease: bool | None = None) -> Result:
        here, start = self.here, time.time_ns() // 1000
        here.for_work = [] if lease is False else self.gpus
        if self.why(code) is not None if lease is None else lease:
            result = here.lend(code, self.gpus)
            self.leases += [(here.pid, gpu["index"], start, here.released[-1]["at"]) for gpu in self.gpus]
        else:
            result = here.execute(code)
        self.manifest.take(result, here.host)
        return result

    def show(self, code: str, lease: bool | None = None) -> str:
        """The output of a cell that succeeds, and of which nbos has nothing to say."""
        result = self.run(code, lease)
        assert result.status == "ok", (result.ename, result.evalue, *result.reply["traceback"])
        assert "NB0" not in result.stderr, result.stderr
        return result.text.strip()

    def give_way(self) -> int:
        """Another session gets the GPUs, once no work holds them. Gives the bytes that stay there beside the contexts."""
        while self.here.holds_for_work():
            self.here.frame("gpu_rest")
        self.here.vacate([it["index"] for it in self.gpus])
        return sum(size - (500 << 20) for size in self.machine.memory_of(self.here).values())

    def lose(self, code: str) -> Ended:
        """Runs a cell with a lease whose process ends without a change, and goes on in a new process."""
        here, start = self.here, time.time_ns() // 1000
        here.client.shell_channel.send(
            here.client.session.msg("execute_request", {"code": code, "silent": False}, metadata={"nbos": {"devices": self.gpus}})
        )
        while (frame := frames.read_frame(here.side)) is not None:
            assert frame[0]["t"] != "delta" or frame[0]["kind"] == "scrub", "the cell has a change"
        self.leases += [(here.pid, gpu["index"], start, time.time_ns() // 1000) for gpu in self.gpus]
        stderr = ""
        while here.client.iopub_channel.msg_ready():
            stderr += here.client.get_iopub_msg(timeout=DEADLINE)["content"].get("text", "")
        self.here = self.start()
        return Ended(here.process.wait(DEADLINE), stderr, here.log())

    def trespasses(self) -> list[tuple[int, int, int]]:
        """Work of the session's processes that no lease covers."""
        own = {child.pid for child in self.children}
        work = [it for it in self.machine.work() if it[0] in own]
        leases = [*self.leases, *((child.pid, *it) for child in self.children for it in child.work_leases)]
        return [it for it in work if not any(lease[:2] == it[:2] and lease[2] <= it[2] <= lease[3] for lease in leases)]

    def end(self) -> None:
        for child in self.children:
            child.end()


def cells_of(notebook: str) -> list[dict[str, Any]]:
    """The code cells of a notebook in the repository: their `code`, and whether they are to run `without` a lease."""
    cells = json.loads((ROOT / notebook).read_text())["cells"]
    return [
        {"code": "".join(it["source"]), "without": "no-gpu" in it["metadata"].get("tags", ())} for it in cells if it["cell_type"] == "code"
    ]


@pytest.fixture(scope="session")
def machine(tmp_path_factory: pytest.TempPathFactory) -> Machine:
    return Machine(tmp_path_factory.mktemp("machine"), 2)


@pytest.fixture
def notebook(machine: Machine, tmp_path: Path) -> Iterator[Notebook]:
    """A session. None of its processes may work on a GPU without a lease."""
    made = Notebook(machine, tmp_path)
    try:
        yield made
        assert made.trespasses() == [], (made.trespasses()[:9], made.leases[-9:])
    finally:
        made.end()


def printed(results: list[Result]) -> list[str]:
    """The lines in which the example notebooks tell their losses and devices."""
    for result in results:
        assert result.status == "ok", "\n".join(result.reply["traceback"])
    return [line for it in results for line in re.findall(r"(?:losses|device of [\w ]+): .*", it.text)]


def run_example(notebook: Notebook, path: str, *, moves: bool) -> list[str]:
    """The losses and devices that a notebook prints. It runs on `cuda`, takes leases for no cell with the tag `no-gpu`, and hears nothing
    from nbos. With `moves` it is handed over after each cell."""
    cells, results = cells_of(path), []
    standby = notebook.start() if moves else None
    for cell in cells:
        why = notebook.why(cell["code"])
        assert (why is None) == cell["without"], (why, cell["code"])
        results.append(notebook.run(cell["code"]))
        assert "NB0" not in results[-1].stderr and all(it["left"] == [] for it in notebook.here.released), (
            results[-1].stderr,
            cell["code"],
        )
        if standby is not None:
            standby = notebook.move(standby)
            notebook.gpus = [notebook.machine.gpus[notebook.children.index(notebook.here) % len(notebook.machine.gpus)]]
    lines = printed(results)
    assert any(it.startswith("losses") for it in lines) and all(": cuda" in it for it in lines if it.startswith("device"))
    assert all([] not in child.cuda for child in notebook.children)
    return lines


def check_example(notebook: Notebook, path: str, *, moves: bool) -> None:
    assert run_example(notebook, path, moves=moves) == notebook.machine.expected(path, notebook.cwd)
    assert {pid for pid, _, _ in notebook.machine.work()} >= {child.pid for child in notebook.children}
