"""Functions that no module can give: the notebook's, and those that libraries make inside functions.

A function lives in a dictionary of globals. That of the notebook is the other process's namespace, that
of a library is its module there; only a dictionary that code made for itself travels with the function.
"""

from __future__ import annotations

import functools
import gc
import itertools
import sys
import types
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any

from nbos_kernel.compat import cloudpickle
from nbos_kernel.internal.kinds import hints, private_globals
from nbos_kernel.internal.objects import exports
from nbos_kernel.internal.objects.by_class import module_name
from nbos_kernel.internal.objects.layouts import DESCRIBERS, Described, Sort, likely_sort
from nbos_kernel.kinds import instances
from nbos_kernel.objects import codes, rebuild
from nbos_kernel.objects.bytecode import code_names, code_variables
from nbos_kernel.objects.classify import ATOMS, is_a, is_loose
from nbos_kernel.objects.filling import FILLING
from nbos_kernel.objects.kind import Call, Found, Kind, Sharing, Type, of_closure
from nbos_kernel.objects.originals import ORIGINALS
from nbos_kernel.objects.singletons import REPLACED
from nbos_kernel.objects.survey import MANY
from nbos_kernel.settings import modules
from nbos_kernel.settings.modules import TRACKED
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler
    from nbos_kernel.internal.groups.walk import Walker

_LRU_CACHE = type(functools.lru_cache(lambda: 0))
# A cache that was hit more often starts with a smaller count: each hit is repeated where it is loaded.
_MOST_REPEATS = 100_000


class Function(Kind):
    types = (types.FunctionType,)

    def sharing(self, cls: type) -> Sharing:
        """Functions that a library shows under a name are every process's own. `walk` shares the others."""
        return Sharing.PARTS

    def walk(self, walker: Walker, func: Any) -> None:
        used = None if func.__globals__ is walker.namespace else private_globals.of(func)
        names = func.__globals__
        if names is walker.namespace:
            code_names(func.__code__, walker.found.reads)
            code_variables(func.__code__, walker.found.variables)
            walker.found.codes.append(func.__code__)
        elif cloudpickle.should_pickle_by_reference(func) or shown_as(func) is not None:
            return walker.calls(func.__module__, func.__name__)
        if not walker.meet(func):
            return
        if names is not walker.namespace:
            if (kind := of_closure(func)) is not None:
                walker.push(*walker.keep(kind.children(func)))
                return
            home = TRACKED.of_globals(names)
            walker.uses(home)
            if home is None:
                walker.calls(names.get("__name__"), "")
            if used is not None:
                walker.meet(names)
                walker.elements(list(used.values()))
            elif module_of(names) is None or home is None and is_loose(names):
                walker.push(names)
        walker.push(func.__defaults__, func.__kwdefaults__, func.__dict__, *hints.below(func))

    def reduce(self, pickler: StatePickler, func: Any) -> Any:
        tracked = TRACKED.of_globals(func.__globals__)
        outside = tracked is None and func.__globals__ is not pickler.namespace
        if outside and cloudpickle.should_pickle_by_reference(func):
            return pickler.by_reference(func)
        shown = shown_as(func) if outside else None
        if shown is not None:
            return rebuild.singleton, shown
        if outside and (kind := of_closure(func)) is not None:
            return kind.reduce(pickler, func)
        cells = hints.closure_of(func)
        rebuild.same_code(func.__code__)
        pickler.filled_cells.update(map(id, cells or ()))
        state = {
            "dict": func.__dict__,
            "cells": [contents(cell) for cell in cells or ()],
            "__defaults__": func.__defaults__,
            "__kwdefaults__": func.__kwdefaults__,
            **hints.of_function(func),
            "__qualname__": func.__qualname__,
            "__module__": func.__module__,
            "__doc__": func.__doc__,
        }
        if getattr(func, "__type_params__", ()):
            state["__type_params__"] = func.__type_params__
        made: tuple[Any, ...] = (rebuild.function, (func.__code__, func.__name__, cells))
        if tracked is not None:
            made = (modules.function, (tracked, str(func.__globals__.get("__name__")), func.__code__, func.__name__, cells))
        elif outside:
            module = module_of(func.__globals__)
            if (used := private_globals.of(func)) is not None:
                used = pickler.made.setdefault((private_globals, id(func.__globals__)), used)
            home = module or used or func.__globals__
            made = (rebuild.function, (func.__code__, func.__name__, cells, home))
        return *made, state, None, None, rebuild.set_function


