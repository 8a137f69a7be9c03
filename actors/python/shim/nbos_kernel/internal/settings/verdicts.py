"""Tells the notebook's changes of a library from the library's own: its caches, counters and notes about its process."""

from __future__ import annotations

import collections
import contextvars
import enum
import os
import pathlib
import queue
import re
import sys
import weakref
from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass, field
from types import BuiltinFunctionType, CodeType, FunctionType, GeneratorType, MethodDescriptorType, MethodType, ModuleType
from typing import Any

from nbos_kernel.internal.objects import weak_tables
from nbos_kernel.internal.objects.bindings import binder_of
from nbos_kernel.internal.objects.by_class import module_name
from nbos_kernel.internal.settings import choosers, leads, writers
from nbos_kernel.internal.settings.census import Change, Row
from nbos_kernel.objects.classify import ATOMS, HEAP_TYPE, defines, is_a, referents
from nbos_kernel.objects.kind import known
from nbos_kernel.objects.libraries import library_of
from nbos_kernel.objects.originals import MISSING
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.settings import holders, statements
from nbos_kernel.settings.holders import ATTRIBUTE, CELL, CONTENT, CONTEXT, ITEM, LINK, ORDER
from nbos_kernel.settings.modules import is_made_here

# Byte code does not show a cache that is filled through an alias, or that a flag stands for work in compiled code.
_CACHE = re.compile(r"cache|memo(?!ry)|warned|seen", re.IGNORECASE)
_OF_PROCESS = re.compile(r"initiali[sz]ed|inited|loaded|imported|started|(^|_)pid$", re.IGNORECASE)
_UUID = re.compile(r"[0-9a-f]{8}-?[0-9a-f]{4}-?4[0-9a-f]{3}-?[0-9a-f]{4}-?[0-9a-f]{12}")
# Larger numbers are times, addresses or threads.
_LARGEST = 1e9
# So many objects of a value are looked at for its size, and for things of the cell.
MOST_INSIDE, MOST_NEAR = 2000, 100
# Python has only one object for each integer up to this one.
_SHARED = 1024
_MAKERS = frozenset({"__init__", "__new__"})


class Verdict(enum.IntEnum):
    # The change stays in its process, and a cache is not observed any further.
    CACHE = enum.auto()
    OWN = enum.auto()
    # The change travels only together with another one.
    ALONG = enum.auto()
    # The change travels while its value is small, unless a neighbour cannot.
    LIKELY = enum.auto()
    # The change travels if it can.
    GIVEN = enum.auto()
    # The change travels, or its library is pinned.
    MEANT = enum.auto()


@dataclass
class Evidence:
    """The things that the code of a cell has."""

    names: set[str] = field(default_factory=set)
    stores: set[str] = field(default_factory=set)
    constants: set[Any] = field(default_factory=set)
    codes: set[CodeType] = field(default_factory=set)
    # The identities of the values of its variables.
    objects: set[int] = field(default_factory=set)
    # The identities of its constants that are numbers. `codes` keeps them alive.
    numbers: set[int] = field(default_factory=set)
    # The places into which its set-up calls have put code.
    installed: set[Any] = field(default_factory=set)
    # The places that have changed during those calls, and the code to which the calls lead.
    set_up: dict[Any, set[CodeType]] = field(default_factory=dict)

    def keywords(self) -> set[str]:
        """The attributes in which an object would keep the cell's keyword arguments."""
        return {start + it for it in self.constants if type(it) is str and it.isidentifier() for start in ("", "_")}

    def has_word(self, word: str) -> bool:
        return id(word) in self.objects or any(type(it) is str and word in it and word in re.split(r"\W+", it) for it in self.constants)

    def mentions(self, it: Any) -> bool:
        """Whether it is a class or a function that the cell names without a variable, such as ``str`` or ``date.isoformat``."""
        return is_a(it, type, FunctionType, BuiltinFunctionType, MethodDescriptorType) and it.__name__ in self.names

    def is_in(self, change: Change) -> bool:
        return self.has(change.key) or self.has(change.now) or change.key in self.stores

    def has(self, it: Any) -> bool:
        if type(it) is float or (type(it) is int and abs(it) > _SHARED):
            return id(it) in self.objects or id(it) in self.numbers
        return it in self.constants if type(it) is str else type(it) not in ATOMS and (id(it) in self.objects or _is_of_notebook(it))


