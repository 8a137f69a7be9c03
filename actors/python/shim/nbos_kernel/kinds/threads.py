"""Locks and other primitives that work between threads: rebuilt with their state."""

from __future__ import annotations

import _thread
import concurrent.futures
import gc
import os
import queue
import re
import subprocess
import threading
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, cast

from nbos_kernel.internal.kinds import additions, stamps
from nbos_kernel.internal.objects.layouts import Described
from nbos_kernel.kinds.instances import instance, shares_attributes
from nbos_kernel.kinds.unpicklable import WORKS_HERE, Apart
from nbos_kernel.objects.classify import ATOMS, is_a
from nbos_kernel.objects.digests import Named, attributes
from nbos_kernel.objects.kind import Call, Found, Kind, full_name
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

_LOCK, _RLOCK = type(threading.Lock()), type(threading.RLock())
_JOIN_SECONDS = 60
_OF_FUTURE = {"_condition", "_state", "_result", "_exception", "_waiters", "_done_callbacks"}
_LOCKING, _OF_POOL = frozenset({"_condition"}), frozenset({"_event", "_cache", "_pool"})
_UNFINISHED = "nothing will complete it elsewhere"
_OWNER = re.compile(r"owner=(\d+) count=(\d+)")


class Lock(Kind):
    types = (_LOCK,)

    def reduce(self, pickler: StatePickler, held: Any) -> Any:
        return lock, (held.locked(),)

    def digest(self, held: Any) -> Found:
        return f"lock {held.locked()}", []


class ReentrantLock(Named):
    types = (_RLOCK,)
    exact = True

    def reduce(self, pickler: StatePickler, held: Any) -> Any:
        owner, count = map(int, _OWNER.search(repr(held)).groups())  # type: ignore[union-attr]
        if count and owner != threading.main_thread().ident:
            return pickler.pin(held, "a thread holds it")
        return reentrant, (count,)


class Condition(Kind):
    types = (threading.Condition,)
    exact = True

    def stays(self, condition: Any) -> str | None:
        return "a thread waits for it" if condition._waiters else None


class Queue(Kind):
    types = (queue.Queue, queue.LifoQueue, queue.PriorityQueue)
    exact = True

    def stays(self, waiting: Any) -> str | None:
        """What is put into it elsewhere would never reach the thread that takes from it."""
        waiters = (it._waiters for it in (waiting.not_empty, waiting.not_full, waiting.all_tasks_done))
        return "a thread waits for it" if any(waiters) else None


class Local(Kind):
    types = (threading.local,)

    def children(self, local: Any) -> Iterable[Any]:
        return list(local.__dict__.values())

    def reduce(self, pickler: StatePickler, local: Any) -> Any:
        return local_of, (type(local), *_made_with(local)), local.__dict__ | stamps.of(local), None, None, set_local


class Future(Described):
    types = (concurrent.futures.Future,)
    exact = True

    def children(self, future: Any) -> Iterable[Any]:
        return (vars(future),) if shares_attributes(future) else _without(future, _LOCKING).values()

    def reduce(self, pickler: StatePickler, future: Any) -> Any:
        """Its copy has a lock of its own. A pending future that the notebook has made waits for the notebook, so it can travel."""
        is_awaited = future._state == "PENDING" and (future._condition._waiters or id(future) in _submitted(pickler))
        # The state is read last, because the search does not find a future that has ended meanwhile.
        state = _without(future, _LOCKING)
        if state["_state"] == "RUNNING" or (state["_state"] == "PENDING" and is_awaited):
            return pickler.stay(future, _UNFINISHED)
        return finished_future, (), state, None, None, set_local

    def describe(self, future: Any) -> tuple[Any, ...]:
        """Its lock and its waiters play no part once it has ended."""
        if vars(future).keys() != _OF_FUTURE or future._waiters or future._state in ("PENDING", "RUNNING"):
            return ()
        return b"", (ended_future, future._state, future._result, future._exception, *future._done_callbacks)


class Process(Apart):
    """A process that has ended is an object like others."""

    types = (subprocess.Popen,)

    def stays(self, process: Any) -> str | None:
        return None if process.returncode is not None and type(process) is subprocess.Popen else super().stays(process)

    def reduce(self, pickler: StatePickler, process: Any) -> Any:
        return finished_process, (), dict(vars(process)), None, None, set_local