def _describe_lambda(func: Any) -> tuple[Any, ...]:
    """Each inner table of ``defaultdict(lambda: defaultdict(lambda: 0))`` has a function of its own, which is nothing but its code."""
    code = func.__code__
    if sys.getrefcount(code) < MANY or func.__globals__ is not rebuild.Context.namespace or code.co_name != "<lambda>":
        return ()
    if code.co_names or types.CodeType in map(type, code.co_consts):
        return ()  # the walk has to see which variables it uses
    has_more = func.__closure__ or func.__defaults__ or func.__kwdefaults__ or func.__dict__ or func.__annotations__ or func.__doc__
    is_renamed = func.__name__ != "<lambda>" or func.__module__ != "__main__"
    return () if has_more or is_renamed else (b"", (bare_lambda, code, func.__qualname__))


def _describe_method(method: Any) -> tuple[Any, ...]:
    """Objects that keep their own methods as callbacks would otherwise all leave the heap."""
    func, owner = method.__func__, method.__self__
    cls: Any = type(owner)
    if type(func) is not types.FunctionType:
        return ()
    is_own = func.__globals__ is rebuild.Context.namespace
    return (b"", (bound, func, owner)) if is_own or (likely_sort(cls) >= Sort.INSTANCE and _shown_method(method) is None) else ()


def _describe_builtin(method: Any) -> tuple[Any, ...]:
    """An object may keep ``self.add = self.items.append``."""
    owner = method.__self__
    return (b"", (method_of, owner, method.__name__)) if type(owner) in (list, dict, set) else ()


def _shown_method(method: Any) -> tuple[str, str] | None:
    """``random.random`` is a method that its module holds: it is that very object everywhere."""
    owner, name = method.__self__, getattr(method, "__name__", "")
    # A function of pybind11 is a method of a record, and names its module itself.
    module = type(method) is types.BuiltinFunctionType and method.__module__ or module_name(type(owner))
    home = sys.modules.get(module)
    is_there = home is not None and home.__name__ != "__main__" and vars(home).get(name) is method
    return (home.__name__, name) if home and is_there else exports.find(method, module)


DESCRIBERS[types.FunctionType], DESCRIBERS[types.MethodType] = _describe_lambda, _describe_method
DESCRIBERS[types.BuiltinFunctionType] = _describe_builtin


@stored("rebuild.bound")
def bound(_memory: bytes, func: Any, owner: Any) -> Any:
    return types.MethodType(func, owner)


@stored("rebuild.method_of")
def method_of(_memory: bytes, owner: Any, name: str) -> Any:
    return getattr(owner, name)


@stored("rebuild.bare_lambda")
def bare_lambda(_memory: bytes, code: types.CodeType, qualified: str) -> Any:
    made = rebuild.function(code, "<lambda>", None)
    made.__qualname__, made.__module__ = qualified, "__main__"
    return made


