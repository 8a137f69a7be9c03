"""The variables and settings that a cell can change without naming them: through a text, a callback or a function in a container.

Code is *foreign* if it belongs to a library without rules of its own, or lies behind a pinned object. All code is while Python itself
keeps a callback of the notebook, or anything but a variable keeps a function with a closure or defaults.
"""

from __future__ import annotations

import dis
import functools
import re
import sys
import weakref
from collections.abc import Iterable, Iterator
from dataclasses import replace
from types import CodeType
from typing import Any, NamedTuple

from nbos_kernel.internal.analyse.cell import DYNAMIC
from nbos_kernel.internal.analyse.picks import WHOLE
from nbos_kernel.internal.analyse.plan import Plan
from nbos_kernel.internal.groups.groups import NOTHING
from nbos_kernel.internal.reach.holds import Holds
from nbos_kernel.internal.session.session import Session
from nbos_kernel.objects.bytecode import code_names
from nbos_kernel.objects.libraries import library_of
from nbos_kernel.settings.places import Scope, is_place

# Code that changes an object has a call, an index, an attribute or an augmented assignment.
_CHANGES = re.compile(r"\w[(\[]|\w\.[^\W\d]|[-+*/|&^@%]=")
_NAME = re.compile(r"[^\W\d]\w*")
# A longer text is data.
_LONGEST = 10_000
# By the identity of their code, the functions that no variable has led to.
_DEFINED: dict[int, _Defined] = {}
# This operation gives a function defaults if its argument has one of these bits.
_MAKES, _DEFAULTS = (dis.opmap.get("SET_FUNCTION_ATTRIBUTE") or dis.opmap["MAKE_FUNCTION"]), 0b11


class _Defined(NamedTuple):
    code: weakref.ref[CodeType]
    maker: weakref.ref[CodeType]
    # The count of the code's references before its maker ran. Caches have some of them.
    before: int
    # Its functions may hold objects, in a closure or as defaults.
    is_bound: bool

    def is_alive(self) -> bool:
        return sys.getrefcount(self.code()) > self.before - (self.maker() is None)


def note(maker: CodeType) -> None:
    """This statement or function is about to run."""
    inner = [weakref.ref(it, functools.partial(_DEFINED.pop, id(it))) for it in maker.co_consts if type(it) is CodeType]
    steps = maker.co_code if inner else b""
    has_defaults = any(it == _MAKES and argument & _DEFAULTS for it, argument in zip(steps[::2], steps[1::2]))
    for ref, before in [(it, sys.getrefcount(it())) for it in inner]:
        code: Any = ref()
        if not code.co_name.endswith("comp>"):
            is_bound = has_defaults or code.co_freevars not in ((), ("__class__",))
            _DEFINED.setdefault(id(code), _Defined(ref, weakref.ref(maker), before, is_bound))
        note(code)


def forget(code: CodeType) -> None:
    """IPython keeps the code of a traceback's frames for good, which says nothing about its function."""
    _DEFINED.pop(id(code), None)


def _texts(values: Iterable[Any]) -> Iterator[str]:
    """A text counts if it may be code, also among the constants of a code object."""
    for it in values:
        if type(it) is CodeType:
            yield from _texts(it.co_consts)
        elif type(it) is str and len(it) < _LONGEST and _CHANGES.search(it):
            yield it


