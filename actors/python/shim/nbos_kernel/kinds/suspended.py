"""Generators, asynchronous ones and coroutines. One that has not started is made again from its function, one that is
finished is finished everywhere. In between it stays, with all iterators that draw from it, unless ``generators`` can copy it."""

from __future__ import annotations

import asyncio
import dis
import gc
import inspect
import itertools
import sys
import types
import warnings
import weakref
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

from nbos_kernel.compat import iterator_fields
from nbos_kernel.internal.kinds import generators
from nbos_kernel.internal.objects.by_class import module_name
from nbos_kernel.internal.objects.positions import Begun
from nbos_kernel.objects.bytecode import code_names, code_variables
from nbos_kernel.objects.classify import defines, referents
from nbos_kernel.objects.kind import Call, Found, Kind, full_name, stays
from nbos_kernel.objects.pins import Placeholder
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler
    from nbos_kernel.internal.groups.walk import Walker
    from nbos_kernel.internal.reach.reach import Search

_WHY = "it works only in the process that made it"
_SUSPENDABLE = (types.GeneratorType, types.AsyncGeneratorType, types.CoroutineType)
_ITERATORS: tuple[type, ...] = (
    zip,
    map,
    filter,
    enumerate,
    type(iter(int, 0)),
    *(it for it in vars(itertools).values() if isinstance(it, type)),
)

# What waits inside an entered ``pandas.option_context``, as far as it was captured or made here.
_ENTERED: weakref.WeakSet[Any] = weakref.WeakSet()
# Coroutines nothing has awaited, captured or made here: Python warns when one goes.
_UNAWAITED: weakref.WeakSet[Any] = weakref.WeakSet()


class Suspended(Kind):
    types = _SUSPENDABLE

    def walk(self, walker: Walker, generator: Any) -> None:
        """Running it on changes what its frame holds, also where nothing of the frame is pickled."""
        code_names(code := getattr(generator, _prefix(generator) + "_code"), walker.found.reads)
        code_variables(code, walker.found.variables)
        if (copied := generators.frame_of(generator)) is not None:
            return generators.walk(walker, generator, copied)
        frame = _frame(generator)
        walker.push(*gc.get_referents(generator), *(() if frame is None else dict(frame.f_locals).values()))

    def stays(self, generator: Any) -> str | None:
        return _WHY if has_begun(generator) and generators.frame_of(generator) is None else None

    def reduce(self, pickler: StatePickler, generator: Any) -> Any:
        if _frame(generator) is None:
            return finished, (generator.__name__, generator.__qualname__, *_other_kind(generator))
        if _is_options(generator):
            values = dict(generator.gi_frame.f_locals)
            _ENTERED.add(generator)
            return options_entered, (values["ops"], values["undo"])
        if (copied := generators.frame_of(generator)) is not None:
            return pickler.singleton(generator) or generators.reduce(generator, copied)
        function, arguments = _made_from(generator)
        if function is None or has_begun(generator):  # a thread may have run it meanwhile
            return pickler.pin(generator, _WHY)
        if type(generator) is types.CoroutineType:
            if _of_tasks not in pickler.of_libraries:
                pickler.of_libraries[_of_tasks] = _of_tasks()
            if id(generator) in pickler.of_libraries[_of_tasks]:
                return pickler.pin(generator, _WHY)
            _UNAWAITED.add(generator)
        return started_anew, (function, arguments, generator.__name__, generator.__qualname__)

    def digest(self, generator: Any) -> Found:
        copied = generators.frame_of(generator)
        return (f"opaque {full_name(type(generator))}", []) if copied is None else generators.digest(generator, copied)

    def reach(self, search: Search, generator: Any) -> None:
        frame = _frame(generator)
        search.runs(getattr(generator, _prefix(generator) + "_code"), None if frame is None else frame.f_globals)
        search.leads_to(() if frame is None else dict(frame.f_locals).values())


