"""Follows a statement while it runs. Byte code does not show where a late import or a backend leads, or what a file holds."""

from __future__ import annotations

import dis
import functools
import sys
from collections.abc import Callable, Iterable
from contextlib import suppress
from types import CodeType, FrameType, FunctionType, ModuleType
from typing import Any

from nbos_kernel.compat.torch import starts_compiler
from nbos_kernel.internal.settings.glance import Glance
from nbos_kernel.internal.settings.own_code import OwnCode, Piece
from nbos_kernel.objects.classify import is_a
from nbos_kernel.settings import statements
from nbos_kernel.settings.libraries import libraries
from nbos_kernel.settings.modules import below_installation
from nbos_kernel.settings.watches import THIN

# A call such as ``plt.show()`` also stores things on its way, but those belong to its process.
_VERBS = frozenset({"set", "register", "deregister", "unregister", "enable", "disable"})
# These functions have rules of their own.
RULED = frozenset(name for it in libraries() for name in it.calls)
# Python runs a file or a text through these functions, if not through an import.
_RUNNERS = frozenset({"exec", "exec_module", "run_module", "run_path"})
_CALLS = frozenset(it for name, it in dis.opmap.items() if name.startswith("CALL"))
# A profiled call is slow, so the rest of a long one runs freely.
_MOST_EVENTS = 20_000


def _setters(piece: Piece) -> set[str]:
    """The functions of modules that the code uses, and that are named like setters."""
    own = {name: it.__name__ for name in piece.code.co_names if type(it := piece.space.get(name)) is FunctionType}
    named = {it for it in piece.code.co_names if it not in RULED and not _VERBS.isdisjoint(f"{it}_{own.get(it)}".split("_"))}
    return {
        names[-1]
        for module, names, use, _ in (statements.chains(piece.code) if named else ())
        if use is not statements.Use.SET and not named.isdisjoint(names[-1:])
        if module or names[0] in own or is_a(piece.space.get(names[0]), ModuleType)
    }


def _runs_file(code: CodeType) -> bool:
    return not _RUNNERS.isdisjoint(code.co_names) or ("run_line_magic" in code.co_names and "run" in code.co_consts)


def _defines(code: CodeType) -> bool:
    """Whether the statement or file defines a function or a class, which a decorator or a base may register."""
    defined = [it for it in code.co_consts if type(it) is CodeType and it.co_name[0] != "<"] if code.co_name == "<module>" else []
    return bool(defined) and not _CALLS.isdisjoint(code.co_code[::2])


class Calls:
    """`meet` gets the frames of the user's code that is not known yet. The glance gets those of setters, those that setters reach through
    short functions, and those to which a definition or a setter passes the user's code. Both come before the frame's code runs.
    `made` gets the results of makers."""

    def __init__(
        self, statement: CodeType, own: OwnCode, meet: Callable[[FrameType], None], glance: Glance, made: Callable[[Any], None]
    ) -> None:
        self._statement, self._own, self._meet, self._glance, self._made = statement, own, meet, glance, made
        self._makers: dict[int, CodeType] = {}
        self._left, self._has_begun = 0, False
        self._setters: dict[CodeType, set[str]] = {}
        # The running frames whose calls are followed have their setters here, or None if every call counts.
        self._callers: dict[int, set[str] | None] = {}

    def expect(self, pieces: Iterable[Piece]) -> None:
        for piece in pieces:
            self._setters[piece.code] = _setters(piece)
            if not self._has_begun and (self._setters[piece.code] or _runs_file(piece.code) or _defines(piece.code)):
                self.renew()

    def expect_makers(self, codes: list[CodeType]) -> None:
        self._makers |= {id(it): it for it in codes}
        if codes and not self._has_begun:
            self.renew()

    def may_come_to(self, pieces: Iterable[Piece]) -> None:
        """A library may call this code. It stays unknown, so that `meet` gets it if it runs."""
        if not self._has_begun and any(map(_setters, pieces)):
            self.renew()

    def renew(self) -> None:
        if self._left <= 0:
            self._callers.clear()  # their returns were not seen
        self._left, self._has_begun = _MOST_EVENTS, True

    def resume(self) -> None:
        """The user's own profiler keeps its place."""
        if self._left > 0 and sys.getprofile() is None:
            sys.setprofile(self)

    def pause(self) -> None:
        if sys.getprofile() is self:
            sys.setprofile(None)

    def __call__(self, frame: FrameType, event: str, argument: Any) -> None:
        self._left -= 1
        if event == "return":
            self._callers.pop(id(frame), None)
            if frame.f_code == self._statement:
                self._left = 0
            elif id(frame.f_code) in self._makers:
                with suppress(Exception):
                    self._made(argument)
        elif event == "call" and (
            id(frame.f_back) in self._callers or frame.f_code.co_name == "<module>" or self._own.is_own(frame.f_globals)
        ):
            # An error in here would be raised in the user's call.
            with suppress(Exception):
                self._call(frame, frame.f_back)
        elif event == "c_call" and starts_compiler(argument):
            self._left = 0  # it would compile this function, too
        if self._left <= 0:
            self.pause()

    def _call(self, frame: FrameType, caller: Any) -> None:
        code, setters = frame.f_code, self._callers.get(id(caller), set())
        is_run = code.co_name == "<module>" and (self._own.is_own(caller.f_globals) or _is_own_file(code.co_filename))
        if is_run or self._own.is_own(frame.f_globals):
            if code not in self._setters:
                self._meet(frame)
                if is_run and _is_own_file(code.co_filename):
                    self.renew()  # the way to a file, as through ``%run``, can take most of the events
            if self._setters[code] or _defines(code):
                self._callers[id(frame)] = self._setters[code]
        elif not code.co_filename.startswith("<frozen importlib") and (setters is None or self._is_at(setters, code, caller)):
            self._callers[id(frame)] = None if len(code.co_names) < THIN else set()
            self._glance.enter(frame)
        elif id(caller) in self._callers and code.co_name != "<module>" and any(map(self._own.is_code, frame.f_locals.values())):
            self._callers[id(frame)] = set()
            self._glance.receive(frame)

    def _is_at(self, setters: set[str], code: CodeType, caller: FrameType) -> bool:
        """Whether the caller calls one of these. A decorator or a class hides the name, so the caller's line counts too."""
        line = _names_in_line(self._own.pieces[caller.f_code].code, caller.f_lineno) if setters else ()
        return code.co_name in setters or not setters.isdisjoint(line)


def _is_own_file(name: str) -> bool:
    return name.endswith(".py") and not below_installation(name)


@functools.lru_cache(maxsize=256)
def _names_in_line(code: CodeType, line: int) -> set[str]:
    offsets = {at for start, end, it in code.co_lines() if it == line for at in range(start, end)}
    return {it.argval for it in statements.steps_of(code) if it.offset in offsets and it.opcode in dis.hasname}
