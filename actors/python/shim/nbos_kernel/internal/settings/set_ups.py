"""A *set-up call*, such as ``nest_asyncio.apply()``, puts code of its library into classes, modules and tables.

An import does the same, but every process repeats that by itself. So the changes of such a statement are told from those of its imports.
"""

from __future__ import annotations

import builtins
import inspect
import sys
from collections.abc import Callable, Container, Iterable, Iterator
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Any

from nbos_kernel.internal.settings import caches, calls, entries, makers, verdicts
from nbos_kernel.internal.settings.census import Census, Change
from nbos_kernel.internal.settings.own_code import Piece
from nbos_kernel.internal.settings.referred import REFERRED
from nbos_kernel.objects.classify import ATOMS, is_a
from nbos_kernel.objects.libraries import KNOWN, library_of
from nbos_kernel.objects.originals import MISSING
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.settings import holders, patches, statements
from nbos_kernel.settings.holders import ATTRIBUTE, CONTENT
from nbos_kernel.settings.modules import is_made_here
from nbos_kernel.settings.statements import Use

# Each import costs two comparisons, so the changes of a statement's further imports count as its own.
_MOST_IMPORTS = 12
# Code is looked for among so many objects of a value.
_NEAR = 30
_PATCHED = KNOWN - patches.SHELL | {"builtins"}
# Each entry is a member, which later cells look at. More of them pin their library.
_MOST_ENTRIES = 50

# A function or a class, and the class or module that has it.
_Callee = tuple[Any, Any]


class SetUps:
    """`collect` gives the changes in the libraries that have a census, whose holders are `observed`. `keep` takes further changes."""

    def __init__(self, collect: Callable[[], list[Change]], keep: Callable[[list[Change]], None], observed: Container[int]) -> None:
        self._collect, self._keep, self._observed = collect, keep, observed
        self._known, self._entries = Census(tuple), entries.Entries()
        self.patches: patches.Patches | None = None
        # The notebook's libraries that had a hook for imports when the statement began, and the number of modules then.
        self._hooked: set[str] = set()
        self._modules = 0
        # By library, the set-up calls of the running statement. Its changes so far follow.
        self._libraries: dict[str, list[_Callee]] = {}
        self._found: dict[Any, Change] = {}
        self._imports = 0
        # The results of a cell: the places in observed libraries, and the patches of known ones with the library that has made them.
        self._places = verdicts.Evidence()
        self._patches: list[tuple[str, list[Change]]] = []
        self._staying: dict[str, str] = {}

    def begin(self, used: set[str]) -> None:
        """A statement is about to run."""
        self._hooked, self._modules = used.intersection(map(library_of, sys.meta_path if used else ())), len(sys.modules)

    def expect(self, pieces: Iterable[Piece]) -> None:
        """This code is about to run."""
        is_new = not self._libraries
        for library, callee in [it for piece in pieces for it in _called_by(piece)]:
            self._libraries.setdefault(library, []).append(callee)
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
        if self._hooked and len(sys.modules) > self._modules and not self._libraries:
            self._staying.update(_patched_by_hooks(list(sys.modules)[self._modules :], self._hooked))
        self._imports, self._hooked = 0, set()
        self.before_import()
        changes, libraries = [it for it in self._found.values() if it.before is not it.now], self._libraries
        self._found, self._libraries = {}, {}
        added, changes = [it for it in changes if it.row is None], [it for it in changes if it.row is not None]
        if libraries:
            self._known.rows[id(builtins)].copy.pop("_", None)  # the last output must not live on here
        for library, callees in libraries.items():
            self._keep([change for it, owner in callees for change in caches.counted(it, owner)])
            if len(own := [it for it in added if entries.is_of(it, library)]) > _MOST_ENTRIES:
                self._staying[library] = f"it has added too much to {holders.text_of(own[0].path)}"
            else:
                self._keep(own)
            if places := [it.place for it in changes if it.library == library]:
                self._places.set_up |= dict.fromkeys(places, makers.called_by(callees, lambda it: id(it) in self._observed))
            if marked := {id(it.holder) for it in changes if _installs(it, library)}:
                self._places.installed.update(it.place for it in changes if id(it.holder) in marked and _goes_along(it, library))
                packages = {_package(it) for it in changes if id(it.holder) in marked} & KNOWN
                self._patches.append((library, [it for it in changes if _package(it) in packages and _goes_along(it, library)]))
        return changes

    def report(self, cell: verdicts.Evidence) -> None:
        cell.installed, cell.set_up, self._places = self._places.installed, self._places.set_up, verdicts.Evidence()

    def hand_over(
        self, cell: verdicts.Evidence, hold: Callable[[str], Any], why_not: Callable[[Change], str | None]
    ) -> Iterator[tuple[str, str]]:
        """Makes patches of the cell's results. Half of them could damage another process, so a library whose code stays is given back."""
        while self._staying:
            yield self._staying.popitem()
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
        self._entries.extend(self._known.extend_by_attributes(_PATCHED))
        added = list(self._entries.added())
        return [*added, *self._known.changes(), *self._collect()] if self._imports < _MOST_IMPORTS else added


