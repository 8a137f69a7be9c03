"""Finds the user's code behind a statement: in magics, functions and classes, and in the modules beside the notebook."""

from __future__ import annotations

import dis
import functools
import gc
import itertools
import marshal
import sys
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from types import BuiltinFunctionType, CellType, CodeType, FunctionType, MethodType, ModuleType
from typing import Any, NamedTuple

from nbos_kernel.internal.objects import parsing
from nbos_kernel.objects.classify import ATOMS, is_a, referents
from nbos_kernel.settings import holders, statements
from nbos_kernel.settings.modules import TRACKED, is_own_module
from nbos_kernel.settings.places import Scope

# One search finds so many pieces at most, and takes so many objects out of containers and instances.
_MOST = 200
# A longer container is taken for data.
_SHORT = 64
_CONTAINERS: tuple[Any, ...] = (dict, list, tuple, set, frozenset, deque)
_CACHED = type(functools.cache(len))
_WRAPPERS = (FunctionType, MethodType, CellType, classmethod, staticmethod, property, functools.partial, functools.cached_property, _CACHED)
_SETS = frozenset({dis.opmap["STORE_ATTR"], dis.opmap["DELETE_ATTR"]})


class Piece(NamedTuple):
    code: CodeType
    # These are its globals.
    space: dict[str, Any]
    # A method reaches the other methods of this class through ``self``.
    cls: type | None = None


def copy_of(code: CodeType) -> CodeType:
    """The caches of `statements` get a copy. A lambda or a comprehension that they held would look like a library's callback."""
    with suppress(ValueError):  # a decorator may have put any object among the constants
        return marshal.loads(marshal.dumps(code)) if CodeType in map(type, code.co_consts) else code
    return code


def _held(it: Any) -> list[Any]:
    """The objects in a wrapper or a short container. The collector tells them without running code or making a dictionary."""
    if type(it) is _CACHED:
        return holders.functions_of(it)
    if type(it) is FunctionType:
        return [*(it.__closure__ or ()), *(it.__defaults__ or ()), it.__kwdefaults__, *holders.functions_of(it)]
    # The generator runs to its end, because Python drops an interrupt that comes while it closes one.
    size = sum(cls.__len__(it) for cls in _CONTAINERS if is_a(it, cls))
    return referents(it) if size <= _SHORT else []


def _sets_global_by_text(code: CodeType) -> bool:
    pairs = itertools.pairwise(statements.steps_of(code))
    return any(it.argval == "setattr" and owner.opname in ("LOAD_NAME", "LOAD_GLOBAL") for it, owner in pairs)


