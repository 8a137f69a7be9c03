"""The process's side of its lease: who holds it, and when it can end.

A cell with GPUs brings the lease along. Any other code asks for one at the ``gate``. A request of the front end holds it until it is
answered, except while it waits for its user. Threads and tasks hold it until they have stopped computing. Where code could get past the
gate, requests ask before they begin, and threads keep the lease for as long as they are at work.
"""

from __future__ import annotations

import os
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Any

from nbos_kernel import simulated
from nbos_kernel.gpu import devices
from nbos_kernel.gpu.cuda import CUDA, shown
from nbos_kernel.gpu.driver import DRIVER, ON_GPUS
from nbos_kernel.gpu.offload import Failed, Offload
from nbos_kernel.gpu.residents import Residents
from nbos_kernel.internal.gpu.gate import GATE, is_own_look
from nbos_kernel.internal.gpu.threads import Threads, starts_cuda
from nbos_kernel.internal.kinds.twins import TWINS
from nbos_kernel.internal.reach import commands
from nbos_kernel.internal.session.background import Background
from nbos_kernel.internal.session.work import Work
from nbos_kernel.internal.settings.imports import after_import
from nbos_kernel.run.cuda_watch import CudaWatch
from nbos_kernel.run.shield import Shield
from nbos_kernel.saves.points import warn
from nbos_kernel.settings.visible import VISIBLE
from nbos_kernel.wire import told
from nbos_kernel.wire.calls import Calls
from nbos_kernel.wire.side import Side

# Seconds without an operator after which threads give the lease back. The steps of a training and the tokens of an answer come sooner.
_IDLE = 0.5
# Seconds that code waits for the word that a suspended process is back on its GPUs, which is said before the lease.
_BACK_WITHIN = 5.0
# These call CUDA without torch.
_PAST_THE_GATE = ON_GPUS | {"vllm", "numba.cuda"}
_CELL = "a cell"


