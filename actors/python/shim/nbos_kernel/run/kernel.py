"""ipykernel's request handling, with the capture of every cell hooked in.

The rule of the side channel: exactly one delta for each ``execute_request`` of the main shell, silent,
failing and interrupted ones too, and before its reply leaves. `Kernel.do_execute` is the one place
through which all of them pass; requests that ipykernel aborts never get there and have no delta.
Cells of subshells have none either: like threads of the notebook, they leave their changes to the next capture.
"""

from __future__ import annotations

import asyncio
import functools
import os
import threading
import time
import traceback
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from signal import SIGINT, signal
from typing import Any
from urllib.parse import quote_from_bytes

from traitlets import Type

from nbos_kernel.audit.auditor import Audit
from nbos_kernel.compat import check
from nbos_kernel.gpu import devices
from nbos_kernel.gpu.cuda import CUDA
from nbos_kernel.gpu.offload import Failed
from nbos_kernel.internal.analyse.plan import Plan
from nbos_kernel.internal.apply import checkout
from nbos_kernel.internal.apply.apply import Apply
from nbos_kernel.internal.audit.check import Check
from nbos_kernel.internal.detect.capture import Capture
from nbos_kernel.internal.detect.scrub import OF_READER, Scrub
from nbos_kernel.internal.reach import chores
from nbos_kernel.internal.run import ending
from nbos_kernel.internal.run.gpu_lease import GpuLease
from nbos_kernel.internal.run.gpu_release import GpuRelease
from nbos_kernel.internal.run.inbox import Inbox
from nbos_kernel.internal.session.background import SUBSHELLS
from nbos_kernel.internal.session.session import Session
from nbos_kernel.internal.settings.opened import OPENED
from nbos_kernel.objects import rebuild
from nbos_kernel.objects.pins import BOOK
from nbos_kernel.packages import renewal, script
from nbos_kernel.packages.extensions import Extensions
from nbos_kernel.project.courier import Courier
from nbos_kernel.run.cuda_watch import CudaWatch
from nbos_kernel.run.debugger import Debugger, around_stops
from nbos_kernel.run.late_env import move
from nbos_kernel.run.renamed import Renames
from nbos_kernel.run.saver import Saver
from nbos_kernel.run.shell import ZMQInteractiveShell
from nbos_kernel.run.shield import Shield
from nbos_kernel.run.turns import TurnKernel
from nbos_kernel.saves.points import Cell, warn
from nbos_kernel.settings.visible import VISIBLE
from nbos_kernel.stored import stored
from nbos_kernel.wire import questions, told
from nbos_kernel.wire.calls import OF_RUNNING_CELL, Calls
from nbos_kernel.wire.chunks import Interrupted
from nbos_kernel.wire.delta import Delta
from nbos_kernel.wire.side import EXIT_PROTOCOL, Side
from nbos_kernel.wire.streams import Body

# Contract of the side channel: how long a cell waits for the variables it may touch, in seconds.
ARRIVE_WITHIN = 600.0


