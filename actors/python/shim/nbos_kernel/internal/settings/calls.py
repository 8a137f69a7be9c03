"""Follows a call through a library's wrappers while it runs. Byte code does not show where a late import or a backend leads."""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import suppress
from types import CodeType, FrameType, FunctionType, ModuleType
from typing import Any

from nbos_kernel.objects.classify import is_a
from nbos_kernel.settings import statements
from nbos_kernel.settings.libraries import libraries
from nbos_kernel.settings.watches import THIN

# A call such as ``plt.show()`` also stores things on its way, but those belong to its process.
_VERBS = frozenset({"set", "register", "deregister", "unregister", "enable", "disable"})
# These functions have rules of their own.
_RULED = frozenset(name for it in libraries() for name in it.calls)
# A profiled call is slow, so the rest of a long one runs freely.
_MOST_EVENTS = 2000


def configures(code: CodeType, namespace: dict[str, Any]) -> bool:
    """Whether the statement calls a function for its effect, and that function is named like a setter."""
    own = {name: it.__name__ if type(it := namespace.get(name)) is FunctionType else name for name in code.co_names}
    named = {name for name, it in own.items() if name not in _RULED and not _VERBS.isdisjoint(f"{name}_{it}".split("_"))}
    return bool(named) and any(
        it.use not in (statements.Use.READ, statements.Use.SET)
        and not named.isdisjoint(it.names[-1:])
        and (len(it.names) == 1 or is_a(namespace.get(it.names[0]), ModuleType))
        for it in statements.chains(code)
    )


class Calls:
    """`enter` gets the frames that the statement reaches directly or through short functions, before their code runs."""

    def __init__(self, statement: CodeType, enter: Callable[[FrameType], None]) -> None:
        self._statement, self._enter, self._left = statement, enter, _MOST_EVENTS
        self._callers: set[int] = set()

    def resume(self) -> None:
        """The user's own profiler keeps its place."""
        if self._left > 0 and sys.getprofile() is None:
            sys.setprofile(self)

    def pause(self) -> None:
        if sys.getprofile() is self:
            sys.setprofile(None)

    def __call__(self, frame: FrameType, event: str, _argument: Any) -> None:
        self._left -= 1
        if event == "return":
            self._callers.discard(id(frame))
            if frame.f_code == self._statement:
                self._left = 0
        elif event == "call" and frame.f_code == self._statement:
            self._callers.add(id(frame))
        elif event == "call" and id(frame.f_back) in self._callers and not frame.f_code.co_filename.startswith("<frozen importlib"):
            if len(frame.f_code.co_names) < THIN:
                self._callers.add(id(frame))
            # An error in here would be raised in the user's call.
            with suppress(Exception):
                self._enter(frame)
        if self._left <= 0:
            self.pause()
