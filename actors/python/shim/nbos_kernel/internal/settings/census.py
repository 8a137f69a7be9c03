"""Notes what the modules of libraries hold, with their classes, tables and objects, and tells later what has changed.

Each holder has a `Row` with a shallow copy. The scanner signs the addresses in all holders, so only a holder with a new signature is
compared with its copy. No code of a library runs.
"""

from __future__ import annotations

import collections
import contextvars
import enum
import functools
import gc
import itertools
import operator
import random
import sys
import weakref
from collections.abc import Callable, Container, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from types import FunctionType, GeneratorType, MethodWrapperType, ModuleType
from typing import Any, NamedTuple

from nbos_kernel.compat import tables
from nbos_kernel.compat.numpy import global_generator
from nbos_kernel.internal.objects import markers, scanner, weak_tables
from nbos_kernel.internal.settings import cached_results, contents, leads
from nbos_kernel.objects.classify import ATOMS, allows_weak_references, is_a
from nbos_kernel.objects.libraries import KNOWN, library_of
from nbos_kernel.objects.originals import MISSING
from nbos_kernel.settings import collector, holders
from nbos_kernel.settings.holders import ATTRIBUTE, CELL, CONTENT, CONTEXT, DATA, ITEM, LENGTH, LINK, ORDER, RESULT, STATE, Path
from nbos_kernel.settings.modules import is_made_here, is_own_module

# A longer table is data. The objects in it are not observed, and beyond the second length only its length is.
_LONG, _TOO_LONG = 2000, 50_000
# An object that a library has made after its import gets so many rows at most.
_MOST_LATE = 300
# Holders so far below a module, or below such an object, are still observed.
_DEEPEST = 6
_WITH_DATA, _OF_TABLES = (DATA, LENGTH), (ITEM, CONTENT)
# An instance of these classes is no holder of options, but may get a row.
_OTHERS = weak_tables.CLASSES.union(
    map(id, (holders.CACHED, tuple, *markers.CLASSES, itertools.count, MethodWrapperType, functools.partial, map, GeneratorType))
)


@dataclass(slots=True, eq=False)
class Row:
    parent: Row | None
    # Its key in the parent, or the name of the module.
    key: Any
    holder: Any
    how: str
    # The dictionary or other object that has the values, and its copy.
    live: Any
    copy: dict[Any, Any]
    # The place that travels for this holder, if another process cannot find the holder itself.
    anchor: tuple[Row, Any] | None
    # The class that the holder had at first.
    cls: type
    # The class that the holder had at the last comparison, if that was another one.
    later_class: type | None = None
    # The keys have another order now than their arrival would give them.
    is_reordered: bool = False
    # The table had entries when it joined the census.
    began_filled: bool = False

    def path(self) -> Path:
        row, steps = self, []
        while row.parent is not None:
            steps.append((row.parent.how, row.key))
            row = row.parent
        return row.key, tuple(reversed(steps))

    def change(self, key: Any, before: Any = MISSING) -> Change:
        return Change(self.path(), self.holder, self.how, key, before, holders.get(self.holder, self.how, key), self)

    def is_attached(self) -> bool:
        parent = self.parent
        if parent is None:
            return sys.modules.get(self.key) is self.holder
        there = parent.copy.get(self.key, ())
        return (id(self.holder) in map(id, there) if parent.how == CONTENT else there is self.holder) and parent.is_attached()


class Change(NamedTuple):
    path: Path  # of the holder
    holder: Any
    how: str
    key: Any
    before: Any
    now: Any
    row: Row | None = None

    @property
    def library(self) -> str:
        return library_of(sys.modules.get(self.path[0])) or self.path[0]

    @property
    def place(self) -> tuple[int, str, Any]:
        return id(self.holder), self.how, self.key


@dataclass
class _Block:
    rows: list[Row] = field(default_factory=list)
    lives: list[Any] = field(default_factory=list)
    signatures: bytes = b""
    # The scanner cannot read context variables, random generators, counts, caches and the content of arrays.
    polled: list[Row] = field(default_factory=list)


