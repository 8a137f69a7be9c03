"""Classes defined in the notebook.

A class travels as a *skeleton* (metaclass, name, bases) and a *state* (its dictionary), under
cloudpickle's tracker id, so that ``isinstance`` holds on every replica and a class that changes is
changed in place. All skeletons of an apply are made before any state is loaded: classes may refer to
each other in circles. A state is filled in in two steps, the methods first: what follows may hold
instances whose ``__hash__`` is one of them.
"""

from __future__ import annotations

import abc
import collections
import enum
import gc
import sys
import types
import weakref
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

from nbos_kernel.compat import c_types, cloudpickle, stdlib
from nbos_kernel.internal.kinds import additions, interned
from nbos_kernel.internal.kinds.class_data import METHODS
from nbos_kernel.internal.objects import class_writes, folding, siblings
from nbos_kernel.internal.objects.by_class import module_name
from nbos_kernel.internal.objects.members import own_dictionary
from nbos_kernel.kinds import generated, instances
from nbos_kernel.objects import rebuild
from nbos_kernel.objects.classify import ATOMS, covers_attributes, defines, is_a, is_notebook_class, own_dict_member
from nbos_kernel.objects.codes import SOURCES
from nbos_kernel.objects.kind import Found, Kind, Sharing, full_name
from nbos_kernel.objects.libraries import library_of
from nbos_kernel.settings import holders
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler
    from nbos_kernel.internal.groups.walk import Walker

# What `type` itself puts into a class: neither sent nor removed.
_OWN = frozenset(
    "__dict__ __weakref__ __module__ __qualname__ __doc__ __slots__ _abc_impl __abstractmethods__ __static_attributes__ "
    "__firstlineno__ __type_params__".split()
)
# A class statement gives these their values, and a skeleton lacks them.
_OF_STATEMENT = ("__module__", "__doc__", "__firstlineno__", "__static_attributes__")
# The setters of `type` write these into the class's dictionary.
_KEPT_IN_CLASS = frozenset("__module__ __doc__ __annotations__ __annotate__ __abstractmethods__ __type_params__".split())
if sys.version_info >= (3, 14):
    _KEPT_IN_CLASS -= {"__annotations__"}  # its setter now fills a cache under another name
_BUILTIN = type(object.__new__)
# What ctypes wants to know of a class when it is made.
_LAYOUT = ("_pack_", "_anonymous_", "_fields_", "_flags_", "_restype_", "_argtypes_", "_type_", "_length_")

Skeleton = tuple[str, Any, str, tuple[Any, ...], dict[str, Any]]


def identity(cls: Any) -> str:
    return siblings.identity(cls)


def skeleton(cls: Any) -> Skeleton:
    """``(tracker id, metaclass, name, bases, extra)``"""
    extra = {"__module__": module_name(cls), "__qualname__": cls.__qualname__, **_read_by_hooks(cls)}
    if (slots := _first_slots(cls)) is not None:
        extra["__slots__"] = slots
    if "__orig_bases__" in vars(cls) and not isinstance(cls, enum.EnumMeta):
        extra["__orig_bases__"] = vars(cls)["__orig_bases__"]  # typing.Generic looks for it while the class is made
    if c_types.is_its_metaclass(type(cls)):
        if c_types.leads_back(cls):
            raise TypeError(f"the structure {cls.__name__} has pointers to its own kind")
        extra |= {name: vars(cls)[name] for name in _LAYOUT if name in vars(cls)}
    return identity(cls), None if _has_hidden_metaclass(cls) else type(cls), cls.__name__, cls.__bases__, extra


def _has_hidden_metaclass(cls: Any) -> bool:
    """No module shows the compiled metaclasses of ctypes, pybind11 and nanobind, so only the bases lead to them."""
    meta = type(cls)
    is_hidden = meta.__module__ not in sys.modules and not is_notebook_class(meta)
    return c_types.is_its_metaclass(meta) or (is_hidden and any(type(it) is meta for it in cls.__bases__))


def _first_slots(cls: Any) -> str | tuple[str, ...] | None:
    """The slots with which the class was made. Code may have set or changed ``__slots__`` since, which has no effect."""
    own = vars(cls)
    if isinstance(named := own.get("__slots__"), str) or named is None:
        return named
    if cls.__dictoffset__ and "__dict__" not in named and not any(base.__dictoffset__ for base in cls.__bases__):
        return None
    return tuple(name for name in named if name in own or name[:2] == "__")


