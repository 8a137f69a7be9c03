"""The places in which a library keeps its state: globals of its modules, attributes of its classes and single objects, and their tables.

Each place has a `Path` by which every process finds it.
"""

from __future__ import annotations

import collections
import contextvars
import enum
import functools
import gc
import importlib
import inspect
import itertools
import operator
import pathlib
import pickle
import random
import sys
import threading
import types
from collections.abc import Callable
from contextlib import suppress
from types import FunctionType, ModuleType
from typing import Any

from nbos_kernel.compat import lazy_imports
from nbos_kernel.internal.objects import weak_tables
from nbos_kernel.internal.settings import cached_results, contents
from nbos_kernel.objects.classify import ATOMS, FROZEN_DICT, is_a
from nbos_kernel.objects.libraries import is_compiled_function, library_of
from nbos_kernel.objects.originals import MISSING, ORIGINALS, key_of_attribute
from nbos_kernel.settings import statements
from nbos_kernel.settings.modules import is_made_here

# How a holder has a value: as an attribute, under a key, in a cell of its closure, as the whole content of a list or a set, or as the
# value of a context variable.
ATTRIBUTE, ITEM, CELL, CONTENT, CONTEXT = "attribute", "item", "cell", "content", "context"
# The place is the state of a random generator, or the next number of an `itertools.count`.
STATE = "state"
# The place is the object that a function without parameters keeps in its `functools.cache`.
RESULT = "result"
# The place is the content of an array, a frame or a stream, or the position of an iterator.
DATA = "data"
# The place is the order of a dictionary's keys.
ORDER = "order"
# The place is the length of a container that is too long for a copy. It never travels.
LENGTH = "length"
# The place is the number of times that cells have called a function which empties caches.
CALLS = "calls"
# The step leads through an object that cannot change, such as a tuple, a bound method or a function's defaults, to a holder that can.
LINK = "link"
Step = tuple[str, Any]
# A module, and the steps from there.
Path = tuple[str, tuple[Step, ...]]

# Packages of the standard library in whose objects libraries keep options.
_BAGS = frozenset({"types", "argparse", "collections", "_thread", "configparser", "queue"})
_CONTAINERS = (dict, list, set, collections.deque)
CACHED = cached_results.CACHED
_COUNTS = frozenset(map(id, (itertools.count, types.MethodWrapperType)))
_UNUSUAL = inspect.CO_VARARGS | inspect.CO_VARKEYWORDS | inspect.CO_GENERATOR | inspect.CO_COROUTINE
_NO_ATTRIBUTES: Any = types.MappingProxyType({})
# A plain value consists of so many objects at most.
_PLAIN_SIZE = 1000
# Only the token of its first value makes a context variable empty again.
FIRST_TOKENS: dict[Any, contextvars.Token[Any]] = {}
# The values of `CALLS`, by the identity of the module or class, and the key.
_CALLS: dict[tuple[int, str], Any] = {}
# The attribute of each class of links. A tuple has its items, a property its functions, and a read-only view its table.
LINKS: dict[type, str] = dict.fromkeys((types.MethodType, types.BuiltinMethodType, types.MethodWrapperType), "__self__")
LINKS |= {functools.partial: "keywords", functools.singledispatchmethod: "dispatcher", types.MappingProxyType: "", FROZEN_DICT: ""}
LINKS |= {classmethod: "__func__", staticmethod: "__func__", property: ""}
# A longer tuple is data.
_MOST_LINKS = 16


def below(path: Path, how: str, key: Any) -> Path:
    return path[0], (*path[1], (how, key))


def text_of(path: Path) -> str:
    """As code would say it."""
    return path[0] + "".join(_step_text(how, key) for how, key in path[1])


def _step_text(how: str, key: Any) -> str:
    if how in (ITEM, CELL, LINK):
        return f"[{_name_of(key)}]"
    if how in (CONTEXT, RESULT, ORDER):
        return ".get()" if how == CONTEXT else "()" if how == RESULT else ".keys()"
    return "" if how in (CONTENT, STATE, DATA, LENGTH) else f".{key}" if how in (ATTRIBUTE, CALLS) else "." + ".".join(key)


def _name_of(key: Any) -> str:
    """The text of an object that is hashed by its address may be long, and may need a GPU."""
    if is_a(key, type, FunctionType):
        return f"{getattr(key, '__module__', None)}.{key.__qualname__}"
    return repr(key) if is_key(key) or hash(key) not in (id(key), object.__hash__(key)) else f"<{type(key).__name__} {id(key):x}>"


def is_key(key: Any) -> bool:
    """Whether an equal key is found in another process."""
    return type(key) in ATOMS or is_a(key, type, FunctionType, enum.Enum) or type(key) is tuple and all(map(is_key, key))