class Census:
    """`apart` has the identities of the objects that travel with variables or members."""

    def __init__(self, apart: Callable[[], Container[int]]) -> None:
        self._apart = apart
        # The first row of each holder, by its identity.
        self.rows: dict[int, Row] = {}
        # Arrays and the like stand apart, because pickles must not refer to them by name: a view would lose its base.
        self._with_data: dict[int, Row] = {}
        self._imported: dict[str, _Block] = collections.defaultdict(_Block)
        # The rows of objects that libraries have made since their import, by their place.
        self._late: dict[Any, _Block] = {}
        self._modules: set[str] = set()
        # The globals of modules, and the tables of known libraries, have rules of their own, also where another library holds them.
        self._foreign: dict[int, Any] = {}
        self._is_holder = _Sorts()
        # The links in the new modules wait for the end of their walk, so that each holder gets its plain path if it has one.
        self._links: list[tuple[_Block, Row, Any, Any]] = []
        # The results of makers in this cell, by identity. Each has copies of its holders from the moment of the return.
        self.results: dict[int, tuple[Any, dict[tuple[int, str, bool], dict[Any, Any]]]] = {}

    def extend(self, check: Callable[[], None] = lambda: None) -> None:
        """Notes the modules that are new. If `check` raises, the next call goes on."""
        if len(self._modules) == len(sys.modules) and next(reversed(sys.modules)) in self._modules:
            return
        with collector.held():
            self._extend(check)

    def _extend(self, check: Callable[[], None]) -> None:
        self._modules.intersection_update(sys.modules)
        new = [it for it in list(sys.modules) if it not in self._modules]
        # After ``_names = globals()``, each global would be two places.
        modules = [it for it in map(sys.modules.get, new) if type(it) is ModuleType and library_of(it)]
        self._foreign |= {id(vars(it)): vars(it) for it in (sys.modules["__main__"], *modules)}
        for name in new:
            module = sys.modules.get(name)
            if is_a(module, ModuleType) and type(module).__module__ != "importlib.util" and (library := library_of(module)):
                check()
                if vars(module).get("__name__") == name and not is_own_module(name, module):
                    self._walk(self._imported[library], None, name, module, None)
            elif type(module) is ModuleType and name != "__main__" and name.partition(".")[0] in KNOWN:
                self._foreign |= {id(it): it for it in list(vars(module).values()) if type(it) in leads.TABLES}
            self._modules.add(name)
        self._follow_links()

    def _follow_links(self) -> None:
        links, self._links, known, is_holder = self._links, [], self.rows, self._is_holder
        for block, parent, name, link in links:
            if type(link) is not FunctionType and not leads.is_ordinary(name):
                continue
            row = Row(parent, name, link, LINK, None, holders.links(link), None, type(link))
            for key, it in row.copy.items():
                if type(it) is not FunctionType:
                    if is_holder[type(it)] and id(it) not in known and id(type(it)) not in _OTHERS and not is_a(it, type):
                        self._walk(block, row, key, it, None)
                elif type(link) is not FunctionType:
                    if leads.has_state_behind_link(it):
                        self._walk(block, row, key, it, None)
                    if leads.has_table_as_default(it):
                        links.append((block, row, key, it))
        self._links.clear()

    def extend_by_attributes(self, packages: Container[str]) -> list[Row]:
        """In place of `extend`: notes only the new modules of these packages and their classes. Gives the rows of the modules."""
        block, new, found = self._imported[""], sys.modules.keys() - self._modules, []
        self._modules |= new
        with collector.held():
            for name in [it for it in new if str(it).partition(".")[0] in packages and type(sys.modules.get(it)) is ModuleType]:
                if not is_own_module(name, module := sys.modules[name]) and (row := self._add(block, None, name, module)):
                    found.append(row)
                    for key, it in row.copy.items():
                        if issubclass(type(it), type) and str(holders.attributes(it).get("__module__")).partition(".")[0] in packages:
                            self._add(block, row, key, it)
        _sign_new(block)
        return found

    def _add(self, block: _Block, parent: Row | None, key: Any, it: Any) -> Row | None:
        if id(it) in self.rows:
            return None
        live = vars(it) if parent is None else gc.get_referents(holders.attributes(it))[0]
        block.rows.append(self.rows.setdefault(id(it), Row(parent, key, it, ATTRIBUTE, live, live.copy(), None, type(it))))
        return block.rows[-1]

    def follow(self, change: Change, *, is_imported: bool = False) -> list[Row]:
        """Observes the new value of a place. Every process has a value that `is_imported`."""
        row, value = change.row, change.now
        if row is None or change.how == ORDER or not self._is_holder[type(value)]:
            return []
        if len(row.copy) > _LONG or not (leads.is_ordinary(change.key) or leads.is_invented(row.holder, change.key, value)):
            return []
        anchor = row.anchor or (None if is_imported and row.how != CONTENT else (row, change.key))
        block = self._imported[change.library] if is_imported else self._late.setdefault(change.place, _Block())
        for it in value[-_LONG:] if row.how == CONTENT else (value,):
            if self._is_holder[type(it)]:
                self._walk(block, row, change.key, it, anchor, sys.maxsize if is_imported else _MOST_LATE)
        if not block.rows and not block.polled:
            self._late.pop(change.place, None)
        return block.rows

    def note_result(self, result: Any) -> None:
        """The library may not keep this object after all, so its copies end with it."""
        if id(result) in self.rows or id(result) in self.results or len(self.results) > _MOST_LATE:
            return
        work, apart, copies = [result], self._apart(), {}
        for it in itertools.islice(work, _MOST_LATE):
            if id(it) not in self.rows and id(it) not in apart and self._is_holder[type(it)] and not is_a(it, type):
                for how, live in _parts(it):
                    copy = copies[id(it), how, live is it] = _copy(it, how, live)
                    work += filter(holders.is_holder, itertools.islice(copy[None] if how == CONTENT else copy.values(), _MOST_LATE))
        if copies:
            end = functools.partial(self.results.pop, id(result))
            self.results[id(result)] = weakref.ref(result, end) if allows_weak_references(type(result)) else result, copies

    def since_result(self, rows: list[Row]) -> list[Change]:
        """The changes in these new rows since a maker has returned their holders."""
        first = {key: copy for _, copies in list(self.results.values()) for key, copy in copies.items()}
        found: list[Change] = []
        for row in rows if first else ():
            if (copy := first.get((id(row.holder), row.how, row.live is row.holder))) is not None:
                row.copy = copy
                found += _differences(row)
        return found

    def leave(self, place: Any) -> None:
        """The objects that `follow` has found in this place are let go."""
        block = self._late.pop(place, None)
        for row in () if block is None else (*block.rows, *block.polled):
            self.rows.pop(id(row.holder), None)
            self._with_data.pop(id(row.holder), None)
            for key in row.copy:
                self.leave((id(row.holder), row.how, key))

    def mute(self, row: Row) -> None:
        """The holder is a cache. A copy would keep its objects alive."""
        for key in row.copy:
            self.leave((id(row.holder), row.how, key))
        row.live, row.copy = None, {}

    def has_late(self) -> bool:
        return bool(self._late)

    def is_small(self, library: str) -> bool:
        return library in self._imported and len(self._imported[library].rows) < _LONG

    def changes(self, libraries: Container[str] | None = None) -> list[Change]:
        """The changes since the last call, at least those of these libraries."""
        found: list[Change] = []
        blocks = [block for name, block in self._imported.items() if libraries is None or name in libraries]
        for block in (*blocks, *self._late.values()):
            now = _sign(block.lives)
            if now != block.signatures:
                before = itertools.chain(memoryview(block.signatures).cast("q"), itertools.repeat(None))
                for at in itertools.compress(itertools.count(), map(operator.ne, memoryview(now).cast("q"), before)):
                    found += _differences(block.rows[at])
                    block.lives[at] = () if block.rows[at].live is None else block.rows[at].live
                block.signatures = now
            for row in block.polled:
                if row.how != DATA or contents.read(row.holder) != row.copy.get(None):
                    found += _differences(row)
        for change in found:
            self.leave(change.place)
        return [it for it in found if it.row is not None and it.row.is_attached()]

    def _walk(self, block: _Block, parent: Row | None, key: Any, it: Any, anchor: Any, most: int = sys.maxsize) -> None:
        known, apart, is_holder, rows = self.rows, self._apart(), self._is_holder, block.rows
        work = [(parent, key, it, anchor, 0)]
        for parent, key, it, anchor, depth in work:
            if id(it) in known or id(it) in self._with_data or id(it) in apart or id(it) in self._foreign or len(rows) >= most:
                continue
            for how, live in _parts(it):
                row = Row(parent, key, it, how, live, _copy(it, how, live), anchor, type(it))
                (self._with_data if how in _WITH_DATA else known).setdefault(id(it), row)
                if live is not None:
                    (block.polled if how in (CONTEXT, STATE, RESULT, *_WITH_DATA) else rows).append(row)
                if how in _OF_TABLES:
                    row.began_filled = bool(row.copy if how == ITEM else row.copy[None])
                if depth == _DEEPEST:
                    continue
                if how == CONTENT:
                    if len(items := row.copy[None]) <= _LONG and not ATOMS.issuperset(map(type, items)):
                        whole = anchor or ((parent, key) if live is None else (row, None))
                        work += [(row, None, item, whole, depth + 1) for item in items if is_holder[type(item)] and not is_a(item, type)]
                elif parent is None or len(row.copy) <= _LONG:
                    has_closures = parent is None or how == CELL
                    for name, value in row.copy.items():
                        if (cls := type(value)) is FunctionType:
                            # Most values are plain methods, for which a call would take most of the time.
                            may_lead = has_closures or value.__closure__ or (type(name) is str and name == "__init__")
                            if may_lead and id(value) not in known and leads.has_state(value, name, has_closures=has_closures):
                                work.append((row, name, value, anchor, depth + 1))
                            if (value.__defaults__ or value.__kwdefaults__) and anchor is None and leads.has_table_as_default(value):
                                self._links.append((block, row, name, value))
                        elif cls not in ATOMS:
                            if anchor is None and (cls in holders.LINKS or issubclass(cls, tuple)):
                                self._links.append((block, row, name, value))
                            if is_holder[cls] and id(value) not in known and (cls is not tuple or anchor):
                                if leads.is_ordinary(name) or leads.is_invented(it, name, value):
                                    work.append((row, name, value, anchor, depth + 1))
        _sign_new(block)


