"""Collects the changes in libraries that cells cause, without those of imports: every process runs these by itself.

A session pays nothing until its code uses an observed library. The census of a new library is left to the idle kernel, unless a
statement comes first.
"""

from __future__ import annotations

import functools
import importlib.machinery
import sys
import threading
from collections.abc import Callable, Container, Iterable
from contextlib import suppress
from types import CodeType, FrameType, FunctionType, ModuleType
from typing import Any

from nbos_kernel.compat import lazy_imports, stdlib
from nbos_kernel.internal.settings import makers
from nbos_kernel.internal.settings.aliases import Aliases
from nbos_kernel.internal.settings.calls import Calls
from nbos_kernel.internal.settings.census import Census, Change
from nbos_kernel.internal.settings.glance import Glance
from nbos_kernel.internal.settings.held_code import Held, HeldCode
from nbos_kernel.internal.settings.late_tables import LateTables
from nbos_kernel.internal.settings.own_code import OwnCode, Piece, copy_of
from nbos_kernel.internal.settings.referred import Referred
from nbos_kernel.internal.settings.set_ups import SetUps, libraries_of_magics
from nbos_kernel.internal.settings.stopwatch import BEFORE_CODE
from nbos_kernel.internal.settings.verdicts import Evidence
from nbos_kernel.objects.classify import ATOMS, is_a
from nbos_kernel.objects.libraries import KNOWN, library_of
from nbos_kernel.settings import holders, statements, watches
from nbos_kernel.settings.modules import TRACKED, below_installation, is_made_here, is_own_module
from nbos_kernel.settings.patches import Patches
from nbos_kernel.settings.places import Scope

# A watch comes with the globals of its code.
_Watches = list[tuple[watches.Watch, dict[str, Any]]]


