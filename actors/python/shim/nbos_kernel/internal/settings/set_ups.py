"""A *set-up call*, such as ``nest_asyncio.apply()``, puts code of its library into classes, modules and tables.

An import does the same, but every process repeats that by itself. So the changes of such a statement are told from those of its imports.
"""

from __future__ import annotations

import builtins
import inspect
import sys
from collections.abc import Callable, Iterable, Iterator
from types import FunctionType, ModuleType
from typing import Any

from nbos_kernel.internal.settings import calls, verdicts
from nbos_kernel.internal.settings.census import Census, Change
from nbos_kernel.internal.settings.own_code import Piece
from nbos_kernel.internal.settings.referred import REFERRED
from nbos_kernel.objects.classify import ATOMS, is_a
from nbos_kernel.objects.libraries import KNOWN, library_of
from nbos_kernel.objects.originals import MISSING
from nbos_kernel.settings import holders, patches, statements
from nbos_kernel.settings.holders import ATTRIBUTE, CONTENT
from nbos_kernel.settings.modules import is_made_here
from nbos_kernel.settings.statements import Use

# Each import costs two comparisons, so the changes of a statement's further imports count as its own.
_MOST_IMPORTS = 12
# Code is looked for among so many objects of a value.
_NEAR = 30
_PATCHED = KNOWN - patches.SHELL | {"builtins"}


class SetUps:
    """`collect` gives the changes in the libraries that have a census."""

    def __init__(self, collect: Callable[[], list[Change]]) -> None:
        self._collect, self._known = collect, Census(tuple)
        self.patches: patches.Patches | None = None
        # The libraries whose set-up calls the running statement has, and its changes so far.
        self._libraries: set[str] = set()
        self._found: dict[Any, Change] = {}
        self._imports = 0
        # The results of a cell: the places in observed libraries, and the patches of known ones with the library that has made them.
        self.places: set[Any] = set()
        self._patches: list[tuple[str, list[Change]]] = []

    def expect(self, pieces: Iterable[Piece]) -> None:
        """This code is about to run."""
        is_new = not self._libraries
        self._libraries.update(library for it in pieces for library in _called_by(it))
        if is_new:
            self._imports = 0
            self._compare()

    def before_import(self) -> None:
        for it in self._compare():
            self._found[it.place] = self._found.get(it.place, it)._replace(now=it.now)

    def after_import(self) -> None:
        self._compare()
        self._imports += 1

    def ended(self) -> list[Change]:
        """Gives the statement's changes, if it had a set-up call."""
        self._imports = 0
        self.before_import()
        changes, libraries = [it for it in self._found.values() if it.before is not it.now], self._libraries
        self._found, self._libraries = {}, set()
        if libraries:
            self._known.rows[id(builtins)].copy.pop("_", None)  # the last output must not live on here
        for library in libraries:
            if marked := {id(it.holder) for it in changes if _installs(it, library)}:
                self.places.update(it.place for it in changes if id(it.holder) in marked and _goes_along(it, library))
                packages = {_package(it) for it in changes if id(it.holder) in marked} & KNOWN
                self._patches.append((library, [it for it in changes if _package(it) in packages and _goes_along(it, library)]))
        return changes

    def hand_over(
        self, cell: verdicts.Evidence, hold: Callable[[str], Any], why_not: Callable[[Change], str | None]
    ) -> Iterator[tuple[str, str]]:
        """Makes patches of the cell's results. Half of them could damage another process, so a library whose code stays is given back."""
        while self._patches and (to := self.patches):
            library, changes = self._patches.pop(0)
            keys = [to.adopt(it.holder, it.key, it.before, is_shared=_holds_things_of(cell, it.now)) for it in changes]
            for path in _tables_in(changes):
                hold(f"{REFERRED}{holders.tag_of(path)}")
            if why := next(filter(None, (why_not(it) for key, it in zip(keys, changes) if key)), None):
                to.disown(filter(None, keys))
                yield library, why

    def _compare(self) -> list[Change]:
        if not self._libraries:
            return []
        self._known.extend_by_attributes(_PATCHED)
        return [*self._known.changes(), *self._collect()] if self._imports < _MOST_IMPORTS else []


def _called_by(piece: Piece) -> Iterator[str]:
    """The libraries whose functions the code calls for their effect: they have no result, or the code ignores it and passes nothing."""
    for module, names, use, arguments in statements.chains(piece.code):
        if use is Use.SET or not calls.RULED.isdisjoint(names[-1:]):
            continue
        it = sys.modules.get(module) if module else piece.space.get(names[0])
        for name in names if module else names[1:]:
            # A module that loads the function on demand stands for it.
            it = inspect.getattr_static(it, name, it) if is_a(it, ModuleType, type) else None
        function = next(reversed(holders.functions_of(it)), None)
        is_ignored = (use in (Use.DROPPED, Use.SHOWN) or (use is Use.PASSED and is_a(it, type))) and not arguments
        if (library := library_of(function or it)) and (is_ignored or (function and statements.returns_nothing(function.__code__))):
            yield library


def _package(change: Change) -> str:
    """The census may have found a class in a module that only imports it."""
    return str(change.holder.__module__ if is_a(change.holder, type) else change.path[0]).partition(".")[0]


def _installs(change: Change, library: str) -> bool:
    """Whether the place has got a function or a class of the library, or one of its objects as the handler of a class."""
    if change.row is None or change.row.anchor is not None or (change.how == ATTRIBUTE and not is_a(change.holder, type, ModuleType)):
        return False
    value = tuple(verdicts.added_to(change.before, change.now)) if change.how == CONTENT else change.now
    parts = verdicts.inside(value, lambda it: type(it) is FunctionType or (library_of(it) is not None and not callable(it)), _NEAR)
    is_handler = is_a(change.key, type) or is_a(change.holder, type) and _package(change) != library
    return any((is_handler or callable(it)) and not is_a(it, ModuleType) and library_of(it) == library for it in parts)


def _goes_along(change: Change, library: str) -> bool:
    """A patch comes with the functions that it has put aside and with its flags, but not with the counts and caches of its owner."""
    if change.how != ATTRIBUTE or _installs(change, library):
        return True
    return type(change.key) is str and (callable(change.now) or (change.before is MISSING and type(change.now) in ATOMS))


def _holds_things_of(cell: verdicts.Evidence, value: Any) -> bool:
    parts = verdicts.inside(value, cell.has, _NEAR)
    return any(cell.has(it) and type(it) is not str and (is_made_here(it) or not holders.is_fixed(it)) for it in parts)


def _tables_in(changes: list[Change]) -> Iterator[holders.Path]:
    """The tables of known libraries that the new code has in its closures. A copy would not see their later changes."""
    held = {id(part) for it in changes for part in verdicts.inside(it.now, holders.is_holder) if type(part) in (dict, list, set)}
    for home, module in list(sys.modules.items()) if held else ():
        if home.partition(".")[0] in _PATCHED:
            names = [name for name, it in list(holders.attributes(module).items()) if id(it) in held and name[:2] != "__"]
            yield from ((home, ((ATTRIBUTE, name),)) for name in names)