def judge(change: Change, cell: Evidence, ends: Callable[[Any], bool], *, is_fresh: bool = False) -> Verdict:
    """`ends` tells the objects that the library had before. A place `is_fresh` if the cell has made its holder, too."""
    verdict = _judge(change, cell, ends, is_fresh=is_fresh)
    is_method = change.how == ATTRIBUTE and is_a(change.holder, type) and type(change.now) is FunctionType
    return max(verdict, Verdict.GIVEN) if change.place in cell.installed and (verdict >= Verdict.ALONG or is_method) else verdict


def _judge(change: Change, cell: Evidence, ends: Callable[[Any], bool], *, is_fresh: bool) -> Verdict:
    _, holder, how, key, before, now, _ = change
    if how == holders.STATE:
        # Without a seed, any state is as good as another. A fork must not draw the same names and keys as its origin.
        is_seeded = holders.count_in(holder) is None and any("seed" in str(it).lower() for it in (*cell.names, *cell.constants))
        # A generator of numpy draws samples, and has often got its seed at the import.
        is_seeded = is_seeded or (holders.is_of_numpy(type(holder)) and change.row is not None and change.row.anchor is None)
        return Verdict.MEANT if is_seeded and not is_fresh and not Context.has_older_nodes else Verdict.OWN
    if type(holder) is holders.CACHED:
        return Verdict.OWN
    if how == holders.DATA:
        is_late = change.row is not None and change.row.anchor is not None
        is_needed = not is_late or not cell.names.isdisjoint(it.key for it in _upwards(change.row) if type(it.key) is str)
        if type(holder) is GeneratorType:
            return Verdict.MEANT if not is_late and _is_drawn_by(change, cell) else Verdict.OWN
        return Verdict.GIVEN if is_needed and not is_fresh and not Context.has_older_nodes else Verdict.OWN
    if how == ITEM and holders.count_of(now) is not None and not is_fresh:
        return Verdict.MEANT
    if how == ITEM and type(now) is contextvars.ContextVar and now in contextvars.copy_context() and not is_fresh:
        return Verdict.GIVEN
    rows = list(_upwards(change.row))
    is_table = how in (ITEM, CONTENT, ORDER)
    above = [it.key for it in rows if it.parent is not None and it.parent.how == ATTRIBUTE and not is_a(it.holder, type)]
    if how == ATTRIBUTE and type(key) is str and key == "__class__":
        # Most objects that change their class are stand-ins, which load the real thing in every process.
        return Verdict.MEANT if _is_for_effect(change, rows, cell, writers_of(change).setters) else Verdict.OWN
    if how == ATTRIBUTE and (type(key) is not str or key[:2] == "__" and before is MISSING and not _is_written_by(change, cell)):
        return Verdict.OWN
    if how == ATTRIBUTE and is_a(now, type) and binder_of(now) and now.__name__ == key and is_a(holder, type) and before is MISSING:
        return Verdict.OWN  # nanobind makes the class of an iterator at its first use
    if how == ATTRIBUTE and before is None and is_a(now, type) and now.__name__ == key and _is_loaded_privately(now):
        return Verdict.OWN
    if how == ATTRIBUTE and is_a(now, ModuleType):
        # Most modules are imported on demand. A backend is chosen by the cell.
        is_chosen = before is not MISSING and not is_fresh and (key in cell.stores or _is_set_by(change, rows, cell))
        return Verdict.GIVEN if is_chosen else Verdict.OWN
    if how == ATTRIBUTE and not cell.stores.isdisjoint((key, key.lstrip("_"))):
        return Verdict.MEANT
    if any(_CACHE.search(str(it)) and it not in cell.names for it in above) and id(holder) not in cell.objects:
        if how == ATTRIBUTE and len(rows) == 2 and _is_scalar(now):  # a cache has options beside its counts
            return Verdict.GIVEN if not is_fresh and _is_set_by(change, rows, cell) else Verdict.OWN
        return Verdict.CACHE
    if is_table and any(_is_compiled_on_demand(it.holder, change.library) for it in rows):
        return Verdict.CACHE
    name, code = _writers(change, rows)
    if how == ORDER:
        is_set = name in cell.names or id(holder) in cell.objects or _is_for_effect(change, rows, cell, code.users)
        if is_fresh or Context.has_older_nodes:
            return Verdict.OWN
        # A table that is filled on demand is a cache, whose order says which entry goes next.
        return Verdict.GIVEN if is_set else Verdict.ALONG if code.fillers or cell.names.isdisjoint(code.users) else Verdict.LIKELY
    if type(now) is weak_tables.SET and type(before) is not type(now) and not is_named_as_own(name) and not is_fresh:
        if any(id(it()) in cell.objects for it in weak_tables.entries(now)):
            return Verdict.GIVEN  # the library has made the set for its first member
    if type(holder) in (weak_tables.SET, weak_tables.BY_VALUE):
        # The entries that a constructor makes travel with their objects.
        is_set = id(weak_tables.target(holder, key, now)) in cell.objects and not cell.names.isdisjoint({name, *code.takers} - _MAKERS)
        return Verdict.MEANT if is_set and not is_fresh and not Context.has_older_nodes and not _is_of_process(key) else Verdict.OWN
    if type(holder) is weak_tables.BY_KEY:
        # Most weak tables are caches, or notes on the library's own objects.
        is_set = id(key()) in cell.objects and not cell.names.isdisjoint((name, *code.setters))
        # A list of the notebook's functions under a class has its listeners.
        is_set |= (
            is_a(key(), type)
            and type(now) in (list, collections.deque)
            and any(type(it) is FunctionType and is_made_here(it) for it in now)
        )
        return Verdict.MEANT if is_set and not is_fresh and not Context.has_older_nodes else Verdict.OWN
    if how == ITEM and len(rows) > 1 and _is_descriptor_of(rows[1].holder, key) and not is_fresh and not Context.has_older_nodes:
        return Verdict.MEANT
    if any(module_name(type(it.holder)) == queue.__name__ for it in rows):
        # A queue that only the library uses has work for the threads of its process.
        return Verdict.OWN if cell.names.isdisjoint(above) or is_fresh else Verdict.MEANT
    is_held = not is_fresh and any(id(it.holder) in cell.objects and not is_a(it.holder, type, ModuleType) for it in rows)
    if how != ATTRIBUTE and not is_fresh and (name in cell.names and not code.fillers or id(holder) in cell.objects):
        return Verdict.MEANT
    if type(holder) is collections.deque and holder.maxlen is not None:
        return Verdict.CACHE
    if how == CONTENT and code.reads_top and not code.fillers and len(rows) == 2 and not is_fresh:
        return Verdict.MEANT
    is_literal = now in cell.constants if type(now) in (str, int, float) else _is_of_notebook(now) and callable(now)
    # A cell that switches a cache on gives the library another kind of object there, on which its other changes may rely.
    is_switched = (
        type(now) not in (type(before), *ATOMS) and now is not MISSING and not is_fresh and not cell.names.isdisjoint(code.setters)
    )
    if not (is_table or is_literal or is_switched) and (_OF_PROCESS.search(name) or not _is_scalar(now) and _CACHE.search(name)):
        return Verdict.OWN
    if how == CONTENT and _OF_PROCESS.search(name) and cell.names.isdisjoint(code.setters) and ATOMS.issuperset(map(type, now)):
        return Verdict.OWN
    is_time = type(now) is float and not is_table and _is_for_effect(change, rows, cell, code.setters)
    if _is_of_process(key) or _is_of_process(now) and not (is_literal or code.takers or is_time):
        return Verdict.OWN
    is_named = is_held or not cell.names.isdisjoint(above)
    # A cell calls a special method without its name.
    is_called = not cell.names.isdisjoint(code.setters) or is_named and not code.setters.isdisjoint(("__setitem__", "__setattr__"))
    is_new = before is MISSING or before is None or before is False or how == CONTENT
    is_set_up = not is_fresh and (is_stored_by(change, cell.set_up.get(change.place, ())) or _is_set_from_afar(change, rows, cell))
    if code.fillers and not (is_called or is_set_up) and not (is_literal and type(now) is not int):
        if not cell.names.isdisjoint(code.starters):
            return Verdict.ALONG if type(now) in (bool, int) and is_new else Verdict.MEANT
        if not is_fresh and _is_chosen(change, rows, cell):
            return Verdict.GIVEN
        if now is True and not is_fresh and choosers.get_arguments(frozenset(code.fillers), cell.codes):
            return Verdict.ALONG  # without this flag, another process would do the work again with the defaults
        if code.starters and how == ATTRIBUTE and type(now) is dict and any(map(_is_code_of_notebook, (*now, *now.values()))):
            return Verdict.GIVEN  # a class gets a table of its own when a metaclass registers the notebook's code
        # A flag that is cleared on demand says that some work is done, as one that is set does.
        is_count = (type(now) in (int, float) or before is True and now is False) and not code.takers
        if is_count or is_new and not (code.takers and (is_literal or id(now) in cell.objects)):
            is_asked = how == ITEM and cell.has(key) and (is_made_here(key) or not cell.names.isdisjoint(code.fillers))
            return Verdict.ALONG if is_asked else Verdict.OWN
    added = tuple(added_to(before, now)) if how == CONTENT else now
    parts = inside((key, added) if how == ITEM else added, lambda it: ends(it) or cell.has(it), MOST_NEAR)
    is_given = any(map(cell.has, parts))
    if how == ATTRIBUTE and before is MISSING and not is_called and not is_fresh:
        if type(holder) is ModuleType and not code.setters and cell.has_word(key) and not _fills_itself(holder):
            # The name comes from the cell, as with a function that defines units or colours.
            return Verdict.GIVEN
        # Modules load their parts on demand, and so do cached properties.
        if is_a(holder, ModuleType) and not code.setters or not is_a(holder, type) and defines(type(holder), key) and not code.takers:
            return Verdict.OWN
    if is_fresh:
        if code.setters and (is_given or is_called and not is_table) or is_literal and (is_table or key in cell.keywords()):
            return Verdict.GIVEN
        return Verdict.LIKELY if code.setters and type(now) in ATOMS else Verdict.OWN
    top = rows[-2].key if len(rows) > 1 else key
    is_near = not cell.names.isdisjoint(it.co_name for it in writers.users((change.path[0],), top)) or not cell.names.isdisjoint(code.users)
    if any(leads.is_tool(it.cls) for it in rows):
        return Verdict.GIVEN if _is_tool_set(change, rows, cell) else Verdict.OWN
    is_public = how == ATTRIBUTE and before is not MISSING and "._" not in holders.text_of(holders.below(change.path, how, key))
    is_of_thread = how == CONTEXT or holders.is_local(holder)
    if is_called or is_given and (is_near or is_named) or is_public and (is_named or len(rows) == 1) or is_of_thread and is_near:
        return Verdict.MEANT
    if code.takers and (is_given and rows[0].anchor is None or len(rows) == 1):
        return Verdict.MEANT
    if is_given or is_named or is_set_up or is_literal and not is_new or code.takers and (not is_table or cell.mentions(now)):
        return Verdict.GIVEN
    if how == ITEM and type(key) is str and name[:1] != "_" and holders.is_holder(now) and library_of(now) and not callable(now):
        return Verdict.LIKELY
    if how == ITEM and type(key) is tuple and all(type(it) is str for it in key) and code.setters and not code.fillers:
        return Verdict.LIKELY
    # Modules that are imported on demand register their code, and a table with defaults gets empty entries.
    is_filled = any(map(callable, parts)) or type(now) in (dict, list, set) and not now or how == ITEM and type(key) is not str
    is_growing_set = is_a(holder, set) and not (is_near and how == CONTENT and before is not MISSING and len(now) < len(before))
    if is_table and is_new and is_filled or is_growing_set or before is MISSING and now is None and not is_table:
        return Verdict.ALONG
    if how == ATTRIBUTE and now is True and is_new and not code.setters and not is_of_thread and key[:1] == "_":
        return Verdict.ALONG
    is_small = now is MISSING or holders.is_plain(added) or ends(now)
    return Verdict.LIKELY if is_small or not is_new or code.setters and not is_table or how == CONTEXT else Verdict.ALONG


