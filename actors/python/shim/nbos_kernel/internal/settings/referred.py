"""A variable may refer to a global of a library, as after ``self.options = OPTIONS``. A copy would not see later changes of that global.

Such an object travels by name for as long as all of its changes travel, and by value after the first one that stays behind.
"""

from __future__ import annotations

import collections
import contextvars
import itertools
import threading
from collections.abc import Container, Iterable, Iterator
from types import FrameType, FunctionType, ModuleType
from typing import Any

from nbos_kernel.internal.objects import layouts
from nbos_kernel.internal.settings import verdicts
from nbos_kernel.internal.settings.census import Census, Change, Row, places_in
from nbos_kernel.objects.classify import ATOMS, is_a, referents
from nbos_kernel.objects.libraries import library_of
from nbos_kernel.objects.originals import MISSING
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.settings import holders
from nbos_kernel.settings.holders import ATTRIBUTE, CONTENT, ITEM, STATE
from nbos_kernel.settings.modules import TRACKED, is_made_here

# The name that pickles have for such an object begins with this text.
REFERRED = "referred:"
# The code of a class makes these references, so a sample of so many objects, instances of one class, and items of one container finds them.
_SAMPLE, _OF_A_CLASS, _ITEMS = 1000, 8, 64
# A global with more tables and objects below it is data.
_MOST_PARTS = 100
_WITHOUT_CONTENT = (object, type(threading.Lock()), type(threading.RLock()))
# One instance of these says nothing about the next.
_UNLIKE = frozenset(map(id, (dict, list, tuple, type, ModuleType)))


class Referred:
    def __init__(self, census: Census) -> None:
        self._census = census
        self.tags: dict[str, Any] = {}
        # The stored groups may have a name that no longer holds, or copies of the objects with these identities.
        self.has_dropped = False
        self.new: list[int] = []
        # The globals and their named parts, by the identities of the globals.
        self._roots: dict[int, tuple[holders.Path, Any]] = {}
        self._parts: dict[int, dict[str, Any]] = {}
        # The identities of the holders that may differ in another process, and of the objects that travel by value.
        self._unlike: set[int] = set()
        self._refused: set[int] = set()

    def hold(self, tag: str) -> Any:
        """The object that a pickle calls by this name."""
        path = holders.path_in(tag.removeprefix(REFERRED))
        found = self.tags[tag] = holders.find(path)
        self._roots[id(found)] = path, found
        return found

    def libraries(self) -> set[str]:
        return {path[0].partition(".")[0] for path, _ in self._roots.values()}

    def has(self, holder: Any) -> bool:
        return id(holder) in self._roots or id(holder) in map(id, self.tags.values())

    def find(self, values: list[Any], captured: Container[int], *, is_deep: bool) -> None:
        """A cell pays only for its new values. A deep look also searches older ones, and the objects that groups have `captured`."""
        rows = self._rows_below(it for it in values if type(it) not in ATOMS and (is_deep or id(it) not in captured))
        in_groups = (self._census.rows[it] for it in self._census.rows if it in captured) if is_deep else ()
        for row in () if Context.has_older_nodes else filter(_is_data, (*rows, *in_groups)):
            if (key := id(row.holder)) not in self._roots and key not in self._refused:
                if _is_of_import(row) and _needs_name(row):
                    self._roots[key] = row.path(), row.holder
                else:
                    self._refused.add(key)

    def late_globals(self, values: Iterable[Any], captured: Container[int]) -> list[Any]:
        """The globals that were made on demand, and to which the new values refer. Another process would find nothing under their names."""
        new = [it for it in values if type(it) not in ATOMS and id(it) not in captured] if self._census.has_late() else []
        return [it.holder for it in self._rows_below(new) if _is_late_global(it)]

    def _rows_below(self, values: Iterable[Any]) -> Iterator[Row]:
        work, seen, counts = list(values), {id(Context.namespace), id(Context.shell)}, collections.Counter[int]()
        for it in itertools.islice(work, _SAMPLE):
            cls = type(it)
            if id(it) in seen or cls is FrameType:
                continue
            seen.add(id(it))
            counts[id(cls)] += 1
            if (row := self._census.rows.get(id(it))) is not None:
                yield row
            if (row is None or not _is_data(row)) and len(work) < _SAMPLE and (id(cls) in _UNLIKE or counts[id(cls)] <= _OF_A_CLASS):
                work += [part for part in _first_parts(it) if type(part) not in ATOMS and part is not cls]

    def settle(self, changes: list[Change], members: Container[Any]) -> None:
        """`members` has the places that travel. The state of a generator without a seed is as good as any other."""
        self._unlike.update(id(it.holder) for it in changes if it.how != STATE and it.place not in members)
        for key, (path, root) in list(self._roots.items()):
            rows = filter(None, (self._census.rows.get(id(it)) for it in self._parts.get(key, {}).values()))
            if not holders.is_at(path, root) or any(it.is_reordered for it in rows):
                self._parts[key] = {}
            elif key in self._census.rows and (changes or key not in self._parts):
                self._parts[key] = self._named_parts(path, root, members)
            if self._parts.get(key) == {}:
                del self._roots[key], self._parts[key]
                self._refused.add(key)
        before, self.tags = self.tags, {f"{REFERRED}{holders.tag_of(path)}": it for path, it in self._roots.values()}
        for parts in self._parts.values():
            self.tags |= parts
        self.has_dropped |= not before.keys() <= self.tags.keys()
        self.new += [id(it) for tag, it in self.tags.items() if tag not in before]

    def _named_parts(self, path: holders.Path, root: Any, members: Container[Any]) -> dict[str, Any]:
        """The global and the holders in it, by name. The result is empty if a change of one of them could stay behind."""
        found, work, seen = {}, [(path, root)], {id(root)}
        for path, it in work:
            row, tag = self._census.rows.get(id(it)), holders.tag_of(path)
            if row is None or row.anchor is not None or tag is None or id(it) in self._unlike or len(work) > _MOST_PARTS:
                return {}
            if row.is_reordered or (library_of(it) is not None and row.how != STATE and not layouts.is_all_python(type(it))):
                return {}
            found[REFERRED + tag] = it
            for how, key, value in places_in(it):
                if how == STATE and value is MISSING:
                    return {}  # the census cannot read a count with a step
                if how != STATE and (id(it), how, key) not in members and id(value) not in seen and not _is_constant(value):
                    if how == CONTENT:
                        return {}
                    seen.add(id(value))
                    work.append((holders.below(path, how, key), value))
        return found


