"""A *crowd* is a thousand instances of one class. A library's hooks and constructor take 100 µs for each, after every change.

Most such code only passes the attributes. A trial shows that, and the scanner then copies the instances without it.
"""

from __future__ import annotations

import gc
import itertools
import weakref
from collections import deque
from collections.abc import Container, Iterable, Iterator
from contextlib import contextmanager, suppress
from types import BuiltinMethodType, CodeType, FunctionType, ModuleType
from typing import Any

from nbos_kernel.internal.kinds import hook_calls, self_contained
from nbos_kernel.internal.objects import layouts
from nbos_kernel.internal.objects.heap import Scan
from nbos_kernel.internal.objects.scanner import Refused
from nbos_kernel.internal.settings import verdicts, writers
from nbos_kernel.kinds import instances, pickle_hooks
from nbos_kernel.objects.classify import is_a
from nbos_kernel.objects.libraries import is_compiled_function, library_of
from nbos_kernel.objects.survey import MANY, is_value
from nbos_kernel.settings import holders, statements

# A trial asks the hooks of so many instances.
_SAMPLE = 16
# Fewer containers of one class get a trial with so many items together.
_LONG = 10_000
# A trial fails if the code names more objects of its library, or leads to more.
_MOST_NAMED, _MOST_REACHED = 500, 20_000
_LINKS = (tuple, list, dict, set, BuiltinMethodType)
_TABLES = (dict, list, set, deque, weakref.WeakSet, weakref.WeakValueDictionary, weakref.WeakKeyDictionary)


class _Untried(Refused):
    """Each argument is a sample of one class. The scan has to end before the trials, because hooks may write."""


@contextmanager
def trials(scan: Scan) -> Iterator[None]:
    """Tries the classes for which `find` has ended this scan."""
    try:
        yield
    except _Untried as untried:
        scan.leaves_out_more = True
        # The frames of the walk would lie in a cycle, with the notebook's objects.
        untried.__traceback__ = None
        for sample in untried.args:
            if self_contained.needs_trial(type(sample[0])):
                self_contained.try_out(sample)
                continue
            has_passed = False
            with suppress(Exception):  # code of the library
                has_passed = _passes(sample)
            layouts.note_trial(type(sample[0]), has_passed=has_passed)


