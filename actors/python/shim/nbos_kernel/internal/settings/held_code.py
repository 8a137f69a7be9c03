"""Observes the user's code that only a library calls, such as a model's ``forward`` or a step of a pipeline.

Such code may not run at all. So the places that it names are only compared, once for each cell, and its calls of compiled code pin nothing.
"""

from __future__ import annotations

import dis
import functools
import sys
from collections.abc import Callable, Iterable, Iterator
from types import CodeType, FunctionType, ModuleType
from typing import Any, NamedTuple

from nbos_kernel.internal.settings.census import Change
from nbos_kernel.internal.settings.glance import Glance
from nbos_kernel.internal.settings.own_code import OwnCode, Piece, copy_of
from nbos_kernel.objects.classify import ATOMS, is_a
from nbos_kernel.settings import holders, modules

_EFFECTS = frozenset(dis.opmap[it] for it in ("POP_TOP", "STORE_ATTR", "DELETE_ATTR", "STORE_SUBSCR", "DELETE_SUBSCR"))
_GLOBAL, _IMPORT = dis.opmap["LOAD_GLOBAL"], dis.opmap["IMPORT_NAME"]


class Held(NamedTuple):
    """The last capture has found these in a variable's group."""

    classes: Iterable[type] = ()
    codes: Iterable[CodeType] = ()
    members: Iterable[str] = ()
    calls: Iterable[tuple[str, str]] = ()


class HeldCode:
    def __init__(self, namespace: dict[str, Any], held_by: Callable[[str], Held]) -> None:
        self._namespace, self._held_by = namespace, held_by
        self._own, self._glance = OwnCode(namespace), Glance()
        self._names: set[str] = set()
        self._classes: set[int] = set()

    def add(self, pieces: list[Piece], classes: Iterable[type]) -> list[Piece]:
        """The new pieces in these classes, and in the variables that this code names."""
        names = {name for it in pieces if it.space is self._namespace for name in it.code.co_names} - self._names
        self._names |= names
        roots = list(self._methods(classes))
        for name in sorted(names):
            if type(value := self._namespace.get(name)) not in ATOMS and not is_a(value, ModuleType, FunctionType, type):
                held = self._held_by(name)
                self._glance.may_call(holders.attributes(sys.modules.get(home)).get(it) for home, it in held.calls)
                roots += self._methods(held.classes)
                roots += [Piece(copy_of(it), self._namespace) for it in dict.fromkeys(held.codes)]
                # A variable that holds a function of a module is in that module's group.
                for member in [it for it in held.members if it.startswith(modules.PREFIX)]:
                    roots += self._functions(modules.TRACKED.by_id.get(member.removeprefix(modules.PREFIX)))
        found = self._own.extend([it for it in roots if _has_effect(it)])
        self._glance.add(found)
        return found

    def again(self, importer: int) -> list[Piece]:
        """The pieces whose globals have this identity. One of them has imported a library, and leads to further places now."""
        found = [it for it in self._own.pieces.values() if id(it.space) == importer]
        self._glance.add(found, is_again=True)
        return found

    def changes(self) -> Iterator[Change]:
        return self._glance.changes(self._own.is_code)

    def _methods(self, classes: Iterable[type]) -> Iterator[Piece]:
        for base in [base for cls in classes for base in cls.__mro__]:
            if id(base) not in self._classes and self._own.is_code(base):
                self._classes.add(id(base))
                yield from self._functions(base)

    def _functions(self, owner: Any) -> list[Piece]:
        """Other members are not asked what they wrap, because a proxy would run its code."""
        members = [it for it in list(holders.attributes(owner).values()) if type(it) in (FunctionType, classmethod, staticmethod, property)]
        found = [it for member in members for it in holders.functions_of(member)]
        return [Piece(copy_of(it.__code__), it.__globals__) for it in found if self._own.is_code(it)]


def _has_effect(piece: Piece) -> bool:
    """Most methods only compute. A constructor was observed when a cell named its class."""
    code = piece.code
    if code.co_name == "__init__":
        return False
    return code.co_name == "<lambda>" or _IMPORT in code.co_code[::2] or not piece.space.keys().isdisjoint(_beside_effects(code))


@functools.lru_cache(maxsize=4096)
def _beside_effects(code: CodeType) -> frozenset[str]:
    """The globals in the lines that drop a result or write into an object. `dis` would take a millisecond for each method."""
    raw, high, lines, names = code.co_code, 0, set(), []
    for start, end, line in code.co_lines():
        for operation, low in zip(raw[start:end:2], raw[start + 1 : end : 2]):
            if operation in _EFFECTS:
                lines.add(line)
            elif operation == _GLOBAL:
                names.append((line, code.co_names[(high | low) >> (sys.version_info >= (3, 11))]))
            high = (high | low) << 8 if operation == dis.EXTENDED_ARG else 0
    return frozenset(name for line, name in names if line in lines)
