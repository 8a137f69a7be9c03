"""Options and registries that a library keeps in objects of its own, for libraries that have no rules of their own here.

Each statement of a cell is looked at before it runs. ``statements`` says what the statement does with its names, ``watches`` what
that can change in a library, and ``holders`` where. Each place that has changed is a member from then on, with the value that it has now.

A change that cannot travel makes the library's state *stay*: it is listed as pinned under the name ``LIBRARY.*``, so that cells which
use the library run in this process. A cell that uses the library in another process is told what is missing there.
"""

from __future__ import annotations

import ast
import functools
import pickle
import sys
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from types import CodeType, FunctionType, ModuleType
from typing import Any

from nbos_kernel.objects.classify import ATOMS, is_a
from nbos_kernel.objects.libraries import KNOWN, library_of
from nbos_kernel.objects.originals import MISSING
from nbos_kernel.objects.pins import BOOK, ENDED, Placeholder
from nbos_kernel.objects.singletons import REPLACED
from nbos_kernel.settings import holders, statements, watches
from nbos_kernel.settings.holders import ATTRIBUTE, Change, Path, Survey
from nbos_kernel.settings.modules import is_made_here
from nbos_kernel.settings.places import PLACE_PREFIX, Scope
from nbos_kernel.settings.setting import Setting
from nbos_kernel.settings.statements import Chain, Use
from nbos_kernel.settings.watches import PROPERTY, SETTER, Outcome, Watch

# The name of the library and a colon follow.
PREFIX = PLACE_PREFIX + "state:"
# Begins the name by which a pickle refers to an object of a library that a variable holds.
HELD = "held:"
# Ends the name under which the state of a library is listed as pinned.
STAYS = ".*"

# A statement that changes more places has done more than set options.
_MOST_CHANGES = 500
# So many functions of the notebook are followed from one statement, and so many holders below an object that a variable holds.
_MOST_FUNCTIONS, _MOST_HELD = 200, 200
# How a member has its value: as it is, as a pickle of plain data, as the name of an attribute of a module, or not at all.
_VALUE, _PICKLED, _NAMED, _NONE = "value", "pickled", "named", "none"
_METHODS = (FunctionType, classmethod, staticmethod)


@dataclass
class _Place:
    path: Path
    holder: Any
    how: str
    key: Any
    # What it held before the notebook changed it.
    original: Any


