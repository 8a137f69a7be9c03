"""The places in which a library keeps its state: globals of its modules, attributes of its classes and single objects, and their tables.

Each place has a `Path` by which every process finds it. A `Survey` notes what the places hold that a function or an object of a
library can reach, and tells later which of them have changed.
"""

from __future__ import annotations

import collections
import ctypes
import enum
import importlib
import operator
import re
import sys
import threading
import types
from collections.abc import Callable, Iterator
from contextlib import suppress
from types import FunctionType, ModuleType
from typing import Any, NamedTuple

from nbos_kernel.objects.classify import ATOMS, is_a
from nbos_kernel.objects.libraries import is_compiled_function, library_of
from nbos_kernel.objects.originals import MISSING, ORIGINALS
from nbos_kernel.settings import statements
from nbos_kernel.settings.patches import key_of_attribute

# How a holder has a value: as an attribute, under a key, in a cell of its closure, or as the whole content of a list or a set.
ATTRIBUTE, ITEM, CELL, CONTENT = "attribute", "item", "cell", "content"
Step = tuple[str, Any]
# A module, and the steps from there.
Path = tuple[str, tuple[Step, ...]]

# Packages of the standard library in whose objects libraries keep options.
_BAGS = frozenset({"types", "argparse", "collections", "_thread", "configparser"})
_CACHE = re.compile(r"cache|memo(?!ry)|warned|seen", re.IGNORECASE)
# Holders so far below a module, a class or the object of a method are still looked at.
_DEEPEST = 5


def below(path: Path, how: str, key: Any) -> Path:
    return path[0], (*path[1], (how, key))


def text_of(path: Path) -> str:
    """As code would say it."""
    return path[0] + "".join(_step_text(how, key) for how, key in path[1])


def _step_text(how: str, key: Any) -> str:
    if how in (ITEM, CELL):
        return f"[{_name_of(key)}]"
    return "" if how == CONTENT else f".{key}" if how == ATTRIBUTE else "." + ".".join(key)


def _name_of(key: Any) -> str:
    return f"{key.__module__}.{key.__qualname__}" if is_a(key, type, FunctionType) else repr(key)


def is_key(key: Any) -> bool:
    """Whether an equal key is found in another process."""
    return type(key) in ATOMS or is_a(key, type, FunctionType, enum.Enum) or type(key) is tuple and all(map(is_key, key))


def find(path: Path) -> Any:
    """Raises LookupError when this process has nothing there."""
    it: Any = sys.modules.get(path[0]) or importlib.import_module(path[0])
    for how, key in path[1]:
        holder, it = it, get(it, how, key)
        if it is None and is_a(holder, ModuleType):
            it = next((function() for function in list(vars(holder).values()) if _made_by(function) == key), MISSING)
        if it is MISSING and how == ATTRIBUTE and is_a(holder, ModuleType):
            it = getattr(holder, key, MISSING)  # a module that loads its parts when they are asked for
        if it is MISSING:
            raise LookupError(f"this process has no {text_of(path)}")
    return it


def _made_by(function: Any) -> str | None:
    """The global that a function of this form fills: ``if STATE is None: STATE = State()``, and then ``return STATE``."""
    if type(function) is not FunctionType or function.__code__.co_argcount or len(function.__code__.co_names) != 2:
        return None
    name, maker = function.__code__.co_names
    is_made = is_a(function.__globals__.get(maker), type) and statements.stores(function.__code__)
    return name if is_made and name in function.__globals__ and not statements.returns_nothing(function.__code__) else None


def path_of(it: Any) -> Path | None:
    """Of a module, a class or a function, or of an object that the module of its class holds."""
    if is_a(it, ModuleType):
        name = it.__name__
        return (name, ()) if sys.modules.get(name) is it else None
    is_named = is_a(it, type, FunctionType)
    home = sys.modules.get(str((it if is_named else type(it)).__module__))
    if home is None:
        return None
    names = it.__qualname__.split(".") if is_named else [name for name, value in list(vars(home).items()) if value is it][:1]
    path = home.__name__, tuple((ATTRIBUTE, name) for name in names)
    with suppress(LookupError):
        return path if find(path) is it else None
    return None


def _own(holder: Any) -> Any:
    try:
        return vars(holder) if is_a(holder, type) else object.__getattribute__(holder, "__dict__")
    except AttributeError:
        return {}


def _slots(holder: Any) -> dict[str, Any]:
    bases = () if is_a(holder, type) else [base for base in type(holder).__mro__ if "__slots__" in vars(base)]
    return {name: it for base in bases for name, it in vars(base).items() if type(it) is types.MemberDescriptorType}


