"""A connection of sqlite3 does not give back the Python functions that its SQL can call, so the shim notes each one when it is registered.

SQLite gets a ``partial`` of the function, and holds the only reference to it. So a note ends when SQLite lets the function go.
"""

from __future__ import annotations

import functools
import itertools
import sys
import weakref
from typing import Any, NamedTuple

from nbos_kernel.internal.objects.members import own_dictionary

_METHODS = ("create_function", "create_aggregate", "create_window_function", "create_collation")
_NOTES: weakref.WeakValueDictionary[tuple[int, int], Any] = weakref.WeakValueDictionary()
_SERIAL = itertools.count()


class Registration(NamedTuple):
    method: str
    arguments: tuple[Any, ...]
    options: dict[str, Any]

    @property
    def name(self) -> str:
        return str(self.options["name"] if "name" in self.options else self.arguments[0]).lower()

    @property
    def function(self) -> Any:
        return next(filter(callable, (*self.arguments, *self.options.values())), None)


def watch() -> None:
    """This runs once, when a kernel starts. Python may have been built without SQLite."""
    if "sqlite3" in sys.modules:
        with own_dictionary(sys.modules["sqlite3"].Connection) as members:
            members.update({name: _noting(members[name]) for name in _METHODS if name in members})


def of(connection: Any) -> list[Registration]:
    """The calls that are still in force, in their order."""
    return [it.registration for (owner, _), it in list(_NOTES.items()) if owner == id(connection)]


def _noting(method: Any) -> Any:
    @functools.wraps(method)
    def register(connection: Any, /, *arguments: Any, **options: Any) -> None:
        __tracebackhide__ = True
        registration = Registration(method.__name__, arguments, options)
        if (function := registration.function) is None:
            method(connection, *arguments, **options)
            return
        note: Any = functools.partial(function)
        note.registration = registration
        given = {name: note if it is function else it for name, it in options.items()}
        method(connection, *(note if it is function else it for it in arguments), **given)
        _NOTES[id(connection), next(_SERIAL)] = note

    return register
