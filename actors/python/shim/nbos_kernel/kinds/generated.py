"""What the standard library puts into the notebook's classes: methods that it generates without keeping their source, and what each
version of it expects to find there. Where a state comes from another version of Python, this version's library does its part again."""

from __future__ import annotations

import dataclasses
import enum
import functools
import gc
import importlib
import inspect
import sys
import threading
import types
import typing
import weakref
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from nbos_kernel.internal.objects import class_writes
from nbos_kernel.objects import codes, rebuild
from nbos_kernel.objects.kind import Kind
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

_GENERATED = "__init__ __repr__ __eq__ __lt__ __le__ __gt__ __ge__ __hash__ __setattr__ __delattr__ __replace__".split()
_CHOICES = ("init", "repr", "eq", "order", "unsafe_hash", "frozen")
_OF_A_FIELD = ("default", "default_factory", "init", "repr", "hash", "compare", "metadata", "kw_only")


def _ended(thread: Any) -> Any:
    if not thread._started.is_set():
        return importlib.import_module("_thread")._ThreadHandle()
    another: Any = threading.Thread(target=int)
    another.start()
    another.join()
    return another._handle


# What some versions of the standard library note in their objects when they make them. An object of another version lacks it.
_Attribute = tuple[str, Callable[[Any], Any]]
_NOTED: dict[tuple[str, str], tuple[_Attribute, ...]] = {
    ("argparse", "Action"): (("deprecated", lambda _: False),),
    ("argparse", "_SubParsersAction"): (("_deprecated", lambda _: set()),),
    ("argparse", "ArgumentParser"): (("suggest_on_error", lambda _: False), ("color", lambda _: False)),
    ("asyncio.queues", "Queue"): (("_is_shutdown", lambda _: False),),
    ("logging", "LoggerAdapter"): (("merge_extra", lambda _: False),),
    ("queue", "Queue"): (("is_shutdown", lambda _: False),),
    ("tempfile", "TemporaryDirectory"): (("_delete", lambda _: True),),
    ("zipfile", "ZipInfo"): (("_end_offset", lambda _: None),),
    ("threading", "Thread"): (("_handle", _ended), ("_is_stopped", lambda it: it._started.is_set()), ("_tstate_lock", lambda _: None)),
}


class Note(Kind):
    """What ``dataclass`` notes in a class: each version has more slots than the one before."""

    types = ("dataclasses._DataclassParams", "dataclasses.Field")
    exact = True

    def reduce(self, pickler: StatePickler, note: Any) -> Any:
        if not hasattr(note, "__slots__"):
            return pickler.ordinary(note)
        state = {name: getattr(note, name) for name in type(note).__slots__ if hasattr(note, name)}
        return rebuild.bare, (type(note),), state, None, None, set_slots


@stored("rebuild.set_slots")
def set_slots(note: Any, state: dict[str, Any]) -> None:
    for name, value in state.items():
        if name in type(note).__slots__:
            setattr(note, name, value)


def complete(lost: Iterable[weakref.ref[types.FunctionType]]) -> dict[str, str]:
    """After an apply that met code of another version. Returns the functions that stay lost, by name, with the reason."""
    for cls in sorted(Context.classes.values(), key=lambda cls: len(cls.__mro__)):  # bases first
        renew(cls)
    _note()
    gc.collect()  # those that were replaced
    left = [it for it in (reference() for reference in lost) if it is not None]
    return {it.__qualname__: codes.why_lost(it) for it in left}


def _note() -> None:
    wanted = []
    for (module, name), attributes in _NOTED.items():
        cls: Any = getattr(sys.modules.get(module), name, None)
        used = {used for it in vars(cls or object).values() if isinstance(it, types.FunctionType) for used in it.__code__.co_names}
        wanted += [(cls, attribute, make) for attribute, make in attributes if attribute in used]
    classes = tuple({cls for cls, *_ in wanted})
    for it in [it for it in gc.get_objects() if issubclass(type(it), classes)]:
        for cls, attribute, make in wanted:
            if issubclass(type(it), cls):
                with suppress(Exception):  # a half-made object
                    _note_one(it, attribute, make)


