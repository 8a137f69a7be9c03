"""Exceptions with their causes, contexts and notes. Descriptors read and write their parts, because a derived class may hide any name."""

from __future__ import annotations

import builtins
from collections.abc import Iterable
from contextlib import suppress
from itertools import chain
from types import BuiltinFunctionType, GetSetDescriptorType, MemberDescriptorType
from typing import TYPE_CHECKING, Any

from nbos_kernel.internal.objects import by_class
from nbos_kernel.internal.objects.by_class import module_name
from nbos_kernel.internal.objects.layouts import Described, Describer, adds_fields
from nbos_kernel.kinds.instances import attributes_of, slots_of
from nbos_kernel.objects.classify import defines, is_a
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

# Since Python 3.11.
_GROUP: Any = getattr(builtins, "BaseExceptionGroup", ())
# A new cause also suppresses the context, so the order counts.
_NAMES = {"args": "args", "cause": "__cause__", "context": "__context__", "suppress": "__suppress_context__", "traceback": "__traceback__"}
_COMMON = {key: vars(BaseException)[name] for key, name in _NAMES.items()}
_READERS = [it.__get__ for it in _COMMON.values()]
# The scanner refuses a whole heap for deeply nested descriptions, so an error with more causes than these is an outside object.
_CAUSES = 8


class Error(Described):
    types = (BaseException,)

    def children(self, error: Any) -> Iterable[Any]:
        """Not the traceback: its frames hold the whole namespace."""
        parts = [_COMMON[key].__get__(error) for key in ("args", "cause", "context")]
        return *parts, attributes_of(error), *_fields(error).values()

    def reduce(self, pickler: StatePickler, error: Any) -> Any:
        cls: Any = type(error)
        state = {key: it.__get__(error) for key, it in _COMMON.items()}
        state |= {"dict": dict(attributes_of(error) or {}), "fields": _fields(error)}
        if _has_hidden_state(cls):
            reduced = pickler.ordinary_or_raise(error)
            return *reduced[:2], state, None, None, fill
        arguments = [state["fields"].pop(it) for it in ("message", "exceptions")] if is_a(error, _GROUP) else ()
        return make, (cls, *arguments), state, None, None, fill

    def describer(self, cls: Any) -> Describer:
        """A load makes the error before it fills its dictionary, which a hash or a destructor might need."""
        is_odd = _has_hidden_state(cls) or issubclass(cls, _GROUP) or cls.__hash__ is not object.__hash__ or defines(cls, "__del__")
        return None if is_odd else self.describe

    def describe(self, error: Any) -> tuple[Any, ...]:
        cls: Any = type(error)
        common = [read(error) for read in _READERS]
        if (attributes := attributes_of(error)) is None or not _has_few_causes(common[1:3]):
            return ()
        fields = chain.from_iterable(_fields(error).items()) if _members(cls) else ()
        return b"", (described_error, cls, attributes, *common, *fields)


def _has_few_causes(level: list[Any]) -> bool:
    for _ in range(_CAUSES):
        if not (errors := {id(it): it for it in level if it is not None}):
            return True
        level = [read(it) for it in errors.values() for read in _READERS[1:3]]
    return False


@by_class.cached
def _members(cls: Any) -> dict[str, Any]:
    """The descriptors of all that the instances keep outside their dictionaries, and that not every exception has."""
    found: dict[str, Any] = {}
    for base in reversed(cls.__mro__):
        sorts = (MemberDescriptorType, GetSetDescriptorType) if module_name(base) == "builtins" else (MemberDescriptorType,)
        found |= {name: it for name, it in vars(base).items() if type(it) in sorts and name[:2] != "__" and base is not BaseException}
    return found


def _fields(error: Any) -> dict[str, Any]:
    """Compiled code shows an empty field as None, but treats a stored None in another way."""
    cls: Any = type(error)
    fields = {}
    for name, member in _members(cls).items():
        with suppress(AttributeError):
            if (value := member.__get__(error)) is not None or name in slots_of(error):
                fields[name] = value
    return fields


@by_class.cached
def _has_hidden_state(cls: Any) -> bool:
    """Whether a library's compiled code keeps something in the instances, which only their pickle hook can tell."""
    return all(adds_fields(cls, base) for base in cls.__mro__ if base is getattr(builtins, base.__name__, object))


# What payloads call.


@stored("exceptions.make")
def make(cls: type[BaseException], *arguments: Any) -> BaseException:
    """An exception without its constructor, which may take other arguments than ``args``."""
    base: Any = cls
    while type(vars(base).get("__new__")) is not BuiltinFunctionType:
        base = base.__base__  # the order of methods may lead to a base with another layout
    made: BaseException = base.__new__(cls, *arguments)
    return made


@stored("exceptions.described_error")
def described_error(_memory: bytes, cls: Any, attributes: dict[str, Any], *parts: Any) -> BaseException:
    """The parts of every exception are followed by the names and values of its fields."""
    made, fields = make(cls), parts[len(_COMMON) :]
    fill(made, dict(zip(_COMMON, parts), fields=dict(zip(fields[::2], fields[1::2])), dict={}))
    vars(BaseException)["__dict__"].__set__(made, attributes)
    return made


@stored("exceptions.fill")
def fill(error: BaseException, state: dict[str, Any]) -> None:
    cls: Any = type(error)
    for key, member in _COMMON.items():
        member.__set__(error, state[key])
    for name, value in state["fields"].items():
        with suppress(KeyError, AttributeError, TypeError):  # this Python lacks the field, or it is read-only
            _members(cls)[name].__set__(error, value)
    if (own := attributes_of(error)) is not None:
        own.update(state["dict"])