class Drawing(Kind):
    """An iterator that draws from others."""

    types = _ITERATORS
    exact = True

    def stays(self, iterator: Any) -> str | None:
        """Copies of the parts would not draw from the same source, and making one draws from it."""
        parts = referents(iterator)
        if type(iterator).__name__ == "_tee_dataobject":
            del parts[2 if parts[0] is type(iterator) else 1 :]  # its source is followed by its items and by all later links
        parts += [part for it in parts if type(it) is tuple for part in it]
        sources = (getattr(it, "__self__", it) if isinstance(it, types.BuiltinMethodType) else it for it in parts)
        return _WHY if any(type(it) is Placeholder or stays(it) for it in sources) else None

    def reduce(self, pickler: StatePickler, iterator: Any) -> Any:
        if type(iterator) in iterator_fields.CLASSES and (sys.version_info >= (3, 14) or not Context.has_older_nodes):
            return pickler.singleton(iterator) or (with_fields, (type(iterator), sys.version_info.minor, iterator_fields.read(iterator)))
        make, arguments, *rest = pickler.ordinary(iterator)
        # The others keep their arguments as they are.
        if make is type(iterator) and make is not itertools.repeat and make.__name__[0] != "_" and not Context.has_older_nodes:
            unknown = set(filter(_may_begin_anew, set(map(type, arguments))))
            arguments = tuple(Call(Begun, it) if type(it) in unknown and not callable(it) else it for it in arguments)
        if make is itertools.groupby and not rest and not Context.has_older_nodes:
            # Python's hook forgets the key of the present group once an item of it was taken.
            if keys := referents(iterator)[3 if sys.version_info >= (3, 12) else 2 :]:
                return make, arguments, keys, None, None, go_on_in_group
        return make, arguments, *rest


class Count(Kind):
    """Python 3.14 pickles nothing of ``itertools``, and many objects of libraries have a counter."""

    types = (itertools.count,) if sys.version_info >= (3, 14) else ()
    exact = True

    def reduce(self, pickler: StatePickler, count: Any) -> Any:
        _, *start, step = gc.get_referents(count)
        return itertools.count, (start[0] if start else int(repr(count)[len("count(") : -1]), step)

    def digest(self, count: Any) -> Found:
        return repr(count), []


@stored("rebuild.iterator_with_fields")
def with_fields(cls: type, minor: int, fields: list[iterator_fields.Field]) -> Any:
    return iterator_fields.make(cls, minor, fields)


@stored("rebuild.go_on_in_group")
def go_on_in_group(groups: Any, keys: list[Any]) -> None:
    """Only a state with a waiting item can be set, so that item is taken at once."""
    groups.__setstate__((keys[0], None, keys[0]))
    next(vars(itertools)["_grouper"](groups, keys[0]))


def _may_begin_anew(cls: type) -> bool:
    return module_name(cls) != "builtins" and defines(cls, "__next__")


def has_begun(generator: Any) -> bool:
    is_running = getattr(generator, _prefix(generator) + "_running")
    return _frame(generator) is not None and (is_running or _is_suspended(generator)) and not _is_options(generator)


def is_run_by_generator(cls: type) -> bool:
    """A function such as `iterparse` makes a class for one generator. A pin below that class would name no variable."""
    step = vars(cls).get("__next__")
    return type(step) is types.MethodWrapperType and type(step.__self__) is types.GeneratorType and _frame(step.__self__) is not None


def _frame(generator: Any) -> Any:
    return getattr(generator, _prefix(generator) + "_frame")


def _is_suspended(generator: Any) -> bool:
    known: bool | None = getattr(generator, _prefix(generator) + "_suspended", None)
    if known is not None:
        return known
    # Asynchronous generators tell only since Python 3.12: before its first step a frame stands where it was made.
    frame = _frame(generator)
    return frame.f_lasti >= 0 and dis.opname[frame.f_code.co_code[frame.f_lasti]] != "RETURN_GENERATOR"


def _of_tasks() -> set[int]:
    """The identities of the coroutines that a loop will run as soon as it gets to them."""
    try:
        tasks = asyncio.all_tasks()
    except RuntimeError:  # no loop runs in this thread
        tasks = {it for it in gc.get_objects() if issubclass(type(it), asyncio.Task)}
    return {id(it.get_coro()) for it in tasks}


def _prefix(generator: Any) -> str:
    cls: Any = type(generator)
    return {types.CoroutineType: "cr", types.AsyncGeneratorType: "ag"}.get(cls, "gi")


def _other_kind(generator: Any) -> tuple[str, ...]:
    return () if type(generator) is types.GeneratorType else (_prefix(generator),)