class Unnamed:
    """The detours of one cell."""

    def __init__(self, session: Session) -> None:
        self._session, self._groups, self.holds = session, session.groups, Holds(session)
        # The names to which callbacks lead.
        self.of_callbacks: set[str] = set()
        self.is_foreign = self._has_modules = False
        self._names: set[str] = set()

    def begin(self) -> None:
        self.of_callbacks, self._names, self.is_foreign, self._has_modules = set(), set(), False, False

    def in_texts(self, plan: Plan, reached: Iterable[str]) -> Iterator[str]:
        """The names in the texts of the cell and of these members."""
        values = [*plan.codes, *(it for group in self._groups.of(reached) for it in (group.held, *group.facts.codes))]
        return (name for text in _texts(values) for name in _NAME.findall(text))

    def before(self, plan: Plan, reached: set[str]) -> set[str]:
        """The cell is about to run. Gives the further names under which it may call libraries."""
        self._session.callbacks.note()
        names, has_bound = self._callbacks()
        self.is_foreign |= has_bound or bool(self._session.callbacks.own)
        self.of_callbacks |= {*names, *self.holds.held(reached)}
        names = {*self.of_callbacks, *self.in_texts(plan, reached)}
        self._names |= names
        for group in self._groups.of(self._groups.closure(names | plan.names, names, plan.attributes - names)):
            self.is_foreign |= bool(group.pins)
            self._has_modules |= bool(group.facts.uses)
            if group.held is NOTHING and not any(map(is_place, group.members)):
                for facts in group.behind(names | plan.names):
                    names.update(*facts.calls, filter(None, map(library_of, facts.types)))
        return names

    def expect(self, reached: set[str]) -> None:
        """The functions of these members may run now. The shim has read their code by then, which adds to its references."""
        for code in {id(it): it for group in self._groups.of(reached) for it in group.facts.codes}.values():
            note(code)

    def count(self, plan: Plan, reached: set[str], *, is_first: bool) -> None:
        """Foreign code is about to run. A group to which a callback leads gets its look anyway."""
        self.holds.clear(reached | self._groups.closure(self._names, set()), is_first=is_first)
        for group in self._groups.of(reached):
            if group.routes and group.routes.batches and any(pick for name in group.names for pick in plan.picks(name, set())):
                self.holds.clear_batches(group)

    def widened(self, scope: Scope) -> Scope:
        """Any setter may also hide in the user's modules, which are read in part, behind an assigned attribute or a computed name."""
        return replace(scope, foreign=self.is_foreign or self._has_modules or bool(scope.stores) or "getattr" in scope.names)

    def doubt_islands(self, plan: Plan, touched: set[str], names: set[str], is_unknown: bool) -> None:
        """The look at these members will leave out the islands to which neither the cell's names nor its detours lead."""
        if groups := [(it, it.routes) for it in self._groups.of(touched) if it.routes]:
            reads = set[str]()
            self._groups.closure(touched, reads)
            is_unknown = is_unknown or plan.everything or not reads.isdisjoint(DYNAMIC)
            unsure = reads.union(self._names, self.in_texts(plan, touched), self._session.history.behind(plan.names), ("_", "__", "___"))
            names = names | unsure
            for group, routes in groups:
                routes.doubt(routes.parts if is_unknown else self.holds.exposed_parts(group) if self.is_foreign else (), names | plan.names)
                if routes.batches:
                    routes.picks += [(name, it) for name in group.names for it in ([WHOLE] if name in names else plan.picks(name, unsure))]

    def after(self, plan: Plan, names: set[str], reached: list[str]) -> None:
        """The cell's variables are captured. The cell itself may have made the pinned object or the callback that keeps a part of them."""
        callbacks = self._session.callbacks
        self.holds.doubt(reached)
        self._session.descriptors.update(plan.codes)
        if notice := callbacks.update(names, self._groups.owner):
            self._session.lost[callbacks.key] = notice
        named = plan.names | self._names
        groups = self._groups.of(self._groups.closure(named, named, plan.attributes - self._names))
        has_bound = bool(_DEFINED) and self._callbacks()[1]
        for key in [key for key, it in list(_DEFINED.items()) if not it.is_alive()]:
            _DEFINED.pop(key, None)
        if self.is_foreign or callbacks.own or has_bound or any(it.pins for it in groups):
            self.holds.expose(groups, named)

    def _callbacks(self) -> tuple[set[str], bool]:
        """The names in the notebook's functions that no variable holds, and whether one of these functions may hold objects."""
        found, has_bound = set[str](), False
        for group in [it for it in self._groups.by_key.values() if it.facts.codes]:
            for code in group.facts.codes:
                forget(code)
            if any(map(is_place, group.members)):
                found.add(group.key)
        for it in list(_DEFINED.values()):
            if it.is_alive() and (held := it.code()) is not None:
                code_names(held, found)
                has_bound |= it.is_bound
        return found, has_bound
