"""The two sides of the comparison: a plain kernel, and a session of nbos that moves after every cell."""

from __future__ import annotations

import functools
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import replica
from jupyter_client.blocking import BlockingKernelClient
from moving import Moving

# Addresses and process ids differ between any two kernels.
_OF_PROCESS = re.compile(r"0x[0-9a-fA-F]{8,12}\b|ipykernel_\d+")


class Shown(NamedTuple):
    text: str
    error: str


class Zygotes:
    """Both sides fork their kernels from processes that have imported these modules."""

    def __init__(self, modules: list[str]) -> None:
        self._modules = modules
        if modules:
            replica.ZYGOTE[:] = [str(Path(__file__).with_name("nbos_zygote.py")), *modules]
        command = [sys.executable, str(Path(__file__).with_name("plain_zygote.py")), *modules]
        self._plain = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    @functools.cached_property
    def other(self) -> Zygotes:
        """Forks of one zygote share their addresses and the numbers that imports have drawn, which would look like a repeatable result."""
        return Zygotes(self._modules)

    def fork_plain(self, folder: str) -> int:
        assert self._plain.stdout is not None
        print(folder, file=self._plain.stdin, flush=True)
        return int(self._plain.stdout.readline())


class Plain:
    def __init__(self, zygotes: Zygotes) -> None:
        self._folder = tempfile.mkdtemp()
        os.mkdir(f"{self._folder}/work")
        self._client = BlockingKernelClient(transport="ipc", ip=f"{self._folder}/k", connection_file=f"{self._folder}/connection.json")
        self._client.write_connection_file()
        self._pid = zygotes.fork_plain(self._folder)
        self._client.start_channels(hb=False)
        self._client.wait_for_ready(timeout=replica.DEADLINE)

    def show(self, code: str, seconds: float) -> Shown:
        """Raises TimeoutError if the cell takes longer, or ends its process."""
        reply = self._client.execute(code, allow_stdin=False, stop_on_error=False, reply=True, timeout=seconds)
        return _shown(replica.outcome(self._client, reply, replica.DEADLINE), f"{self._folder}/work")

    def close(self) -> None:
        self._client.stop_channels()
        with suppress(ProcessLookupError):
            os.killpg(self._pid, signal.SIGKILL)
        shutil.rmtree(self._folder, ignore_errors=True)


class Restless:
    def __init__(self, seconds: float) -> None:
        self._session = Moving({"NBOS_CHECK": "on"})
        for child in (self._session.here, self._session.there):
            child.deadline = seconds
            child.side.settimeout(seconds)
        # The caller empties these three: pins and notices, the names for which cells ran at home, and the groups that did not load.
        self.told: list[str] = []
        self.at_home: list[str] = []
        self.unloaded: list[str] = []

    def show(self, code: str) -> Shown:
        """Runs a cell where the replicas would, and then moves the session."""
        session = self._session
        touched = session.touches(code) if session.pinned() else []
        homes = {session.manifest.pinned[name]["home"] for name in touched}
        self.at_home += touched
        if session.there.host in homes and session.here.host not in homes:
            self._move()
        result = session.here.execute(code, stop_on_error=False)
        session.manifest.take(result, session.here.host)
        self._move()
        self.told += [line for line in result.stderr.splitlines() if "NB0" in line]
        self.told += [f"{it['type']}: {it['why']}" for it in session.manifest.pinned.values() if it.get("kind") != "autograd"]
        return _shown(result, session.directory)

    def _move(self) -> None:
        self.unloaded += map(str, self._session.hand_over())

    def run(self, code: str) -> None:
        """Runs a cell without a move."""
        self._session.run(code)

    def pinned(self) -> list[str]:
        return list(self._session.pinned())

    def close(self) -> None:
        self._session.end()


def _shown(result: replica.Result, directory: str) -> Shown:
    error = "" if result.status == "ok" else f"{result.ename}: {result.evalue}"
    return Shown(*(_OF_PROCESS.sub("…", it.replace(directory, ".")) for it in (result.text, error)))