def _is_chosen(change: Change, rows: list[Row], cell: Evidence) -> bool:
    """Whether the cell has given arguments to a chooser of the place, or to the class whose only instance is there now."""
    (row, name), cls = _named(change, rows), type(change.now)
    is_only_one = change.key is cls or (change.how != ITEM and holders.is_holder(change.now) and library_of(cls) == change.library)
    names = choosers.of(_homes(change, rows), name, is_table=row is not rows[0]) if row.how != LINK else frozenset()
    return choosers.get_arguments(names | {cls.__name__} if is_only_one else names, cell.codes)


def _is_for_effect(change: Change, rows: list[Row], cell: Evidence, names: set[str]) -> bool:
    """Whether the cell names one of these functions of the place, and that function has no result."""
    called = (names & cell.names) - _MAKERS
    codes = (it for home in _homes(change, rows) for it in writers.codes_of(home) if it.co_name in called)
    return bool(called) and not Context.has_older_nodes and any(map(statements.returns_nothing, codes))


def _is_tool_set(change: Change, rows: list[Row], cell: Evidence) -> bool:
    """Only the standard library writes into a tool. So the cell has to name it, or a function that does more than to test it."""
    at = max(at for at, it in enumerate(rows) if leads.is_tool(it.cls))
    place, above = rows[at + 1].change(rows[at].key), rows[at + 1 :]
    name, _ = _writers(place, above)
    codes = writers.users(_homes(place, above), name)
    users = {it.co_name for it in codes if "use" in writers.in_function(it, name, is_table=False).ends}
    is_named = name in cell.names or id(rows[at].holder) in cell.objects
    return not is_named_as_own(name) and (is_named or _is_for_effect(place, above, cell, users))


