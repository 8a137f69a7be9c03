"""Finds the user's code behind a statement: in magics, functions and classes, and in the modules beside the notebook."""

from __future__ import annotations

import ast
import dis
import itertools
import marshal
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from types import BuiltinFunctionType, CodeType, FunctionType, MethodType, ModuleType
from typing import Any, NamedTuple

from nbos_kernel.objects.classify import ATOMS, is_a
from nbos_kernel.settings import holders, statements
from nbos_kernel.settings.modules import TRACKED, is_own_module
from nbos_kernel.settings.places import Scope

# One search finds so many pieces at most.
_MOST = 200
_SETS = frozenset({dis.opmap["STORE_ATTR"], dis.opmap["DELETE_ATTR"]})


class Piece(NamedTuple):
    code: CodeType
    # These are its globals.
    space: dict[str, Any]
    # A method reaches the other methods of this class through ``self``.
    cls: type | None = None


def copy_of(code: CodeType) -> CodeType:
    """The caches of `statements` get a copy. A lambda or a comprehension that they held would look like a library's callback."""
    return marshal.loads(marshal.dumps(code)) if CodeType in map(type, code.co_consts) else code


def _unwrapped(it: Any) -> list[FunctionType]:
    """Other objects are not asked: a ``partial`` behaves differently once it has a dictionary."""
    return holders.functions_of(it) if type(it) in (FunctionType, MethodType, classmethod, staticmethod) else []


def _sets_global_by_text(code: CodeType) -> bool:
    pairs = itertools.pairwise(statements.steps_of(code))
    return any(it.argval == "setattr" and owner.opname in ("LOAD_NAME", "LOAD_GLOBAL") for it, owner in pairs)


class OwnCode:
    """The pieces of one statement."""

    def __init__(self, namespace: dict[str, Any]) -> None:
        self._namespace = namespace
        self._homes = {"__main__": True}
        self.pieces: dict[CodeType, Piece] = {}

    def is_own(self, space: dict[str, Any]) -> bool:
        return space is self._namespace or TRACKED.of_globals(space) is not None or self.is_home(space.get("__name__"))

    def add(self, code: CodeType, space: dict[str, Any]) -> list[Piece]:
        """The new pieces among this code and the functions that it names."""
        codes = [code]
        if not {"run_cell_magic", "run_line_magic"}.isdisjoint(code.co_names):
            for text in [it for it in code.co_consts if type(it) is str]:
                with suppress(SyntaxError, ValueError):
                    codes.append(compile(text, "<nbos>", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT, dont_inherit=True))
        return self._search([Piece(part, space) for it in codes for part in statements.parts(it)])

    def again(self, statement: CodeType) -> None:
        """Adds the pieces behind the names that the statement has bound meanwhile. A file also names the functions that it only defines."""
        self.add(statement, self._namespace)
        self._search([it for it in self.pieces.values() if it.space is self._namespace])

    def _search(self, work: list[Piece]) -> list[Piece]:
        new = {it.code: it for it in work if it.code not in self.pieces}
        for piece in work:
            for function, cls in self._functions(piece) if len(new) < _MOST else ():
                if self.is_own(function.__globals__) and function.__code__ not in new and function.__code__ not in self.pieces:
                    found = {it: Piece(it, function.__globals__, cls) for it in statements.parts(function.__code__)}
                    new |= found
                    work += found.values()
        self.pieces |= new
        return list(new.values())

    def _functions(self, piece: Piece) -> Iterator[tuple[FunctionType, type | None]]:
        names, seen = piece.code.co_names, set()
        values = [piece.space.get(name, sys.modules.get(name)) for name in names]
        yield from () if piece.cls is None else self._methods(piece.cls, names)
        for value in values:
            if type(value) in ATOMS or id(value) in seen:
                continue
            seen.add(id(value))
            cls: Any = value if is_a(value, type) else type(value)
            if is_a(value, ModuleType):
                values += map(space.get, names) if self.is_own(space := holders.attributes(value)) else ()
            elif self._has_made(cls):
                yield from self._methods(cls, (*names, "__init__" if cls is value else "__call__", "__enter__"))
            else:
                yield from ((it, None) for it in _unwrapped(value))

    def _methods(self, cls: type, names: Iterable[str]) -> Iterator[tuple[FunctionType, type]]:
        for methods in map(vars, filter(self._has_made, cls.__mro__)):
            yield from ((it, cls) for name in names if name in methods for it in _unwrapped(methods[name]))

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