def _read_by_hooks(cls: Any) -> dict[str, Any]:
    """The plain attributes that a library's ``__init_subclass__`` names. That hook runs on the skeleton, and may register it by them."""
    names: set[Any] = set()
    for base in cls.__mro__[1:]:
        hook = getattr(vars(base).get("__init_subclass__"), "__func__", None)
        if type(hook) is types.FunctionType and library_of(base) is not None:
            names.update(hook.__code__.co_names, (it for it in hook.__code__.co_consts if type(it) is str))
    return {name: it for name, it in vars(cls).items() if name in names and name[:2] != "__" and _is_flat(it)}


def _is_flat(value: Any) -> bool:
    return ATOMS.issuperset(map(type, value if type(value) in (list, tuple, set, frozenset) else (value,)))


def state(cls: Any) -> list[tuple[Any, ...]]:
    """What the class's dictionary holds beyond what making the class puts there, in the two steps."""
    tracker_id = identity(cls)
    attributes = {name: value for name, value in _attributes(cls).items() if not _is_made(name, value, cls)}
    methods = {name: value for name, value in attributes.items() if isinstance(value, METHODS)}
    rest = {name: value for name, value in attributes.items() if name not in methods}
    if type(slots := vars(cls).get("__slots__")) in (tuple, list, dict, set, frozenset) and slots != _first_slots(cls):
        rest["__slots__"] = slots
    if own_dict_member(cls) is not None and not rebuild.Context.has_older_nodes:
        methods["__dict__"] = own_dict_member(cls)
    whole = cls.__bases__, _in_order(cls, attributes), _labels(cls), *interned.entries_of_class(cls)
    return [(tracker_id, methods, None), (tracker_id, rest, whole)]


def _labels(cls: Any) -> tuple[str, str]:
    return type.__dict__["__name__"].__get__(cls), type.__dict__["__qualname__"].__get__(cls)


def _in_order(cls: Any, attributes: dict[str, Any]) -> list[str]:
    """Names as the class has them; cloudpickle sorts them."""
    own = (name for name in vars(cls) if name in attributes or (name != "__slotnames__" and not rebuild.Context.has_older_nodes))
    return [*own, *(name for name in attributes if name not in vars(cls))]


def _attributes(cls: Any) -> dict[str, Any]:
    attributes: dict[str, Any] = cloudpickle.class_getstate(cls)[0]
    # cloudpickle leaves out what a base has, too; either of them may be set to something else later.
    names = (name for name in vars(cls) if name not in _OWN or name in _OF_STATEMENT)
    return attributes | {name: vars(cls)[name] for name in names if name not in attributes}


def _is_made(name: str, value: Any, cls: Any) -> bool:
    if name in ("__dict__", "__weakref__", "__slots__", "__slotnames__"):  # the last is what `copyreg` keeps from its first look
        return True
    if isinstance(value, types.MemberDescriptorType) and value.__objclass__ is cls:
        return True
    return c_types.is_its_metaclass(type(cls)) and (type(value).__name__ == "CField" or name in _LAYOUT)


@stored("classes.make")
def make(tracker_id: str, metaclass: Any, name: str, bases: tuple[Any, ...], extra: dict[str, Any]) -> type:
    """The class of a skeleton: the one we have, else a new one without content."""
    known = cloudpickle.DYNAMIC_CLASS_TRACKER_BY_ID.get(tracker_id)
    if known is not None:
        rebuild.Context.classes[tracker_id] = known
        return known
    with _no_subclass_hooks(bases):
        # Metaclasses have already run, where the class was defined; running them again would
        # repeat what they did to the content, which is missing here.
        if metaclass is None:
            made = type(bases[0])(name, bases, dict(extra))  # that of ctypes lays out memory, since Python 3.13 in its __init__
        else:
            maker = next(meta for meta in metaclass.__mro__ if meta is abc.ABCMeta or isinstance(vars(meta).get("__new__"), _BUILTIN))
            made = maker.__new__(metaclass, name, bases, dict(extra))
    rebuild.Context.classes[tracker_id] = made
    return cloudpickle.lookup_class_or_track(tracker_id, made)


@stored("classes.fill_part")
def fill_part(tracker_id: str, attributes: dict[str, Any], whole: Any) -> None:
    fill(rebuild.class_by_id(tracker_id), attributes, whole)