def find(walked: dict[type, list[Any]]) -> None:
    """Ends the scan if the walk has met a crowd of a new class. One long table or list costs as much, as the counts of a corpus do."""
    many = {cls: it for cls, it in walked.items() if len(it) >= MANY or _items(cls, it) >= _LONG}
    if crowds := [it for cls, it in many.items() if layouts.needs_trial(cls) or self_contained.needs_trial(cls)]:
        raise _Untried(*(it[:: len(it) // _SAMPLE or 1] for it in crowds))


def is_long(obj: Any) -> bool:
    """Whether a derived table or list is an entry by its length. The notebook's hooks may be needed for one of its attributes."""
    return is_a(obj, dict, list) and _items(type(obj), [obj]) >= MANY and not instances.Shape(type(obj)).hooks


def _items(cls: type, objects: list[Any]) -> int:
    base: Any = dict if issubclass(cls, dict) else list
    return sum(map(base.__len__, objects)) if issubclass(cls, base) else 0


def _passes(sample: list[Any]) -> bool:
    cls, answers = type(sample[0]), list(map(hook_calls.reduce_value, sample))
    if any(type(it) is not tuple for it in answers) or any(it.__callback__ for obj in sample for it in weakref.getweakrefs(obj)):
        return False
    makers = [it for answer in answers for it in (answer[0], *answer[5:])]
    data = _data_of_library(cls, makers)
    if data is None or pickle_hooks.resets(cls) or any(type(it) is cls for it in data.values()):
        return False
    for obj, answer in zip(sample, answers):
        given = {id(it): it for it in pickle_hooks.contents(answer[1:3], 4)}
        own = set(map(id, verdicts.inside(obj, holders.is_fixed)))
        if any(_is_further_state(it) for key, it in given.items() if key not in own):
            return False
        for name, value in instances.all_attributes(obj).items():
            if pickle_hooks.is_derived(name) and name not in _names_in(answer[2:3]):
                return False
            if not _is_carried(value, given, data, 2):
                return False
    return True


def _is_further_state(it: Any) -> bool:
    """The hook has made this object, perhaps from a file or from compiled code. Names and numbers are usual in any answer."""
    cls: Any = type(it)
    return cls is bytes or not (cls in _LINKS or is_value(cls) or callable(it))


def _names_in(state: Any) -> set[Any]:
    return {name for it in pickle_hooks.contents(state, 2) if type(it) is dict for name in it}


def _is_carried(value: Any, given: Container[int], data: Container[int], levels: int) -> bool:
    """Whether a copy of the attribute is as good as the one that the hooks would give."""
    cls: Any = type(value)
    if is_value(cls) or issubclass(cls, (str, type)):
        return True
    if id(value) in data and not holders.is_fixed(value):
        return False
    if id(value) in given:
        return True
    parts = [value()] if cls is weakref.ref else gc.get_referents(value) if cls in _LINKS else None
    return parts is not None and levels > 0 and all(_is_carried(it, given, data, levels - 1) for it in parts[:_SAMPLE])


def _data_of_library(cls: type, makers: list[Any]) -> dict[int, Any] | None:
    """The objects to which the hooks and the makers lead. None if their code may change its library, or depend on its process."""
    packages = {_package(it) for it in (*cls.__mro__, type(cls))} - {"builtins"}
    names = {*pickle_hooks.HOOKS, "__setstate__", "__new__"}
    if not all(it in pickle_hooks.BARE for it in makers):
        names.add("__init__")
        makers = [*makers, type(cls).__call__]
    # Byte code does not say whose attribute a name is, so each one is looked up in all of these.
    spaces: list[Any] = [vars(it) for it in cls.__mro__[:-1]]
    found: dict[int, Any] = {}
    codes: list[tuple[CodeType, FunctionType]] = []
    while new := {id(it): it for it in (*makers, *_values(spaces, names)) if id(it) not in found}:
        found, makers = found | new, []
        if len(found) > _MOST_NAMED:
            return None
        for it in new.values():
            if type(it) is holders.CACHED or (is_compiled_function(it) and library_of(it) is not None):
                return None
            for function in holders.functions_of(it):
                for code in _codes(function.__code__) if library_of(function) or _package(function) in packages else ():
                    codes.append((code, function))
                    names.update(code.co_names)
                    makers += _own_values(function, code)
            if not holders.functions_of(it) and (library_of(it) or _package(it) in packages):
                spaces += map(holders.attributes, it.__mro__[:-1] if is_a(it, type) else (it, *type(it).__mro__[:-1]))
    is_writing = any(_may_write(code, [*_own_values(function, code), *_values(spaces, code.co_names)], spaces) for code, function in codes)
    return None if is_writing or any(_asks_for_process(code) for code, _ in codes) else _below(found.values())


def _package(it: Any) -> str | None:
    return library_of(it, frozenset())


def _codes(code: CodeType) -> list[CodeType]:
    return [code, *(inner for it in code.co_consts if type(it) is CodeType for inner in _codes(it))]


def _values(spaces: list[Any], names: Iterable[str]) -> list[Any]:
    return [space[name] for space in spaces for name in space.keys() & names]


def _own_values(function: FunctionType, code: CodeType) -> list[Any]:
    return [*_values([function.__globals__], code.co_names), *gc.get_referents(function.__defaults__, *function.__closure__ or ())]


def _may_write(code: CodeType, named: list[Any], spaces: list[Any]) -> bool:
    """Whether the code counts, sets a global, or names a table and can fill it or hand it out."""
    steps = statements.steps_of(code)
    counts = [it.argval for before, it in zip(steps, steps[2:]) if it.opname == "STORE_ATTR" and writers.sign_of(before) == "+="]
    if _values(spaces, counts) or any(it.opname == "STORE_GLOBAL" for it in steps) or any(type(it) is itertools.count for it in named):
        return True
    can_fill = any(it.opname == "STORE_SUBSCR" for it in steps) or not writers.ADDS.isdisjoint(code.co_names)
    hands_out = any(it.opname in ("LOAD_GLOBAL", "LOAD_ATTR") and after.opname == "RETURN_VALUE" for it, after in zip(steps, steps[1:]))
    return (can_fill or hands_out) and any(is_a(it, *_TABLES) for it in named)


def _asks_for_process(code: CodeType) -> bool:
    """An address or a process id may end up in a text or a small number, where no scan notices it."""
    return "getpid" in code.co_names or any(it.names in (("id",), ("hash",)) for it in statements.chains(code))


def _below(roots: Iterable[Any]) -> dict[int, Any] | None:
    found: dict[int, Any] = {}
    level = list(roots)
    while level and len(found) <= _MOST_REACHED:
        new = {id(it): it for it in level if id(it) not in found and not is_a(it, type, ModuleType, FunctionType)}
        found |= new
        # A logger would lead to all objects of the process.
        level = gc.get_referents(*(it for it in new.values() if is_a(it, tuple, *_TABLES) or library_of(it)))
    return None if level else found