def find(path: Path) -> Any:
    """Raises LookupError when this process has nothing there."""
    it: Any = sys.modules.get(path[0]) or importlib.import_module(path[0])
    for how, key in path[1]:
        holder, it = it, get(it, how, key)
        if it is None and is_a(holder, ModuleType):
            it = MISSING if (maker := maker_of(holder, key)) is None else maker()
        if it is MISSING and how == RESULT:
            it = holder()
        if it is MISSING and how == ATTRIBUTE and is_a(holder, ModuleType):
            it = getattr(holder, key, MISSING)  # a module that loads its parts when they are asked for
        if it is MISSING:
            raise LookupError(f"this process has no {text_of(path)}")
    return it


def is_at(path: Path, it: Any) -> bool:
    try:
        return path[0] in sys.modules and find(path) is it
    except LookupError:
        return False


def tag_of(path: Path) -> str | None:
    """The text that pickles have for a path, if `path_in` can read it."""
    if all(how in (ATTRIBUTE, ITEM) and type(key) is str and ":" not in key for how, key in path[1]):
        return ":".join([path[0], *("[" * (how == ITEM) + key for how, key in path[1])])
    return None


def path_in(tag: str) -> Path:
    module, *names = tag.split(":")
    return module, tuple((ITEM, it[1:]) if it[:1] == "[" else (ATTRIBUTE, it) for it in names)


def maker_of(holder: Any, name: Any) -> FunctionType | None:
    """The function of a module that has this form: ``if NAME is None: NAME = State()``, and then ``return NAME``."""
    for it in list(vars(holder).values()) if is_a(holder, ModuleType) else ():
        if type(it) is FunctionType and not (code := it.__code__).co_argcount and code.co_names[:-1] == (name,):
            if is_a(it.__globals__.get(code.co_names[1]), type) and name in statements.bound(code) and not statements.returns_nothing(code):
                return it
    return None


def path_of(it: Any) -> Path | None:
    """Of a module, a class or a function, or of an object that the module of its class holds."""
    if is_a(it, ModuleType):
        name = it.__name__
        return (name, ()) if sys.modules.get(name) is it else None
    is_named = is_a(it, type, FunctionType)
    # A submodule that Rust has made knows only the last part of its name.
    home = sys.modules.get(module := str(getattr(it if is_named else type(it), "__module__", None)))
    if home is None:
        return None
    names = it.__qualname__.split(".") if is_named else [name for name, value in list(vars(home).items()) if value is it][:1]
    path = (home.__name__ if sys.modules.get(home.__name__) is home else module), tuple((ATTRIBUTE, name) for name in names)
    with suppress(LookupError):
        return path if find(path) is it else None
    return None


def is_local(holder: Any) -> bool:
    return issubclass(type(holder), threading.local)


def attributes(holder: Any) -> Any:
    """An object with values for each thread shows those of this thread."""
    base: Any = type if issubclass(type(holder), type) else threading.local if is_local(holder) else object
    try:
        return base.__getattribute__(holder, "__dict__")
    except AttributeError:
        return _NO_ATTRIBUTES


def _slots(cls: Any) -> dict[str, Any]:
    """A class that mypyc has compiled lists its plain attributes, which are slots in all but their descriptors."""
    bases = [] if issubclass(cls, type) else list(map(vars, cls.__mro__))
    found = {name: it for base in bases if "__slots__" in base for name, it in base.items() if type(it) is types.MemberDescriptorType}
    compiled = ((name, base.get(name)) for base in bases for name in base.get("__mypyc_attrs__", ()) if name[:2] != "__")
    return found | {name: it for name, it in compiled if type(it) is types.GetSetDescriptorType}


slots: Callable[[type], dict[str, Any]] = functools.lru_cache(maxsize=1024)(_slots)


def container_of(cls: type) -> Any:
    return next(base for base in _CONTAINERS if issubclass(cls, base)) if issubclass(cls, _CONTAINERS) else None


def links(it: Any) -> dict[Any, Any]:
    """The objects behind a link, by their keys."""
    if is_a(it, tuple):
        return dict(enumerate(tuple.__iter__(it))) if tuple.__len__(it) <= _MOST_LINKS else {}
    if type(it) is FROZEN_DICT:
        return {key: value for key, value in it.items() if is_key(key)} if len(it) <= _MOST_LINKS else {}
    if type(it) is property:
        return {"fget": it.fget, "fset": it.fset}
    if type(it) is FunctionType:
        names = it.__code__.co_varnames[: it.__code__.co_argcount]
        return dict(zip(reversed(names), reversed(it.__defaults__ or ()))) | (it.__kwdefaults__ or {})
    name = LINKS[type(it)]
    return {name: getattr(it, name, None) if name else gc.get_referents(it)[0]}


