"""Weak references: they do not keep their objects alive where they are loaded either."""

from __future__ import annotations

import functools
import gc
import weakref
from collections.abc import Iterable
from types import FunctionType
from typing import TYPE_CHECKING, Any

from nbos_kernel.internal.kinds import additions
from nbos_kernel.internal.objects.layouts import DESCRIBERS
from nbos_kernel.objects.kind import Found, Kind
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.settings.modules import is_of_notebook
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler
    from nbos_kernel.internal.groups.walk import Walker
    from nbos_kernel.internal.reach.reach import Search


class Reference(Kind):
    types = (weakref.ref,)
    exact = True

    def children(self, reference: Any) -> Iterable[Any]:
        below = gc.get_referents(reference)
        return [reference(), *below] if type(reference) is weakref.ref else below

    def walk(self, walker: Walker, reference: Any) -> None:
        _walk(walker, reference, weakref.ref.__call__(reference), self.children(reference))

    def reduce(self, pickler: StatePickler, reference: weakref.ref[Any]) -> Any:
        return refer, (reference(),) if reference.__callback__ is None else (reference(), reference.__callback__)

    def digest(self, reference: Any) -> Found:
        return "reference", [("()", reference())]

    def reach(self, search: Search, reference: Any) -> None:
        search.leads_to((reference(),))
        search.usual(reference)


def _describe(reference: Any) -> tuple[Any, ...]:
    """Each node of a tree may have a weak reference to its parent."""
    return (b"", (to_node, reference())) if reference.__callback__ is None else ()


DESCRIBERS[weakref.ref] = _describe


class Method(Kind):
    types = (weakref.WeakMethod,)
    exact = True

    def children(self, reference: Any) -> Iterable[Any]:
        return reference(), *_callbacks(reference)

    def walk(self, walker: Walker, reference: Any) -> None:
        # The end of the function calls back, like that of the instance.
        _walk(walker, reference, getattr(reference(), "__func__", None), ())
        _walk(walker, reference, weakref.ref.__call__(reference), self.children(reference))

    def reduce(self, pickler: StatePickler, reference: Any) -> Any:
        return method, (reference(),) if Context.has_older_nodes else tuple(self.children(reference))

    def digest(self, reference: Any) -> Found:
        return "reference to a method", [("()", reference())]


class Proxy(Kind):
    types = (weakref.ProxyType, weakref.CallableProxyType)
    exact = True

    def children(self, proxy: Any) -> Iterable[Any]:
        return _behind(proxy), *_callbacks(proxy)

    def walk(self, walker: Walker, proxy: Any) -> None:
        _walk(walker, proxy, _behind(proxy), self.children(proxy))

    def reduce(self, pickler: StatePickler, proxy: Any) -> Any:
        return stand_for, (_behind(proxy),) if Context.has_older_nodes else tuple(self.children(proxy))

    def reach(self, search: Search, proxy: Any) -> None:
        search.doubt("stands for another object")


class Mapping(Kind):
    types = (weakref.WeakKeyDictionary, weakref.WeakValueDictionary)
    exact = True

    def children(self, mapping: Any) -> Iterable[Any]:
        if type(mapping) not in self.types:
            return gc.get_referents(mapping)  # it travels by its attributes, and may have pins there
        return [part for item in list(mapping.items()) for part in item] + list(additions.of(mapping).values())

    def reduce(self, pickler: StatePickler, mapping: Any) -> Any:
        return additions.with_them(mapping, (empty, (type(mapping),), None, None, iter(list(mapping.items()))))

    def digest(self, mapping: Any) -> Found:
        return f"{type(mapping).__name__} {len(mapping)}", [("<items>", list(mapping.items()))]


class Set(Kind):
    types = (weakref.WeakSet,)
    exact = True

    def children(self, members: Any) -> Iterable[Any]:
        return [*members, *additions.of(members).values()]

    def reduce(self, pickler: StatePickler, members: Any) -> Any:
        return additions.with_them(members, (empty, (type(members),), list(members), None, None, add_all))

    def digest(self, members: Any) -> Found:
        return f"{type(members).__name__} {len(members)}", [("<elements>", frozenset(members))]


class Finalizer(Kind):
    types = (weakref.finalize,)
    exact = True

    def children(self, finalizer: Any) -> Iterable[Any]:
        return finalizer.peek() or ()

    def reduce(self, pickler: StatePickler, finalizer: Any) -> Any:
        alive = finalizer.peek()
        return (finalize, (*alive, finalizer.atexit)) if alive is not None else (finalize, (None, None, None, None, False))


def is_listener(it: Any) -> bool:
    """Whether it is a weak reference that calls the notebook's code. The callbacks of libraries only tidy their own tables."""
    return any(map(is_of_notebook, _callbacks(it)))


def _callbacks(it: Any) -> list[Any]:
    """The callback of a weak reference, if it moves. A proxy has no attributes of its own, and a `WeakMethod` wraps it."""
    found = gc.get_referents(it) if type(it) in weakref.ProxyTypes else [it.__callback__]
    if found and type(found[0]) is FunctionType and found[0].__qualname__.startswith("WeakMethod."):
        found = [cell.cell_contents for cell in found[0].__closure__ or ()]
    return [callback for callback in found if callable(callback) and not _tidies(callback)]


def _tidies(callback: Any) -> bool:
    """Whether it is a library's private code, or the reference that a `WeakMethod` has to itself. No cell has passed such a callback."""
    if is_of_notebook(callback):
        return False
    function = callback.func if isinstance(callback, functools.partial) else callback
    name = getattr(function, "__qualname__", "")
    return isinstance(function, weakref.ref) or "<" in name or name.rpartition(".")[2].startswith("_") != name.endswith("__")


def _walk(walker: Walker, reference: Any, target: Any, children: Iterable[Any]) -> None:
    if target is not None and is_listener(reference):
        walker.found.mortals.append(weakref.ref(target))
    walker.push(*children)


def _behind(proxy: Any) -> Any:
    try:
        return proxy.__repr__.__self__
    except ReferenceError:
        return None


# What payloads call.


class _Gone:
    """What a reference to something that is gone refers to, for a moment."""

    def method(self) -> None:
        pass


@stored("references.refer")
def refer(target: Any, callback: Any = None) -> weakref.ref[Any]:
    return weakref.ref(_Gone() if target is None else target, callback)


@stored("references.to_node")
def to_node(_memory: bytes, target: Any) -> weakref.ref[Any]:
    return refer(target)


@stored("references.method")
def method(target: Any, callback: Any = None) -> Any:
    return weakref.WeakMethod(_Gone().method) if target is None else weakref.WeakMethod(target, callback)


@stored("references.stand_for")
def stand_for(target: Any, callback: Any = None) -> Any:
    return weakref.proxy(_Gone()) if target is None else weakref.proxy(target, callback)


@stored("references.empty")
def empty(cls: type) -> Any:
    return cls()


@stored("references.add_all")
def add_all(members: Any, items: list[Any]) -> None:
    for item in items:
        members.add(item)


@stored("references.finalize")
def finalize(target: Any, func: Any, args: Any, kwargs: Any, at_exit: bool) -> Any:
    if func is None:
        gone = weakref.finalize(_Gone, int)
        gone.detach()
        return gone
    made = weakref.finalize(target, func, *args, **(kwargs or {}))
    made.atexit = at_exit
    return made