class GpuLease:
    """For any thread. The capture's lock is taken before this one's."""

    def __init__(self, calls: Calls, shield: Shield, capture_lock: threading.Lock, changed: Callable[[], None]) -> None:
        self._calls, self._shield, self._capture_lock, self._changed = calls, shield, capture_lock, changed
        self.residents = Residents(CUDA)
        self.offload = Offload()
        self.offload.add(self.residents)
        self.offload.add(simulated.MEMORY)
        # Cleared while the driver keeps all that this process has on GPUs in host memory. Whatever calls CUDA waits then.
        self.on_gpus = threading.Event()
        self.on_gpus.set()
        self._lock, self._one_asks = threading.RLock(), threading.RLock()
        self._lent = ExitStack()
        # The replica knows of two holders: the cell with this id, and the work of the process.
        self._cell: str | None = None
        self._is_for_work = False
        # The threads that serve a request, with its name, and those of them that hold the lease.
        self._requests: dict[threading.Thread, str] = {}
        self._holders: set[threading.Thread] = set()
        # The threads that wait at the gate.
        self._waiting: list[threading.Thread] = []
        # The replica has said that the notebook has no GPUs. Only a cell can change that.
        self._has_none = False
        self._may_pause = True
        # torch's count of allocations when the watcher looked last; None without a watcher.
        self._allocations: int | None = None
        self._threads, self._work = Threads(), Work()
        self._told: set[str] = set()
        self._reads_addresses = self._has_gate = False
        self._pid = os.getpid()

    def serve(self, side: Side, watch: CudaWatch) -> None:
        self._side, self._watch, self._background = side, watch, Background()
        GATE.ask, TWINS.has_threads = self.need, lambda: bool(self._others())
        VISIBLE.before_use = self._before_use
        self.install_gate()

    def install_gate(self) -> None:
        """Called when it is known whether the host has real GPUs."""
        if VISIBLE.is_on and not self._has_gate:
            self._has_gate = True
            after_import("torch", self.residents.install)
            DRIVER.watch_imports()

    def gap(self) -> str | None:
        """Why code of the session could use a GPU without passing the gate."""
        if not VISIBLE.is_on:
            return None
        if libraries := sorted(_PAST_THE_GATE & sys.modules.keys()):
            return f"the session has imported {libraries[0]}"
        return "another library than torch has started CUDA" if DRIVER.shown and not CUDA.started() else self.residents.gap

    def is_ungated(self) -> bool:
        return DRIVER.shown is not None and self.gap() is not None

    def _is_only_torch(self) -> bool:
        return DRIVER.shown is None or self.gap() == self.residents.gap

    # Requests.

    def begin_cell(self, request: str | None, metadata: Any, code: str) -> int:
        """Gives the number of the cell's own GPUs. `need` brings the session's memory there."""
        me, lent = threading.current_thread(), told.value(metadata, "devices")
        self._requests[me], self._has_none = _CELL, False
        self._reads_addresses |= "data_ptr" in code
        if not lent or not isinstance(lent, list):
            return 0
        with self._lock:
            self._cell, self._may_pause = request, told.value(metadata, "keeps_process") is not False
            self._holders.add(me)
            self._take(lent)
        return len(lent)

    def end_request(self) -> None:
        me = threading.current_thread()
        self._has_none &= self._requests.pop(me, None) != _CELL
        if me in self._holders:
            self._let_go(me)

    @contextmanager
    def request(self, what: str, *, ahead: bool) -> Iterator[None]:
        """A callback, or a cell of a subshell. Raises `Failed` if it asks `ahead` and is refused."""
        me = threading.current_thread()
        is_nested = me in self._requests  # a cell may serve messages while it awaits
        self._requests.setdefault(me, what)
        try:
            self.arrived()
            if ahead:
                self.need()
            yield
        finally:
            if not is_nested:
                self.end_request()

    @contextmanager
    def paused(self, *, runs_code: bool = False) -> Iterator[None]:
        """The calling request waits for its user. A debugger `runs_code` meanwhile, which the gate has to hold back."""
        me = threading.current_thread()
        if me not in self._holders or not self._may_pause:
            yield
            return
        is_interrupted = False
        try:
            self._let_go(me, lambda: self.gap() is None or (not runs_code and self._is_only_torch() and self.residents.can_leave()))
            yield
        except KeyboardInterrupt:
            is_interrupted = True
            raise
        finally:
            # An interrupted cell ends without a wait in the queue, if the gate guards its last lines.
            if not is_interrupted or self.gap() is not None:
                self.need()

    def loaded(self, *, has_threads: bool) -> None:
        """The process has applied a change of the session."""
        self._watch.loaded()
        if has_threads:
            self.arrived()
        elif VISIBLE.is_on:
            self.residents.prepare()

    def yield_turn(self) -> bool:
        """Gives the lease back and waits for the next one. False if the session cannot leave its GPUs."""
        with self.paused():
            has_left = not devices.gpus()
            self.need()
        return has_left

    def arrived(self) -> None:
        """Tensors may have been loaded into host memory, and code other than a cell with GPUs may find them."""
        if self.residents.has_arrivals():
            with self._shield.held(), self._lock:
                self.residents.guard_arrivals()

    # Asking.

    def need(self, *, with_memory: bool = True) -> None:
        """Returns when the session has a lease and its memory is on the GPUs, or when it has no GPUs. Raises `Failed`."""
        if os.getpid() != self._pid:
            return  # a fork cannot use CUDA
        me = threading.current_thread()
        try:
            self._waiting.append(me)
            while not self._join(me, with_memory):
                if self._has_none or self._side.is_ending or not self._ask(me):
                    if with_memory and CUDA.started() and VISIBLE.is_on:
                        raise Failed("NB0913: this code uses the GPU, and the notebook has none: run `%gpu 1`")
                    with self._shield.held():
                        self.residents.free_arrivals()
                    return
        finally:
            self._waiting.remove(me)

    def _join(self, me: threading.Thread, with_memory: bool) -> bool:
        with self._shield.held(), self._lock:
            if not devices.gpus():
                return False
            if me in self._requests:
                self._holders.add(me)
            if with_memory:
                if not self.on_gpus.wait(_BACK_WITHIN):
                    raise Failed("NB0911: what this session has on GPUs was put aside, and does not come back to those of this cell")
                self.offload.bring_back(len(shown()))
                if self.residents.has_moved and self._reads_addresses:
                    self._tell("NB0420: another session has used the GPU, so addresses that data_ptr() gave in earlier cells are not valid")
                self.residents.has_moved = False
            return True

    def _ask(self, me: threading.Thread) -> bool:
        with self._one_asks, self._calls.open() as call:
            if devices.gpus():
                return True
            try:
                self._side.send({"t": "gpu_work", "id": call.number, "what": self._name(me)})
                answer, _ = call.wait(lambda: None)
                with self._shield.held(), self._lock:
                    if answer["devices"]:
                        self._take(answer["devices"])
                        self._keep()
            except BaseException:
                with self._lock:
                    if not self._is_for_work:
                        self._side.send({"t": "gpu_rest", "left": [], "kept": self._kept()})
                raise
        if answer["why"] is not None:
            raise Failed(answer["why"])
        self._has_none = not devices.gpus()
        return not self._has_none

    def _before_use(self, command: Any) -> None:
        """A library asks which GPUs there are, or a child process starts. Cells have had their answer before they began."""
        me = threading.current_thread()
        is_beside_cells = self._requests[me] != _CELL if me in self._requests else me in self._of_session()
        if is_beside_cells and not VISIBLE.wants_none() and not is_own_look() and (command is None or not commands.is_plain(command)):
            self.need(with_memory=False)

    def _take(self, lent: list[Any]) -> None:
        if [it.uuid for it in devices.gpus()] != [it["uuid"] for it in lent]:
            self._lent.close()
            self._watch.between()
            self._lent.enter_context(devices.lent({"nbos": {"devices": lent}}))

    def _keep(self) -> None:
        self._is_for_work = True
        if self._allocations is None:
            self._allocations = CUDA.allocations()
            watcher: Any = threading.Thread(target=self._watch_work, name="nbos-gpu", daemon=True)
            # A debugger must not stop this thread with the others.
            watcher.pydev_do_not_trace = watcher.is_pydev_daemon_thread = True
            watcher.start()

    # Giving back.

    def _watch_work(self) -> None:
        while True:
            time.sleep(_IDLE)
            with self._capture_lock, self._lock:
                if not self._is_for_work:
                    self._allocations = None
                    return
                self._watch.between()
                before, self._allocations = self._allocations, CUDA.allocations()
                if before == self._allocations and not self._holders and self._close() is None:
                    self._give_back(time.perf_counter())

    def _let_go(self, me: threading.Thread, may_pause: Callable[[], bool] | None = None) -> None:
        start = time.perf_counter()
        with self._shield.held(), self._capture_lock, self._lock:
            self._holders.discard(me)
            self._watch.between()
            user = self._name(next(iter(self._holders))) if self._holders else self._close()
            if may_pause is not None and not may_pause():
                self._holders.add(me)
                self._open_again()
            elif user is None:
                self._give_back(start, waits=may_pause is not None)
            elif self._cell is not None and me is threading.main_thread():
                with self._calls.open() as call:
                    self._side.send({"t": "gpu_work", "id": call.number, "what": user})
                self._keep()
                self._release_cell(start, {"left": [], "kept": []}, waits=may_pause is not None)

    def _close(self) -> str | None:
        """Closes the gate and copies the session's memory to the host. Gives the work that still needs the GPUs instead."""
        if (user := self._user()) is not None:
            return user
        self._watch.end_if_faulted()
        self.residents.close()
        if (user := self._user() or self._escaped()) is None:
            self.residents.copy_to_host()
            user = self._user() or self._escaped()
        if user is not None:
            self._open_again()
        return user

    def _open_again(self) -> None:
        """Memory that is away stays there, behind the gate."""
        if TWINS.is_in_use:
            with suppress(Failed):  # code that uses the memory gets the error
                self.offload.bring_back(len(shown()))

    def _escaped(self) -> str | None:
        """A call that was under way as the gate closed has left a tensor outside."""
        others = self._others()
        return self._name(others[0]) if others and self.residents.close() else None

    def _user(self) -> str | None:
        for thread in self._waiting[:1]:
            return self._name(thread)
        gap = self.gap() if devices.gpus()[0].simulated is None else None
        if gap is not None:
            for item in self._work.at_work(self._background):
                name = f"{item['kind']} {item['name']}"
                self._tell(f"NB0424: this notebook keeps its GPU while {name} runs. nbos cannot make it wait for the GPU, because {gap}")
                return name
        others = self._others()
        if not others or (gap is None and not any(map(starts_cuda, others)) and not CUDA.started()):
            return None
        before = CUDA.allocations()
        busy = self._threads.in_call(others, may_run=gap is None)
        return None if busy is None and before == CUDA.allocations() else self._name(busy or others[0])

    def _of_session(self) -> list[threading.Thread]:
        """The threads on which code of the session may run."""
        return list(dict.fromkeys([*self._background.threads(), *list(self._requests), threading.main_thread()]))

    def _others(self) -> list[threading.Thread]:
        return [it for it in self._of_session() if it is not threading.current_thread()]

    def _name(self, thread: threading.Thread) -> str:
        return self._requests.get(thread) or ("a task" if thread is threading.main_thread() else f"thread {thread.name[:80]}")

    def _give_back(self, start: float, *, waits: bool = False) -> None:
        self._watch.between()
        was_used, lent = TWINS.is_in_use, shown()
        stays = [it for it in self.offload.give_back() if it.position < len(lent)]
        memory = {"left": [{"index": lent[it.position].index, "bytes": it.bytes, "why": it.why} for it in stays], "kept": self._kept()}
        self._lent.close()
        self._release_cell(start, memory, waits=waits)
        if self._is_for_work:
            self._is_for_work = False
            self._side.send({"t": "gpu_rest", **memory, "waits": waits})
            if was_used:
                self._changed()

    def _release_cell(self, start: float, memory: dict[str, Any], *, waits: bool) -> None:
        if self._cell is not None:
            took = int((time.perf_counter() - start) * 1e6)
            self._side.send({"t": "released", "msg_id": self._cell, "took_us": took, **memory, "waits": waits})
            self._cell = None

    def _kept(self) -> list[dict[str, int]]:
        return [{"index": index, "bytes": size} for index, size in sorted(self.offload.kept().items())]

    def _tell(self, text: str) -> None:
        if text not in self._told and len(self._told) < 20:
            self._told.add(text)
            warn(text)