class OwnCode:
    """The pieces of one statement."""

    def __init__(self, namespace: dict[str, Any]) -> None:
        self._namespace = namespace
        self._homes = {"__main__": True}
        self._taken: set[int] = set()
        self.pieces: dict[CodeType, Piece] = {}
        # The pieces lead to these classes of the user, or to their instances.
        self.classes: dict[int, type] = {}

    def is_own(self, space: dict[str, Any]) -> bool:
        return space is self._namespace or TRACKED.of_globals(space) is not None or self.is_home(space.get("__name__"))

    def is_code(self, it: Any) -> bool:
        return self.is_own(it.__globals__) if type(it) is FunctionType else is_a(it, type) and self._has_made(it)

    def add(self, code: CodeType, space: dict[str, Any]) -> list[Piece]:
        """The new pieces among this code and the functions that it names."""
        codes = [code]
        if not {"run_cell_magic", "run_line_magic"}.isdisjoint(code.co_names):
            for text in [it for it in code.co_consts if type(it) is str]:
                with suppress(SyntaxError, ValueError):
                    codes.append(parsing.compiled(text))
        return self.extend([Piece(it, space) for it in codes])

    def extend(self, roots: list[Piece]) -> list[Piece]:
        return self._search([it._replace(code=part) for it in roots[:_MOST] for part in statements.parts(it.code)])

    def again(self, statement: CodeType) -> None:
        """Adds the pieces behind the names that the statement has bound meanwhile. A file also names the functions that it only defines."""
        self.add(statement, self._namespace)
        self._search([it for it in self.pieces.values() if it.space is self._namespace])

    def _search(self, work: list[Piece]) -> list[Piece]:
        self._taken.clear()
        new = {it.code: it for it in work if it.code not in self.pieces}
        for piece in work:
            for function, cls in self._functions(piece) if len(new) < _MOST else ():
                if self.is_own(function.__globals__) and function.__code__ not in new and function.__code__ not in self.pieces:
                    code = copy_of(function.__code__) if function.__globals__ is self._namespace else function.__code__
                    found = {it: Piece(it, function.__globals__, cls) for it in statements.parts(code)}
                    new |= found
                    work += found.values()
        self.pieces |= new
        return list(new.values())

    def _functions(self, piece: Piece) -> Iterator[tuple[FunctionType, type | None]]:
        names, seen, classes = piece.code.co_names, set(), set()
        if "getattr" in names:
            names += tuple(it for it in statements.constants(piece.code) if type(it) is str)
        # Each value has the class in which it was found.
        work: list[tuple[Any, type | None]] = [(piece.space.get(name, sys.modules.get(name)), None) for name in names]
        work += () if piece.cls is None else self._members(piece.cls, names)
        for value, owner in work:
            if type(value) in ATOMS or id(value) in seen:
                continue
            seen.add(id(value))
            cls: Any = value if is_a(value, type) else type(value)
            if is_a(value, ModuleType):
                work += [(space.get(name), None) for name in names] if self.is_own(space := holders.attributes(value)) else ()
            elif is_a(value, *_WRAPPERS):
                yield from [(value, owner)] if type(value) is FunctionType else ()
                work += [(it, owner) for it in _held(value)]
            elif (is_own := self._has_made(cls)) or is_a(value, *_CONTAINERS):
                if is_own and (id(cls), cls is value) not in classes:
                    classes.add((id(cls), cls is value))
                    self.classes[id(cls)] = cls
                    work += self._members(cls, (*names, *self._special(cls, is_new=cls is value)))
                if cls is not value and len(self._taken) < _MOST:
                    held = {id(it): it for it in _held(value) if gc.is_tracked(it) and it is not cls and id(it) not in self._taken}
                    self._taken.update(held)
                    work += [(it, None) for it in held.values()]

    def _members(self, cls: type, names: Iterable[str]) -> Iterator[tuple[Any, type]]:
        for members in map(vars, filter(self._has_made, cls.__mro__)):
            yield from ((members[name], cls) for name in names if name in members)

    def _special(self, cls: type, *, is_new: bool) -> Iterator[str]:
        """Python calls these methods for code that does not name them."""
        for members in map(vars, filter(self._has_made, cls.__mro__)):
            special = (name for name, it in members.items() if type(it) is FunctionType and str(name)[:2] == "__")
            yield from (name for name in special if is_new or not name.endswith("_init__"))

    def _has_made(self, cls: type) -> bool:
        return self.is_home(holders.attributes(cls).get("__module__"))

    def _is_foreign(self, it: Any) -> bool:
        if is_a(it, ModuleType):
            return not self.is_own(holders.attributes(it))
        return it is not None and not self._has_made(it if is_a(it, type) else type(it))

    def is_home(self, name: Any) -> bool:
        if type(name) is not str:
            return False
        if name not in self._homes:
            self._homes[name] = is_own_module(name, sys.modules.get(name))
        return self._homes[name]

    def scope(self, pieces: Iterable[Piece]) -> Scope:
        """The names that these pieces would have in a cell without aliases."""
        found = Scope()
        for code, space, _ in pieces:
            found.names.update(code.co_names)
            if not _SETS.isdisjoint(code.co_code[::2]):
                sets = (it for it in statements.chains(code) if it.use is statements.Use.SET)
                found.stores.update(it.names[-1] for it in sets if it.module or self._is_foreign(space.get(it.names[0])))
            if "setattr" in code.co_names and _sets_global_by_text(code):
                found.stores.update(it for it in statements.constants(code) if type(it) is str)
            for it in (space[name] for name in code.co_names if name in space):
                if is_a(it, ModuleType):
                    names = [] if space is self._namespace else [holders.attributes(it).get("__name__")]
                elif is_a(it, type):
                    names = [type.__getattribute__(it, "__name__"), not self._has_made(it) and holders.attributes(it).get("__module__")]
                else:
                    names = [it.__name__] if type(it) in (FunctionType, BuiltinFunctionType) else []
                found.names.update(name for name in names if type(name) is str)
        return found
