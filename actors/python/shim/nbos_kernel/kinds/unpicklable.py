"""Objects whose state pickles, or would: what makes them work does not travel with it."""

from __future__ import annotations

import asyncio
import concurrent.futures
import operator
import selectors
import socket
import types
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from nbos_kernel.objects.digests import Named
from nbos_kernel.objects.kind import Call, Kind, Sharing, Type

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler
    from nbos_kernel.internal.groups.walk import Walker

WORKS_HERE = "it works only in the process that made it"


class Live(Kind):
    types: tuple[Type, ...] = (asyncio.Handle, selectors.BaseSelector)

    def stays(self, x: Any) -> str | None:
        return WORKS_HERE


class Apart(Live):
    """What hangs from it is not looked at: a task leads to the event loop, and the loop to everything."""

    types: tuple[Type, ...] = (asyncio.AbstractEventLoop, concurrent.futures.Executor)

    def sharing(self, cls: type) -> Sharing:
        return Sharing.PARTS

    def walk(self, walker: Walker, x: Any) -> None:
        walker.meet(x)


class Socket(Apart, Named):
    """The search for a free port leaves a closed socket in a variable."""

    types = (socket.socket,)

    def stays(self, x: Any) -> str | None:
        return None if type(x) is socket.socket and x.fileno() < 0 else WORKS_HERE

    def reduce(self, pickler: StatePickler, x: Any) -> Any:
        return closed_copy(type(x), x.family, x.type, x.proto)


class Frame(Live):
    types = (types.FrameType,)

    def children(self, frame: Any) -> Iterable[Any]:
        """It holds the whole namespace; nothing of it is pickled."""
        return ()


def closed_copy(cls: Any, *arguments: Any) -> Any:
    """The reduce value for ``(made, made.close())[0]``. It names no function of nbos, so nodes of every release load it."""
    made = Call(cls, *arguments)
    return operator.getitem, ((made, Call(cls.close, made)), 0)