def _is_data(row: Row) -> bool:
    return row.anchor is None and not is_a(row.holder, type, ModuleType, FunctionType)


def _is_late_global(row: Row) -> bool:
    return row.anchor is not None and row.anchor[0] is row.parent and row.parent.parent is None and library_of(row.holder) is not None


def _first_parts(it: Any) -> list[Any]:
    """The classes, modules and functions of a library would lead to all of its globals."""
    if is_a(it, type):
        return list(holders.attributes(it).values()) if is_made_here(it) else []
    if is_a(it, ModuleType):
        return _if_own(holders.attributes(it))
    if type(it) is FunctionType:
        return [*(it.__closure__ or ()), *(it.__defaults__ or ()), *_if_own(it.__globals__)]
    if (base := tuple if is_a(it, tuple) else holders.container_of(type(it))) and base.__len__(it) > _ITEMS:
        return list(itertools.islice(dict.values(it) if base is dict else base.__iter__(it), _ITEMS))
    return referents(it)[:_ITEMS]


def _if_own(names: dict[str, Any]) -> list[Any]:
    """The data among the globals of a module of the user."""
    is_own = TRACKED.of_globals(names) is not None
    return [it for name, it in list(names.items()) if str(name)[:2] != "__" and type(it) is not FunctionType] if is_own else []


def _is_constant(value: Any) -> bool:
    is_value = type(value) is not tuple and not holders.is_holder(value) and holders.is_plain(value)
    return is_value or value is MISSING or holders.is_fixed(value) or type(value) in _WITHOUT_CONTENT


def _needs_name(row: Row) -> bool:
    """Whether the object can change, and has no other way to travel by name."""
    it = row.holder
    if row.how != STATE and (not holders.is_holder(it) or holders.is_value(type(it)) or type(it) is contextvars.ContextVar):
        return False
    if row.how in (ATTRIBUTE, STATE):
        return holders.path_of(it) is None
    # Most tables of classes are constants, and a name in a group slows its pickle.
    writers, is_empty = verdicts.writers_of(row.change(None)), not holders.container_of(type(it)).__len__(it)
    return not writers.fillers and (is_empty or bool(writers.setters) or not (row.parent and is_a(row.parent.holder, type)))


def _is_of_import(row: Row) -> bool:
    """Whether no function binds a step of its path. A late census also has objects that another process lacks."""
    if (parent := row.parent) is None:
        return True
    if parent.how not in (ATTRIBUTE, ITEM) or type(row.key) is not str or verdicts.is_named_as_own(row.key):
        return False
    binders = verdicts.writers_of(parent.change(row.key))
    return not (binders.setters or binders.fillers or holders.is_patched(parent.holder, parent.how, row.key)) and _is_of_import(parent)