def fill(cls: Any, attributes: dict[str, Any], whole: tuple[Any, ...] | None) -> None:
    """Make a part of the class's dictionary what it is where the class was captured; with the last part, all of it."""
    if "_abc_impl" in attributes and "_abc_impl" in vars(cls) and stdlib.registered_with(cls):
        stdlib.unregister_all(cls)  # an undo may lead to fewer
    registered = attributes.pop("_abc_impl", ())
    if "__dict__" in attributes:
        _set(cls, "__dict__", attributes.pop("__dict__"))
        covers_attributes.cache_clear()
    if whole is not None:
        bases, names, labels, *entries = whole
        interned.put(cls, entries)
        if _labels(cls) != labels:
            type.__dict__["__name__"].__set__(cls, labels[0])
            type.__dict__["__qualname__"].__set__(cls, labels[1])
        for name, value in list(vars(cls).items()):
            if name not in names and name not in _OWN and not _is_made(name, value, cls):
                _delete(cls, name)
        if cls.__bases__ != bases:
            with _no_subclass_hooks(bases):
                cls.__bases__ = bases
    # A new `__module__` deletes `__firstlineno__`, by which `inspect` finds the class's source.
    for name, value in sorted(attributes.items(), key=lambda it: it[0] != "__module__"):
        _set(cls, name, value)
        if type(value) is property and type(value.fget) is types.FunctionType and value.fget.__qualname__.endswith(f".{name}"):
            vars(property)["__set_name__"](value, cls, name)  # its errors show this name
    if whole is not None:
        _reorder(cls, whole[1])
        if "__abstractmethods__" in attributes:
            cls.__abstractmethods__ = attributes["__abstractmethods__"]  # `type` keeps a flag beside it
    for subclass in registered:
        cls.register(subclass)
    if whole is not None:
        folding.share_keys(cls)
    if whole is not None and SOURCES.met_another:
        generated.renew(cls)  # now: variables that follow may have instances as keys


def _set(cls: Any, name: str, value: Any) -> None:
    if _is_covered(cls, name):
        with own_dictionary(cls) as own:
            own[name] = value
    else:
        class_writes.put(cls, name, value)


def _delete(cls: Any, name: str) -> None:
    if _is_covered(cls, name):
        with own_dictionary(cls) as own:
            del own[name]
    else:
        class_writes.remove(cls, name)


def _is_covered(cls: Any, name: str) -> bool:
    """Whether only a class statement can set this name, because the metaclass has an attribute of its own there, such as ``__name__``."""
    found = next((vars(it)[name] for it in type(cls).__mro__ if name in vars(it)), None)
    return name not in _KEPT_IN_CLASS and defines(type(found), "__set__")


def _reorder(cls: Any, names: list[str]) -> None:
    """Code that goes through a class's dictionary sees the order of definition."""
    own = gc.get_referents(vars(cls))[0]  # the class refuses some names, and no value changes
    wanted = dict.fromkeys(name for name in names if name in own)
    if [name for name in own if name in wanted] != list(wanted):
        for name in wanted:
            own[name] = own.pop(name)


# Their hooks register a derived class by its fields, which a class does not have yet when it is made here. ``jax_options`` registers it.
_READ_FIELDS = frozenset({"flax.struct.PyTreeNode"})


@contextmanager
def _no_subclass_hooks(bases: tuple[Any, ...]) -> Iterator[None]:
    """``__init_subclass__`` ran where the class was defined; what it did travels as state."""
    saved = []
    for c in dict.fromkeys(c for base in bases for c in base.__mro__):
        hook = vars(c).get("__init_subclass__")
        is_skipped = hook is not None and (is_notebook_class(c) or full_name(c) in _READ_FIELDS)
        if is_skipped or (type(hook) is classmethod and library_of(c) is not None):
            saved.append((c, hook))
            class_writes.put(c, "__init_subclass__", classmethod(lambda cls, **kwargs: None) if is_skipped else _forgiving(hook))
    try:
        yield
    finally:
        for c, hook in saved:
            class_writes.put(c, "__init_subclass__", hook)


def _forgiving(hook: Any) -> Any:
    """A library's hook may insist on attributes or keywords, which a skeleton lacks."""

    def run(cls: type, /, **keywords: Any) -> None:
        with suppress(Exception):
            hook.__func__(cls, **keywords)

    return classmethod(run)


class Class(Kind):
    types = (type,)

    def sharing(self, cls: type) -> Sharing:
        return Sharing.PARTS

    def walk(self, walker: Walker, cls: Any) -> None:
        """A class of the notebook travels by itself: all that have instances of it would be one group."""
        walker.has_class(cls)
        if (derived := c_types.recipe(cls)) is not None:
            walker.push(*derived[1])
        if not is_notebook_class(cls):
            walker.calls(vars(cls).get("__module__"), type.__getattribute__(cls, "__name__"))
            if not any("__hash__" in vars(it) for it in type(cls).__mro__[:-1]):  # a metaclass may refuse it
                walker.found.named_classes.add(cls)