class LibraryState(Setting):
    """`why_not`: tells why a value cannot travel, or None."""

    # Only code of the library runs what is in there, and a plain cell calls none.
    unasked = False

    def __init__(self, shell: Any, why_not: Callable[[Any], str | None]) -> None:
        self._shell, self._namespace, self._why_not = shell, shell.user_ns, why_not
        self._places: dict[str, _Place] = {}
        self._members: dict[str, Any] = {}
        # Members that came from elsewhere and are not in place, with the reason.
        self._waiting: dict[str, str] = {}
        # Objects of libraries that variables hold, by the name that pickles have for them, and their paths by identity.
        self.held: dict[str, Any] = {}
        self._paths: dict[int, Path] = {}
        self._held_before: list[tuple[str, Survey]] = []
        # The entries of libraries whose state is in this process only, and in another one only, by name.
        self._own: dict[str, dict[str, Any]] = {}
        self._elsewhere: dict[str, dict[str, Any]] = {}
        self._news: list[str] = []
        # The cell may call libraries. The statement that runs, how many modules there were before it, and what is known of it.
        self._is_armed = False
        self._code: CodeType | None = None
        self._modules = self._modules_at_look = len(sys.modules)
        self._watches: dict[Chain, Watch] | None = None

    # Around a cell and its statements.

    def listen(self) -> None:
        """IPython has no event between two statements, and a cell often imports a library and sets its options."""
        run = self._shell.run_code

        @functools.wraps(run)
        def run_code(code_obj: Any, *args: Any, **kwargs: Any) -> Any:
            if type(code_obj) is CodeType:
                self._statement(code_obj)
            return run(code_obj, *args, **kwargs)

        self._shell.run_code = run_code

    def before(self, scope: Scope) -> None:
        if not self._is_armed:
            self._is_armed = True
            self._held_before = [(self._paths[id(it)][0], self._survey(self._paths[id(it)], it)) for it in self.held.values()]

    @contextmanager
    def inside_statement(self) -> Iterator[None]:
        """A look takes the running statement for ended. It is watched anew afterwards."""
        code = self._code
        try:
            yield
        finally:
            if code is not None:
                self._statement(code)

    def _statement(self, code: CodeType) -> None:
        """This statement of a cell is about to run. Never raises."""
        if threading.current_thread() is not threading.main_thread():
            return
        self._ended(has_shown=False)
        self._code, self._modules = code, len(sys.modules)
        if self._is_armed or self._modules != self._modules_at_look:
            try:
                self._watches = dict(self._watch(self._chains(self._codes(code))))
            except Exception as error:  # noqa: BLE001 - objects of libraries are asked in there
                self._failed(error)

    def look(self, scope: Scope) -> None:
        result = self._shell.last_execution_result
        self._ended(has_shown=result is None or not result.success or result.result is not None)
        surveys, self._held_before, self._is_armed, self._modules_at_look = self._held_before, [], False, len(sys.modules)
        for module, survey in surveys:
            self._take(module.partition(".")[0], Outcome(list(survey.changes()), True))
        for member, place in list(self._places.items()):
            self._read(member, place)
        for name, it in list(self.held.items()):
            with suppress(LookupError):
                if holders.find(self._paths[id(it)]) is it:
                    continue
            del self.held[name], self._paths[id(it)]  # the library has another one there now: this one travels by value

    def _ended(self, *, has_shown: bool) -> None:
        code, known, self._code, self._watches = self._code, self._watches or {}, None, None
        if code is None or not known and not self._is_armed and len(sys.modules) == self._modules_at_look:
            return
        try:
            codes = self._codes(code)
            chains = self._chains(codes)
            if len(sys.modules) != self._modules:
                known.update(self._watch([it for it in chains if it not in known], is_late=True))
            for chain in chains:
                if chain.bound is not None:
                    self._bound(chain, self._namespace.get(chain.bound))
            if known:
                given = [it for part in codes for it in (*statements.constants(part), *map(self._namespace.get, part.co_names))]
                has_holders = any(holders.is_holder(self._namespace.get(name)) for name in code.co_names)
                values = [self._namespace.get(name) for name in statements.bound(code)] if has_holders else []
                for watch in known.values():
                    self._take(watch.library, watch.outcome(given, self._namespace, has_shown))
                    self._returned(watch, values)
        except Exception as error:  # noqa: BLE001 - objects of libraries are asked in there
            self._failed(error)

    def _failed(self, error: Exception) -> None:
        self._news.append(f"NB0904: what this cell set in a library may stay on this host: {type(error).__name__}: {error}")

    def _codes(self, code: CodeType) -> list[CodeType]:
        """The code of a statement, of the magics in it, and of the notebook's functions and methods that it names."""
        found = list(statements.parts(code))
        if not {"run_cell_magic", "run_line_magic"}.isdisjoint(code.co_names):
            for text in [it for it in code.co_consts if type(it) is str]:
                with suppress(SyntaxError, ValueError):
                    found += statements.parts(compile(text, "<nbos>", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT, dont_inherit=True))
        for part in found:
            for value in self._functions(part.co_names):
                if type(value) is FunctionType and value.__globals__ is self._namespace and len(found) < _MOST_FUNCTIONS:
                    found += [] if any(value.__code__ is it for it in found) else statements.parts(value.__code__)
        return found

    def _functions(self, names: tuple[str, ...]) -> Iterator[Any]:
        """The values of these variables, and the methods of the notebook's classes that code with these names may call on them."""
        for value in map(self._namespace.get, names):
            cls = value if is_a(value, type) else type(value)
            if cls is FunctionType:
                yield value
            elif cls not in ATOMS and type.__getattribute__(cls, "__module__") == "__main__":
                for methods in map(vars, cls.__mro__):
                    for name in methods.keys() & {*names, "__init__" if cls is value else "__call__", "__enter__"}:
                        yield from holders.functions_of(methods[name]) if type(methods[name]) in _METHODS else ()

    def _chains(self, codes: list[CodeType]) -> list[Chain]:
        """Those that may lead into a library. Most code names none, and is not read."""
        return [chain for code in codes if any(map(self._is_of_library, code.co_names)) for chain in statements.chains(code)]

    def _is_of_library(self, name: str) -> bool:
        value = self._namespace.get(name)
        if type(value) not in ATOMS and (id(value) in self._paths or library_of(value) is not None):
            return True
        return name in sys.modules and name.partition(".")[0] not in KNOWN

    def _watch(self, chains: Iterable[Chain], *, is_late: bool = False) -> Iterator[tuple[Chain, Watch]]:
        for chain in chains:
            target = None if chain.bound else watches.target_of(chain, self._namespace, self._path_of)
            if target is not None and (not is_late or chain.module is not None):
                yield chain, Watch(chain, target, self._is_apart, is_late=is_late)

    def _path_of(self, value: Any) -> Path | None:
        return self._paths.get(id(value))

    def _is_apart(self, value: Any) -> bool:
        """Whether a value that a library holds travels by itself: it is the notebook's, or the value of a member."""
        if is_made_here(type(value)) or any(value is member[-1] for member in self._members.values()):
            return True
        return id(value) not in self._paths and id(value) in map(id, list(self._namespace.values())) and holders.path_of(value) is None

    # Objects of libraries that variables hold.

    def _bound(self, chain: Chain, value: Any) -> None:
        """A variable has got what this chain leads to. An object that the module of its class holds travels by name in any case."""
        if id(value) not in self._paths and holders.is_holder(value) and holders.path_of(value) is None:
            target = watches.target_of(chain._replace(use=Use.CHANGED), self._namespace, self._path_of)
            if target is not None and target.it is value and target.path is not None and target.path[1]:
                if not holders.is_patched(target.owner, *target.path[1][-1]):
                    self._share(target.path, value)

    def _returned(self, watch: Watch, values: list[Any]) -> None:
        """A variable may have got what a function has returned: ``config = library.get_config()``."""
        for value in values:
            if id(value) not in self._paths and holders.is_holder(value) and (path := watch.survey.path_to(value)) is not None:
                self._share(path, value)

    def _share(self, path: Path, value: Any) -> None:
        """A table or an options object of a library is that very object in every process, unless changes of it could be missed."""
        survey = self._survey(path, value)
        if survey.is_complete and not any(value is it[-1] for it in self._members.values()):
            self.hold(HELD + ":".join([path[0], *(name for _, name in path[1])]))
            self._held_before.append((path[0], survey))

    def hold(self, name: str) -> Any:
        """The object that pickles call by this name."""
        module, *names = name.removeprefix(HELD).split(":")
        path = module, tuple((ATTRIBUTE, it) for it in names)
        found = holders.find(path)
        self._paths.pop(id(self.held.get(name)), None)
        self.held = {other: it for other, it in self.held.items() if it is not found} | {name: found}
        self._paths[id(found)] = path
        return found

    def _survey(self, path: Path, it: Any) -> Survey:
        survey = Survey(_MOST_HELD, self._is_apart)
        survey.holder(path, it)
        return survey

    # What has changed.

    def _take(self, library: str, outcome: Outcome) -> None:
        """The changes of one chain travel together, or not at all."""
        changes = [it for it in outcome.changes if not holders.is_patched(it.holder, it.how, it.key)]
        why = outcome.unread or ("too much has changed" if len(changes) > _MOST_CHANGES else None)
        replaced = {(it.path[0], it.key) for it in changes if is_a(it.holder, ModuleType) and it.how == ATTRIBUTE} - REPLACED
        REPLACED.update(replaced)
        why = why or next(filter(None, map(self._why_it_stays, changes)), None)
        if why is None:
            for change in changes:
                self._add(library, change)
            return
        REPLACED.difference_update(replaced)
        if outcome.is_meant:
            self.stay(library, why)

    def _why_it_stays(self, change: Change) -> str | None:
        if not holders.is_key(change.key):
            return f"{holders.text_of(change.path)} has a key that means nothing in another process"
        if change.now is MISSING or watches.is_plain(change.now) or _name_of(change.now, change.path, change.key) is not None:
            return None
        why = self._why_not(change.now)
        return None if why is None else f"{holders.text_of(holders.below(change.path, change.how, change.key))}: {why}"

    def _add(self, library: str, change: Change) -> None:
        path, holder, how, key, before, _ = change
        if any(it.holder is holder and it.how == how and it.key == key for it in self._places.values()):
            return
        whole = holders.below(path, how, key)
        for member, place in list(self._places.items()):
            if place.path[0] == whole[0] and place.path[1][: len(whole[1])] == whole[1]:  # it was in the value that is replaced
                self._drop(member)
        member = f"{PREFIX}{library}:{holders.text_of(whole)}"
        self._waiting.pop(member, None)
        self._places[member] = _Place(path, holder, how, key, before)

    def _drop(self, member: str) -> _Place | None:
        self._members.pop(member, None)
        self._waiting.pop(member, None)
        return self._places.pop(member, None)

    def _read(self, member: str, place: _Place) -> None:
        path, holder, how, key = place.path, place.holder, place.how, place.key
        form: tuple[str, Any]
        if how in (PROPERTY, SETTER):
            value = watches.ask(holder, how, key)
            if not watches.is_plain(value):
                self._drop(member)  # the statement that gave it another value has made that a member
                return
            form = _PICKLED, pickle.dumps(value, 5)
        else:
            value = holders.get(holder, how, key)
            if holders.is_patched(holder, how, key):
                self._drop(member)
                return
            named = _name_of(value, path, key)
            form = (_NONE, None) if value is MISSING else (_VALUE, value) if named is None else (_NAMED, named)
        self._members[member] = (path, how, key, *form)

    # As members.

    def members(self) -> dict[str, Any]:
        return self._members

    def owns(self, member: str) -> bool:
        return member.startswith(PREFIX)

    def install(self, member: str, value: Any) -> None:
        """A member may need another one first, such as a default theme the theme of that name: `applied` tries again."""
        self._members[member] = value
        try:
            self._write(member, *value)
            self._waiting.pop(member, None)
        except Exception as error:  # noqa: BLE001 - code of the library
            self._places.pop(member, None)
            self._waiting[member] = f"{type(error).__name__}: {error}"

    def _write(self, member: str, path: Path, how: str, key: Any, form: str, value: Any) -> None:
        if type(value) is Placeholder:
            raise LookupError(repr(value))
        holder = holders.find(path)
        if how in (PROPERTY, SETTER):
            original, value = MISSING, pickle.loads(value)
            if watches.ask(holder, how, key) != value:
                watches.give(holder, how, key, value)
        else:
            known = self._places.get(member)
            original = holders.get(holder, how, key) if known is None else known.original
            if is_a(holder, ModuleType):
                REPLACED.add((path[0], key))
            holders.put(holder, how, key, MISSING if form == _NONE else holders.find(value) if form == _NAMED else value)
        self._places[member] = _Place(path, holder, how, key, original)

    def remove(self, member: str) -> None:
        place = self._drop(member)
        if place is not None and place.how not in (PROPERTY, SETTER):
            holders.put(place.holder, place.how, place.key, place.original)

    def applied(self) -> None:
        self._code = self._watches = None
        left = len(self._waiting) + 1
        while 0 < len(self._waiting) < left:
            left = len(self._waiting)
            for member in list(self._waiting):
                self.install(member, self._members[member])
        listed = {name: entry for name, entry in BOOK.received() if entry["kind"] == "library"}
        # An entry of this host is said to have ended when its object is not here; `_own` knows better.
        self._own = {name: entry for name, entry in self._own.items() if name not in listed or listed[name]["home"] == ENDED}
        self._elsewhere = {name: entry for name, entry in listed.items() if name not in self._own}

    # What stays.

    def stay(self, library: str, why: str) -> None:
        name = library + STAYS
        if name not in self._own:
            self._own[name] = {"name": name, "type": "module", "why": why, "home": None, "cell": None, "kind": "library"}
            self._news.append(f"NB0901: the state of {library} stays on this host, and cells that use {library} run here ({why})")

    def pinned(self) -> dict[str, dict[str, Any]]:
        return self._elsewhere | self._own

    def used_by(self, names: Iterable[str]) -> set[str]:
        """The names under which the libraries would be listed that code with these names uses."""
        found = {library_of(self._namespace[name], frozenset()) if name in self._namespace else name.partition(".")[0] for name in names}
        return {library + STAYS for library in found if library is not None}

    def news(self, names: Callable[[], Iterable[str]]) -> list[str]:
        """What the cell that ran is to be told, each once. `names`: those of its code."""
        news, self._news = self._news, []
        if self._elsewhere or self._waiting:
            used = self.used_by(names())
            for name in sorted(used.intersection(self._elsewhere)):
                entry = self._elsewhere.pop(name)
                home = BOOK.where(entry["home"])
                where = f"is on host {home} only" if home else "has ended with its Python process"
                news.append(f"NB0901: this cell ran without the state of {name.removesuffix(STAYS)}, which {where} ({entry['why']})")
            for member, why in list(self._waiting.items()):
                library, _, place = member.removeprefix(PREFIX).partition(":")
                if library + STAYS in used and why:
                    self._waiting[member] = ""
                    news.append(f"NB0901: this cell ran without {place}, which could not be set on this host ({why})")
        return news


def _name_of(value: Any, path: Path, key: Any) -> Path | None:
    """Where the library shows an object that it has put into a place: a copy would not be the same as ``library.FAST``."""
    if type(value) in ATOMS or type(value) is tuple or is_a(value, type, FunctionType, ModuleType) or value is MISSING:
        return None
    for home in (path[0], path[0].partition(".")[0]):
        for name, it in list(getattr(sys.modules.get(home), "__dict__", {}).items()):
            if it is value and name != key and name.lstrip("_").isupper():
                return home, ((ATTRIBUTE, name),)
    return None