def _is_drawn_by(change: Change, cell: Evidence) -> bool:
    name, code = _writers(change, list(_upwards(change.row)))
    return not cell.names.isdisjoint((name, *code.users)) or not _MAKERS.isdisjoint(code.users)


def is_by_address(change: Change, cell: Evidence) -> bool:
    """Whether the cell has let a dictionary note something under the `id` of a variable, or note a variable under any `id`."""
    _, holder, how, key, _, now, row = change
    if how != ITEM or type(key) is not int or not (key in cell.objects or _is_of_process(key)) or now is MISSING or not is_a(holder, dict):
        return False
    name, code = _writers(change, rows := list(_upwards(row)))
    if is_named_as_own(name) or not _is_for_effect(change, rows, cell, code.users):
        return False
    is_taken = key in cell.objects and not cell.names.isdisjoint(code.takers)
    return is_taken or any(type(it) not in ATOMS and id(it) in cell.objects for it in inside(now, cell.has, MOST_NEAR))


def _is_descriptor_of(holder: Any, obj: Any) -> bool:
    """A descriptor's entry for an instance is that instance's attribute, even if it is made on demand."""
    if not defines(type(holder), "__get__") or is_named_as_cache(type(holder).__name__):
        return False
    return any(it is holder for base in type(obj).__mro__ for it in list(vars(base).values()))


