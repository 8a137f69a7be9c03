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


def in_callbacks(groups: Groups, namespace: dict[str, Any]) -> set[str]:
    """The names that the notebook's functions and containers lead to, if something else than its variables holds them."""
    names = set[str]()
    for group in [it for it in groups.by_key.values() if it.held is NOTHING]:
        for code in group.facts.codes:
            forget(code)
        if len(group.members) == 1 and group.names:
            # The parts of other objects often refer back to them, and IPython holds outputs.
            is_simple = type(namespace.get(group.key)) in (FunctionType, list, dict, set) and not OUTPUT_NAME.match(group.key)
            if is_simple and _holders(namespace, group.key) > _ALONE:
                names.add(group.key)
        elif group.facts.codes and any(map(is_place, group.members)):
            names.add(group.members[0])
    for function, statement in list(_DEFINED.values()):
        # The count has the argument of this call, and the constants of a statement that some cache keeps.
        if sys.getrefcount(function()) > 1 + (statement() is not None) and (held := function()) is not None:
            code_names(held, names)
    return names


def _holders(namespace: dict[str, Any], name: str) -> int:
    return sys.getrefcount(namespace.get(name))


_ALONE = _holders({"it": object()}, "it")