def libraries_of_magics(code: CodeType) -> list[str]:
    return [library for library, _ in _magics(code)]


def _magics(code: CodeType) -> Iterator[tuple[str, _Callee]]:
    for kind in [it for it in ("line", "cell") if f"run_{it}_magic" in code.co_names]:
        for magic in map(Context.shell.magics_manager.magics[kind].get, (it for it in code.co_consts if type(it) is str)):
            owner = type(magic.__self__) if type(magic) is MethodType else None
            if library := library_of(owner or magic):
                yield library, (magic.__func__ if owner else magic, owner)


def _called_by(piece: Piece) -> Iterator[tuple[str, _Callee]]:
    """The functions of libraries that the code calls for their effect: they have no result, or the code ignores it and passes no data."""
    yield from _magics(piece.code)
    for module, names, use, arguments in statements.chains(piece.code):
        if use is Use.SET or not calls.RULED.isdisjoint(names[-1:]):
            continue
        it, owner = sys.modules.get(module) if module else piece.space.get(names[0]), None
        for name in names if module else names[1:]:
            # A module that loads the function on demand stands for it.
            it, owner = inspect.getattr_static(it, name, it) if is_a(it, ModuleType, type) else None, it
        if type(owner) is holders.CACHED and names[-1] == caches.CLEAR and (library := library_of(vars(owner).get("__wrapped__"))):
            yield library, (None, owner)
        function = next(reversed(holders.functions_of(it)), None)
        has_data = any(type(value) not in ATOMS and not is_a(value, ModuleType) for value in map(piece.space.get, arguments))
        is_ignored = (use in (Use.DROPPED, Use.SHOWN) and not arguments) or (use is not Use.READ and is_a(it, type) and not has_data)
        if (library := library_of(function or it)) and (is_ignored or (function and statements.returns_nothing(function.__code__))):
            yield library, (it, owner)


def _patched_by_hooks(homes: list[str], libraries: set[str]) -> Iterator[tuple[str, str]]:
    """The libraries whose hooks have put code into these new modules. Another process may import them before it has the hooks."""
    for home in [it for it in homes if it.partition(".")[0] in _PATCHED]:
        values = list(holders.attributes(sys.modules.get(home)).values())
        classes = [holders.attributes(it) for it in values if is_a(it, type)]
        for it in (*values, *(it for own in classes if own.get("__module__") == home for it in own.values())):
            if type(it) is FunctionType and it.__closure__ and (library := library_of(it)) and library in libraries:
                yield library, f"it has patched {home.partition('.')[0]} during its import; import that before you set up {library}"


def _package(change: Change) -> str:
    """The census may have found a class in a module that only imports it."""
    return str(change.holder.__module__ if is_a(change.holder, type) else change.path[0]).partition(".")[0]


def _installs(change: Change, library: str) -> bool:
    """Whether the place has got a function or a class of the library, or one of its objects as the handler of a class."""
    if change.row is None or change.row.anchor is not None or (change.how == ATTRIBUTE and not is_a(change.holder, type, ModuleType)):
        return False
    value = tuple(verdicts.added_to(change.before, change.now)) if change.how == CONTENT else change.now
    # A registry may wrap the function that it gets.
    parts = verdicts.inside(value, lambda it: library_of(it) is not None and not callable(it), _NEAR)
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
