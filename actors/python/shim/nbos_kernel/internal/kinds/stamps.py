"""A library's object may note its process or its thread, to tell when it is used in a fork or by another thread.

A move is neither. So the copy gets the numbers of its own process and main thread. Otherwise it would seed its generator again, drop its
connection, or refuse to work.
"""

from __future__ import annotations

import os
import threading
from typing import Any

from nbos_kernel.internal.objects import by_class
from nbos_kernel.kinds import instances, pickle_hooks
from nbos_kernel.objects.bytecode import code_names
from nbos_kernel.objects.kind import Call
from nbos_kernel.objects.libraries import library_of
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.settings import holders
from nbos_kernel.stored import stored

_OF_THREAD = frozenset({"get_ident", "ident"})


def of(obj: Any) -> dict[str, Call]:
    """The attributes with such a number, each with the call that gives its new value."""
    cls: Any = type(obj)
    if not (asked := _questions(cls)) or Context.has_older_nodes:
        return {}
    found, thread = {}, None if asked.isdisjoint(_OF_THREAD) else main_thread_id()
    for name, it in (vars(obj) if issubclass(cls, threading.local) else instances.all_attributes(obj)).items():
        if type(it) is int and it == thread:
            found[name] = Call(main_thread_id)
        elif type(it) is int and "getpid" in asked and "pid" in name.lower() and it == os.getpid():
            found[name] = Call(os.getpid)
        elif type(it) is dict and thread is not None and thread in it:
            found[name] = Call(with_main_thread, it, thread)
    return found


@by_class.cached
def _questions(cls: type) -> frozenset[str]:
    """A class with hooks or a destructor has its own plan for another process. One that starts threads must start them again there."""
    names: set[str] = set()
    for base in filter(library_of, cls.__mro__) if pickle_hooks.of(cls) is None else ():
        # The `__repr__` of each dataclass asks for the thread.
        members = [it for name, it in vars(base).items() if name != "__repr__"]
        for function in (it for member in members for it in holders.functions_of(member)):
            code_names(function.__code__, names)
    return frozenset() if "Thread" in names else (_OF_THREAD | {"getpid"}) & names


@stored("rebuild.main_thread_id")
def main_thread_id() -> int | None:
    return threading.main_thread().ident


@stored("rebuild.with_main_thread")
def with_main_thread(table: dict[Any, Any], earlier: int) -> dict[Any, Any]:
    if earlier in table:
        table[main_thread_id()] = table.pop(earlier)
    return table