@stored("kernel.Kernel")
class Kernel(TurnKernel):
    shell_class = Type(ZMQInteractiveShell)

    def __init__(self, **kwargs: Any) -> None:
        super().__init__(**kwargs)
        self._side: Side | None = None
        self._shield = Shield()
        self._inbox = Inbox(self._shield)
        # How many GPUs the running cell has.
        self._devices = 0
        # The code of the cell that began last.
        self._sources: list[str] = []
        self._state = Session(self.shell)
        self._state.ambient += [CUDA.state.setting(), CUDA.choices, CUDA.peaks]
        self._capture = Capture(self._state)
        self.costs = self._state.costs
        self._apply = Apply(self._state)
        self._renames = Renames(self._state)
        # Subshells run cells beside the main one. Counting them tells whether the namespace stands still.
        self._count_lock = threading.Lock()
        self._running = 0
        self._main_plan: Plan | None = None
        self._numbered = False
        self._extensions = Extensions()
        # The code of the cell that is about to run, if it says which packages it needs.
        self._asking = ""
        self._is_first = True
        self._capture_lock = threading.Lock()
        self._needs = 0
        self._calls = Calls()
        self._scrub = Scrub(self._capture, self._send_scrub, self.arrived, lambda: self._running > 0, self._capture_lock)
        self._check = Check(self._state, self._capture, self._send_scrub, self.arrived, lambda: self._running > 0, self._capture_lock)
        self._lease = GpuLease(self._calls, self._shield, self._capture_lock, self._changed_beside)
        self._capture.is_gated = lambda: self._lease.gap() is None
        for kind in ("comm_open", "comm_msg", "comm_close"):
            self.shell_handlers[kind] = functools.partial(self._on_comm, self.shell_handlers[kind])
        self._release = GpuRelease(self._lease, self._capture, self._capture_lock, self._scrub)
        self._audit: Audit | None = None

    def audit(self) -> None:
        """Compare what each delta makes elsewhere with what is here. Called once, when the side channel is served."""
        self._audit = self._saver.audit = Audit(self._state, self._capture)
        self._state.chunks.send = self._audit.tee(self._state.chunks.send)

    def serve_side(self, side: Side) -> None:
        """Start to serve the side channel."""
        self._side = side
        self._watch = CudaWatch(side)
        self._saver = Saver(self._state, self._capture, self._capture_lock, self._shield, self._calls, side, self._header)
        self._saver.copies, self._saver.yield_gpus = self._check, self._lease.yield_turn
        self._courier = Courier(self._state.project, self._capture_lock, self._send_written, warn)
        self._state.ready()
        self._state.chunks.send = side.send_chunk
        self._state.packages.fetch = self._fetch
        self._state.project.publish = self._publish
        self._state.project.ask = self._state.packages.shelf.ask = self._inquire
        self._lease.serve(side, self._watch)
        self._capture.ready()
        self._check.begin()
        ending.install(self, side, self._state, self._lease.is_ungated)
        side.listen(self._on_frame)

    # Interrupts.

    def pre_handler_hook(self) -> None:
        if threading.current_thread() is threading.main_thread():
            message_type = self.get_parent("shell").get("header", {}).get("msg_type")
            self.saved_sigint_handler = self._shield.install(armed=message_type != "execute_request")

    def post_handler_hook(self) -> None:
        if threading.current_thread() is threading.main_thread():
            self._shield.exchange(self.saved_sigint_handler)

    @contextmanager
    def _cancel_on_sigint(self, future: asyncio.Future[Any]) -> Iterator[None]:
        """SIGINT cancels a cell that awaits. ipykernel's own handler puts the cancellation on the loop
        without waking it: the cell goes on until something else happens."""
        loop = asyncio.get_running_loop()
        saved = signal(SIGINT, lambda *_: loop.call_soon_threadsafe(future.cancel) and None)
        try:
            yield
        finally:
            signal(SIGINT, saved)

    # Cells.

    def should_handle(self, stream: Any, msg: Any, idents: Any) -> Any:
        if msg["header"]["msg_type"].startswith("comm_"):
            self._capture.look_at_everything = True  # its handlers are code of the notebook
        return super().should_handle(stream, msg, idents)

    def _on_comm(self, handler: Any, stream: Any, ident: Any, message: Any) -> None:
        acts = told.is_an_action(message.get("content"))
        loads = acts and bool(self._apply.waiting) and not self._running
        try:
            with self._lease.request("a widget's callback", ahead=VISIBLE.is_on and (loads or (acts and self._lease.gap() is not None))):
                if loads:
                    self._take_up()
                    self._lease.arrived()
                handler(stream, ident, message)
        except Failed as error:
            warn(f"{error}; the widget's callback did not run")

    def raw_input(self, prompt: str = "") -> Any:
        with self._lease.paused():
            return super().raw_input(prompt)

    def getpass(self, *args: Any, **kwargs: Any) -> Any:
        with self._lease.paused():
            return super().getpass(*args, **kwargs)

    def about_to_run(self, nodes: Any, file_name: str) -> None:
        """Called by the shell with the statements it is going to run."""
        on_main = threading.current_thread() is threading.main_thread()
        if on_main:
            self._shield.raise_noted()
            self._provide()
        plan = self._main_plan
        if plan is None or not on_main:
            self._capture.look_at_everything = True
            return
        try:
            if self._numbered:
                self._state.history.runs(file_name)
                self._numbered = False  # a cell that this one runs inside has no number
            if self.shell.ast_transformers:
                plan.everything = True
            plan.add_statements(nodes)
        except Exception:  # noqa: BLE001 - code that cannot be analysed can still run
            plan.everything = True
        while self._state.deferred and (keys := self._capture.deferred()):
            self._bring(keys)  # more may be in reach of what arrives
        for doubt in OPENED.doubts():
            warn(doubt)
        try:
            self._capture.planned()
        except Exception:  # noqa: BLE001 - code that cannot be analysed can still run
            plan.everything = True
        self._bring_tensors(nodes)

    def _provide(self) -> None:
        """Install the packages that the session is to have and that are missing. Raises ScriptError when the cell cannot have those that it
        names in its first comment."""
        code, self._asking = self._asking, ""
        wanted = script.found(code) if code else None
        is_first, self._is_first = self._is_first, False
        installed = self._state.python.provide(self._state.project.top(self.shell.starting_dir), self._numbered)
        if is_first:
            with suppress(OSError):  # another kernel of the project is still at it
                installed |= renewal.take_over(self._state.packages.of_other_pythons())
        if wanted is not None:
            installed |= script.provide(wanted)
        if installed:
            self._state.imports.settle()  # what the installation has loaded is not the notebook's doing
            self._capture.look_at_everything = True  # at its packages, too
        if self._state.unread or self._state.unloaded:
            with self._capture_lock:
                self._apply.read_again()

    def _bring(self, keys: list[str]) -> None:
        """Ask for groups that have not arrived here yet and wait for them."""
        need, end = self._ask(keys), time.monotonic() + ARRIVE_WITHIN
        while not self._state.deferred.all_arrived(keys):
            if not self._inbox.take_answer(need, end, self._install_for_cell):
                raise TimeoutError(f"NB0907: variables of this cell did not arrive within {ARRIVE_WITHIN:.0f} s; run it again")

    def _install_for_cell(self, header: dict[str, Any], bodies: list[Body]) -> None:
        with self._capture_lock:
            self._install(header, bodies, may_ask=self._may_use_gpus())

    def _fetch(self, key: str, end: float) -> Body:
        """A group that the replica sends on request only. Raises OSError when it cannot be had until then."""

        def confirm(header: dict[str, Any], _: list[Body]) -> None:
            assert self._side is not None
            self._side.send({"t": "applied", "id": header["id"], "failed": [], "took_us": 0})

        frame = self._inbox.take_answer(self._ask([key]), end, confirm)
        if frame is None:
            raise OSError("its files did not arrive in time")
        header, bodies = frame
        if not bodies:
            raise OSError("; ".join(str(group["why"]) for group in header["failed"]))
        return bodies[0]

    def _publish(self, paths: list[str]) -> tuple[list[str], bool]:
        """Have the replica bring files to other hosts. Returns what the user is to be told, and whether they have to be sent again."""
        request = {"t": "files", "paths": [quote_from_bytes(os.fsencode(path)) for path in paths]}
        header, _ = self._call(request, 0 if Cell.running is None else OF_RUNNING_CELL)
        return header["news"], header["again"]

    def _inquire(self, question: dict[str, Any]) -> questions.Answer:
        header, (body,) = self._call({"t": "ask", "question": question})
        return questions.read(header, body.inline)

    def _call(self, header: dict[str, Any], first: int = 0) -> tuple[dict[str, Any], list[Body]]:
        assert self._side is not None
        with self._calls.open(first) as call:
            self._side.send({**header, "id": call.number})
            return call.wait(self._state.chunks.check)

    def _send_written(self, delta: Delta) -> None:
        assert self._side is not None
        self._side.send(self._header({"kind": "scrub", "msg_id": None, "scrub": None}, delta, time.perf_counter()), delta.body)

    def _ask(self, keys: list[str]) -> int:
        assert self._side is not None
        self._needs += 1
        self._side.send({"t": "need", "id": self._needs, "keys": keys})
        return self._needs

    async def execute_request(self, stream: Any, ident: Any, parent: Any) -> None:
        """ipykernel drops a request without code and never answers it: a client that waits for the answer waits for ever."""
        if isinstance(parent.get("content"), dict) and isinstance(parent["content"].get("code"), str):
            parent["metadata"] = parent.get("metadata") or {}
            await super().execute_request(stream, ident, parent)
            return
        what = {"kind": "cell", "msg_id": parent["header"]["msg_id"], "scrub": None}
        self._side_send(what, self._capture.nothing(), time.perf_counter())
        self.session.send(stream, "execute_reply", self._error_reply(ValueError("the execute_request has no code")), parent, ident)

    async def do_execute(
        self,
        code: str,
        silent: bool,
        store_history: bool = True,
        user_expressions: dict[str, str] | None = None,
        allow_stdin: bool = False,
        *,
        cell_meta: Any = None,
        cell_id: Any = None,
    ) -> dict[str, Any]:
        if threading.current_thread() is not threading.main_thread():
            try:
                with self._beside(code):  # outside the history, where the running cell has the newest number
                    return dict(await super().do_execute(code, silent, False, user_expressions, allow_stdin, cell_id=cell_id))
            except Failed as error:
                return self._error_reply(error)
        header, metadata = self.get_parent()["header"], self.get_parent().get("metadata")
        # ipykernel's debugger sends itself a cell when it starts; no client and no replica knows of it.
        request = header["msg_id"] if header.get("session") != self.session.session else None
        if request is not None and isinstance(getattr(self, "debugger", None), Debugger):
            self.debugger.before_cell(self.control_thread)
            around_stops(self._lease.paused(runs_code=True))
        self._asking = code if script.BEGINS in code else ""
        with self._count_lock:
            self._running += 1
        BOOK.ended = frozenset(told.texts(metadata, "ended"))
        self._state.packages.shelved = told.value(metadata, "packages")
        self._renames.follow(told.value(metadata, "renamed"))
        self._state.stale.is_understood = OPENED.is_understood = not told.value(metadata, "older_nodes")
        rebuild.Context.has_older_nodes = not OPENED.is_understood
        self._main_plan = self._capture.begin()
        self._extensions.news()  # earlier installations are not this cell's
        self._capture.hear(*(told.texts(metadata, key) for key in ("files", "repeated")))
        self._numbered = store_history and not silent
        self._check.cell_begins(warn if self._numbered else None)
        for expression in (user_expressions or {}).values():
            self._main_plan.add_source(str(expression))
        try:
            with self._gpus(request, [code, *map(str, (user_expressions or {}).values())]) as errors:
                with self._saver.cell(code, is_numbered=self._numbered), self._courier.cell():
                    try:
                        told.raise_interrupt(metadata, self.shell)
                        self._shield.arm()
                        reply = await super().do_execute(
                            code, silent, store_history, user_expressions, allow_stdin, cell_meta=cell_meta, cell_id=cell_id
                        )
                    finally:
                        self._shield.disarm()
                errors.append(str(reply.get("evalue", "")))
            for complaint in (*check.after_cell(), *self._extensions.news()):
                warn(complaint)
        except BaseException as error:  # noqa: BLE001 - an interrupt between two statements of ipykernel
            self._capture.look_at_everything = True
            reply = self._error_reply(error)
        finally:
            self._main_plan = None
            with self._count_lock:
                self._running -= 1
            if request is not None and not (self._side and self._side.is_ending):
                self._send_delta(request)
            else:
                self._state.bindings.pass_over_new()
            self._check.cell_ended()
            self._release.tidy()
        return reply

    @contextmanager
    def _beside(self, code: str) -> Iterator[None]:
        """A cell of a subshell runs."""
        with self._count_lock:
            self._running += 1
            SUBSHELLS.add(threading.get_ident())
        try:
            with self._lease.request("a cell of a subshell", ahead=self._lease.gap() is not None and self._why_gpus(code) is not None):
                yield
        finally:
            self._capture.look_at_everything = True
            with self._count_lock:
                self._running -= 1
                SUBSHELLS.discard(threading.get_ident())
            self._enqueue({"t": "changed"}, [])

    def _changed_beside(self) -> None:
        """Code other than a cell with GPUs has used them."""
        self._capture.look_at_everything = True
        if not self._is_first:
            self._enqueue({"t": "changed"}, [])

    async def do_debug_request(self, msg: Any) -> Any:
        reply = await super().do_debug_request(msg)
        around_stops(self._lease.paused(runs_code=True))
        if not self._is_first:  # a replica takes changes only from a process that has run a cell
            self._enqueue({"t": "changed"}, [])
        return reply

    @contextmanager
    def _gpus(self, request: str | None, sources: list[str]) -> Iterator[list[str]]:
        """The GPUs of a cell. The list that the cell gets is for the message of its error."""
        errors: list[str] = []
        self._sources = sources
        try:
            self._devices = self._lease.begin_cell(request, self.get_parent().get("metadata"), sources[0])
            self._watch.before()
            if self._apply.waiting and self._may_use_gpus():
                self._take_up()
            yield errors
        finally:
            self._shield.disarm()
            lent, self._devices = devices.gpus(), 0
            if lent or any(errors) or not self._capture.is_plain():
                self._watch.after(lent, "".join(errors), self._may_use_gpus)
            self._lease.end_request()

    def _bring_tensors(self, nodes: Any) -> None:
        """The statements are about to run. A command's process has no use for the session's tensors, and needs the room."""
        lease = self._lease
        if self._devices and not (VISIBLE.is_on and lease.gap() is None and chores.are_commands(nodes)):
            lease.need()
        elif not self._devices and lease.residents.has_arrivals() and self._may_use_gpus():
            with self._shield.held():
                lease.residents.free_arrivals()
        else:
            lease.arrived()

    def _why_gpus(self, code: str) -> str | None:
        """Why a piece of code may touch a GPU; None when it provably does not. On any thread."""
        if self._apply.waiting.acts_unnamed():
            return "parts of the session that may ask for a GPU are not loaded on this host yet"
        return self._capture.gpu(code)

    def _may_use_gpus(self) -> bool:
        """Of the cell that began last."""
        return bool(self._devices) or any(self._why_gpus(source) is not None for source in self._sources)

    def _take_up(self) -> None:
        """Loads the parts of the session that have waited for a cell that may use a GPU. An interrupt takes effect afterwards."""
        with self._shield.held(), self._capture_lock:
            self._apply.take_up()

    def _error_reply(self, error: BaseException) -> dict[str, Any]:
        """ipykernel sends no reply at all when an exception leaves it here; a client would wait for ever."""
        return {
            "status": "error",
            "ename": type(error).__name__,
            "evalue": str(error),
            "traceback": traceback.format_exception_only(type(error), error),
            "execution_count": self.shell.execution_count - 1,
            "user_expressions": {},
            "payload": [],
        }

    def _send_delta(self, request: str) -> None:
        start = time.perf_counter()
        with self._capture_lock:
            delta = self._capture.finish(self._stop_sending)
            if self._audit is not None:
                delta = self._audit.checked(delta)
            self._side_send({"kind": "cell", "msg_id": request, "scrub": None}, delta, start)
        if self._release.on_gpus.is_set():
            self._scrub.cell_ended(self._capture.was_plain)

    def _stop_sending(self) -> None:
        if self._shield.interrupted:
            raise Interrupted

    def _send_scrub(self, delta: Delta, start: float) -> None:
        """What a part of a full pass found, if anything."""
        if delta.empty and not self._check.ledger.has_news_for_log():
            self._state.chunks.hold([], [])
        else:
            if self._audit is not None:
                delta = self._audit.checked_part(delta)
            self._side_send({"kind": "scrub", "msg_id": None, "scrub": None}, delta, start)
            self._check.changed()

    def _side_send(self, what: dict[str, Any], delta: Delta, start: float) -> None:
        if self._side is not None:
            self._check.ledger.report(delta)
            self._side.send(self._header(what, delta, start), delta.body)
            self._state.chunks.hold(delta.groups, delta.deleted)

    def _header(self, what: dict[str, Any], delta: Delta, start: float) -> dict[str, Any]:
        return {
            "t": "delta",
            **what,
            "groups": delta.groups,
            "deleted": delta.deleted,
            "pinned": delta.pinned,
            "execution_count": self.shell.execution_count,
            "took_us": int((time.perf_counter() - start) * 1e6),
        }

    # Frames from the replica.

    def _on_frame(self, header: dict[str, Any], bodies: list[Body]) -> None:
        """On the reader thread. An apply goes through the main shell's own queue: it is done between
        requests, in their order, and in their context (decimal's and numpy's settings live in one)."""
        assert self._side is not None
        if header["t"] == "touches":
            code, names = told.question(header)
            self._arrivals += 1  # a pass over the session gives way
            if self._watch.has_news() and not self._running:
                self._watch.between()
            why = "another cell runs" if self._running else self._why_gpus(code)
            self._side.send(
                {
                    "t": "touched",
                    "id": header.get("id"),
                    "names": self._capture.touches(code, names, header.get("files", ())) if names else [],
                    "gpu": {"may": why is not None, "why": why},
                }
            )
            return
        if header["t"] == "vacate":
            return self._release.vacate(self._side, header)
        if header["t"] == "aside":
            self._arrivals += 1  # a pass over the session gives way
            return self._release.leave(self._side, lambda: self._sources if self._running else [])
        if header["t"] == "back":
            return self._release.come_back(header)
        if header["t"] in ("filed", "answer", "gpu_lent"):
            self._calls.answered(header, bodies)
            return
        if header["t"] == "scrub" and (header.get("id") or 0) & OF_READER:
            self._enqueue({**header, "t": "read"}, bodies)
            return
        if header["t"] == "scrub" and (cell := Cell.running) is not None:
            cell.is_wanted = True  # the session is about to move, or others need its GPUs
            if header.get("id") == 0:
                return  # `UNAWAITED` in `actors/kernel/src/core/saves.rs` asks only for the save point
        if header["t"] not in ("apply", "scrub", "begin", "standby"):
            self._side.die(EXIT_PROTOCOL, f"NB0903: a frame of unknown type {header['t']!r:.80}")
        self._enqueue(header, bodies)

    def _enqueue(self, header: dict[str, Any], bodies: list[Body]) -> None:
        if self._inbox.put(header, bodies):
            self.take_turn()

    def on_turn(self) -> None:
        # A cell may have waited for the frame and taken it.
        if (frame := self._inbox.take_first()) is not None:
            with self._capture_lock:
                self._serve(*frame)

    def _serve(self, header: dict[str, Any], bodies: list[Body]) -> None:
        if header["t"] == "scrub":
            self._full_pass(header.get("id"))
        elif header["t"] == "read":
            what = {"kind": "scrub", "msg_id": None, "scrub": header["id"]}
            self._scrub.after_pass(lambda: self._side_send(what, self._capture.nothing(), time.perf_counter()))
        elif header["t"] == "begin":
            self._begin(header)
        elif header["t"] == "changed":
            self._scrub.again()
        elif header["t"] == "standby":
            self._scrub.stand_by()
            self._check.ledger.is_ours = False
            self._capture.stand_by(header.get("again") or [])
        else:
            self._install(header, bodies, may_ask=False)

    def _full_pass(self, order: int | None, checked_since: int | None = None) -> None:
        """The answer waits for the check of copies. `checked_since` is the count of arrivals at the pass before that check."""
        start, capture = time.perf_counter(), self._capture
        trusts = bool((order or 0) & checkout.IF_NEEDED)
        is_needless = self._scrub.has_nothing_to_find() if trusts else checked_since == self.arrived() and not capture.watched()
        # No cell has run since a class or a place began to wait, and a pass would take it for gone.
        delta = capture.nothing() if is_needless or self._apply.waiting.acts_unnamed() else capture.full_pass(trusts=trusts)
        if self._audit is not None:
            delta = self._audit.checked(delta)
        if order and not trusts and checked_since is None and self._check.ledger.delays_move(delta):
            self._send_scrub(delta, start)
            self._check.before_move(functools.partial(self._full_pass, order, self.arrived()))
        else:
            self._side_send({"kind": "scrub", "msg_id": None, "scrub": order}, delta, start)

    def _begin(self, header: dict[str, Any]) -> None:
        """A kernel that was started ahead is taken: now it is known for whom."""
        assert self._side is not None
        try:
            move(header["env"], header["cwd"])
        except (KeyError, TypeError, ValueError, OSError) as error:
            self._side.die(EXIT_PROTOCOL, f"NB0903: a begin frame that cannot be followed: {type(error).__name__}: {error}")
        VISIBLE.watch()
        self._lease.install_gate()
        self._state.moved()
        self._check.begin()
        if self._audit is not None:
            self._audit.begin(header["env"], header["cwd"])
        self._side.send({"t": "begun"})

    def _install(self, header: dict[str, Any], bodies: list[Body], *, may_ask: bool) -> None:
        assert self._side is not None
        start = time.monotonic()  # a load may set the other clock
        try:
            self._renames.follow_frame(header, bodies)
            if self._audit is not None:
                self._audit.follow(header, bodies)
            failed = self._apply.run(header, bodies, may_ask=may_ask)
            self._check.ledger.learn(header, bodies)
        except (KeyError, TypeError, ValueError) as error:
            self._side.die(EXIT_PROTOCOL, f"NB0903: an apply frame that cannot be read: {type(error).__name__}: {error}")
            return
        self._lease.loaded(has_threads=self._capture.watched())
        self._release.tidy()
        took = int((time.monotonic() - start) * 1e6)
        self._side.send({"t": "applied", "id": header.get("id"), "failed": failed, "took_us": took})