def _table(holder: Any) -> Any:
    return collections.OrderedDict if is_a(holder, collections.OrderedDict) else dict


def get(holder: Any, how: str, key: Any) -> Any:
    """What is there, or MISSING. No code of the library runs."""
    try:
        if how == ATTRIBUTE:
            slot = _slots(holder).get(key)
            return _attributes(holder).get(key, MISSING) if slot is None else slot.__get__(holder)
        if how == CELL:
            return holder.__closure__[key].cell_contents
        return tuple(holder) if how == CONTENT else dict.get(holder, key, MISSING)
    except (AttributeError, IndexError, TypeError, ValueError):
        return MISSING


def _attributes(holder: Any) -> Any:
    # An object with values for each thread shows those of this thread only when it is asked the usual way.
    return vars(holder) if is_a(holder, threading.local) else _own(holder)


def put(holder: Any, how: str, key: Any, value: Any) -> None:
    """Make it hold the value, or nothing. No code of the library runs."""
    if how == CONTENT:
        holder.clear()
        (holder.update if is_a(holder, set) else holder.extend)(value)
    elif how == CELL:
        holder.__closure__[key].cell_contents = value
    elif value is MISSING and get(holder, how, key) is MISSING:
        pass
    elif how == ATTRIBUTE and (is_a(holder, type) or key in _slots(holder)):
        base: Any = type if is_a(holder, type) else object
        base.__delattr__(holder, key) if value is MISSING else base.__setattr__(holder, key, value)
    else:
        table = _attributes(holder) if how == ATTRIBUTE else holder
        _table(table).__delitem__(table, key) if value is MISSING else _table(table).__setitem__(table, key, value)


def is_same(how: str, a: Any, b: Any) -> bool:
    if how == CONTENT:
        return len(a) == len(b) and all(map(operator.is_, a, b))
    return a is b or type(a) is type(b) and type(a) in ATOMS and bool(a == b)


def is_holder(it: Any) -> bool:
    """Whether it is a table, a list, a set, or an object in whose attributes a library can keep options."""
    cls = type(it)
    if cls in ATOMS or is_a(it, type, ModuleType, FunctionType, enum.Enum):
        return False
    if cls.__module__ == "builtins" or library_of(cls) is None:
        return (
            cls in (dict, list, set)
            or str(cls.__module__).partition(".")[0] in _BAGS
            and (is_a(it, dict, threading.local) or bool(cls.__dictoffset__))
        )
    return bool(cls.__dictoffset__ or is_a(it, dict, list, set, threading.local) or _slots(it))


class Change(NamedTuple):
    path: Path  # of the holder
    holder: Any
    how: str
    key: Any
    before: Any
    now: Any


