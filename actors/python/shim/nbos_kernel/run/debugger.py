"""ipykernel's debugger, loaded when a client first debugs.

Importing ``ipykernel.debugger`` loads debugpy, which is half of a kernel's start. A module of the same
name stands in until the first debug request; clients are still told that the kernel can debug.

A front end does not notice that its session has moved. So the requests that set the debugger up travel with the session
(``settings.debugging``), and the next process repeats them before its first cell or debug request.
"""

from __future__ import annotations

import asyncio
import importlib
import importlib.util
import sys
import types
from contextlib import suppress
from copy import deepcopy
from pathlib import Path
from typing import Any

from ipykernel import compiler

from nbos_kernel.run import adapter
from nbos_kernel.settings.debugging import DEBUGGING, Requests

_NAME = "ipykernel.debugger"
# Requests whose effect lasts until the front end disconnects.
_LASTING = ("initialize", "attach", "setBreakpoints", "setExceptionBreakpoints", "setFunctionBreakpoints")
# Seconds in which debugpy starts on a busy host.
_RESUMES_WITHIN = 60.0


class Debugger:
    """Becomes the real debugger, with the same arguments, at its first request (on the control thread)."""

    def __init__(self, *args: Any) -> None:
        self._args = args
        self._real: Any = None
        self._started: asyncio.Event | None = None
        # What this process's debugger has been told.
        self._told: Requests = {}
        self._one_at_a_time = asyncio.Lock()
        # debugpy was started on the control thread, and has yet to hear of the thread that runs cells.
        self._lacks_main_thread = False

    async def process_request(self, message: Any) -> Any:
        await self._catch_up()
        async with self._one_at_a_time:
            command, arguments = message.get("command"), deepcopy(message.get("arguments") or {})
            reply = await self._start().process_request(message)
            if command == "disconnect":
                DEBUGGING.requests = self._told = {}
            elif command in _LASTING and reply.get("success"):
                DEBUGGING.requests = self._told = _with(self._told, command, arguments)
            return reply

    def before_cell(self, control: Any) -> None:
        """On the main thread: waits until the debugger is as the session has it. `control` is the thread that serves it."""
        if self._told != DEBUGGING.requests:
            try:
                asyncio.run_coroutine_threadsafe(self._catch_up(), control.io_loop.asyncio_loop).result(_RESUMES_WITHIN)
            except Exception as error:  # noqa: BLE001 - the cell runs without its breakpoints
                self._told = DEBUGGING.requests
                print(f"[NB0904] the debugger did not follow the session ({error!r}): switch it off and on", file=sys.stderr)
        if self._lacks_main_thread:
            self._lacks_main_thread = False
            sys.modules["debugpy"].debug_this_thread()

    async def _catch_up(self) -> None:
        async with self._one_at_a_time:
            wanted = DEBUGGING.requests
            if wanted == self._told:
                return
            real = self._start()
            # A front end that hears `initialized` or `terminated` sets its debugger up anew.
            publish, real.event_callback = real.event_callback, lambda _: None
            try:
                if not real.debugpy_initialized:
                    self._listen()
                for command, arguments in _steps(self._told, wanted):
                    await real.process_request({"type": "request", "seq": 1, "command": command, "arguments": deepcopy(arguments)})
            finally:
                real.event_callback, self._told = publish, wanted

    def _listen(self) -> None:
        """ipykernel starts debugpy with a cell, which would wait behind the cell that waits for the debugger."""
        Path(DEBUGGING.directory()).mkdir(mode=0o700, exist_ok=True)
        host, port = self._real.debugpy_client.get_host_port()
        importlib.import_module("debugpy").listen((host, int(port)))
        self._real.debugpy_initialized = self._lacks_main_thread = True

    async def handle_stopped_event(self) -> None:
        """Polled from the start of the kernel, on the control thread's loop."""
        if self._real is None:
            self._started = asyncio.Event()
            await self._started.wait()
        await self._real.handle_stopped_event()

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        return getattr(self._start(), name)

    def _start(self) -> Any:
        if self._real is None:
            if isinstance(sys.modules.get(_NAME), _StandIn):
                del sys.modules[_NAME]
            self._real = importlib.import_module(_NAME).Debugger(*self._args)
            adapter.install()
            if self._started is not None:
                self._started.set()
        return self._real


def around_stops(decorator: Any) -> None:
    """Decorates the wait of a thread that has stopped at a breakpoint, once the debugger runs."""
    debugger = getattr(sys.modules.get("pydevd"), "PyDB", None)
    if debugger is not None and not hasattr(debugger.do_wait_suspend, "__wrapped__"):
        debugger.do_wait_suspend = decorator(debugger.do_wait_suspend)


def _with(requests: Requests, command: str, arguments: dict[str, Any]) -> Requests:
    """The requests after one more. The text of a cell is kept for as long as it has breakpoints, which debugpy sets in files only."""
    if command != "setBreakpoints":
        return {**requests, (command, ""): arguments}
    file = arguments["source"]["path"]
    kept = {key: value for key, value in requests.items() if key[1] != file}
    if arguments["breakpoints"]:
        if Path(file).parent == Path(DEBUGGING.directory()):
            with suppress(OSError, ValueError):
                kept["dumpCell", file] = {"code": Path(file).read_bytes().decode()}
        kept[command, file] = arguments
    return kept


def _steps(told: Requests, wanted: Requests) -> list[tuple[str, dict[str, Any]]]:
    """The requests that bring a debugger from one state to the other."""
    if not wanted:
        return [("disconnect", {"restart": False, "terminateDebuggee": False})]
    gone = [key for key in told if key not in wanted and key[0].startswith("set")]
    new = [key for key in wanted if key not in told or (key[0].startswith("set") and told[key] != wanted[key])]
    return [(key[0], {**told[key], "breakpoints": [], "filters": []}) for key in gone] + [(key[0], wanted[key]) for key in new]


class _StandIn(types.ModuleType):
    """What ipykernel asks of its debugger module before anyone debugs."""

    def __init__(self) -> None:
        super().__init__(_NAME, __doc__)
        self._is_debugpy_available = importlib.util.find_spec("debugpy") is not None
        self.Debugger = Debugger


def install() -> None:
    """Before the kernel is made."""
    sys.modules.setdefault(_NAME, _StandIn())
    compiler.get_tmp_directory = DEBUGGING.directory