def _is_loaded_privately(cls: type) -> bool:
    """Whether a compiled class comes from no module that can be imported. Its library builds or loads it at the first use."""
    is_compiled = not cls.__flags__ & HEAP_TYPE
    return is_compiled and vars(sys.modules.get(module_name(cls), sys)).get(cls.__name__) is not cls


def _is_written_by(change: Change, cell: Evidence) -> bool:
    code = writers_of(change)
    return not cell.names.isdisjoint(code.setters | code.fillers)


def _is_set_by(change: Change, rows: list[Row], cell: Evidence) -> bool:
    code = _writers(change, rows)[1]
    return not cell.names.isdisjoint(code.setters - code.fillers)


def _is_scalar(value: Any) -> bool:
    return type(value) in ATOMS or is_a(value, pathlib.PurePath)


def is_stored_by(change: Change, codes: Collection[CodeType]) -> bool:
    """Whether the place has got an object, and one of these functions has no result and sets it. A cache's writer returns its value."""
    if not codes or change.how == CONTENT or type(change.now) in ATOMS or change.now is MISSING:
        return False
    name, code = _writers(change, list(_upwards(change.row)))
    return any(name in it.co_names and it.co_name in code.setters and statements.returns_nothing(it) for it in codes)


def _is_set_from_afar(change: Change, rows: list[Row], cell: Evidence) -> bool:
    """Whether a set-up call leads to a setter in a further module, or to a place whose writers do not show in byte code."""
    (name, code), reached = _writers(change, rows), cell.set_up.get(change.place, ())
    if not (code.setters or code.fillers):
        names = {name, *(it.key for it in rows[-2:-1])}
        return not is_named_as_own(name) and any(not names.isdisjoint(it.co_names) for it in reached)
    further = (it for it in reached if name in it.co_names and it.co_name not in code.users and statements.returns_nothing(it))
    return any(writers.in_function(it, name, is_table=_named(change, rows)[0] is not rows[0]).setters for it in further)


