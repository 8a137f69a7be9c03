"""Context variables, contexts and the tokens that put a variable back.

A variable that an installed module shows is every process's own; a variable of the notebook travels with its value in the
context that cells run in. Without this file: all of them are pinned.
"""

from __future__ import annotations

import contextvars
import sys
from types import ModuleType
from typing import TYPE_CHECKING, Any

from nbos_kernel.compat.numpy import error_state, error_variable
from nbos_kernel.objects import rebuild
from nbos_kernel.objects.kind import Call, Kind
from nbos_kernel.settings import holders
from nbos_kernel.settings.modules import TRACKED
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

# Variables that were looked for in the modules, and where they are.
_HOMES: dict[int, tuple[Any, tuple[str, str] | None]] = {}


class Variable(Kind):
    types = (contextvars.ContextVar,)

    def children(self, variable: Any) -> tuple[Any, ...]:
        return () if _home(variable) is not None else _without_missing(variable.get(None), _default(variable))

    def reduce(self, pickler: StatePickler, variable: Any) -> Any:
        home = _home(variable)
        if home is not None:
            return rebuild.singleton, home
        missing = contextvars.Token.MISSING
        default = _default(variable)
        arguments = (variable.name,) if default is missing else (variable.name, default)
        # pickle would take a value of None for no state.
        return context_variable, arguments, Call(rebuild.value, variable.get(missing)), None, None, set_variable


class Context(Kind):
    types = (contextvars.Context,)

    def children(self, context: Any) -> list[Any]:
        return [part for variable, value in context.items() for part in (*_own(variable), value)]

    def reduce(self, pickler: StatePickler, context: Any) -> Any:
        return contextvars.Context, (), list(context.items()), None, None, set_context


class Missing(Kind):
    types = (type(contextvars.Token.MISSING),)

    def reduce(self, pickler: StatePickler, missing: Any) -> Any:
        return missing_token, ()


class Token(Kind):
    types = (contextvars.Token,)

    def children(self, made: Any) -> tuple[Any, ...]:
        return (*_own(made.var), *_without_missing(made.old_value))

    def reduce(self, pickler: StatePickler, made: Any) -> Any:
        return token, (made.var, made.old_value, repr(made).startswith("<Token used"))


class Capsule(Kind):
    """NumPy keeps its error state in one."""

    types = ("builtins.PyCapsule",)

    def reduce(self, pickler: StatePickler, capsule: Any) -> Any:
        numpy = sys.modules.get("numpy")
        if numpy is None or "numpy.ufunc.extobj" not in repr(capsule):
            return pickler.pin(capsule, "it is memory of a compiled library")
        variable = error_variable()

        def read() -> dict[str, Any]:
            variable.set(capsule)
            return {**numpy.geterr(), "call": numpy.geterrcall(), "bufsize": numpy.getbufsize()}

        return numpy_errors, (contextvars.copy_context().run(read),)


def _own(variable: Any) -> tuple[Any, ...]:
    return () if _home(variable) is not None else (variable,)


def _without_missing(*values: Any) -> tuple[Any, ...]:
    """Every variable without a value shows the same object; it joins nothing."""
    return tuple(it for it in values if it is not contextvars.Token.MISSING)


def _home(variable: Any) -> tuple[str, str] | None:
    """The installed module that shows a variable, and under which name."""
    known = _HOMES.get(id(variable))
    if known is None or known[0] is not variable:
        known = _HOMES[id(variable)] = (variable, _find(variable))
    return known[1]


def _find(variable: Any) -> tuple[str, str] | None:
    for module_name, module in list(sys.modules.items()):
        if module_name != "__main__" and isinstance(module, ModuleType) and TRACKED.identity(module) is None:
            for name, value in list(vars(module).items()):
                if value is variable:
                    return module_name, name
    return None


def _default(variable: Any) -> Any:
    """A context that has no value shows the default."""
    try:
        return contextvars.Context().run(variable.get)
    except LookupError:
        return contextvars.Token.MISSING


# What payloads call.


@stored("contexts.missing_token")
def missing_token() -> Any:
    return contextvars.Token.MISSING


@stored("contexts.context_variable")
def context_variable(name: str, *default: Any) -> Any:
    return contextvars.ContextVar(name, default=default[0]) if default else contextvars.ContextVar(name)


@stored("contexts.set_variable")
def set_variable(variable: Any, value: Any) -> None:
    if value is not contextvars.Token.MISSING:
        holders.put(variable, holders.CONTEXT, None, value)


@stored("contexts.set_context")
def set_context(context: Any, items: list[tuple[Any, Any]]) -> None:
    for variable, value in items:
        context.run(variable.set, value)


@stored("contexts.token")
def token(variable: Any, old: Any, used: bool) -> Any:
    """A token that puts the variable back to `old`, made by setting it to that for a moment."""
    missing = contextvars.Token.MISSING
    now = variable.get(missing)
    if now is missing:  # made in another context than that of cells: there the variable must stay without a value
        elsewhere = contextvars.Context()
        if old is not missing:
            elsewhere.run(variable.set, old)
        made: contextvars.Token[Any] = elsewhere.run(variable.set, None)
        if used:
            elsewhere.run(variable.reset, made)
        return made
    if old is missing and variable in holders.FIRST_TOKENS:
        variable.reset(holders.FIRST_TOKENS.pop(variable))
    elif old is not missing or _default(variable) is not missing:
        variable.set(_default(variable) if old is missing else old)
    made = variable.set(now)
    if used:
        variable.reset(made)
        set_variable(variable, now)
    return made


@stored("contexts.numpy_errors")
def numpy_errors(state: dict[str, Any]) -> Any:
    return error_state(state)