def shown_as(func: types.FunctionType) -> tuple[str, str] | None:
    """Module and path of a function that an installed module shows under another name than its own: what a decorator of
    theirs made of a method. All that use the method would share it, and be one group."""
    name = module_of(func.__globals__) if "<locals>" in func.__qualname__ else None
    if name is None or name in cloudpickle.PICKLE_BY_VALUE_MODULES or name == "__main__":
        return None
    path = _decorated(name, len(func.__globals__)).get(id(func))
    if path is None:
        return exports.find(func, name)
    if (name, path) in REPLACED or not cloudpickle.MADE_LATE.isdisjoint([(name, path), (name, path.partition(".")[0])]):
        return None
    try:
        return (name, path) if ORIGINALS.get(name, path) is func else None
    except (AttributeError, ImportError):
        return None  # it was there once


@functools.lru_cache(maxsize=256)
def _decorated(module: str, _size: int) -> dict[int, str]:
    """By identity. Asked again when the module has grown."""
    found: dict[int, str] = {}
    for name, value in list(vars(sys.modules[module]).items()):
        if type(value) is types.FunctionType:
            found[id(value)] = name
        elif isinstance(value, type) and value.__module__ == module:
            found.update((id(it), f"{name}.{attribute}") for attribute, it in vars(value).items() if type(it) is types.FunctionType)
    return found


class Code(Kind):
    types = (types.CodeType,)

    def reduce(self, pickler: StatePickler, code: Any) -> Any:
        """With what another version of Python needs to compile it again."""
        mark, text, arguments = codes.reduced(code)
        return rebuild.code, (mark, text, *arguments)


class Method(Kind):
    types: tuple[Type, ...] = (types.MethodType,)

    def sharing(self, cls: type) -> Sharing:
        return Sharing.PARTS

    def children(self, method: Any) -> Iterable[Any]:
        """What it belongs to can change."""
        owner = method.__self__
        return (
            ()
            if is_a(owner, types.ModuleType) or exports.find(method, module_name(type(owner)))
            else (owner, getattr(method, "__func__", None))
        )

    def reduce(self, pickler: StatePickler, method: Any) -> Any:
        owner = method.__self__
        if owner is not None and not isinstance(owner, types.ModuleType) and (shown := _shown_method(method)) is not None:
            return rebuild.singleton, shown
        return pickler.ordinary(method)

    def digest(self, method: Any) -> Found:
        return f"method {getattr(method.__func__, '__qualname__', '')}", [(".__self__", method.__self__), (".__func__", method.__func__)]


class Builtin(Method):
    types = (types.BuiltinFunctionType,)

    def walk(self, walker: Walker, function: Any) -> None:
        walker.calls(function.__module__, function.__name__)
        walker.push(*walker.keep(self.children(function)))

    def state(self, function: Any, digest: Any) -> Any:
        return (function.__name__, function.__self__) if type(function.__self__) in (list, dict, set) else None

    def digest(self, function: Any) -> Found:
        owner = function.__self__
        is_shared = owner is None or isinstance(owner, (type, types.ModuleType))
        return f"builtin {function.__module__}.{function.__qualname__}", [] if is_shared else [(".__self__", owner)]


class Bound(Kind):
    """These functions of C++ have no pickle, so they travel by the name that their module shows."""

    types = ("Boost.Python.function", "nanobind.nb_func")

    def walk(self, walker: Walker, function: Any) -> None:
        walker.calls(getattr(function, "__module__", None), function.__name__)

    def reduce(self, pickler: StatePickler, function: Any) -> Any:
        home, name = getattr(function, "__module__", ""), function.__name__
        is_shown = home in sys.modules and vars(sys.modules[home]).get(name) is function
        return (rebuild.singleton, (home, name)) if is_shown else pickler.stay(function, "its module does not show it under its name")


class Wrapped(Kind):
    types = (classmethod, staticmethod)
    exact = True

    def digest(self, wrapped: Any) -> Found:
        return type(wrapped).__name__, [(".__func__", wrapped.__func__), *((f".{name}", it) for name, it in _marks(wrapped).items())]


def _marks(wrapped: Any) -> dict[str, Any]:
    """The attributes that a decorator has put on a `classmethod` or `staticmethod`, beside those that it takes from its function."""
    usual = vars(type(wrapped)(wrapped.__func__))
    return {name: it for name, it in vars(wrapped).items() if name not in usual or (usual[name] is not it and usual[name] != it)}