def count_of(it: Any) -> Any:
    """The `itertools.count` that it is, or whose ``__next__`` it is; else None."""
    count = it.__self__ if type(it) is types.MethodWrapperType else it
    return count if type(count) is itertools.count else None


def count_in(it: Any) -> Any:
    """As `count_of`, but also the one from which a function, a partial, a `map` or a generator expression draws."""
    cls = type(it)
    if cls is FunctionType:
        parts = gc.get_referents(it.__defaults__, it.__kwdefaults__, *(it.__closure__ or ()))
    elif cls is types.GeneratorType:
        parts = gc.get_referents(it, it.gi_frame) if it.__name__ == "<genexpr>" else []  # the frame has them in Python 3.10
    else:
        parts = it.args if cls is functools.partial else gc.get_referents(gc.get_referents(it)[0]) if cls is map else [it]
    return None if _COUNTS.isdisjoint(map(id, map(type, parts))) else next(filter(None, map(count_of, parts)), None)


def keeps_result(it: Any) -> bool:
    """Whether it is a cached function without parameters, such as ``get_settings``."""
    function = vars(it).get("__wrapped__") if type(it) is CACHED else None
    if type(function) is not FunctionType or function.__closure__ or library_of(function) is None:
        return False
    code = function.__code__
    return not (code.co_argcount or code.co_kwonlyargcount or code.co_flags & _UNUSUAL)


def is_of_numpy(cls: type) -> bool:
    """Whether it is one of numpy's two classes of random generators."""
    names = attributes(sys.modules.get("numpy.random"))
    return cls is names.get("RandomState") or cls is names.get("Generator")


def _table(holder: Any) -> Any:
    return collections.OrderedDict if is_a(holder, collections.OrderedDict) else dict


def get(holder: Any, how: str, key: Any) -> Any:
    """What is there, or MISSING. No code of the library runs."""
    try:
        if how == ATTRIBUTE:
            if key == "__class__" and not is_a(holder, type, ModuleType):
                return type(holder)
            slot = slots(type(holder)).get(key)
            return attributes(holder).get(key, MISSING) if slot is None else slot.__get__(holder)
        if how == CELL:
            return holder.__closure__[key].cell_contents
        if how == LINK:
            return links(holder)[key]
        if how == CALLS:
            return _CALLS[id(holder), key]
        if how == CONTEXT:
            return holder.get()
        if how == LENGTH:
            return container_of(type(holder)).__len__(holder)
        if how == DATA:
            return contents.read(holder)
        if how == ORDER:
            return tuple(filter(is_key, list(_table(holder).__iter__(holder))))
        if how == ITEM and id(type(holder)) in weak_tables.CLASSES:
            return weak_tables.get(holder, key)
        if how == ITEM and type(holder) is CACHED:
            return cached_results.entries(holder).get(key, MISSING)
        if how == RESULT:
            return result if holder.cache_info().currsize and is_holder(result := holder()) else MISSING
        if how == STATE and is_of_numpy(type(holder)):
            return pickle.dumps(holder.get_state(legacy=False) if hasattr(holder, "get_state") else holder.bit_generator.state, 5)
        if how == STATE:
            return random.Random.getstate(holder) if (count := count_in(holder)) is None else int(repr(count)[len("count(") : -1])
        return tuple((container_of(type(holder)) or tuple).__iter__(holder)) if how == CONTENT else dict.get(holder, key, MISSING)
    except (AttributeError, LookupError, TypeError, ValueError):
        return MISSING


def put(holder: Any, how: str, key: Any, value: Any) -> None:
    """Make it hold the value, or nothing. No code of the library runs."""
    if how == CONTENT:
        container = container_of(type(holder))
        container.clear(holder)
        (container.update if container is set else container.extend)(holder, value)
    elif how == CONTEXT:
        if value is MISSING:
            _empty(holder)
        elif (token := holder.set(value)).old_value is token.MISSING:
            FIRST_TOKENS[holder] = token
    elif how == STATE and (count := count_in(holder)) is not None:
        collections.deque(itertools.islice(count, max(0, value - get(holder, how, key))), maxlen=0)
    elif how == STATE and is_of_numpy(type(holder)) and hasattr(holder, "bit_generator"):
        holder.bit_generator.state = pickle.loads(value)
    elif how == STATE and is_of_numpy(type(holder)):
        holder.set_state(pickle.loads(value))
    elif how == STATE:
        random.Random.setstate(holder, value)
    elif how == CALLS:
        _CALLS[id(holder), key] = value
    elif how == DATA:
        contents.write(holder, value)
    elif how == ORDER:
        _reorder(holder, value)
    elif how == RESULT:
        cached_results.fill(holder, {} if value is MISSING else {(): value})
    elif how == ITEM and id(type(holder)) in weak_tables.CLASSES:
        weak_tables.put(holder, key, value)
    elif how == ITEM and type(holder) is CACHED:
        cached_results.put(holder, key, value)
    elif how == CELL:
        holder.__closure__[key].cell_contents = value
    elif value is MISSING and get(holder, how, key) is MISSING:
        pass
    elif how == ATTRIBUTE and (is_a(holder, type) or key in slots(type(holder)) or key == "__class__"):
        base: Any = type if is_a(holder, type) else object
        base.__delattr__(holder, key) if value is MISSING else base.__setattr__(holder, key, value)
    else:
        table = attributes(holder) if how == ATTRIBUTE else holder
        _table(table).__delitem__(table, key) if value is MISSING else _table(table).__setitem__(table, key, value)