class _Sorts(dict[type, bool]):
    def __missing__(self, cls: type) -> bool:
        found = id(cls) in _OTHERS or issubclass(cls, type) or holders.holds(cls) or contents.access_to(cls) is not None
        found = found or (library_of(cls) is not None if issubclass(cls, enum.Enum) else leads.is_tool(cls))
        if not is_made_here(cls):
            self[cls] = found
        return found


def _parts(it: Any) -> list[tuple[str, Any]]:
    """The ways in which an object holds values, each with the object that the scanner signs."""
    cls = type(it)
    if cls is tuple:
        return [(CONTENT, None)] if gc.is_tracked(it) else []
    if cls is dict or cls is list:
        return [(ITEM if cls is dict else CONTENT, it)] if len(it) <= _TOO_LONG else [(LENGTH, it)]
    if issubclass(cls, type):
        return [(ATTRIBUTE, gc.get_referents(type.__getattribute__(it, "__dict__"))[0])] if library_of(it) else []
    if cls is ModuleType:
        return [(ATTRIBUTE, vars(it))]
    if cls in markers.CLASSES:
        return [(ATTRIBUTE, None)]  # a marker, which needs only a path
    if cls is FunctionType:
        ways = (CELL, it.__closure__), (ATTRIBUTE, vars(it) if leads.has_attributes(it) else None), (STATE, holders.count_in(it) and it)
        return [(how, live) for how, live in ways if live is not None]
    if cls is holders.CACHED:
        if holders.keeps_result(it):
            return [(RESULT, it)]
        return [(ITEM, (it, cached_results.table_of(it)))] if leads.may_keep_objects(it) else []
    if cls is contextvars.ContextVar:
        return [(CONTEXT, it)]
    if id(cls) in weak_tables.CLASSES:
        return [(ITEM, it.data)] if len(it.data) <= _LONG else []
    if issubclass(cls, enum.Enum) and all(str(name)[-1:] == "_" for name in holders.attributes(it)):
        return []  # those attributes are Python's own
    if contents.access_to(cls) is not None and holders.count_in(it) is None:
        return [] if contents.read(it) is MISSING else [(DATA, it)]
    if id(cls) in _OTHERS:
        return [] if holders.count_in(it) is None else [(STATE, it)]
    if cls is random.Random or holders.is_of_numpy(cls):
        return [] if it is vars(random)["seed"].__self__ or it is global_generator() else [(STATE, it)]
    base = holders.container_of(cls)
    found = [(LENGTH if base.__len__(it) > _TOO_LONG else ITEM if base is dict else CONTENT, it)] if base else []
    if issubclass(cls, collections.OrderedDict):
        found = [(found[0][0], (it,))]  # only its referents show its order
    if issubclass(cls, random.Random):
        found.append((STATE, it))
    if type(own := holders.attributes(it)) is dict:
        # An object may get another dictionary.
        found.append((ATTRIBUTE, (it, own) if gc.is_tracked(it) and not base and not is_a(it, ModuleType) else own))
    return [*found, (ATTRIBUTE, it)] if holders.slots(cls) else found