class Property(Kind):
    types = (property,)
    exact = True

    def digest(self, made: Any) -> Found:
        return "property", [(".fget", made.fget), (".fset", made.fset), (".fdel", made.fdel)]


class Descriptor(Kind):
    """A subclass, such as a library's ``classproperty``. Pickle refuses the fields of its base, and drops the base's attributes."""

    types = (property, classmethod, staticmethod)

    def reduce(self, pickler: StatePickler, made: Any) -> Any:
        base: Any = next(it for it in self.types if issubclass(type(made), it))
        is_bare = type(made) is base and (base is property or not _marks(made))
        if (own := pickler.singleton(made)) or is_bare or rebuild.Context.has_older_nodes:
            return own or pickler.ordinary(made)
        fields = [vars(base)[name].__get__(made) for name in (("fget", "fset", "fdel") if base is property else ("__func__",))]
        return instances.instance, (type(made), base), (base, fields, instances.all_attributes(made)), None, None, set_descriptor


@stored("rebuild.set_descriptor")
def set_descriptor(made: Any, state: tuple[Any, list[Any], dict[str, Any]]) -> None:
    base, fields, attributes = state
    base.__init__(made, *fields)
    slots = {name: attributes.pop(name) for name in instances.slots_of(made) if name in attributes}
    instances.set_instance(made, (None if instances.attributes_of(made) is None else attributes, slots, None, False))


class Super(Kind):
    types = (super,)
    exact = True

    def reduce(self, pickler: StatePickler, bound: Any) -> Any:
        parts = {name: object.__getattribute__(bound, name) for name in ("__thisclass__", "__self__")}
        return super, (parts["__thisclass__"], *(() if parts["__self__"] is None else (parts["__self__"],)))


class Partial(Described):
    types = (functools.partial,)
    exact = True

    def reduce(self, pickler: StatePickler, made: Any) -> Any:
        """Not asked for its ``__dict__`` while it has none: a partial of one that has is not joined with it."""
        reduced = made.__reduce__()
        func, args, keywords, attributes = reduced[2]
        return (*reduced[:2], (func, args, keywords, None)) if not attributes else pickler.ordinary(made)

    def describe(self, made: Any) -> tuple[Any, ...]:
        *parts, attributes = made.__reduce__()[2]
        return (b"", (described_partial, *parts)) if attributes is None and callable(parts[0]) else ()

    def digest(self, made: Any) -> Found:
        return "partial", [(".func", made.func), (".args", made.args), (".keywords", made.keywords)]


@stored("functions.described_partial")
def described_partial(_memory: bytes, *parts: Any) -> Any:
    """The constructor would copy the keywords, which the load fills later."""
    made: Any = functools.partial(parts[0])
    made.__setstate__((*parts, None))
    return made


class Cell(Kind):
    types = (types.CellType,)

    def children(self, cell: Any) -> Iterable[Any]:
        return contents(cell)

    def reduce(self, pickler: StatePickler, cell: Any) -> Any:
        # The cells of a function are filled by the function, after it exists: it may be in one of them.
        if id(cell) in pickler.filled_cells:
            return rebuild.empty_cell, ()
        return rebuild.empty_cell, (), contents(cell), None, None, rebuild.fill_cell

    def digest(self, cell: Any) -> Found:
        inside = contents(cell)
        return ("cell", [("()", inside[0])]) if inside else ("empty cell", [])