class Worker(Named):
    """A joined process of multiprocessing answers only its parent, and its key to other processes refuses to be pickled."""

    types = ("multiprocessing.process.BaseProcess",)

    def stays(self, worker: Any) -> str | None:
        own = vars(worker)
        return None if own.get("_closed") or getattr(own.get("_popen"), "returncode", None) is not None else WORKS_HERE

    def reduce(self, pickler: StatePickler, worker: Any) -> Any:
        return instance, (type(worker), object), vars(worker) | {"_parent_pid": Call(os.getpid), "_config": {"daemon": worker.daemon}}


class WorkerHandle(Named):
    types = ("multiprocessing.popen_fork.Popen",)

    def stays(self, handle: Any) -> str | None:
        return WORKS_HERE if handle.returncode is None else None

    def reduce(self, pickler: StatePickler, handle: Any) -> Any:
        return instance, (type(handle), object), {"returncode": handle.returncode, "pid": handle.pid, "finalizer": None}


class Executor(Apart, Named):
    """A ``with`` leaves its executor in a variable, which must not bind the session to this process."""

    types = ("concurrent.futures.thread.ThreadPoolExecutor", "concurrent.futures.process.ProcessPoolExecutor")

    def stays(self, pool: Any) -> str | None:
        own = vars(pool)
        is_shut = full_name(type(pool)) in self.types and (own.get("_shutdown") or own.get("_shutdown_thread"))
        is_busy = own.get("_pending_work_items") or any(it.is_alive() for it in list(own.get("_threads", ())))
        return None if is_shut and not is_busy else WORKS_HERE

    def reduce(self, pickler: StatePickler, pool: Any) -> Any:
        return type(pool), (pool._max_workers,), True, None, None, type(pool).shutdown


class Pool(Named):
    """The same for multiprocessing, whose constructor would start workers. An ended thread stands for each of them."""

    types = ("multiprocessing.pool.Pool", "multiprocessing.pool.ThreadPool")
    exact = True

    def children(self, pool: Any) -> Iterable[Any]:
        """Its queues are left out, as those of an executor are. They may hold thousands of tasks."""
        return [it for it in vars(pool).values() if type(it) is threading.Thread]

    def reduce(self, pickler: StatePickler, pool: Any) -> Any:
        threads = {name: it for name, it in vars(pool).items() if type(it) is threading.Thread}
        if any(it.is_alive() for it in threads.values()):
            return pickler.pin(pool, WORKS_HERE)
        state = {name: it for name, it in vars(pool).items() if type(it) in ATOMS} | threads
        return instance, (type(pool), object), state | {"_pool": [*threads.values()][:1] * len(pool._pool), "_terminate": type(None)}


class Result(Kind):
    """A result of multiprocessing needs nothing of its pool once it is ready."""

    types = ("multiprocessing.pool.ApplyResult", "multiprocessing.pool.MapResult")

    def children(self, result: Any) -> Iterable[Any]:
        return _without(result, _OF_POOL).values()

    def stays(self, result: Any) -> str | None:
        return None if result.ready() else _UNFINISHED

    def reduce(self, pickler: StatePickler, result: Any) -> Any:
        if Result not in pickler.made:
            pickler.made[Result] = threading.Event()
            pickler.made[Result].set()
        return instance, (type(result), object), vars(result) | {"_event": pickler.made[Result], "_cache": None, "_pool": None}

    def digest(self, result: Any) -> Found:
        return f"result {result.ready()}", attributes(result, _OF_POOL)


class PendingResults(Kind):
    """The iterator of ``imap`` keeps this table of its pool after it has left it."""

    types = ("multiprocessing.pool._PoolCache",)

    def reduce(self, pickler: StatePickler, table: Any) -> Any:
        return pickler.pin(table, WORKS_HERE) if table else (instance, (type(table), dict))

    def digest(self, table: Any) -> Found:
        return f"{len(table)} pending results", []