class Observer:
    def __init__(self, namespace: dict[str, Any], apart: Callable[[], Container[int]]) -> None:
        self._namespace = namespace
        self.census, self.aliases, self._apart = Census(apart), Aliases(), apart
        self.referred, self.late_tables = Referred(self.census), LateTables(self.census.rows)
        self.set_ups = SetUps(self._collect_midway, self._keep, self.census.rows)
        # The libraries that code of the notebook has named in this process, and those of the cell.
        self.used: set[str] = set()
        self._named: set[str] = set()
        self.evidence = Evidence()
        self._is_judged = False
        self._found: dict[Any, Change] = {}
        # The libraries whose compiled code a statement has changed, with the reason, and errors of this class.
        self.unread: dict[str, str] = {}
        self.errors: list[Exception] = []
        # The cell may call libraries. Code other than imports has run since the last comparison.
        self._is_armed = self._has_run = False
        # The census lacks the effects of imports, or of a change from another process.
        self._has_imported = self._has_loaded = False
        # Variables have come from another process since the last cell.
        self._is_new = False
        # The statement that runs, and its uses of compiled code.
        self.code: CodeType | None = None
        self._watches: _Watches = []
        self._own = OwnCode(namespace)
        # The other settings hear of further code, and of libraries that were imported in the middle of a statement.
        self.widen: Callable[[Scope, bool], None] = lambda *_: None
        self.held_by: Callable[[str], Held] = lambda _: Held()
        self._held: HeldCode | None = None
        self._glance = Glance()
        self._calls: Calls | None = None
        self._is_import = False
        # The module that the running statement imports, whether the user's code has asked for it, and the id of that code's globals.
        self._importing: tuple[str, bool] | None = None
        self._importer = 0
        self._modules = len(sys.modules)
        # A loop may try the same import again and again.
        self._missing: set[str] = set()

    def listen(self, shell: Any, patches: Patches | None) -> None:
        """IPython has no event between two statements, and a cell often imports a library and sets its options."""
        run, self.set_ups.patches = shell.run_code, patches

        @functools.wraps(run)
        def run_code(code_obj: Any, *args: Any, **kwargs: Any) -> Any:
            if type(code_obj) is CodeType:
                self.guarded(self.statement, code_obj)
            return run(code_obj, *args, **kwargs)

        shell.run_code = run_code
        stdlib.around_imports(self._before_import, self._after_import, functools.partial(self.guarded, self._before_reload))

    def guarded(self, step: Callable[..., None], *arguments: Any) -> None:
        try:
            if threading.current_thread() is threading.main_thread():
                with BEFORE_CODE:
                    step(*arguments)
        except Exception as error:  # noqa: BLE001 - objects of libraries are asked in there
            self.errors.append(error)

    def arm(self, scope: Scope) -> None:
        self._is_armed = True
        if self._is_new:
            self.used |= (self.libraries(list(self._namespace)) | self.referred.libraries()) - KNOWN
            self._is_new = False
        self._use(list(self._namespace) if scope.everything else scope.names - scope.far)
        # A frame of pandas holds objects of pyarrow, which is no reason for a census.
        self._named |= self.used and self.used & self.libraries(scope.far)

    def is_called(self) -> bool:
        return not all(map(self._own.is_home, self._named))

    def statement(self, code: CodeType) -> None:
        """This statement of a cell is about to run."""
        if self.code is not None and self._is_import and len(sys.modules) > self._modules:
            self.widen(Scope(loaded=set(list(sys.modules)[self._modules :])), True)
        self._ended(has_shown=False)
        if self._is_judged and not self._has_run:
            self.evidence, self._is_judged = Evidence(), False
        code = copy_of(code)
        self.code, self._importing, self._is_import, self._missing = code, None, False, set()
        self.set_ups.begin(self.used)
        if len(sys.modules) != self._modules:
            self._is_armed, self._modules = True, len(sys.modules)
        if (imported := statements.only_imports(code)) and all(map(_is_installed, imported)):
            self._is_import = True
            self.used.update(imported - KNOWN)
        elif self._is_armed:
            self._follow(code).resume()

    def _follow(self, statement: CodeType) -> Calls:
        if self._calls is None:
            self._calls = Calls(statement, self._own, self._meet, self._glance, self.census.note_result)
            self._expect(self._own.add(statement, self._namespace))
        return self._calls

    def _meet(self, frame: FrameType) -> None:
        self._expect(self._own.add(copy_of(frame.f_code), frame.f_globals))

    def _expect(self, pieces: list[Piece]) -> None:
        """This code of the statement is about to run."""
        if self._calls is None:
            return
        _resolve_lazy_imports(pieces)
        self._glance.add(pieces)
        self._calls.expect(pieces)
        self._held = self._held or HeldCode(self._namespace, self.held_by)
        held = self._held.add(pieces, self._own.classes.values())
        self._calls.may_come_to(held)
        self.widen(self._own.scope(pieces + held), False)
        self._users(held)
        pieces = self._users(pieces)
        if self.used:
            self.settle()
            self.set_ups.expect(pieces)
            self._calls.expect_makers(makers.reached(pieces, lambda it: id(it) in self.census.rows))
            new = self._watches_of(pieces)
            # A library that is watched already may have the statement's own changes.
            if self._has_run and (fresh := {it.library for it, _ in new} - {it.library for it, _ in self._watches}):
                self._collect(fresh)
            self._watches += new
            self._has_run = True

    def _users(self, pieces: Iterable[Piece]) -> list[Piece]:
        return [it for it in pieces if self._use((*it.code.co_names, *libraries_of_magics(it.code)), it.space)]

    def _watches_of(self, pieces: list[Piece]) -> _Watches:
        return [(watch, it.space) for it in pieces for watch in watches.of([it.code], it.space, self._path_of)]

    def _ended(self, *, has_shown: bool) -> None:
        if self._calls is not None:
            self._calls.pause()
            self._calls = None
        seen = self.set_ups.ended()
        code, known, self.code, self._watches = self.code, self._watches, None, []
        glance, reached, self._glance, self._own = self._glance, self._own, Glance(), OwnCode(self._namespace)
        if code is not None:
            self.aliases.find(code, self._namespace, self._apart())
            self._keep(glance.changes(reached.is_code))
        if code is None or self._is_import or not (self.used and self._is_armed):
            return
        reached.again(code)
        codes = reached.pieces
        self.evidence.codes.update(codes)
        for part in codes:
            self.evidence.names.update(part.co_names)
            self.evidence.numbers.update(id(it) for it in statements.constants(part) if type(it) in (int, float))
            self.evidence.constants.update(it for it in statements.constants(part) if type(it) in (str, int, float) and it != "")
        if len(sys.modules) != self._modules:
            known = self._watches_of(self._users(codes.values()))
        seen += self._collect({it.library for it, _ in known}) if known else []
        for watch, space in known:
            own = [it for it in seen if it.library == watch.library]
            # Compiled code puts an object into a list to keep it alive for a registry of its own.
            has_changes = any(not is_a(it.now, ModuleType) and it.how != holders.CONTENT for it in own)
            outcome = watch.outcome(space, has_shown=has_shown, has_changes=has_changes)
            if isinstance(outcome, str):
                self.unread[watch.library] = outcome
            elif outcome:
                # The other process runs the property's code, which makes the same changes there.
                for change in own if len(statements.chains(code)) == len(codes) == 1 else ():
                    self._found.pop(change.place, None)
                self._found.update((it.place, it) for it in outcome)

    def look(self, scope: Scope, check: Callable[[], None], *, has_shown: bool) -> list[Change]:
        """The changes since the last look. The idle kernel finds those of a cell that names no library."""
        self._ended(has_shown=has_shown)
        held, self._held = self._held, None
        self._keep(() if held is None else held.changes())
        self._keep(self.aliases.changes())
        self._is_armed, self._modules = False, len(sys.modules)
        if not self.used and not self._found:
            return []
        cell = self.evidence
        self.set_ups.report(cell)
        cell.names |= scope.names
        cell.stores |= scope.stores
        values = [self._namespace[name] for name in cell.names if name in self._namespace]
        cell.constants.update(it for it in values if type(it) is str and it)
        cell.objects = {id(it) for it in values if not is_a(it, ModuleType)}
        # A variable may have got a table of a library by an import.
        if self.used and (scope.deep or any(holders.is_holder(self._namespace.get(name)) for name in scope.names)):
            self.settle(check if scope.deep else lambda: None)
        if (scope.deep or self._has_run and self._named) and not self._has_imported and not self._has_loaded:
            self._collect()
        self.referred.find(list(self._namespace.values()) if scope.deep else values, self._apart(), is_deep=scope.deep)
        if self._has_run and not self._has_imported and not self._has_loaded and (referred := self.referred.libraries()):
            self._collect(referred)
        found, self._found, self._named, self._is_judged = self._found, {}, set(), True
        return [it for it in found.values() if it.row is None or not holders.is_same(it.how, it.before, it.now)]

    def before_load(self) -> None:
        """A change from another process is about to be applied, whose effects on libraries are not the notebook's."""
        if self._has_run:
            self._collect()
        self.code, self._held, self._watches, self._has_loaded, self._is_new = None, None, [], True, True

    def settle(self, check: Callable[[], None] = lambda: None) -> None:
        """Takes the effects of imports and loads as given."""
        if self._has_imported or self._has_loaded:
            self.late_tables.note(changes := self.census.changes(), is_new=False)
            for change in changes:
                self.census.follow(change, is_imported=not self._has_loaded)
            self._has_imported = self._has_loaded = False
        self.census.extend(check)

    def _collect(self, libraries: Container[str] | None = None) -> list[Change]:
        changes = self.census.changes(libraries)
        self._keep(changes)
        self._has_run &= libraries is not None
        return changes

    def _collect_midway(self) -> list[Change]:
        """As `_collect`, while more code may run."""
        self._keep(changes := self.census.changes())
        return changes

    def _keep(self, changes: Iterable[Change]) -> None:
        for change in changes:
            self._found[change.place] = self._found.get(change.place, change)._replace(now=change.now)

    # Imports.

    def _before_import(self, name: str) -> None:
        if self.code is not None and self._importing is None and name not in self._missing:
            self.guarded(self._begin_import, name)

    def _begin_import(self, name: str) -> None:
        if self._calls is not None:
            self._calls.pause()
        frame: Any = sys._getframe()
        while frame.f_back and str(frame.f_globals.get("__name__")).startswith(("nbos_kernel.", "importlib", "_frozen_importlib")):
            frame = frame.f_back
        package, is_asked = name.partition(".")[0], self._own.is_own(frame.f_globals) or frame.f_code in self._own.pieces
        if is_asked and not _is_installed(package):
            self._begin_own_module()
            return
        self._importing, self._importer = (name, is_asked), id(frame.f_globals)
        self.set_ups.before_import()
        if self._has_run and (is_asked or self.census.is_small(package)):
            self._collect(None if is_asked else {package})

    def _before_reload(self, name: str) -> None:
        if self._importing is None and not _is_installed(name):
            # ``%autoreload`` works before the cell's first statement.
            if self.code is None:
                self.statement(compile("pass", "<nbos>", "exec", dont_inherit=True))
            self._begin_own_module()

    def _begin_own_module(self) -> None:
        """A module of the notebook does not run again elsewhere, so its code counts as the cell's."""
        self._is_armed = self._has_run = True
        self._named |= self.used
        if self.used:
            self.settle()
        if self.code is not None:
            (calls := self._follow(self.code)).renew()
            calls.resume()

    def _after_import(self, name: str) -> None:
        if self._importing is not None and self._importing[0] == name:
            self.guarded(self._end_import, *self._importing)

    def _end_import(self, name: str, is_asked: bool) -> None:
        """A library may import hundreds of modules on demand. Only a small one is compared each time."""
        if self._has_run and not is_asked and self.census.is_small(package := name.partition(".")[0]):
            for change in self.census.changes({package}):
                self.census.follow(change, is_imported=True)
        pieces: list[Piece] = []
        if is_asked and not self._is_import and self.code is not None and name in sys.modules:
            self._follow(self.code)
            pieces = [it for it in self._own.pieces.values() if id(it.space) == self._importer]
            _resolve_lazy_imports(pieces)
            self._glance.add(pieces, is_again=True)
            pieces += () if self._held is None else self._held.again(self._importer)
            self.widen(self._own.scope(pieces), True)
        self._importing = None
        if name not in sys.modules:
            self._missing.add(name)
        self._has_imported |= is_asked
        if not self._is_import:
            if is_asked:
                self._use([name], sys.modules)
            if self.used:
                self._is_armed = self._has_run = True
                self.settle()
                self.set_ups.after_import()
                self.set_ups.expect(pieces)
        if self._calls is not None:
            self._calls.resume()

    # The code of the notebook.

    def _use(self, names: Iterable[str], within: dict[str, Any] | None = None) -> bool:
        found = self.libraries(names, within) - KNOWN
        self.used |= found
        self._named |= found
        return not all(map(self._own.is_home, found))

    def libraries(self, names: Iterable[str], within: dict[str, Any] | None = None) -> set[str]:
        """The libraries that code with these names uses, also as base classes and through modules of the notebook."""
        values = [(within or self._namespace).get(name, sys.modules.get(name)) for name in names]
        found: set[str | None] = set()
        seen: set[int] = set()
        is_of_cell = within is None or within is self._namespace
        for it in values:
            if type(it) in ATOMS or id(it) in seen or (type(it) is FunctionType and id(it.__globals__) in seen):
                continue
            seen.add(id(it))
            space = holders.attributes(it) if is_a(it, ModuleType) else it.__globals__ if type(it) is FunctionType else None
            if is_of_cell and space is not None and TRACKED.of_globals(space) is not None and id(space) not in seen:
                seen.add(id(space))
                values += space.values()
            cls: Any = it if is_a(it, type) else type(it)
            values += cls.__bases__ if is_made_here(cls) else ()
            row = self.census.rows.get(id(it))
            with suppress(AttributeError):
                found.add(library_of(it if row is None else sys.modules.get(row.path()[0]), frozenset()))
        return {it for it in found if it is not None}

    def _path_of(self, value: Any) -> holders.Path | None:
        row = self.census.rows.get(id(value))
        return None if row is None or row.anchor is not None else row.path()


def _resolve_lazy_imports(pieces: list[Piece]) -> None:
    for it in pieces:
        lazy_imports.resolve_loaded(it.space, it.code.co_names)


def _is_installed(package: str) -> bool:
    if package in sys.modules:
        return not is_own_module(package, sys.modules[package])
    spec = importlib.machinery.PathFinder.find_spec(package)
    return spec is None or below_installation(spec.origin or next(iter(spec.submodule_search_locations or ()), ""))
