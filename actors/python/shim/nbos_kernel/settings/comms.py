"""Comms, through which widgets talk with the page: their targets, those that are open, and the widgets behind them.

The page knows a comm by its id alone. A copy of a comm, or of a widget, that an apply replaces must therefore end in
silence: what it said at its end would close its successor in the page.

Every progress bar leaves a dozen comms behind. Those that one cell opened are a member of their own, so that the next bar
does not send all bars again.
"""

from __future__ import annotations

import operator
import sys
import types
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from comm.base_comm import BaseComm
from traitlets import HasTraits

from nbos_kernel.compat.traitlets import values_of
from nbos_kernel.objects.classify import is_a
from nbos_kernel.objects.pins import Placeholder
from nbos_kernel.settings.modules import is_made_here
from nbos_kernel.settings.places import CALLBACKS, Scope
from nbos_kernel.settings.setting import Setting

# The first member, which has the targets too. The others have a number behind it.
MEMBER = CALLBACKS + "comms"
# Attributes and functions that lead to all comms.
_REACHED_BY = frozenset({"comm_manager", "get_comm_manager", "create_comm", "close_all"})

# The targets (name and function) and the comms (id and comm) of a member.
Value = tuple[tuple[tuple[str, Any], ...], tuple[tuple[str, Any], ...]]


class Comms(Setting):
    """Code behind a comm runs for a message of the page, and then everything is looked at; a cell that changes a widget names
    it, or something that leads to it."""

    unasked = False

    def __init__(self, shell: Any) -> None:
        self._manager = getattr(getattr(shell, "kernel", None), "comm_manager", None)
        self._member_of: dict[str, str] = {}
        self._now: dict[str, Value] = {}
        self._last = 0
        # What the manager had at the last look.
        self._there: tuple[Any, ...] = ()
        # Members with other comms than when they were looked at last.
        self._changed: set[str] = set()

    def look(self, scope: Scope) -> None:
        manager = self._manager
        if manager is None:
            return
        there = (*manager.targets.values(), *manager.comms.values())
        if len(there) == len(self._there) and all(map(operator.is_, there, self._there)):
            return
        self._there = there
        self._last += 1
        self._member_of = {ident: self._member_of.get(ident, f"{MEMBER}:{self._last}") for ident in manager.comms}
        targets = tuple(it for it in manager.targets.items() if not _is_a_librarys(it[1]))
        comms: dict[str, list[tuple[str, Any]]] = {MEMBER: []} if targets else {}
        for ident, comm in manager.comms.items():
            comms.setdefault(self._member_of[ident], []).append((ident, comm))
        now: dict[str, Value] = {member: (targets if member == MEMBER else (), tuple(it)) for member, it in comms.items()}
        self._changed |= {member for member, value in now.items() if not _same(value, self._now.get(member))}
        self._now = now

    def hot(self, member: str, scope: Scope) -> bool:
        return member in self._changed or scope.reaches(_REACHED_BY)

    def same(self, member: str, value: Any) -> bool:
        self._changed.discard(member)  # it is going to be looked at
        return False

    def members(self) -> dict[str, Any]:
        return dict(self._now)

    def owns(self, member: str) -> bool:
        return member.startswith(MEMBER)

    def install(self, member: str, value: Any) -> None:
        if type(value) is Placeholder or self._manager is None:
            return
        self._clear(member)
        targets, comms = value
        self._manager.targets.update(targets)
        comms = tuple((ident, comm) for ident, comm in comms if type(comm) is not Placeholder)
        for ident, comm in comms:
            self._member_of[ident] = member
            self._manager.comms[ident] = comm
            widget = _widget(comm)
            if widget is not None:
                _table().setdefault(ident, widget)
        self._last = max(self._last, int(member[len(MEMBER) + 1 :] or 0))
        self._now[member] = targets, comms

    def remove(self, member: str) -> None:
        if self._manager is not None:
            self._clear(member)

    def _clear(self, member: str) -> None:
        """Let go of what the member has here."""
        manager: Any = self._manager
        self._there = ()
        self._now.pop(member, None)
        if member == MEMBER:
            for name in [name for name, target in manager.targets.items() if not _is_a_librarys(target)]:
                del manager.targets[name]
        for ident in [ident for ident, its in self._member_of.items() if its == member]:
            del self._member_of[ident]
            _silence(manager.comms.pop(ident, None))
            _table().pop(ident, None)


@contextmanager
def page_follows(shell: Any, *, closes: bool) -> Iterator[None]:
    """An earlier state is applied inside, and the page has newer values. It gets the state of each widget that is replaced, and with
    `closes` the end of each comm that is gone. A standby's replica passes none of that on."""
    comms = getattr(getattr(getattr(shell, "kernel", None), "comm_manager", None), "comms", {})
    before = dict(comms)
    yield
    for ident, comm in {**before, **comms}.items():
        with suppress(Exception):  # code of a widget's library
            if ident not in comms and closes:
                comm.publish_msg("comm_close")
            elif comm is not before.get(ident) and _widget(comm) is not None:
                _widget(comm).send_state()


def _same(value: Value, before: Value | None) -> bool:
    if before is None:
        return False
    return all(len(now) == len(then) and all(a[1] is b[1] for a, b in zip(now, then)) for now, then in zip(value, before))


def _is_a_librarys(target: Any) -> bool:
    """ipywidgets registers its own when it is loaded, on every host."""
    function = target.__func__ if type(target) is types.MethodType else target
    return type(function) is types.FunctionType and not is_made_here(function)


def _silence(comm: Any) -> None:
    widget = _widget(comm)
    if widget is not None:
        values_of(widget)["comm"] = None  # without a notification: nothing has happened to the widget
    if is_a(comm, BaseComm):
        comm._closed = True


def _widget(comm: Any) -> Any:
    """The widget that receives what the page sends through a comm, or None."""
    owner: Any = getattr(comm._msg_callback, "__self__", None) if is_a(comm, BaseComm) else None
    return owner if is_a(owner, HasTraits) and values_of(owner).get("comm") is comm else None


def _table() -> dict[str, Any]:
    """ipywidgets' own table of the widgets there are: a page that is loaded again asks for all of them."""
    module = sys.modules.get("ipywidgets.widgets.widget")
    if module is None:
        return {}
    # A table of the module since ipywidgets 8, before of the class.
    table = vars(module).get("_instances", vars(module.Widget).get("widgets"))
    return table if type(table) is dict else {}