def has_grown_by_cell(change: Change, cell: Evidence, *, has_company: bool) -> bool:
    """Whether a very long table is no cache. It `has_company` if another change of its library travels, of which it may be a part."""
    name, code = _writers(change, list(_upwards(change.row)))
    is_set = id(change.holder) in cell.objects or not cell.names.isdisjoint(code.setters)
    # Its code may know the table by another name.
    is_for_effect = any(it.co_name in cell.names and statements.returns_nothing(it) for it in writers.codes_of(change.path[0]))
    return (is_set or (not code.fillers and (has_company or is_for_effect or name in cell.names))) and not is_named_as_own(name)


def is_new_global(holder: Any, before: Any) -> bool:
    """Whether another process would find nothing under this attribute of a module."""
    return before is MISSING and type(holder) is ModuleType and not _fills_itself(holder)


def named_after_classes(changes: list[Change], values: Iterable[Any]) -> list[tuple[str, str]]:
    """The modules and names of the helpers that a metaclass has made for the user's classes among these values."""
    new = [it for it in changes if type(it.key) is str and is_a(it.now, type) and is_new_global(it.holder, it.before)]
    names = [it.__name__ for it in values if is_a(it, type) and is_made_here(it)] if new else []
    return [(it.path[0], it.key) for it in new if any(name in it.key for name in names)]


def _fills_itself(module: ModuleType) -> bool:
    """Whether the module's ``__getattr__`` may store its answers. Many only warn of old names."""
    hook = vars(module).get("__getattr__")
    return not {"setattr", "globals", "vars", "__dict__"}.isdisjoint(hook.__code__.co_names) if type(hook) is FunctionType else bool(hook)


def _is_compiled_on_demand(it: Any, library: str) -> bool:
    """Whether it is a function that another library, such as numba, has wrapped, and that a kind knows how to make again."""
    cls: Any = type(it)
    return callable(it) and library_of(cls) not in (None, library) and known(cls).reduce is not None


def is_numbering(change: Change) -> bool:
    """Whether the library has drawn ids from this counter. Another process would give the same ones to other objects."""
    before, now, row = 0 if change.before is MISSING else change.before, change.now, change.row
    if type(now) is not int or type(before) is not int or not before < now < _LARGEST or Context.has_older_nodes:
        return False
    if row is None or row.anchor is not None or change.how == holders.DATA or not holders.is_key(change.key) or _is_of_process(change.key):
        return False
    if change.how == holders.STATE:
        return True
    code = writers_of(change)
    return "-=" not in code.ends and (code.numbers or (row.parent is None and code.ends >= {"+=", "use"}))


def is_late_counter(change: Change) -> bool:
    """As `is_numbering`, for an attribute of an object that was made on demand. The whole object travels then."""
    row, now = change.row, change.now
    if row is None or row.anchor is None or row.anchor[0] is not row.parent or change.how != ATTRIBUTE or Context.has_older_nodes:
        return False
    return type(now) is int and 0 < now < _LARGEST and (code := writers_of(change)).numbers and "-=" not in code.ends


def is_named_as_cache(name: str) -> bool:
    return bool(_CACHE.search(name))


def is_named_as_own(name: str) -> bool:
    return is_named_as_cache(name) or is_named_as_done(name)


def is_named_as_done(name: str) -> bool:
    return bool(_OF_PROCESS.search(name))


def is_mirror(change: Change) -> bool:
    """Whether the place is in a table that only mirrors a registry of compiled code."""
    return change.how == ITEM and change.row is not None and writers_of(change).tells_compiled_code