def leave_unawaited(tokens: set[int]) -> None:
    """Those of these objects that are coroutines nothing has awaited end without a warning: elsewhere they live on."""
    unawaited = [it for it in _UNAWAITED if id(it) in tokens and not has_begun(it)]
    taken = _of_tasks() if unawaited else set()
    for coroutine in (it for it in unawaited if id(it) not in taken):
        coroutine.close()


def _is_options(generator: Any) -> bool:
    """Whether it waits inside an entered ``pandas.option_context``, which can be entered again."""
    kind: Any = type(generator)
    if kind is not types.GeneratorType:
        return False
    pandas = sys.modules.get("pandas")
    function = getattr(getattr(pandas, "option_context", None), "__wrapped__", None)
    if getattr(function, "__code__", None) is not generator.gi_code or inspect.getgeneratorstate(generator) != inspect.GEN_SUSPENDED:
        return False
    return {"ops", "undo"} <= set(generator.gi_frame.f_locals)


def leave_options(tokens: set[int]) -> None:
    """Those of these objects that wait inside an entered ``pandas.option_context`` end and put nothing back."""
    for generator in [it for it in _ENTERED if id(it) in tokens and _is_options(it)]:
        with _options_stay(dict(generator.gi_frame.f_locals)["undo"]):
            generator.close()


@contextmanager
def _options_stay(options: tuple[tuple[str, Any], ...]) -> Iterator[None]:
    import pandas

    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # some may be deprecated
        now = [(name, pandas.get_option(name)) for name, _ in options]
        try:
            yield
        finally:
            for name, value in now:
                pandas.set_option(name, value)


def _made_from(generator: Any) -> tuple[Any, tuple[Any, ...]]:
    """The function of a generator and what it was called with."""
    frame = _frame(generator)
    code = frame.f_code
    function = next((it for it in gc.get_referents(generator) if type(it) is types.FunctionType and it.__code__ is code), None)
    if function is None and frame.f_globals is Context.namespace and not code.co_freevars:
        function = types.FunctionType(code, frame.f_globals)  # Python 3.10 keeps only the code
    if function is None:
        return None, ()
    values = dict(frame.f_locals)
    names = code.co_varnames
    count = code.co_argcount + code.co_kwonlyargcount
    many = names[count] if code.co_flags & inspect.CO_VARARGS else None
    keywords = names[count + (many is not None)] if code.co_flags & inspect.CO_VARKEYWORDS else None
    if not all(name in values for name in names[:count]):
        return None, ()
    if sys.version_info >= (3, 15) and names[:1] == (".0",):
        # A generator expression gets its iterable, and has made the iterator before its first step.
        source = gc.get_referents(generator)[-1]
        values[".0"] = Call(Begun, source) if _may_begin_anew(type(source)) else source
    positional = [values[name] for name in names[: code.co_argcount]]
    named = {name: values[name] for name in names[code.co_argcount : count]}
    return function, ([*positional, *values.get(many, ())], {**named, **values.get(keywords, {})})


# What payloads call.


def _nothing() -> Any:
    yield from ()


async def _nothing_awaited() -> None:
    pass


async def _nothing_later() -> Any:
    return
    yield


@stored("suspended.finished")
def finished(name: str, qualified: str, kind: str = "gi") -> Any:
    made: Any = {"gi": _nothing, "cr": _nothing_awaited, "ag": _nothing_later}[kind]()
    if kind == "ag":
        with suppress(StopAsyncIteration):
            made.asend(None).send(None)
    else:
        made.close()
    made.__name__, made.__qualname__ = name, qualified
    return made


@stored("suspended.options_entered")
def options_entered(options: tuple[tuple[str, Any], ...], undo: tuple[tuple[str, Any], ...]) -> Any:
    """Entered from the values that it was entered from; what the options are now stays."""
    import pandas

    with _options_stay(undo):
        for name, value in undo:
            pandas.set_option(name, value)
        made = pandas.option_context.__wrapped__(*[part for option in options for part in option])
        next(made)
    _ENTERED.add(made)
    return made


@stored("suspended.started_anew")
def started_anew(function: Any, arguments: tuple[list[Any], dict[str, Any]], name: str, qualified: str) -> Any:
    made = function(*arguments[0], **arguments[1])
    made.__name__, made.__qualname__ = name, qualified
    if type(made) is types.CoroutineType:
        _UNAWAITED.add(made)
    return made