def _reorder(table: Any, keys: tuple[Any, ...]) -> None:
    """The keys that only this process has come first."""
    for key in () if get(table, ORDER, None) == keys else keys:
        if (value := get(table, ITEM, key)) is not MISSING:
            put(table, ITEM, key, MISSING)
            put(table, ITEM, key, value)


def _empty(variable: contextvars.ContextVar[Any]) -> None:
    try:
        variable.reset(FIRST_TOKENS.pop(variable))
    except (KeyError, ValueError):  # a cell has set it, or another context
        with suppress(LookupError):
            variable.set(contextvars.Context().run(variable.get))


def is_same(how: str, a: Any, b: Any) -> bool:
    if how == CONTENT:
        return len(a) == len(b) and all(map(operator.is_, a, b))
    if type(a) is not type(b):
        return lazy_imports.has_become(a, b)
    return a is b or (type(a) in ATOMS or how in (STATE, DATA, ORDER)) and bool(a == b)


def is_holder(it: Any) -> bool:
    return holds(type(it))


def holds(cls: type) -> bool:
    """Whether an instance is a container, a context variable, a random generator, or an object whose attributes can be options."""
    if cls in _CONTAINERS or cls in (contextvars.ContextVar, random.Random) or is_of_numpy(cls):
        return True
    if issubclass(cls, (type, ModuleType, enum.Enum)) or type(home := getattr(cls, "__module__", None)) is not str:
        return False
    if library_of(cls) is None and home.partition(".")[0] not in _BAGS or home.startswith("_cython_"):
        return False
    # A proxy computes its attributes. An object with slots and a hash of its own is a value.
    if any(type(vars(base).get("__dict__")) is property for base in cls.__mro__):
        return False
    if cls.__dictoffset__ or issubclass(cls, (*_CONTAINERS, threading.local)):
        return True
    # A frozen dataclass gets a hash, even if it has tables.
    makers = [getattr(it, "default_factory", None) for it in attributes(cls).get("__dataclass_fields__", {}).values()]
    return bool(slots(cls)) and (not is_value(cls) or any(it is table for it in makers for table in _CONTAINERS))


def is_value(cls: Any) -> bool:
    return cls.__hash__ not in (None, object.__hash__)


def is_plain(value: Any) -> bool:
    """Whether it is small and means the same in every process."""
    work = [value]
    for it in work:
        if len(work) > _PLAIN_SIZE:
            return False
        if type(it) in (list, tuple, set, frozenset, dict, collections.OrderedDict, collections.defaultdict):
            work += [*it, *(it.values() if is_a(it, dict) else ())]
        elif is_a(it, type, FunctionType):
            if is_made_here(it) or path_of(it) is None:
                return False
        elif type(it) not in ATOMS and not (is_a(it, enum.Enum, pathlib.PurePath, str) and not is_made_here(type(it))):
            return False
    return True


def is_patched(holder: Any, how: str, key: Any) -> bool:
    """Whether ``patches`` takes care of this attribute."""
    name = key_of_attribute(holder, key) if how == ATTRIBUTE and is_a(holder, ModuleType, type) else None
    return name is not None and ORIGINALS.known(*name)


def is_fixed(value: Any) -> bool:
    if type(value) in (tuple, frozenset):
        return all(map(is_fixed, value))
    return type(value) in ATOMS or is_a(value, type, ModuleType, FunctionType, enum.Enum) or is_compiled_function(value)


def functions_of(it: Any) -> list[FunctionType]:
    """The functions of Python that run when it is called, or when a property is used."""
    found: list[Any] = [it.fget, it.fset] if type(it) is property else [it]
    for function in found:
        if type(function) in (types.MethodType, classmethod, staticmethod):
            found.append(function.__func__)
        elif len(found) < 8 and not is_a(function, type, ModuleType) and callable(function) and "__wrapped__" in attributes(function):
            found.append(attributes(function)["__wrapped__"])
    return [function for function in found if type(function) is FunctionType]
