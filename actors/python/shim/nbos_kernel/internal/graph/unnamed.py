"""The variables that a cell can change without naming them: through code in a text, or a callback that a library holds."""

from __future__ import annotations

import functools
import re
import sys
import weakref
from collections.abc import Iterable, Iterator
from types import CodeType, FunctionType
from typing import Any

from nbos_kernel.graph.groups import NOTHING, Groups
from nbos_kernel.objects.bytecode import code_names
from nbos_kernel.settings.history import OUTPUT_NAME
from nbos_kernel.settings.places import is_place

# Code that changes an object has a call, an index, an attribute or an augmented assignment.
_CHANGES = re.compile(r"\w[(\[]|\w\.[^\W\d]|[-+*/|&^@%]=")
_NAME = re.compile(r"[^\W\d]\w*")
# A longer text is data.
_LONGEST = 10_000
# By identity, the code of functions that no variable has led to, and of the statement that made them.
_DEFINED: dict[int, tuple[weakref.ref[CodeType], weakref.ref[CodeType]]] = {}


def note(statement: CodeType) -> None:
    for code in statement.co_consts:
        if type(code) is CodeType:
            _DEFINED[id(code)] = weakref.ref(code, functools.partial(_DEFINED.pop, id(code))), weakref.ref(statement)
            if code.co_name.endswith(("comp>", "<genexpr>")):
                note(code)


def forget(code: CodeType) -> None:
    """IPython keeps the code of a traceback's frames for good, which says nothing about its function."""
    _DEFINED.pop(id(code), None)


def in_texts(values: Iterable[Any]) -> Iterator[str]:
    """The names in those texts that may be code, also among the constants of code objects."""
    for it in values:
        if type(it) is CodeType:
            yield from in_texts(it.co_consts)
        elif type(it) is str and len(it) < _LONGEST and _CHANGES.search(it):
            yield from _NAME.findall(it)


class Callbacks:
    """Finds the notebook's functions and containers that something else than its variables holds."""

    def __init__(self, groups: Groups, namespace: dict[str, Any]) -> None:
        self._groups, self._namespace = groups, namespace
        self._found: set[str] = set()
        # The reference counts that a traceback explains.
        self._explained: dict[str, int] = {}

    def names(self, *, after_error: bool) -> set[str]:
        """The names that they lead to."""
        found = set[str]()
        for group in [it for it in self._groups.by_key.values() if it.held is NOTHING]:
            for code in group.facts.codes:
                forget(code)
            name = group.members[0]
            if group.facts.codes and any(map(is_place, group.members)) or len(group.members) == 1 and self._is_held(name, after_error):
                found.add(name)
        self._found = set(found)
        for function, statement in list(_DEFINED.values()):
            # The count has the argument of this call, and the constants of a statement that some cache keeps.
            if sys.getrefcount(function()) > 1 + (statement() is not None) and (held := function()) is not None:
                code_names(held, found)
        return found

    def _is_held(self, name: str, after_error: bool) -> bool:
        # The parts of other objects often refer back to them, and IPython holds outputs.
        if type(self._namespace.get(name)) not in (FunctionType, list, dict, set) or OUTPUT_NAME.match(name):
            return False
        count = _holders(self._namespace, name)
        self._explained[name] = count if after_error and name not in self._found else min(count, self._explained.get(name, _ALONE))
        return count > self._explained[name]


def _holders(namespace: dict[str, Any], name: str) -> int:
    return sys.getrefcount(namespace.get(name))


_ALONE = _holders({"it": object()}, "it")