def _note_one(it: Any, attribute: str, make: Callable[[Any], Any]) -> None:
    try:
        object.__getattribute__(it, attribute)
    except AttributeError:
        object.__setattr__(it, attribute, make(it))


def renew(cls: Any) -> None:
    """Do the library's part for one class, as far as what it needs is there."""
    for step in (_enum, _protocol, _dispatching, _named_tuple, _dataclass):
        with suppress(Exception):  # a default or a base has not arrived; what stays lost says so itself
            step(cls)


def _enum(cls: Any) -> None:
    if not isinstance(cls, enum.EnumMeta):
        return
    members = {name: member._value_ for name, member in cls._member_map_.items() if not _can_be_key(member._value_)}
    wanted = {"_unhashable_values_": [*members.values()], "_unhashable_values_map_": {name: [value] for name, value in members.items()}}
    for name, value in wanted.items():
        if name in vars(inspect._ParameterKind) and name not in vars(cls):
            class_writes.put(cls, name, value)


def _can_be_key(value: Any) -> bool:
    try:
        hash(value)
    except TypeError:
        return False
    return True


def _protocol(cls: Any) -> None:
    hook = vars(cls).get("__subclasshook__")
    own = getattr(hook, "__func__", hook)
    if typing.Protocol not in cls.__mro__ or "_proto_hook" not in getattr(own, "__qualname__", ""):
        return
    if not codes.why_lost(own) and ("__protocol_attrs__" in vars(cls)) == ("__protocol_attrs__" in vars(typing.SupportsInt)):
        return
    # Some versions take what others note there for members of the protocol.
    for name in ("__subclasshook__", "__protocol_attrs__", "__non_callable_proto_members__", "__callable_proto_members_only__"):
        if name in vars(cls):
            class_writes.remove(cls, name)
    vars(typing.Protocol)["__init_subclass__"].__func__(cls)
    type(cls).__init__(cls, cls.__name__, cls.__bases__, {})
    if vars(cls).get("_is_runtime_protocol"):
        typing.runtime_checkable(cls)


def _dispatching(cls: Any) -> None:
    for it in list(vars(cls).values()):
        if type(it) is functools.singledispatchmethod:
            vars(it).update({name: value for name, value in vars(functools.singledispatchmethod(it.func)).items() if name not in vars(it)})


def _named_tuple(cls: Any) -> None:
    if tuple in cls.__bases__ and "_replace" in vars(cls) and "__replace__" in vars(inspect.Signature):
        class_writes.put(cls, "__replace__", vars(cls)["_replace"])


def _dataclass(cls: Any) -> None:
    """Have ``dataclass`` look at the class as it was written."""
    gone = {name: vars(cls)[name] for name in _GENERATED if name in vars(cls) and codes.why_lost(vars(cls)[name])}
    if not gone or "__dataclass_fields__" not in vars(cls):
        return
    fields, choices, own = vars(cls)["__dataclass_fields__"], vars(cls)["__dataclass_params__"], inspect.get_annotations(cls)
    before = {name: vars(cls)[name] for name in own if name in vars(cls)}
    for name in gone:
        class_writes.remove(cls, name)
    try:
        for name in own:
            if name in fields and fields[name]._field_type is not dataclasses._FIELD_CLASSVAR:  # type: ignore[attr-defined]
                given = {part: getattr(fields[name], part) for part in _OF_A_FIELD}
                class_writes.put(cls, name, dataclasses.field(**given))
        dataclasses.dataclass(**{choice: getattr(choices, choice) for choice in _CHOICES})(cls)
    except BaseException:
        for name, method in gone.items():
            class_writes.put(cls, name, method)
        raise
    finally:
        for name in own:  # defaults, and the descriptors of slots
            if name in before:
                class_writes.put(cls, name, before[name])
            elif name in vars(cls):
                class_writes.remove(cls, name)
    class_writes.put(cls, "__dataclass_fields__", fields)
    class_writes.put(cls, "__dataclass_params__", choices)
