"""What the pickles of a group call when they are loaded.

Every function here is named in payloads that are kept by the cluster: renaming one, or changing what
its arguments mean, breaks sessions that are already stored.
"""

from __future__ import annotations

import importlib
import pickle
import sys
import types
import weakref
from contextlib import suppress
from typing import Any

from nbos_kernel.compat import cloudpickle, function_versions
from nbos_kernel.objects import codes
from nbos_kernel.objects.originals import original
from nbos_kernel.objects.pins import BOOK, Pin
from nbos_kernel.stored import stored


class Context:
    """The process that loads: its namespace and its shell. Set once, at start."""

    namespace: dict[str, Any] = {}
    shell: Any = None
    # This loads a payload that lies inside the one at hand.
    load: Any = None
    # Nodes of an older version read the payloads, which may therefore call only released functions.
    has_older_nodes = False
    # The tracker holds classes weakly; between its skeleton and its first use a class has no other holder.
    classes: dict[str, type] = {}
    codes: dict[tuple[types.CodeType, str, str], types.CodeType] = {}
    # Functions that this version of Python cannot have as they were, since the last apply began.
    lost: list[weakref.ref[types.FunctionType]] = []
    # While a group from an earlier state is loaded: why each of its files that was open for writing is a placeholder.
    unopened: list[str] | None = None


class ClassNotReady(Exception):
    """A class of the notebook is used before its definition was loaded; the load is tried again later."""


@stored("rebuild.value")
def value(it: Any) -> Any:
    """A variable's value. The pickler marks where each variable begins; nothing to undo."""
    return it


def namespace() -> dict[str, Any]:
    return Context.namespace


@stored("rebuild.shell")
def shell() -> Any:
    return Context.shell


@stored("rebuild.singleton")
def singleton(module: str, attribute: str, kind: str = "") -> Any:
    found = original(module, attribute)
    # Another version of the library may have another class for it.
    if kind and type(found).__qualname__ != kind and hasattr(sys.modules[module], kind.partition(".")[0]):
        raise LookupError(f"{module}.{attribute} is no {kind} here")
    return found


@stored("rebuild.pinned")
def pinned(pin_id: str, name: str, type_name: str, why: str, home: str | None = None, cell: int | None = None) -> Any:
    # State of earlier versions names a home and a cell.
    return BOOK.resolve(Pin(pin_id, name, type_name, why, home, cell))


@stored("rebuild.class_by_id")
def class_by_id(tracker_id: str) -> type:
    found = cloudpickle.DYNAMIC_CLASS_TRACKER_BY_ID.get(tracker_id)
    if found is None:
        raise ClassNotReady(tracker_id)
    return found


@stored("rebuild.empty_cell")
def empty_cell() -> types.CellType:
    return types.CellType()


@stored("rebuild.fill_cell")
def fill_cell(cell: types.CellType, contents: tuple[Any, ...]) -> None:
    if contents:
        cell.cell_contents = contents[0]


@stored("rebuild.code")
def code(mark: int, text: str | None, *arguments: Any) -> types.CodeType:
    """A code object. `mark`: the version of Python that compiled it; `text`: its source, where no history has it."""
    return codes.made(mark, text, arguments)


@stored("rebuild.function")
def function(
    code: types.CodeType, name: str, cells: tuple[types.CellType, ...] | None, home: str | dict[str, Any] | None = None
) -> types.FunctionType:
    """A function. `home`: its globals, or the module that has them; None: this process's namespace, not a
    copy of the other's."""
    if home is None:
        names = Context.namespace
    elif isinstance(home, str):
        names = vars(importlib.import_module(home))
    else:
        names = home
    return of_code(code, names, name, cells)


def of_code(code: types.CodeType, names: dict[str, Any], name: str, cells: tuple[types.CellType, ...] | None) -> types.FunctionType:
    made = types.FunctionType(same_code(code), names, name, None, cells)
    if codes.any_lost() and codes.why_lost(made):
        Context.lost.append(weakref.ref(made))
    return made


def same_code(code: types.CodeType) -> types.CodeType:
    """Functions that one ``def`` made share their code, also when they come in different payloads.

    Codes are equal when they do the same in the same lines, of whichever cell: a traceback must name the right one.
    """
    return Context.codes.setdefault((code, code.co_filename, getattr(code, "co_qualname", "")), code)


@stored("rebuild.set_function")
def set_function(func: types.FunctionType, state: dict[str, Any]) -> None:
    for cell, contents in zip(func.__closure__ or (), state.pop("cells")):
        fill_cell(cell, contents)
    func.__dict__.update(state.pop("dict"))
    if sys.version_info >= (3, 14) and type(state.get("__annotate__")) is types.FunctionType and "__annotations__" in state:
        _set_evaluated(func, state.pop("__annotate__"), state.pop("__annotations__"))
    for name, attribute in state.items():
        setattr(func, name, attribute)
    function_versions.as_defined(func)


def _set_evaluated(func: Any, annotate: types.FunctionType, evaluated: dict[str, Any]) -> None:
    """Setting either attribute clears the other, so the function answers once with the annotations that it gave before."""
    before = annotate.__code__, annotate.__defaults__
    try:
        annotate.__code__ = (lambda _format, answer: answer).__code__.replace(co_freevars=before[0].co_freevars)
        annotate.__defaults__, func.__annotate__ = (evaluated,), annotate
        func.__annotations__  # noqa: B018
    finally:
        annotate.__code__, annotate.__defaults__ = before


@stored("rebuild.bare")
def bare(cls: Any) -> Any:
    return cls.__new__(cls)


@stored("rebuild.class_or")
def class_or(tracker_id: str, copy: bytes) -> Any:
    found = cloudpickle.DYNAMIC_CLASS_TRACKER_BY_ID.get(tracker_id)
    return pickle.loads(copy) if found is None else found


@stored("rebuild.exactly")
def exactly(cls: Any) -> Any:
    """A `__new__` may choose another class when it gets no arguments, as scipy's `Normal` gives a `StandardNormal`. It may also
    refuse, though its signature allows the call."""
    with suppress(Exception):
        if type(made := cls.__new__(cls)) is cls:
            return made
    return object.__new__(cls)


@stored("rebuild.new")
def new(cls: Any, arguments: tuple[Any, ...], keywords: dict[str, Any] | None = None) -> Any:
    return cls.__new__(cls, *arguments, **(keywords or {}))


@stored("rebuild.set_state")
def set_state(obj: Any, state: Any) -> None:
    """An instance's attributes, without asking the instance how."""
    attributes, slots = state if isinstance(state, tuple) and len(state) == 2 else (state, None)
    if attributes:
        obj.__dict__.update(attributes)
    for name, attribute in (slots or {}).items():
        object.__setattr__(obj, name, attribute)
