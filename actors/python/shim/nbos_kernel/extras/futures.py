"""asyncio's futures and tasks: a finished one is its result, a running one stays with its loop. Without this file: both are pinned."""

from __future__ import annotations

import asyncio
import ctypes
from typing import TYPE_CHECKING, Any

from nbos_kernel.internal.kinds import additions
from nbos_kernel.internal.objects.layouts import Described
from nbos_kernel.kinds.instances import real_attributes
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler


class Future(Described):
    types = (asyncio.Future,)

    def stays(self, future: Any) -> str | None:
        return None if future.done() else "it works only on the loop that runs it"

    def children(self, future: Any) -> tuple[Any, ...]:
        return (*_outcome(future), *_added(future).values()) if future.done() else ()

    def reduce(self, pickler: StatePickler, future: Any) -> Any:
        return additions.with_these((done, (type(future), _name(future)), _outcome(future), None, None, settle), _added(future))

    def describe(self, future: Any) -> tuple[Any, ...]:
        has_result = type(future) in (asyncio.Future, asyncio.Task) and future.done() and _outcome(future)[0] == "result"
        return (b"", (with_result, type(future), _name(future), future._result)) if has_result and not _added(future) else ()


def _added(future: Any) -> dict[str, Any]:
    """A future takes attributes, but shows no ``__dict__``."""
    return dict(real_attributes(ctypes.py_object(future), None))


def _name(future: Any) -> str | None:
    return future.get_name() if isinstance(future, asyncio.Task) else None


def _outcome(future: Any) -> tuple[str, Any]:
    if future.cancelled():
        return "cancelled", None
    error = future._exception
    return ("error", error) if error is not None else ("result", future._result)


# What payloads call.


@stored("futures.done")
def done(cls: Any, name: str | None) -> Any:
    try:
        loop = asyncio.get_running_loop()
    except RuntimeError:
        loop = asyncio.get_event_loop_policy().get_event_loop()
    made = cls.__new__(cls)
    asyncio.Future.__init__(made, loop=loop)
    if name is not None:
        made.set_name(name)
    return made


@stored("rebuild.future_with_result")
def with_result(_memory: bytes, cls: Any, name: str | None, result: Any) -> Any:
    settle(made := done(cls, name), ("result", result))
    return made


@stored("futures.settle")
def settle(future: Any, outcome: tuple[str, Any]) -> None:
    kind, value = outcome
    if kind == "cancelled":
        asyncio.Future.cancel(future)
    elif kind == "error":
        asyncio.Future.set_exception(future, value)
        future._log_traceback = False  # asyncio would complain that no code asked for the error
    else:
        asyncio.Future.set_result(future, value)