class Cache(Kind):
    types = (_LRU_CACHE,)
    exact = True

    def sharing(self, cls: type) -> Sharing:
        return Sharing.PARTS

    def walk(self, walker: Walker, wrapper: Any) -> None:
        """A library's own cache travels by name, so it does not join the variables that refer to it."""
        if not _is_of_library(wrapper) and walker.meet(wrapper):
            in_heap = wrapper.cache_info().currsize >= MANY and walker.heaps(wrapper, lambda: _in_turn(wrapper))
            if in_heap:  # like an array it has more than its items, so a search for pins must not end here
                walker.found.arrays[id(wrapper)] += 1
            walker.push(*(vars(wrapper).values() if in_heap else walker.keep(self.children(wrapper))))

    def children(self, wrapper: Any) -> Iterable[Any]:
        """Not what the collector shows: the name of the attribute would join all caches."""
        keys, results = _entries(wrapper)
        arguments = (it for key in keys if type(key) is tuple for it in key if it is not _KEYWORDS)
        return *vars(wrapper).values(), *(it for it in (*arguments, *results) if type(it) not in ATOMS)

    def state(self, wrapper: Any, digest: Any) -> Any:
        return None if _is_of_library(wrapper) else (vars(wrapper), *wrapper.cache_info(), *_entries(wrapper))

    def reduce(self, pickler: StatePickler, wrapper: Any) -> Any:
        func = getattr(wrapper, "__wrapped__", None)
        if func is None or _is_of_library(wrapper):
            return pickler.ordinary(wrapper)
        attributes = {name: value for name, value in vars(wrapper).items() if name not in ("__wrapped__", "cache_parameters")}
        info = wrapper.cache_info()
        parameters = wrapper.cache_parameters()
        items = pickler.elements(wrapper)
        calls = _cached(wrapper, parameters) if items is None else Call(calls_in, wrapper, items)
        state = (attributes, calls, info.hits, info.misses)
        return lru_cache, (parameters, func, bool(info.hits or info.misses)), state, None, None, set_lru_cache

    def digest(self, wrapper: Any) -> Found:
        return "lru_cache", [(".__wrapped__", wrapper.__wrapped__), ("<size>", wrapper.cache_info().maxsize)]


def contents(cell: types.CellType) -> tuple[Any, ...]:
    try:
        return (cell.cell_contents,)
    except ValueError:
        return ()


def module_of(names: dict[str, Any]) -> str | None:
    """The module whose dictionary this is."""
    name = names.get("__name__")
    module = sys.modules.get(name) if isinstance(name, str) else None
    return name if module is not None and getattr(module, "__dict__", None) is names else None


class Key(Kind):
    types = (type(functools.cmp_to_key(lambda a, b: 0)),)
    exact = True

    def reduce(self, pickler: StatePickler, key: Any) -> Any:
        """What ``functools.cmp_to_key`` gives: a maker of keys, or a key."""
        parts = [it for it in gc.get_referents(key) if it is not type(key)]
        return compared, tuple(parts)


def _is_of_library(wrapper: Any) -> bool:
    found = cloudpickle.lookup_module_and_qualname(wrapper, name=getattr(wrapper, "__qualname__", None))
    return found is not None and TRACKED.of_globals(vars(found[0])) is None


def _entries(wrapper: Any) -> tuple[list[Any], list[Any]]:
    """The keys and the results in a cache, the oldest first. Only the garbage collector is told of them."""
    _, _, most, size = wrapper.cache_info()
    shown = gc.get_referents(wrapper) if size else []
    if most is None:
        table = next((it for it in shown if type(it) is dict and len(it) == size and it is not vars(wrapper)), {})
        return list(table), list(table.values())
    start = 1 if shown and isinstance(shown[0], type) else 0
    step = 3 if len(shown) > start + 2 and isinstance(shown[start + 2], type) else 2
    return shown[start::step][:size], shown[start + 1 :: step][:size]


def _cached(wrapper: Any, parameters: dict[str, Any]) -> list[tuple[tuple[Any, ...], dict[str, Any], Any]]:
    """The calls and their results."""
    return [(*_call(key, parameters["typed"]), result) for key, result in zip(*_entries(wrapper))]