def places_in(holder: Any) -> Iterator[tuple[str, Any, Any]]:
    """The way, the key and the value of each."""
    return ((how, *item) for how, live in _parts(holder) for item in _copy(holder, how, live).items())


def _copy(holder: Any, how: str, live: Any) -> dict[Any, Any]:
    if how == ITEM and type(holder) is holders.CACHED:
        return {key: it for key, it in cached_results.entries(holder).items() if leads.is_kept_object(it) and holders.is_key(key)}
    if id(type(holder)) in weak_tables.CLASSES:
        return weak_tables.entries(holder)
    if type(live) is dict and how != LENGTH:
        return live.copy()
    if type(live) is list and how == CONTENT:
        return {None: tuple(live)}
    if how == ATTRIBUTE and type(live) is tuple:
        return dict(live[1])
    if how == ITEM:
        found = dict(dict.items(holder))
        return found if live is holder else {key: found[key] for key in collections.OrderedDict.__iter__(holder) if key in found} | found
    keys = range(len(live)) if how == CELL else holders.slots(type(holder)) if how == ATTRIBUTE else (None,)
    return {key: holders.get(holder, how, key) for key in keys}


def _differences(row: Row) -> Iterator[Change]:
    # The comparison of two keys may be code of the library, and a thread may change the holder.
    with suppress(Exception):
        if row.how == ATTRIBUTE and type(row.live) is tuple:
            row.live = row.holder, holders.attributes(row.holder)
            if (cls := row.later_class or row.cls) is not type(row.holder):
                row.later_class = type(row.holder)
                yield row.change("__class__", cls)
        if row.how == ITEM and row.live is not None and is_a(row.holder, dict) and dict.__len__(row.holder) > _TOO_LONG:
            row.how, row.copy = LENGTH, {None: len(row.copy)}
        if row.live is not None:
            before, now, path = row.copy, _copy(row.holder, row.how, row.live), row.path()
            if row.how == ITEM and _is_mere_cache(row.holder, now):
                row.live, now = None, {}
            row.copy = now
            if row.how == ITEM and is_a(row.holder, dict) and not all(map(operator.is_, filter(now.__contains__, before), now)):
                row.is_reordered = True
                if len(now) <= _LONG:
                    yield Change(
                        path, row.holder, ORDER, None, tuple(filter(holders.is_key, before)), holders.get(row.holder, ORDER, None), row
                    )
            for key in before | now:
                old, new = before.get(key, MISSING), now.get(key, MISSING)
                if old is not new and not holders.is_same(row.how, old, new):
                    yield Change(path, row.holder, row.how, key, old, new, row)


