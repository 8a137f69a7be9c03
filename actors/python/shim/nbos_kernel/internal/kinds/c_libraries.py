"""A C library of ctypes is loaded again, and gets the types that the notebook has declared for its functions."""

from __future__ import annotations

import ctypes
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from nbos_kernel.objects.classify import is_a
from nbos_kernel.objects.kind import Found, Kind
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler


class Library(Kind):
    types = (ctypes.CDLL,)

    def children(self, library: Any) -> Iterable[Any]:
        functions = _functions(library).values()
        return *functions, *(part for it in functions for part in _declared(it).values()), *_others(library).values()

    def reduce(self, pickler: StatePickler, library: Any) -> Any:
        """Without the declared types of its functions, a call would give another value."""
        keeps_errno = library._FuncPtr._flags_ != library._func_flags_
        made = type(library), (library._name, *((ctypes.DEFAULT_MODE, None, True) if keeps_errno else ()))
        if Context.has_older_nodes:
            return made
        functions = {name: (it.__name__, _declared(it)) for name, it in _functions(library).items()}
        return pickler.singleton(library) or (*made, (functions, _others(library)), None, None, declare)

    def digest(self, library: Any) -> Found:
        return f"library {library._name}", [(f".{name}", _declared(it)) for name, it in _functions(library).items()]


def _functions(library: Any) -> dict[str, Any]:
    """A library keeps each function that code has asked it for."""
    return {name: it for name, it in vars(library).items() if type(it) is library._FuncPtr}


def _others(library: Any) -> dict[str, Any]:
    return {name: it for name, it in vars(library).items() if name[:1] != "_" and type(it) is not library._FuncPtr}


def _declared(function: Any) -> dict[str, Any]:
    parts = {"restype": function.restype, "argtypes": function.argtypes}
    return parts | ({"errcheck": function.errcheck} if function.errcheck else {}) | vars(function)


def is_used_library(value: Any) -> bool:
    return is_a(value, ctypes.CDLL) and bool(_functions(value))


@stored("rebuild.declare")
def declare(library: Any, state: tuple[dict[str, Any], dict[str, Any]]) -> None:
    for name, (symbol, declared) in state[0].items():
        function = vars(library)[name] = library[symbol]
        for part, it in declared.items():
            setattr(function, part, it)
    vars(library).update(state[1])
