"""Options and registries that a library keeps in objects of its own, for libraries that have no rules of their own here.

The ``observer`` finds the places that have changed, and ``verdicts`` says which of them are the notebook's doing. Each of those is a
member from then on, with the value that it has now.

A change that cannot travel makes the library's state *stay*: it is listed as pinned under the name ``LIBRARY.*``, so that cells which
use the library run in this process. A cell that uses the library in another process is told what is missing there.
"""

from __future__ import annotations

import collections
import contextvars
import enum
import functools
import os
import pickle
import sys
import threading
import weakref
from collections.abc import Callable, Container, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from types import FunctionType, ModuleType
from typing import Any

from nbos_kernel.compat import cloudpickle
from nbos_kernel.internal.settings import caches, first_use, neighbours, obstacles, verdicts
from nbos_kernel.internal.settings.census import Change
from nbos_kernel.internal.settings.held_code import Held
from nbos_kernel.internal.settings.neighbours import root_of
from nbos_kernel.internal.settings.observer import Observer
from nbos_kernel.internal.settings.referred import REFERRED
from nbos_kernel.internal.settings.verdicts import Verdict
from nbos_kernel.objects.classify import ATOMS, is_a
from nbos_kernel.objects.libraries import KNOWN, library_of
from nbos_kernel.objects.originals import MISSING
from nbos_kernel.objects.pins import BOOK, ENDED, Placeholder
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.objects.singletons import REPLACED
from nbos_kernel.settings import holders, watches
from nbos_kernel.settings.holders import ATTRIBUTE, CONTENT, ITEM, Path
from nbos_kernel.settings.patches import Patches
from nbos_kernel.settings.places import PLACE_PREFIX, Scope
from nbos_kernel.settings.setting import Setting
from nbos_kernel.settings.watches import PROPERTY, SETTER
from nbos_kernel.wire.chunks import Interrupted

# The name of the library and a colon follow.
PREFIX = PLACE_PREFIX + "state:"
# Begins the name by which a pickle refers to an object of a library that a variable holds.
HELD = "held:"
# Ends the name under which the state of a library is listed as pinned.
STAYS = ".*"

# A table with more new entries is no table of options: if the cell has meant to change it, and if not.
_MOST_MEANT, _MOST_OTHER = 500, 50
# Each object that travels as a key is looked at after later cells, so a table with more of them pins its library.
_MOST_KEYS = 100
# How a member has its value: as it is, as a pickle of plain data, as the name of an attribute of a module, or not at all.
_VALUE, _PICKLED, _NAMED, _NONE = "value", "pickled", "named", "none"
# The value is a tuple with the id of the process, whose position follows.
_STAMPED = "stamped:"
# The value is a new entry of a table, whose rank among those follows.
_RANKED = "ranked:"
# The value is that of a counter of ids. Such a counter is never set back, because objects of this process may have its numbers.
_AT_LEAST = "at least"


@dataclass
class _Place:
    path: Path
    holder: Any
    how: str
    key: Any
    # What it held before the notebook changed it.
    original: Any
    verdict: Verdict = Verdict.MEANT
    rank: int = 0
    is_counter: bool = False

    def __post_init__(self) -> None:
        cloudpickle.note_replaced(self.original, self.holder, self.key)
        if self.how == ATTRIBUTE and verdicts.is_new_global(self.holder, self.original):
            cloudpickle.MADE_LATE.add((self.path[0], self.key))

    def is_of(self, change: Change) -> bool:
        """The keys are compared as a table does it, because tensors compare by element."""
        return self.holder is change.holder and self.how == change.how and self.key in {change.key}