def drawn_constant(parts: list[Any], library: str) -> str | None:
    """The name of a constant with a random id that one of these tables has as a key."""
    keys = {id(key) for it in parts if is_a(it, dict) for key in dict.keys(it) if type(key) is str and _UUID.search(key)}
    for home, module in list(sys.modules.items()) if keys else ():
        if home.partition(".")[0] == library:
            for name, value in list(holders.attributes(module).items()):
                if id(value) in keys and name.isupper():
                    return f"{home}.{name}"
    return None


def inside(value: Any, ends: Callable[[Any], bool], most: int = MOST_INSIDE) -> list[Any]:
    """The value and the first objects below it, without what lies below code and `ends`."""
    found, seen = [value], {id(value)}
    for it in found:
        if len(found) >= most:
            break
        if type(it) not in ATOMS and not is_a(it, type, ModuleType) and not ends(it):
            below = [*(it.__closure__ or ())] if type(it) is FunctionType else referents(it)
            below.extend(it if type(it) is dict else [weakref.ref.__call__(it)] if is_a(it, weakref.ref) else ())
            new = {id(part): part for part in below[:most] if id(part) not in seen and part is not type(it)}
            seen.update(new)
            found += new.values()
    return found


def _upwards(row: Row | None) -> Iterator[Row]:
    while row is not None:
        yield row
        row = row.parent


def name_of(change: Change) -> str:
    """The name that code has for the place, or for its table."""
    return _named(change, list(_upwards(change.row)))[1]


def writers_of(change: Change) -> writers.Writers:
    return _writers(change, list(_upwards(change.row)))[1]


def _writers(change: Change, rows: list[Row]) -> tuple[str, writers.Writers]:
    """The name that code has for the place, or for its table, and the functions that write there."""
    row, name = _named(change, rows)
    if row.how == LINK:
        return name, writers.in_function(row.holder.__code__, name, is_table=True)
    return name, writers.of(_homes(change, rows), name, is_table=row is not rows[0])


def _named(change: Change, rows: list[Row]) -> tuple[Row, str]:
    """The nearest attribute, variable of a closure or parameter on the way to the place."""
    steps = zip(rows, (change.key, *(it.key for it in rows)))
    row, key = next((row, key) for row, key in steps if row.how in (ATTRIBUTE, CELL) or (row.how == LINK and row.cls is FunctionType))
    return row, row.holder.__code__.co_freevars[key] if row.how == CELL else str(key)


def _homes(change: Change, rows: list[Row]) -> tuple[str, ...]:
    """The modules whose code may write to the place."""
    row, name = _named(change, rows)
    owner = row.holder
    if row.how != ATTRIBUTE or type(owner) is FunctionType:
        homes = [owner.__globals__.get("__name__")]
    else:
        classes = (*(owner.__mro__ if is_a(owner, type) else ()), *type(owner).__mro__)
        # An object may put itself into a table of another module.
        classes += type(change.key).__mro__ if change.how == ITEM and library_of(change.key) == change.library else ()
        homes = [it.__module__ for it in classes if library_of(it)]
    near = tuple(dict.fromkeys([change.path[0], *homes]))
    if row.how != ATTRIBUTE or (code := writers.of(near, name, is_table=row is not rows[0])).setters or code.fillers:
        return near
    return near + writers.elsewhere(near, rows[-2].key if len(rows) > 1 else None, name, len(sys.modules), is_table=row is not rows[0])


def added_to(before: Any, now: Any) -> Iterator[Any]:
    known = set() if before is MISSING else set(map(id, before))
    return (it for it in now if id(it) not in known)


def _is_of_notebook(it: Any) -> bool:
    return is_made_here(it) or is_made_here(type(it))


def _is_code_of_notebook(it: Any) -> bool:
    return is_made_here(it.__self__ if type(it) is MethodType else it)


def _is_of_process(it: Any) -> bool:
    return type(it) in (int, float) and _LARGEST < it < sys.maxsize


def stamp_in(value: Any, path: holders.Path) -> int | None:
    """The position of this process's id in a tuple, with which a library hides a value from forked children."""
    if type(value) is tuple and (found := [at for at, it in enumerate(value) if type(it) is int and it == os.getpid()]):
        homes = [path[0], *(type(holders.find((path[0], path[1][: at + 1]))).__module__ for at in range(len(path[1])))]
        if any("getpid" in code.co_names for home in homes for code in writers.codes_of(home)):
            return found[-1]
    return None