class _Registry(Kind):
    """``inspect.getmembers`` gives this table of an abstract class with the other members."""

    types = ("_abc._abc_data",)

    def sharing(self, cls: type) -> Sharing:
        return Sharing.PARTS

    def children(self, table: Any) -> Iterable[Any]:
        return (_owner_of(table),)

    def reduce(self, pickler: StatePickler, table: Any) -> Any:
        owner = _owner_of(table)
        return pickler.pin(table, "its class has ended") if owner is None else (getattr, (owner, "_abc_impl"))

    def digest(self, table: Any) -> Found:
        return "table of an abstract class", []


# By the identities of their tables.
_ABSTRACT: weakref.WeakValueDictionary[int, type] = weakref.WeakValueDictionary()


def _owner_of(table: Any) -> type | None:
    if id(table) not in _ABSTRACT:
        work, met = [object], set[int]()
        for base in work:
            new = [it for it in type.__subclasses__(base) if id(it) not in met]
            met.update(map(id, new))
            work += new
        _ABSTRACT.update((id(vars(it)["_abc_impl"]), it) for it in work if is_a(it, abc.ABCMeta) and "_abc_impl" in vars(it))
    return _ABSTRACT.get(id(table))


# Slots, and what C code computes: the class of the other process has its own.


class Slot(Kind):
    types = (types.MemberDescriptorType, types.GetSetDescriptorType)
    exact = True

    def sharing(self, cls: type) -> Sharing:
        return Sharing.PARTS

    def children(self, slot: Any) -> Iterable[Any]:
        """Its class makes it again."""
        return (slot.__objclass__,)

    def reduce(self, pickler: StatePickler, slot: Any) -> Any:
        cls, name = slot.__objclass__, slot.__name__
        if vars(Kind).get(name) is slot:
            cls = Kind  # since Python 3.15 all classes share the descriptors of ``__dict__`` and ``__weakref__``
        if vars(cls).get(name) is not slot:
            return pickler.pin(slot, "its class has something else under its name now")
        return slot_of, (cls, name)


@stored("classes.slot_of")
def slot_of(cls: Any, name: str) -> Any:
    return vars(cls)[name]


# Members of enums: as much one of a kind as their class.


class EnumMember(Kind):
    types = (enum.Enum,)

    def sharing(self, cls: type) -> Sharing:
        """A library's member travels by name, so it joins no variables."""
        return Sharing.OBJECT if is_notebook_class(cls) else Sharing.NOTHING

    def reduce(self, pickler: StatePickler, member: Any) -> Any:
        cls = type(member)
        if not is_notebook_class(cls):
            return pickler.ordinary(member)
        # A combination of flags, and a member that `_missing_` has made, are found under no name.
        name = member._name_ if cls._member_map_.get(member._name_) is member else None
        if cls not in pickler.classes and name is not None:
            return member_of, (cls, name)
        base = next(it for it in cls._member_type_.__mro__ if instances.is_compiled(it))
        reduced = own_member, (cls, name, base, _content(member, base)), dict(member.__dict__), None, None, set_member
        slots = instances.slots_of_class(cls)
        return additions.with_these(reduced, {name: it for name, it in instances.all_attributes(member).items() if name in slots})


def _content(member: Any, base: Any) -> tuple[Any, ...]:
    """The arguments with which the compiled class that the member is mixed with makes it."""
    if base is object:
        return ()
    if base in instances.CONTENT:
        content = instances.CONTENT[base](member)
        return content[::-1] if base is collections.deque else content if base is collections.defaultdict else (content,)
    if (builtin := next((it for it in base.__mro__ if it in instances.IMMUTABLE), None)) is not None:
        return (instances.IMMUTABLE[builtin](member),)
    return additions.value_of(member, base) if base in additions.VALUES else (member._value_,)


@stored("classes.member_of")
def member_of(cls: Any, name: str) -> Any:
    return cls._member_map_[name]


@stored("classes.combination")
def combination(cls: Any, value: Any) -> Any:
    """The pickles of earlier releases call this."""
    return cls(value)


@stored("classes.own_member")
def own_member(cls: Any, name: str | None, base: Any, arguments: tuple[Any, ...]) -> Any:
    """A member that comes with its class: the one we have, else a new one. An old tuple would keep its old lists."""
    member = vars(cls).get("_member_map_", {}).get(name)
    if member is None or (base is tuple and not holders.is_fixed(arguments)):
        member = base.__new__(cls, *arguments)
    if base in instances.CONTENT:
        base.clear(member)
        base.__init__(member, *arguments)
    return member


@stored("classes.set_member")
def set_member(member: Any, attributes: dict[str, Any]) -> None:
    member.__dict__.clear()
    member.__dict__.update(attributes)