class Thread(Named):
    types = (threading.Thread,)

    def children(self, thread: Any) -> Iterable[Any]:
        return [] if thread.is_alive() else list(vars(thread).values())

    def stays(self, thread: Any) -> str | None:
        return WORKS_HERE if thread.is_alive() and thread is not threading.main_thread() else None

    def reduce(self, pickler: StatePickler, thread: Any) -> Any:
        """A thread that has ended, or was not started, is an object like others."""
        if thread is threading.main_thread():
            return threading.main_thread, ()
        return idle_thread, (type(thread),), dict(vars(thread)), None, None, set_local


class ThreadHandle(Named):
    """A thread has one since Python 3.13. Only a thread that has run can give a handle that is done."""

    types = ("_thread._ThreadHandle",)

    def stays(self, handle: Any) -> str | None:
        return WORKS_HERE if handle.ident and not handle.is_done() else None

    def reduce(self, pickler: StatePickler, handle: Any) -> Any:
        if not handle.is_done():
            return type(handle), ()
        return vars(_thread)["start_joinable_thread"], (int,), _JOIN_SECONDS, None, None, type(handle).join


class SimpleQueue(Kind):
    types = (queue.SimpleQueue,)

    def reduce(self, pickler: StatePickler, waiting: Any) -> Any:
        """Emptied and filled again: there is no other way to look into it."""
        items = []
        while True:
            try:
                items.append(queue.SimpleQueue.get_nowait(waiting))
            except queue.Empty:
                break
        put_all(waiting, items)
        return additions.with_them(waiting, (instance, (type(waiting), queue.SimpleQueue), items, None, None, put_all))


def _without(obj: Any, names: frozenset[str]) -> dict[str, Any]:
    """The copy is made in one step, because a thread may add an attribute."""
    return {name: it for name, it in vars(obj).copy().items() if name not in names}


def _submitted(pickler: StatePickler) -> set[int]:
    """The identities of the futures that executors are to complete. The search goes through all objects, so a capture makes only one."""
    if _submitted not in pickler.of_libraries:
        classes = [it for it in object.__subclasses__() if full_name(it).endswith("._WorkItem")]
        items = gc.get_referrers(*classes)
        pickler.of_libraries[_submitted] = {id(getattr(it, "future", None)) for it in items if is_a(it, *classes)}
    return cast(set[int], pickler.of_libraries[_submitted])


def _made_with(local: Any) -> tuple[tuple[Any, ...], dict[str, Any]]:
    """What each thread's part of a thread-local object is made with; only the collector is told."""
    shown = gc.get_referents(local)
    args = next((it for it in shown if type(it) is tuple), ())
    kwargs = next((it for it in shown if type(it) is dict and it and all(type(key) is str for key in it) and it is not local.__dict__), {})
    return args, kwargs


# What payloads call.


@stored("threads.lock")
def lock(held: bool) -> Any:
    made = threading.Lock()
    if held:
        made.acquire()
    return made


@stored("threads.reentrant")
def reentrant(count: int) -> Any:
    made = threading.RLock()
    for _ in range(count):
        made.acquire()
    return made


@stored("threads.local_of")
def local_of(cls: Any, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
    return cls.__new__(cls, *args, **kwargs)


@stored("threads.idle_thread")
def idle_thread(cls: Any) -> Any:
    return cls.__new__(cls)


@stored("threads.finished_future")
def finished_future() -> Any:
    return concurrent.futures.Future()


@stored("rebuild.ended_future")
def ended_future(_memory: bytes, state: str, result: Any, error: Any, *callbacks: Any) -> Any:
    made = finished_future()
    made._state, made._result, made._exception, made._done_callbacks = state, result, error, list(callbacks)
    return made


@stored("threads.finished_process")
def finished_process() -> Any:
    return subprocess.Popen.__new__(subprocess.Popen)


@stored("threads.set_local")
def set_local(made: Any, attributes: dict[str, Any]) -> None:
    made.__dict__.update(attributes)


@stored("threads.simple_queue")
def simple_queue() -> Any:
    return queue.SimpleQueue()


@stored("threads.put_all")
def put_all(waiting: Any, items: list[Any]) -> None:
    for item in items:
        queue.SimpleQueue.put(waiting, item)