class LibraryState(Setting):
    """`why_not` tells why a value cannot travel, or None. `apart` gives the identities of the objects in the session's groups, `with_pins`
    the members whose groups have pins, and `check` raises when the idle kernel is to give way."""

    # Only code of the library runs what is in there, and a plain cell calls none.
    unasked = False

    def __init__(
        self,
        shell: Any,
        why_not: Callable[[Any], str | None],
        apart: Callable[[], Container[int]],
        with_pins: Callable[[], Iterable[str]],
        check: Callable[[], None],
    ) -> None:
        self._shell, self._namespace = shell, shell.user_ns
        self._why_not, self._apart, self._with_pins, self._check = why_not, apart, with_pins, check
        self._observer = Observer(self._namespace, apart)
        self._census, self.referred = self._observer.census, self._observer.referred
        # The idle kernel does not run in the context of cells.
        self._context = contextvars.copy_context()
        self._places: dict[str, _Place] = {}
        self._members: dict[str, Any] = {}
        # Members that came from elsewhere and are not in place, with the reason.
        self._waiting: dict[str, str] = {}
        # Objects of libraries that variables hold, by the name that pickles have for them, and their paths by identity.
        self.held: dict[str, Any] = {}
        self._paths: dict[int, Path] = {}
        # The entries of libraries whose state is in this process only, and in another one only, by name.
        self._own: dict[str, dict[str, Any]] = {}
        self._elsewhere: dict[str, dict[str, Any]] = {}
        self._news: list[str] = []
        # The changes that wait while their library is pinned, by library and place.
        self._kept: dict[str, dict[Any, tuple[Change, Verdict]]] = {}

    # Around a cell.

    def listen(self, patches: Patches | None = None) -> None:
        self._observer.listen(self._shell, patches)

    def tell(self, widen: Callable[[Scope, bool], None], held_by: Callable[[str], Held]) -> None:
        self._observer.widen, self._observer.held_by = widen, held_by

    def before(self, scope: Scope) -> None:
        self._observer.arm(scope)

    def is_called(self) -> bool:
        """Whether the cell can call a library without rules of its own. The next look forgets that."""
        return self._observer.is_called()

    def before_load(self) -> None:
        self._observer.guarded(self._observer.before_load)

    def imported(self) -> None:
        """A standby takes its census before objects are loaded, and spares the first cell after a move that work."""
        self._observer.guarded(self._census.extend)

    @contextmanager
    def inside_statement(self) -> Iterator[None]:
        """A look takes the running statement for ended. It is watched anew afterwards."""
        code = self._observer.code
        try:
            yield
        finally:
            if code is not None:
                self._observer.guarded(self._observer.statement, code)

    def look(self, scope: Scope) -> None:
        if threading.current_thread() is threading.main_thread() and (scope.whole or not scope.deep):
            self._context = contextvars.copy_context()
        self._observer.guarded(self._context.run, self._look, scope)

    def _look(self, scope: Scope) -> None:
        observer, result = self._observer, self._shell.last_execution_result
        changes = observer.look(scope, self._check, has_shown=result is None or not result.success or result.result is not None)
        while observer.aliases.new:
            self._share(observer.aliases.new.pop())
        while observer.unread:
            self.stay(*observer.unread.popitem())
        why_not = functools.partial(self._why_it_stays, verdict=Verdict.MEANT, has_key=True)
        for library, why in observer.set_ups.hand_over(observer.evidence, self.hold, why_not):
            self.stay(library, why)
        judged: dict[str, dict[Any, tuple[Change, Verdict]]] = collections.defaultdict(dict)
        observer.late_tables.note(changes, is_new=True)
        changes = observer.late_tables.without_lazy(changes, observer.evidence, self._namespace)
        found = neighbours.with_pointers(neighbours.without_own_work(list(self._judge(changes)), observer.evidence))
        found += self._bound(scope.names)
        for change, verdict in (*found, *observer.late_tables.judge(found, changes, observer.evidence, self.stay)):
            if verdict > judged[change.library].get(change.place, (change, Verdict.CACHE))[1]:
                judged[change.library][change.place] = change, verdict
        for library in judged.keys() | (self._kept.keys() & {it.library for it in changes}):
            self._take(library, judged[library], changes)
        for member, place in list(self._places.items()):
            self._read(member, place)
        self._census.results.clear()
        self.referred.settle(changes, {(id(it.holder), it.how, it.key) for it in self._places.values()})
        for name, it in list(self.held.items()):
            with suppress(LookupError):
                home = self._paths[id(it)][0]
                if holders.find(self._paths[id(it)]) is it and not (home + STAYS in self._own and home.partition(".")[0] in KNOWN):
                    continue
            # It travels by value: the library has another one there now, or other processes would lack its changes.
            del self.held[name], self._paths[id(it)]

    # Objects of libraries that variables and members hold.

    def _path_of(self, value: Any) -> Path | None:
        """The place in which every process has this object."""
        row = self._census.rows.get(id(value))
        if is_a(value, type, ModuleType, enum.Enum) or type(value) is tuple:
            return None
        if row is None or row.anchor is not None or not row.is_attached():
            return None
        return None if row.parent is None or holders.is_patched(row.parent.holder, row.parent.how, row.key) else row.path()

    def _is_old(self, value: Any) -> bool:
        row = self._census.rows.get(id(value))
        return row is not None and row.anchor is None and type(value) is not tuple

    def _bound(self, names: Iterable[str]) -> Iterator[tuple[Change, Verdict]]:
        """A table or an options object in a variable is the library's own in every process, unless changes of it could be missed."""
        rows, apart, values = self._census.rows, self._apart(), list(map(self._namespace.get, names))
        for value in (*values, *self.referred.late_globals(values, apart)):
            row = rows.get(id(value))
            if row is None or id(value) in self._paths or id(value) in apart or holders.is_value(type(value)):
                continue
            if row.anchor is not None:
                whole = row.anchor[0].change(row.anchor[1], MISSING if row.anchor[0].how in (holders.RESULT, ITEM) else None)
                if whole.how != CONTENT and holders.is_holder(value) and not self._describes_process(whole):
                    yield whole, Verdict.GIVEN
            elif holders.is_holder(value) and holders.path_of(value) is None:
                parts = verdicts.inside(value, lambda it: holders.is_fixed(it) or id(it) in apart)
                if all(holders.is_fixed(it) or holders.is_holder(it) or type(it) is tuple or id(it) in apart for it in parts):
                    self._share(self._path_of(value))

    def _describes_process(self, change: Change) -> bool:
        """A function is often cached because it asks the system."""
        parts = verdicts.inside(change.now, self._is_old) if type(change.holder) is holders.CACHED else ()
        return not {os.getpid(), os.uname().nodename}.isdisjoint(it for it in parts if type(it) in (int, str))

    def _share(self, path: Path | None) -> None:
        if path is not None and (tag := holders.tag_of(path)) and not (Context.has_older_nodes and ITEM in dict(path[1])):
            self.hold(HELD + tag)

    def hold(self, name: str) -> Any:
        """The object that pickles call by this name."""
        if name.startswith(REFERRED):
            return self.referred.hold(name)
        path = holders.path_in(name.removeprefix(HELD))
        found = holders.find(path)
        self._paths.pop(id(self.held.get(name)), None)
        self.held = {other: it for other, it in self.held.items() if it is not found} | {name: found}
        self._paths[id(found)] = path
        self._observer.aliases.watch(path, found)
        return found

    # What has changed.

    def _judge(self, changes: list[Change]) -> Iterator[tuple[Change, Verdict]]:
        cell, census = self._observer.evidence, self._census
        known = {(id(it.holder), it.how, it.key): it for it in self._places.values()}
        counts = collections.Counter(holder for holder, how, _ in known.keys() | {it.place for it in changes} if how == ITEM)
        # A compiler fills thousands of places. After many of those, only the cell's own things count there.
        idle = collections.Counter[Any]()
        stored = neighbours.in_stores(changes)
        cloudpickle.MADE_LATE.update(verdicts.named_after_classes(changes, map(self._namespace.get, cell.names)))
        for change in changes:
            row = change.row
            if row is None:
                if change.how == holders.CALLS:
                    self._add(change.library, change, Verdict.GIVEN)
                elif id(change.holder) in self._paths and counts[id(change.holder)] > _MOST_MEANT:
                    self.stay(change.library, f"too much has changed in {holders.text_of(change.path)}")
                else:
                    yield change, Verdict.MEANT
                continue
            if row.live is None or change.how == holders.LENGTH or holders.is_patched(change.holder, change.how, change.key):
                continue
            if counts[id(change.holder)] <= _MOST_OTHER and verdicts.is_numbering(change):
                self._add(change.library, change, Verdict.GIVEN).is_counter = True
                continue
            if why := obstacles.of_process(change, cell):
                self.stay(change.library, why)
                continue
            if idle[root_of(change)] > _MOST_OTHER and change.place not in stored and not cell.is_in(change):
                continue
            verdict = verdicts.judge(change, cell, self._is_old)
            if verdict >= Verdict.ALONG and change.place in stored:
                verdict = Verdict.MEANT
            if verdict is Verdict.LIKELY and first_use.is_effect(change, cell):
                verdict = Verdict.GIVEN
            if verdict in (Verdict.ALONG, Verdict.LIKELY) and self._observer.late_tables.is_loaded_again(change):
                verdict = Verdict.OWN
            idle[root_of(change)] += verdict <= Verdict.ALONG and bool(change.path[1])
            if change.library not in self._observer.used and verdict >= Verdict.LIKELY:
                verdict = Verdict(verdict - 1) if verdict is not Verdict.GIVEN else verdict
            if change.how == holders.STATE and self.referred.has(change.holder):
                verdict = max(verdict, Verdict.GIVEN)  # the generator of a variable travels without a seed too
            if change.place in known:
                known[change.place].is_counter = False
                yield change, max(verdict, Verdict.GIVEN)
            elif verdict is Verdict.CACHE:
                census.mute(row)
            elif counts[id(change.holder)] > (_MOST_OTHER if verdict < Verdict.GIVEN else _MOST_MEANT):
                if verdict is Verdict.MEANT:
                    self.stay(change.library, f"too much has changed in {holders.text_of(change.path)}")
            else:
                if verdicts.is_late_counter(change):
                    verdict = max(verdict, Verdict.GIVEN)
                if row.anchor is None or verdict >= Verdict.GIVEN:
                    yield first_use.anchored(change), verdict
                is_asked_for = change.how not in (ITEM, CONTENT) or cell.has(change.key) or id(change.now) in census.results
                is_asked_for |= type(change.holder) is holders.CACHED and row.key in cell.names
                is_asked_for |= change.key is type(change.now) and change.place in cell.set_up
                if verdict <= Verdict.ALONG and (is_asked_for or change.place in cell.installed):
                    changes += census.since_result(rows := census.follow(change))
                    yield from first_use.changes(change, rows, cell, self._is_old)

    def _take(self, library: str, judged: dict[Any, tuple[Change, Verdict]], changes: Iterable[Change] = ()) -> None:
        """Half of a change could damage the library, so nothing travels beside a place that pins it."""
        kept = self._kept.pop(library, {})
        for place, (change, verdict) in kept.items():
            now = (
                change._replace(now=holders.get(change.holder, change.how, change.key)) if change.how not in (PROPERTY, SETTER) else change
            )
            judged[place] = now, max(verdict, judged.get(place, (now, verdict))[1])
        led = {root_of(change) for change, verdict in judged.values() if verdict >= Verdict.GIVEN}
        meant = [change for change, verdict in judged.values() if verdict is Verdict.MEANT]
        led |= {change.path[0] for change in meant}
        wanted = [
            (change, verdict)
            for change, verdict in judged.values()
            if verdict > Verdict.ALONG or verdict is Verdict.ALONG and root_of(change) in led
        ]
        taken, spoiled = set(), set()
        needed = {it.place for it in meant}
        needed |= {
            it.place for it, verdict in wanted if verdict is Verdict.GIVEN and not _has_key(it) and root_of(it) in map(root_of, meant)
        }
        keyed = {it.place for it, _ in wanted if not _has_key(it)} | {(id(it.holder), it.how, it.key) for it in self._places.values()}
        keys = collections.Counter(holder for holder, _, key in keyed if not holders.is_key(key))
        has_key = {it.place: _has_key(it) or (it.place in needed and self._is_new_key(it, keys)) for it, _ in wanted}
        for change, verdict in sorted(wanted, key=lambda it: -it[1]):
            why = self._why_it_stays(change, verdict, has_key=has_key[change.place] or self._place_of(change) is not None)
            if why is None:
                taken.add(change.place)
            elif change.place in needed:
                if kept or library + STAYS not in self._own:
                    self.stay(library, why)
                    self._kept[library] = {it[0].place: it for it in wanted}
                self._forget(change)
                return
            else:
                spoiled.add(root_of(change))
                self._forget(change)
        if kept:
            self._own.pop(library + STAYS, None)
        # A flag may stand for an object beside it, which stays here.
        left = (it for it, _ in judged.values() if it.place not in taken and it.how == ATTRIBUTE and not holders.is_fixed(it.now))
        half = {id(it.holder) for it in left}
        # A module has filled something that stays here, so another process must not hear that this work is done.
        unfilled = neighbours.fillings(it for it in changes if it.place not in taken)
        whole = {it.place for it in (*meant, *neighbours.beside_meant(judged.values()))}
        for place, (change, verdict) in judged.items():
            if verdict is Verdict.OWN or verdict <= Verdict.LIKELY and change.now is True and id(change.holder) in half:
                continue
            if place in taken and neighbours.marks_as_done(change, verdict, unfilled, self._observer.evidence):
                continue
            if place in taken and has_key[place] and (place in whole or root_of(change) not in spoiled):
                self._census.leave(place)
                self._add(library, change, verdict)
            elif change.how not in (ITEM, CONTENT):
                self._census.follow(change)

    def _is_new_key(self, change: Change, keys: collections.Counter[int]) -> bool:
        """Whether the key can travel with its entry, as a weight does in a table of names. A copy of one of the library's would not do."""
        is_new = change.how == ITEM and change.before is MISSING and change.now is not MISSING and not Context.has_older_nodes
        return is_new and keys[id(change.holder)] <= _MOST_KEYS and type(change.key) is not tuple and not self._is_old(change.key)

    def _why_it_stays(self, change: Change, verdict: Verdict, *, has_key: bool) -> str | None:
        if why := obstacles.of_place(change, has_key=has_key):
            return why
        if change.now is MISSING or self._name_of(change.now, change.path, change.key) is not None:
            return None
        apart, objects = self._apart(), self._observer.evidence.objects
        parts = verdicts.inside(change.now, lambda it: self._is_old(it) or id(it) in apart or id(it) in objects)
        if why := obstacles.of_value(parts, change.library, verdict, apart):
            return why
        # A copy of one of the library's objects would not be the one that its code compares with.
        for it in parts[1:]:
            if id(it) not in self._paths and id(it) not in apart:
                self._share(self._path_of(it))
        entry = change.now if holders.is_key(change.key) else (change.key, change.now)
        if holders.is_plain(entry):
            return None
        replaced = {(change.path[0], change.key)} - REPLACED
        REPLACED.update(replaced)
        why = self._why_not(entry)
        REPLACED.difference_update(replaced)
        return None if why is None else f"{holders.text_of(holders.below(change.path, change.how, change.key))}: {why}"

    def _name_of(self, value: Any, path: Path, key: Any) -> Path | None:
        """Where else the library has an object that it has put into a place: a copy would not be the same as ``library.FAST``."""
        if type(value) in ATOMS or type(value) is tuple or is_a(value, type, FunctionType, ModuleType) or value is MISSING:
            return None
        for home in (path[0], path[0].partition(".")[0]):
            for name, it in list(getattr(sys.modules.get(home), "__dict__", {}).items()):
                if it is value and name != key and name.lstrip("_").isupper() and (home, name) not in REPLACED:
                    return home, ((ATTRIBUTE, name),)
        found = self._path_of(value)
        return None if found is None or (found[0], found[1][:-1]) == path and found[1][-1][1] == key else found

    def _forget(self, change: Change) -> None:
        for member in [member for member, it in self._places.items() if it.is_of(change)]:
            self._drop(member)

    def _place_of(self, change: Change) -> _Place | None:
        return next((it for it in self._places.values() if it.is_of(change)), None)

    def _add(self, library: str, change: Change, verdict: Verdict) -> _Place:
        path, holder, how, key, before, *_ = change
        if (known := self._place_of(change)) is not None:
            return known
        whole = holders.below(path, how, key)
        for member, place in list(self._places.items()):
            if place.path[0] == whole[0] and place.path[1][: len(whole[1])] == whole[1]:  # it was in the value that is replaced
                self._drop(member)
        member = f"{PREFIX}{library}:{holders.text_of(whole)}"
        # Two keys may have one name, as a class has that was defined again.
        while member in self._places and self._places[member].holder is holder and how == ITEM:
            member += "'"
        self._waiting.pop(member, None)
        rank = 1 + max((it.rank for it in self._places.values() if it.holder is holder), default=0)
        self._places[member] = _Place(path, holder, how, key, before, verdict, rank if how == ITEM and before is MISSING else 0)
        if is_a(holder, ModuleType):
            REPLACED.add((path[0], key))
        elif how == ITEM and change.row is None and weakref.getweakrefcount(holder):
            # A handle can take the entry out again, also from the tables beside this one.
            above = path[0], path[1][:-1]
            for name, it in list(holders.attributes(holders.find(above)).items()):
                if type(it) is type(holder) and weakref.getweakrefcount(it):
                    self._share(holders.below(above, ATTRIBUTE, name))
        return self._places[member]

    def _drop(self, member: str) -> _Place | None:
        self._members.pop(member, None)
        self._waiting.pop(member, None)
        return self._places.pop(member, None)

    def _read(self, member: str, place: _Place) -> None:
        path, holder, how, key = place.path, place.holder, place.how, place.key
        form: tuple[str, Any]
        if how in (PROPERTY, SETTER):
            value = watches.ask(holder, how, key)
            if not holders.is_plain(value):
                self._drop(member)  # the statement that gave it another value has made that a member
                return
            form = _PICKLED, pickle.dumps(value, 5)
        else:
            value = holders.get(holder, how, key)
            is_cache = place.verdict < Verdict.GIVEN and len(verdicts.inside(value, self._is_old)) >= verdicts.MOST_INSIDE
            has_left = value is MISSING and place.original is MISSING and not holders.is_key(key)
            if is_cache or has_left or holders.is_patched(holder, how, key):
                self._drop(member)
                return
            named = self._name_of(value, path, key)
            form = (_NONE, None) if value is MISSING else (_VALUE, value) if named is None else (_NAMED, named)
            if place.is_counter and type(value) is int:
                form = _AT_LEAST, value
            elif (at := verdicts.stamp_in(value, path)) is not None:
                form = f"{_STAMPED}{at}", value
            elif place.rank and form[0] == _VALUE:
                form = f"{_RANKED}{place.rank}", value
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
        for it in (key, *verdicts.inside(value, self._is_old)):
            if type(it) is Placeholder:
                raise LookupError(repr(it))
        if form.startswith(_STAMPED):
            at = int(form.removeprefix(_STAMPED))
            value = (*value[:at], os.getpid(), *value[at + 1 :])
        holder = holders.find(path)
        if how in (PROPERTY, SETTER):
            original, value = MISSING, pickle.loads(value)
            if watches.ask(holder, how, key) != value:
                watches.give(holder, how, key, value)
        else:
            known = self._places.get(member)
            original = holders.get(holder, how, key) if known is None else known.original
            if known is not None and known.key is not key and not holders.is_key(key):
                holders.put(known.holder, how, known.key, original)  # the key is a new copy
            if is_a(holder, ModuleType):
                REPLACED.add((path[0], key))
            if form == _AT_LEAST and type(own := holders.get(holder, how, key)) is int:
                value = max(value, own)
            value = MISSING if form == _NONE else holders.find(value) if form == _NAMED else value
            caches.put((path, holder, how, key), value, self._places.values(), self._census.rows)
        rank = int(form.removeprefix(_RANKED)) if form.startswith(_RANKED) else 0
        self._places[member] = _Place(path, holder, how, key, original, rank=rank, is_counter=form == _AT_LEAST)
        for later in sorted((it for it in self._places.values() if it.holder is holder and 0 < rank < it.rank), key=lambda it: it.rank):
            for it in (MISSING, holders.get(holder, ITEM, later.key)):
                holders.put(holder, ITEM, later.key, it)

    def remove(self, member: str) -> None:
        place = self._drop(member)
        if place is not None and not place.is_counter and place.how not in (PROPERTY, SETTER):
            caches.put((place.path, place.holder, place.how, place.key), place.original, self._places.values(), self._census.rows)

    def applied(self) -> None:
        # A table that a cell has named travels by ``tables`` too, whose load takes out the entries that it does not know.
        for member, it in list(self._places.items()):
            if it.how in (ITEM, CONTENT) and it.path[0].partition(".")[0] in KNOWN and member in self._members:
                if holders.get(it.holder, it.how, it.key) is not self._members[member][-1]:
                    self.install(member, self._members[member])
        left = len(self._waiting) + 1
        while 0 < len(self._waiting) < left:
            left = len(self._waiting)
            for member in list(self._waiting):
                self.install(member, self._members[member])
        for member, it in self._places.items():
            if it.how == holders.ORDER and member in self._members:  # the entries may have come after their order
                holders.put(it.holder, it.how, it.key, self._members[member][-1])
        self._context = contextvars.copy_context()
        listed = {name: entry for name, entry in BOOK.received() if entry["kind"] == "library"}
        # An entry of this host is said to have ended when its object is not here; `_own` knows better.
        self._own = {name: entry for name, entry in self._own.items() if name not in listed or listed[name]["home"] == ENDED}
        self._elsewhere = {name: entry for name, entry in listed.items() if name not in self._own}

    # What stays.

    def stay(self, library: str, why: str) -> None:
        name = library + STAYS
        self._kept.pop(library, None)
        if name not in self._own:
            self._own[name] = {"name": name, "type": "module", "why": why, "home": None, "cell": None, "kind": "library"}
            shown = "this %%cython code" if library.startswith("_cython_magic_") else library
            # One module of a known library does not bind all cells that use the library.
            bound = "" if "." in library else f", and cells that use {shown} run here"
            self._news.append(f"NB0901: the state of {shown} stays on this host{bound} ({why})")

    def let_go(self, why: str) -> None:
        self._own = {name: entry for name, entry in self._own.items() if entry["why"] != why}

    def pinned(self) -> dict[str, dict[str, Any]]:
        return self._elsewhere | self._own

    def is_elsewhere(self, classes: Iterable[type]) -> bool:
        """Whether the library of one of these classes has its state in another process."""
        return bool(self._elsewhere) and any(f"{library_of(it)}{STAYS}" in self._elsewhere for it in classes)

    def used_by(self, names: Iterable[str]) -> set[str]:
        """The names under which the libraries would be listed that code with these names uses."""
        names = list(names)
        found = self._observer.libraries(names) | {name.partition(".")[0] for name in names if name not in self._namespace}
        return {library + STAYS for library in found}

    def news(self, names: Callable[[], Iterable[str]]) -> list[str]:
        """What the cell that ran is to be told, each once. `names`: those of its code."""
        # The value of a member may have got a part that cannot travel.
        for place in filter(None, map(self._places.get, list(self._with_pins()))):
            change = Change(place.path, place.holder, place.how, place.key, place.original, holders.get(place.holder, place.how, place.key))
            self._take(change.library, {change.place: (change, Verdict.MEANT)})
        errors, self._observer.errors = [it for it in self._observer.errors if not isinstance(it, Interrupted)], []
        news, self._news = self._news, []
        news += [f"NB0904: what this cell set in a library may stay on this host: {type(it).__name__}: {it}" for it in errors[:1]]
        if self._elsewhere or self._waiting:
            used = self.used_by(names())
            for name in sorted(it for it in self._elsewhere if it.partition(".")[0] + STAYS in used):
                entry = self._elsewhere.pop(name)
                home = BOOK.where(entry["home"])
                where = f"is on host {home} only" if home else "has ended with its Python process"
                news.append(f"NB0901: this cell ran without the state of {name.removesuffix(STAYS)}, which {where} ({entry['why']})")
            for member, why in list(self._waiting.items()):
                library, _, text = member.removeprefix(PREFIX).partition(":")
                if library.partition(".")[0] + STAYS in used and why:
                    self._waiting[member] = ""
                    news.append(f"NB0901: this cell ran without {text}, which could not be set on this host ({why})")
        return news


def _has_key(change: Change) -> bool:
    """Whether another process finds the entry. A glance reports only what the notebook has registered, whose key travels with the entry."""
    return change.row is None or holders.is_key(change.key)