def _in_turn(wrapper: Any) -> list[Any]:
    """Each key comes with its result, so that a new call changes only the end."""
    return list(itertools.chain.from_iterable(zip(*_entries(wrapper))))


@stored("rebuild.calls_in")
def calls_in(wrapper: Any, items: list[Any]) -> list[Any]:
    """As `_cached`, from the items of a heap."""
    FILLING.moved(items, wrapper)
    typed = wrapper.cache_parameters()["typed"]
    return [(*_call(key, typed), result) for key, result in zip(items[::2], items[1::2])]


def _call(key: Any, typed: bool) -> tuple[tuple[Any, ...], dict[str, Any]]:
    """The arguments a cache key was made from."""
    if not isinstance(key, tuple):
        return (key,), _NO_KEYWORDS
    mark = next((at for at, part in enumerate(key) if part is _KEYWORDS), None)
    if mark is None:
        return (key[: len(key) // 2] if typed else key), _NO_KEYWORDS
    rest = key[mark + 1 :]
    if typed:  # followed by the type of every argument and every keyword's value
        pairs = (len(rest) - mark) // 3
        rest = rest[: 2 * pairs]
    return key[:mark], dict(zip(rest[::2], rest[1::2]))


def _keywords_mark() -> Any:
    """The object that C's cache puts before keywords in a key."""
    probe = functools.lru_cache(None)(lambda **k: 0)
    probe(k=1)
    (key,) = next(it for it in gc.get_referents(probe) if type(it) is dict and len(it) == 1)
    return key[0]


_KEYWORDS = _keywords_mark()
_NO_KEYWORDS: dict[str, Any] = {}


@stored("rebuild.keywords_mark")
def keywords_mark() -> Any:
    return _KEYWORDS


class Replayed:
    """Stands between a cache that was rebuilt and its function, to fill the cache once."""

    __slots__ = ("function", "results")

    def __init__(self, function: Callable[..., Any]) -> None:
        self.function = function
        self.results: list[Any] = []

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        if not self.results:
            return self.function(*args, **kwargs)
        result = self.results.pop()
        if result is Replayed:
            raise _Missed
        return result


class _Missed(Exception):
    """Counts as a miss of a cache and leaves nothing in it."""


@stored("functions.lru_cache")
def lru_cache(parameters: dict[str, Any], func: Any, used: bool) -> Any:
    if not used:
        return functools.lru_cache(**parameters)(func)
    wrapper = functools.lru_cache(**parameters)(functools.partial(Replayed(func)))
    wrapper.__wrapped__ = func
    return wrapper


@stored("functions.set_lru_cache")
def set_lru_cache(wrapper: Any, state: tuple[dict[str, Any], list[Any], int, int]) -> None:
    attributes, entries, hits, misses = state
    if hits or misses:
        _replay(wrapper, entries, hits, misses)
    wrapper.__dict__.update(attributes)


def _replay(wrapper: Any, entries: list[Any], hits: int, misses: int) -> None:
    between: Any = next(it for it in gc.get_referents(wrapper) if type(it) is functools.partial and type(it.func) is Replayed)
    replayed = between.func
    for _ in range(min(misses - len(entries), _MOST_REPEATS)):
        replayed.results.append(Replayed)
        try:
            wrapper()
        except _Missed:
            pass
    for args, kwargs, result in entries:
        replayed.results.append(result)
        wrapper(*args, **kwargs)
    if entries:
        args, kwargs, _ = entries[-1]
        for _ in range(min(hits, _MOST_REPEATS)):
            wrapper(*args, **kwargs)
    # A frame of Python between the cache and its function would slow each miss, and make a recursion twice as deep.
    between.__setstate__((replayed.function, (), None, None))


@stored("functions.compared")
def compared(function: Any, *obj: Any) -> Any:
    maker = functools.cmp_to_key(function)
    return maker(*obj) if obj else maker
