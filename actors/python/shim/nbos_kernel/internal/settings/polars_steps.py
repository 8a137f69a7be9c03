"""Notes the calls that build a query over a large frame of polars.

A plan shows nothing of itself but its serialised form. That contains all frames which it reads, and takes a second for 30 MB.
So such a query travels as these frames and the calls. A query with any call that is not noted travels in the serialised form.
"""

from __future__ import annotations

import dataclasses
import datetime
import functools
import inspect
import sys
import weakref
from collections.abc import Callable
from contextlib import suppress
from types import CodeType, GeneratorType
from typing import Any

from nbos_kernel.internal.settings.imports import after_import

# polars serialises fewer rows in a few milliseconds.
MANY_ROWS = 20_000
# A longer chain of calls would need a deep stack in each pickle.
_MOST_STEPS = 100
_CONSTANTS = frozenset({type(None), bool, int, float, str, bytes, datetime.date, datetime.datetime, datetime.time, datetime.timedelta})
# A query and a grouping have their compiled plans in these attributes.
_PLANS = frozenset({"_ldf", "lgb"})
# These functions note their calls. The notebook may put others in their places.
BUILDERS: dict[str, Callable[..., Any]] = {}


@dataclasses.dataclass(eq=False)
class Step:
    """One call. Among its arguments, earlier steps stand for their results."""

    builder: str
    arguments: tuple[Any, ...]
    keywords: dict[str, Any]
    depth: int
    # The pickles of its frame's columns, if they cannot travel as their memory.
    pickles: dict[str, bytes] = dataclasses.field(default_factory=dict)


# The step of each living query or grouping, and the attributes that the step gave it, by its identity.
_STEPS: dict[int, tuple[Step, list[Any], Any]] = {}


def step_of(query: Any) -> Step | None:
    step, parts, _ = _STEPS.get(id(query), (None, [], None))
    return step if step and [*map(id, parts)] == [*map(id, vars(query).values())] else None


def _note(query: Any, step: Step, result: Any) -> None:
    _STEPS[id(query)] = step, [*vars(result).values()], weakref.ref(query, functools.partial(_STEPS.pop, id(query)))


def _frozen(value: Any, earlier: list[Step]) -> Any:
    """A copy that later changes of the argument do not reach."""
    polars, cls = sys.modules["polars"], type(value)
    if cls in _CONSTANTS or cls in (polars.Expr, polars.selectors.Selector):
        return value
    if cls is list or cls is tuple:
        return cls(_frozen(it, earlier) for it in value)
    if cls is dict:
        return dict(_frozen(it, earlier) for it in value.items())
    if step := step_of(value):
        earlier.append(step)
        return step
    if cls in (polars.LazyFrame, polars.Series):
        return value.clone()
    if issubclass(cls, polars.Expr):
        return polars.Expr._from_pyexpr(value._pyexpr)
    if issubclass(cls, (polars.DataType, type(polars.DataType))) or (cls is type and value in _CONSTANTS):
        return value
    raise TypeError(cls)


def _after_lazy(name: str, query: Any, arguments: Any, keywords: Any) -> None:
    polars, caller = sys.modules["polars"], sys._getframe(2)
    if type(frame := arguments[0]) is polars.DataFrame and frame.height >= MANY_ROWS:
        # `LazyFrame(data)` takes over the plan of a query that it drops at once.
        keeper = caller.f_locals["self"] if caller.f_code is polars.LazyFrame.__init__.__code__ else query
        if type(keeper) is polars.LazyFrame:
            _note(keeper, Step(name, (frame.clone(),), {}, 0), query)


def _after_call(name: str, query: Any, arguments: Any, keywords: Any) -> None:
    may_follow = name == "concat" or not _STEPS.keys().isdisjoint(map(id, (*arguments, *keywords.values())))
    if may_follow and id(query) not in _STEPS and _PLANS.intersection(vars(query)):
        earlier: list[Step] = []
        arguments, keywords = _frozen((arguments, keywords), earlier)
        if earlier and (depth := 1 + max(it.depth for it in earlier)) <= _MOST_STEPS:
            _note(query, Step(name, arguments, keywords, depth), query)


def _noting(function: Any, after: Callable[[str, Any, Any, Any], None]) -> Any:
    name = function.__qualname__

    def builder(*arguments: Any, **keywords: Any) -> Any:
        if len(arguments) == 2 and type(arguments[1]) is GeneratorType and id(arguments[0]) in _STEPS:
            arguments = arguments[0], list(arguments[1])
        result = function(*arguments, **keywords)
        with suppress(Exception):  # the query then has no step
            after(name, result, arguments, keywords)
        return result

    # polars blames the first file outside its folder for a warning.
    builder.__code__ = builder.__code__.replace(co_filename=function.__code__.co_filename)
    BUILDERS[name] = functools.wraps(function)(builder)
    return builder


def _is_builder(method: Any) -> bool:
    """Whether it only adds to the compiled plan. Other methods call these, or compute."""
    if not inspect.isfunction(method) or method.__annotations__.get("return") not in ("LazyFrame", "LazyGroupBy", "Self"):
        return False
    code = inspect.unwrap(method).__code__
    return any(_PLANS.intersection(it.co_names) for it in (code, *code.co_consts) if type(it) is CodeType)


def _listen(polars: Any) -> None:
    with suppress(AttributeError, KeyError):  # another version, or a file of the user with this name
        if not BUILDERS and polars.selectors.Selector:
            for cls in (polars.LazyFrame, sys.modules["polars.lazyframe.group_by"].LazyGroupBy):
                for name in [name for name, it in vars(cls).items() if _is_builder(it)]:
                    setattr(cls, name, _noting(vars(cls)[name], _after_call))
            polars.DataFrame.lazy = _noting(polars.DataFrame.lazy, _after_lazy)
            polars.concat = polars.functions.concat = polars.functions.eager.concat = _noting(polars.concat, _after_call)


def listen() -> None:
    after_import("polars", _listen)