def _is_mere_cache(table: Any, entries: dict[Any, Any]) -> bool:
    """Such a table changes all the time, and each change would cost a copy."""
    if type(table) is holders.CACHED:
        return (size := table.cache_info().currsize) > _MOST_LATE or (size > 0 and not entries)
    return len(entries) > _LONG and type(table) in (weak_tables.SET, weak_tables.BY_VALUE)


def _sign_new(block: _Block) -> None:
    new = block.rows[len(block.lives) :]
    pairs = [row.live for row in new if row.how == ATTRIBUTE and type(row.live) is tuple]
    collector.hide((*new, *[row.copy for row in new], *pairs))
    block.lives += [row.live for row in new]
    block.signatures += _sign(block.lives[len(block.signatures) // 8 :])


def _sign(lives: list[Any]) -> bytes:
    """Eight bytes for each. The copies keep the signed addresses from being used again."""
    if scanner.IS_LOADED:
        with suppress(scanner.Refused):
            return bytes(scanner.call(b"addresses", lives, (), {}, tables.HAS_VERSIONS))
    inside = (gc.get_referents(*it) if type(it) is tuple else gc.get_referents(it) for it in lives)
    keys = (dict.keys(it) if is_a(it, dict) else () for it in lives)
    return b"".join(hash((*map(id, a), *map(id, b))).to_bytes(8, "little", signed=True) for a, b in zip(inside, keys))