class Survey:
    """`most`: how many holders are noted at most. `is_apart`: tells of a value that it travels by itself, with all below it.
    `makes`: an object that the library makes at its first use is made now, so that only what is changed in it has to travel."""

    def __init__(self, most: int, is_apart: Callable[[Any], bool], *, makes: bool = False) -> None:
        # Whether the functions that were followed set anything, and whether they use compiled code of their library.
        self.stores = self.is_native = False
        # Whether all below the objects was noted, or cannot change.
        self.is_complete = True
        self._left, self._is_apart, self._makes = most, is_apart, makes
        self._notes: list[tuple[Path, Any, str, dict[Any, Any], bool]] = []
        self._seen: set[int] = set()

    def function(self, function: Any, calls: int, *spaces: Any) -> None:
        """Note what the function can reach, and those that it calls, so many calls deep. `spaces`: classes that have methods for it."""
        self._makes |= _made_by(function) is not None
        work = collections.deque([(function, calls, list(spaces))])
        while work and self._left > 0:
            function, calls, around = work.popleft()
            for it in functions_of(function):
                if id(it) not in self._seen and library_of(it) is not None:
                    self._seen.add(id(it))
                    called = self._follow(it, around := list(around))
                    work.extend((inner, calls - 1, around) for inner in called if calls)

    def _follow(self, function: FunctionType, spaces: list[Any]) -> list[Any]:
        """Returns the functions that it may call. The modules and classes that it leads to are added to `spaces`."""
        names, stores = statements.names_in(function.__code__), statements.stores(function.__code__)
        if self._makes and (made := _made_by(function)) is not None and function.__globals__[made] is None:
            function()
        self.stores |= stores
        package = function.__globals__.get("__package__")
        homes = [function.__globals__.get("__name__"), *names, *(f"{package}.{name}" for name in names)]
        spaces += [sys.modules[name] for name in homes if name in sys.modules and is_a(sys.modules[name], ModuleType)]
        spaces += [base for it in function.__defaults__ or () if is_a(it, type) for base in it.__mro__]
        called: list[Any] = []
        if function.__closure__ and (path := path_of(function)) is not None:
            self._note(path, function, CELL, range(len(function.__closure__)), 0)
        looked: set[int] = set()
        for space in spaces:
            if id(space) in looked or not stores and vars(space).keys().isdisjoint(names) or library_of(space) is None:
                continue
            looked.add(id(space))
            if (path := path_of(space)) is not None:
                self._note(path, space, ATTRIBUTE, names, 0)
            for value in [vars(space)[name] for name in sorted(vars(space).keys() & names)]:
                self.is_native |= is_a(value, ctypes.CDLL) or is_compiled_function(value) and library_of(value) is not None
                if is_a(value, ModuleType):
                    spaces.append(value)
                elif functions_of(value):
                    called.append(value)
                elif type(value) not in ATOMS:
                    spaces += (value if is_a(value, type) else type(value)).__mro__
        return called

    def holder(self, path: Path, it: Any, depth: int = 0) -> None:
        """Note what the object holds, and what is below."""
        if id(it) in self._seen:
            return
        self._seen.add(id(it))
        if is_a(it, dict):
            self._note(path, it, ITEM, None, depth)
        if is_a(it, list, set):
            self._note(path, it, CONTENT, (None,), depth)
        if type(it) not in (dict, list, set):
            self._note(path, it, ATTRIBUTE, None, depth)

    def _note(self, path: Path, holder: Any, how: str, keys: Any, depth: int) -> None:
        """`keys`: None for all that it has."""
        size = len(holder) if type(holder) in (dict, list, set) else 0
        self._left -= 1 + size // 100
        if self._left < 0 or depth > _DEEPEST:
            self.is_complete = False
            return
        values = _values(holder, how, keys)
        self._notes.append((path, holder, how, values, keys is None))
        if how == CONTENT:
            self.is_complete &= all(map(_is_fixed, values[None]))
            return
        for key, value in values.items():
            if value is MISSING or _is_fixed(value):
                continue
            is_cache = how != ITEM and type(key) is str and _CACHE.search(key) is not None
            if is_holder(value) and is_key(key) and not (is_cache or self._is_apart(value) or is_patched(holder, how, key)):
                self.holder(below(path, how, key), value, depth + 1)
            else:
                self.is_complete = False

    def path_to(self, it: Any) -> Path | None:
        """Of a holder that was noted, if nothing but attributes lead there."""
        paths = (path for path, holder, *_ in self._notes if holder is it and path[1])
        return next((path for path in paths if all(how == ATTRIBUTE for how, _ in path[1])), None)

    def changes(self) -> Iterator[Change]:
        told: set[tuple[int, str, Any]] = set()
        for path, holder, how, before, is_all in self._notes:
            now = _values(holder, how, None if is_all else before)
            if len(now) == len(before) and all(map(operator.is_, now.values(), before.values())) and now.keys() == before.keys():
                continue
            for key in {**before, **now}:
                old, new = before.get(key, MISSING), now.get(key, MISSING)
                if not is_same(how, old, new) and (id(holder), how, key) not in told:
                    told.add((id(holder), how, key))
                    yield Change(path, holder, how, key, old, new)


def is_patched(holder: Any, how: str, key: Any) -> bool:
    """Whether ``patches`` takes care of this attribute."""
    name = key_of_attribute(holder, key) if how == ATTRIBUTE and is_a(holder, ModuleType, type) else None
    return name is not None and ORIGINALS.known(*name)


def _is_fixed(value: Any) -> bool:
    if type(value) in (tuple, frozenset):
        return all(map(_is_fixed, value))
    return type(value) in ATOMS or is_a(value, type, ModuleType, FunctionType, enum.Enum) or is_compiled_function(value)


def _values(holder: Any, how: str, keys: Any) -> dict[Any, Any]:
    if how == ITEM:
        return dict(dict.items(holder))
    if how != ATTRIBUTE:
        return {key: get(holder, how, key) for key in keys}
    own = _attributes(holder)
    if keys is not None:
        return {key: own.get(key, MISSING) for key in keys}
    return {**own, **{name: get(holder, how, name) for name in _slots(holder)}}


def functions_of(it: Any) -> list[FunctionType]:
    """The functions of Python that run when it is called, or when a property is used."""
    found: list[Any] = [it.fget, it.fset] if type(it) is property else [it]
    for function in found:
        if type(function) in (types.MethodType, classmethod, staticmethod):
            found.append(function.__func__)
        elif len(found) < 8 and not is_a(function, type, ModuleType) and callable(function) and "__wrapped__" in _own(function):
            found.append(_own(function)["__wrapped__"])
    return [function for function in found if type(function) is FunctionType]
