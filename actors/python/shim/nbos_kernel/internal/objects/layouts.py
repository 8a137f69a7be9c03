"""Tells the scanner how the instances of a class are laid out. Their sizes show whether compiled code keeps anything in them."""

from __future__ import annotations

import array
import collections
import copyreg
import enum
import gc
import itertools
import struct
import sys
import weakref
from collections.abc import Callable
from types import CellType, FunctionType, GetSetDescriptorType, MemberDescriptorType, MethodDescriptorType, MethodType, SimpleNamespace
from typing import Any, NamedTuple

from nbos_kernel.compat import sets, values
from nbos_kernel.internal.objects import by_class, members, packed, side_tables, weak_tables
from nbos_kernel.internal.objects.by_class import module_name
from nbos_kernel.internal.objects.slot_hooks import HOOKS, only_pass_slots
from nbos_kernel.objects.classify import defines, is_notebook_class
from nbos_kernel.objects.digests import Named
from nbos_kernel.objects.kind import Kind, Sharing, known
from nbos_kernel.objects.libraries import library_of
from nbos_kernel.objects.survey import MANY, is_value
from nbos_kernel.stored import stored

# As in `reader.rs`.
Sort = enum.IntEnum(
    "Sort", "OTHER VALUE NONE BOOL INT FLOAT STR BYTES INSTANCE LIST DICT SET TUPLE FROZENSET ORDERED ARRAY DESCRIBED CONSTANT", start=0
)

_BUILTINS = (type(None), bool, int, float, str, bytes, object, list, dict, set, tuple, frozenset, collections.OrderedDict)
_SORTS: dict[type, Sort] = {**dict(zip(_BUILTINS, list(Sort)[2:])), collections.defaultdict: Sort.DICT}
# A class with one of these has a say in how its instances are pickled or loaded.
_HOOKS = HOOKS | {"__reduce__", "__reduce_ex__"}
_MAKERS = frozenset("__new__ __getnewargs__ __getnewargs_ex__".split())
_POINTER = struct.calcsize("P")
# Flags of a class: the dictionary lies in front of the instance, and the garbage collector knows the instance.
_MANAGED_DICT, _HAVE_GC = 1 << 4, 1 << 14
# Kinds enter a function here for a class of compiled code, so that its small instances become nodes. It gives the `Description` of
# `reader.rs`, the tuple for `Witnesses::new`, or an empty tuple. The arguments in there must not be made for it, but for atoms.
DESCRIBERS: dict[type, Callable[[Any], tuple[Any, ...]]] = {}
# A description in place of the function holds for all instances, and the scanner adds the referents of each to its arguments.
Describer = Callable[[Any], Any] | tuple[Any, ...] | None
# Describers keep here what they have found out about an object that many others share, by its address.
IN_THIS_SCAN: dict[int, Any] = {}
# The `state` of these classes is so much quicker than their pickle that one instance is worth a seal.
WORTH_A_SEAL: set[type] = set()
# ``handles`` has found these classes. Only their hooks show all that their instances hold.
WITH_HANDLES: set[type] = set()
# Each class that ``crowds`` has tried, and whether the scanner may leave out its hooks and its constructor.
_TRIED: weakref.WeakKeyDictionary[type, bool] = weakref.WeakKeyDictionary()


class Constant(NamedTuple):
    """The instances of such a class of compiled code are nodes that count by their addresses. Any change shows in their *flags*."""

    # This gives about the bytes of one instance.
    size: Callable[[Any], int]
    # This takes instances of one class, and gives an object that loads as their copies.
    column: Callable[[list[Any]], Any]
    # This takes the same, and gives a function that reads their flags.
    flags: Callable[[list[Any]], Callable[[], bytes]]
    # Its library's hook makes the copies. One instance of each heap is then an outside object, by which the check knows of the class.
    needs_check: bool = False


CONSTANTS: dict[type, Constant] = {}


class WithoutHooks(Kind):
    """The `reduce` of such a kind copies just the attributes, so the scanner may do that in its place."""


class SignedByAttributes(Kind):
    """A seal may read the attributes of such a kind's objects in place of its `state`, which spares a call for each."""

    # This attribute is left out.
    unsigned: str | None = None

    def are_attributes_enough(self, cls: Any) -> bool:
        raise NotImplementedError

    def state(self, x: Any, digest: Callable[[Any], bytes]) -> Any:
        """The other objects need their reduce values."""


class SignedByIdentity(Kind):
    """The `reduce` of such a kind gives the same for each object."""


class Described(Kind):
    """Such a kind has a `reduce`, and makes nodes as `DESCRIBERS` does. Its objects have no memory that others could share."""

    def describer(self, cls: Any) -> Describer:
        return self.describe

    def describe(self, x: Any) -> tuple[Any, ...]:
        raise NotImplementedError

    def is_entry(self, x: Any) -> bool:
        """Whether it leads to many of its kind, with no large container in between."""
        return False


def described(cls: Any) -> Described | None:
    kind = getattr(known(cls).reduce, "__self__", None)
    return kind if isinstance(kind, Described) else None


def can_lend(cls: Any) -> bool:
    """Whether a node may lie in the memory of an instance."""
    return cls in DESCRIBERS or any(map(_is_array, cls.__mro__))


class Layout(NamedTuple):
    sort: Sort
    is_derived: bool = False
    has_own_hash: bool = False
    has_attributes: bool = False
    slots: tuple[Any, ...] = ()
    is_raw: bool = False
    can_share_attributes: bool = True
    # The instances are texts or numbers of this sort, with attributes.
    atom: Sort = Sort.OTHER
    # This is its describer, or the `size` of a constant. A seal gets the fields of a value here, or an attribute to leave out.
    function: Describer | str = None

    def for_scanner(self, cls: type, singletons: list[int]) -> tuple[Any, ...]:
        names = ["__dict__" if self.can_share_attributes else "", dict, *self.slots]
        offsets = [members.offset_of(_nearest(cls, it)) for it in self.slots]
        return *self[:4], self.is_raw, names, singletons, self.atom, offsets, *filter(None, [self.function])


_OTHER, _ARRAY = Layout(Sort.OTHER), Layout(Sort.ARRAY, True, slots=("base", "dtype"))


def to_compare(cls: Any) -> Layout:
    """For a fingerprint. The scanner reads an object if all its state is in Python's own containers and attributes."""
    return _OTHER if (layout := _in_memory(cls)).atom else layout


def to_sign(cls: Any) -> Layout:
    """As `to_compare`, and the scanner reads small arrays, texts and numbers too."""
    if side_tables.are_used(cls):
        return _OTHER
    if cls is MethodType or cls is CellType or cls is slice:
        return Layout(Sort.FROZENSET)  # the scanner reads a set as its referents, and these have nothing else
    if isinstance(getattr(known(cls).reduce, "__self__", None), SignedByIdentity):
        return Layout(Sort.VALUE)
    if is_value(cls) and (fields := values.fields_of(cls)) is not None:
        return Layout(Sort.CONSTANT, function=fields)
    if isinstance(kind := getattr(known(cls).state, "__self__", None), SignedByAttributes) and kind.are_attributes_enough(cls):
        return _by_size(cls)._replace(function=kind.unsigned)
    return _ARRAY if _is_array(cls) else _OTHER if cls in WITH_HANDLES else _in_memory(cls)


def is_collected(cls: type) -> bool:
    return bool(cls.__flags__ & _HAVE_GC)


def is_any_value(cls: Any) -> bool:
    """A slice has a hash since Python 3.12, but may hold a list."""
    return cls is not slice and (is_value(cls) or _is_value_of_a_library(cls))


def _is_array(cls: Any) -> bool:
    return cls is getattr(sys.modules.get("numpy"), "ndarray", None)


def is_all_python(cls: Any) -> bool:
    """Whether the instances are one of Python's containers, texts or numbers, or plain objects, with attributes and nothing else."""
    return _in_memory(cls).is_derived


def _in_memory(cls: Any) -> Layout:
    if cls in _BUILTINS and cls is not object:
        return Layout(_SORTS[cls])
    if issubclass(cls, type):
        return Layout(Sort.VALUE)
    kind = known(cls)
    return _OTHER if kind.children or kind.stays or kind.sharing is not Sharing.OBJECT else _by_size(cls)


def _by_size(cls: Any) -> Layout:
    # An object with a `__del__` may keep its state in compiled code, behind a number.
    if defines(cls, "__del__") or not is_collected(cls):
        return _OTHER
    base, slots = cls, dict[str, Any]()
    while base not in _SORTS:
        own = _slots(base) if "__slots__" in vars(base) else {}
        if _hidden_bytes(base) - _hidden_bytes(base.__base__) != _POINTER * len(own):
            return _OTHER
        # A slot hides the one that a base has under the same name, also from pickle.
        base, slots = base.__base__, slots | own | slots
    slots |= _slots(base)
    if library_of(cls) is not None:  # no assignment reaches a slot behind a plain attribute of its class
        slots = {name: it for name, it in slots.items() if hasattr(type(_nearest(cls, name)), "__get__")}
    sort, atom = (Sort.INSTANCE, _SORTS[base]) if base in (str, int, float) else (_SORTS[base], Sort.OTHER)
    if sort < Sort.INSTANCE or cls.__itemsize__ != base.__itemsize__ or any(_nearest(cls, it) is not slots[it] for it in slots):
        return _OTHER
    if sort is Sort.TUPLE and slots:
        return _OTHER  # the scanner would take the slots, which a tuple can have since Python 3.15, for items
    has_own_hash = all(_nearest(cls, "__hash__") is not it for it in (None, base.__hash__)) and not _hashes_address(cls)
    return Layout(sort, True, has_own_hash, cls.__dictoffset__ != 0, tuple(slots), atom=atom)


def _hashes_address(cls: Any) -> bool:
    """A class whose ``==`` builds an expression often has ``return id(self)`` as its hash. That needs no attribute."""
    function = _nearest(cls, "__hash__")
    if type(function) is not FunctionType or function.__closure__ or library_of(cls) is None or is_notebook_class(cls):
        return False
    return function.__code__.co_names in (("id",), ("hash", "id")) and function.__globals__.keys().isdisjoint(("id", "hash"))


def to_copy(cls: Any, *, is_trusted: bool = False) -> Layout:
    """For a scan. The scanner writes an object if, moreover, a loader can make it without code of its class.

    A class that `is_trusted` counts as if it had passed its trial.
    """
    if side_tables.are_used(cls):
        return _OTHER
    if cls is slice:
        return Layout(Sort.DESCRIBED, has_own_hash=True, function=(b"", (of_referents, cls)))
    if is_any_value(cls):
        return Layout(_SORTS.get(cls, Sort.VALUE))
    if _is_array(cls):
        return _ARRAY._replace(function=DESCRIBERS.get(cls))
    if (describer := DESCRIBERS.get(cls) or _describer(cls)) is not None:
        return Layout(Sort.DESCRIBED, has_own_hash=cls.__hash__ is not object.__hash__, function=describer)
    if cls in CONSTANTS:
        return Layout(Sort.CONSTANT, function=CONSTANTS[cls].size)
    if issubclass(cls, (set, frozenset)) and not sets.IS_KNOWN:
        return _OTHER
    layout = _in_memory(cls)
    if not layout.is_derived or cls is collections.defaultdict or cls is collections.Counter:
        return _OTHER if layout.sort in (Sort.VALUE, Sort.ORDERED) else layout
    if isinstance(getattr(known(cls).reduce, "__self__", None), WithoutHooks):
        return layout._replace(is_raw=True)
    if known(cls).reduce or cls in copyreg.dispatch_table:
        return _OTHER
    if cls is SimpleNamespace:
        return layout._replace(can_share_attributes=False)
    bases = [base for base in cls.__mro__ if base not in _SORTS]
    defined = {name for base in bases for name in vars(base)}
    # The notebook's own hooks are left out, as in ``kinds/instances``.
    hooks = {name for base in bases if not is_notebook_class(base) for name in vars(base).keys() & (_HOOKS | _MAKERS)}
    if not defined.isdisjoint(("__getattribute__", "__class__")) or _is_interned(cls):
        return _OTHER
    if is_trusted or _TRIED.get(cls):
        hooks = set()
    elif _nearest(type(cls), "__call__") is not type.__call__ and not hooks and not is_notebook_class(cls):
        return _OTHER  # the metaclass may keep a table of its instances
    if layout.has_attributes and type(_nearest(cls, "__dict__")) is not GetSetDescriptorType:
        return _OTHER
    if layout.sort is Sort.TUPLE:
        is_asked = layout.has_attributes and not defined.isdisjoint(("__setstate__", "__getattr__"))
        return _OTHER if is_asked or hooks & _HOOKS else layout
    if layout.sort > Sort.DICT:
        return _OTHER
    if hooks and not (hooks == HOOKS and layout.sort is Sort.INSTANCE and not layout.atom and only_pass_slots(cls, layout.slots)):
        return _OTHER
    has_content = layout.sort is not Sort.INSTANCE or bool(layout.atom)
    return layout._replace(is_raw=has_content or not defined.isdisjoint(("__new__", "__setstate__", "__getattr__")))


def _is_interned(cls: Any) -> bool:
    """Whether a weak table of its library has instances under names. Their copies have to enter it (``interned``)."""
    if not cls.__weakrefoffset__ or library_of(cls) is None:
        return False
    spaces = [list(vars(it).values()) for it in (*cls.__mro__[:-1], type(cls), sys.modules.get(module_name(cls), cls))]
    tables = [it for values in (*spaces, side_tables.near(cls)) for it in values if type(it) is weak_tables.BY_VALUE]
    return any(type(it) is cls and weak_tables.is_name(key) for table in tables for key, it in itertools.islice(table.items(), MANY))


def needs_trial(cls: Any) -> bool:
    """Whether only Python code of a library keeps its instances from being nodes."""
    if likely_sort(cls) or cls in _TRIED or cls in WITH_HANDLES or issubclass(cls, enum.Enum):
        return False
    if known(cls).forms_islands or known(cls).reach:
        return False
    code = (vars(it)[name] for it in cls.__mro__ if it not in _SORTS for name in vars(it).keys() & {*_HOOKS, *_MAKERS, "__setattr__"})
    is_python = all(type(it) in (FunctionType, staticmethod) or getattr(it, "__objclass__", None) in _SORTS for it in code)
    return is_python and to_copy(cls, is_trusted=True).is_derived


def note_trial(cls: type, *, has_passed: bool) -> None:
    _TRIED[cls] = has_passed
    likely_sort.cache_clear()


def distrust(outside: list[Any]) -> bool:
    """The tried classes among these objects use their hooks from now on. False if there are none."""
    found = [it for it in outside if issubclass(type(it), type) and _TRIED.get(it)] if _TRIED else []
    for cls in found:
        note_trial(cls, has_passed=False)
    return bool(found)


def to_copy_beside_threads(cls: Any) -> Layout:
    """A function in Python would let the threads run."""
    return layout._replace(function=None) if callable((layout := to_copy(cls)).function) else layout


@by_class.cached
def likely_sort(cls: type) -> Sort:
    """For the walk, as `to_copy` said once. Classes and arrays are no entries, but may lie among plain objects."""
    if issubclass(cls, type) or (sort := to_copy(cls).sort) is Sort.ARRAY:
        return Sort.VALUE
    # Models have many functions and tensors, and are better off with a seal.
    return Sort.OTHER if cls in DESCRIBERS or sort is Sort.CONSTANT else sort


@by_class.cached
def is_only_attributes(cls: Any) -> bool:
    """Whether `object.__new__` makes the instances, and compiled code keeps nothing in them."""
    return not adds_fields(cls, object) and not cls.__itemsize__ and not defines(cls, "__del__")


def adds_fields(cls: Any, base: type) -> bool:
    """Whether compiled code keeps more in the instances than it does in those of this base."""
    slots = sum(len(_slots(it)) for it in cls.__mro__ if "__slots__" in vars(it))
    return _hidden_bytes(cls) > _hidden_bytes(base) + _POINTER * slots


def _is_value_of_a_library(cls: Any) -> bool:
    """As a path or a timestamp. A `Named` object is a value only to the audit."""
    kind = known(cls)
    if not kind.is_value or kind.reduce or kind.sharing is Sharing.PARTS or getattr(kind.digest, "__func__", None) is Named.digest:
        return False
    has_hash = _nearest(cls, "__hash__") not in (None, object.__hash__)
    return has_hash and not is_notebook_class(cls) and not any(map(_adds_parts, cls.__mro__))


def _adds_parts(base: type) -> bool:
    """A type hint may hold any object, and so may a class that an unknown library has written in Python."""
    is_hint = module_name(base) in ("typing", "types")
    return is_hint or (library_of(base) is not None and not vars(base).keys().isdisjoint(("__dict__", "__slots__")))


def _describer(cls: Any) -> Describer:
    if (kind := described(cls)) is not None:
        return kind.describer(cls)
    if issubclass(cls, array.array):
        return packed.describer(cls) if not adds_fields(cls, array.array) and not _has_code_for_copies(cls) else None
    return (b"", (struct_sequence, cls)) if _is_struct_sequence(cls) else None


def _has_code_for_copies(cls: Any) -> bool:
    """Whether a class that is derived from `array.array` has more than its base's pickle would carry."""
    own = [it for it in cls.__mro__ if it not in array.array.__mro__]
    has_rules = own and (known(cls).reduce or cls in copyreg.dispatch_table)
    return bool(has_rules) or any(_slots(it) or vars(it).keys() & {*_HOOKS, "__del__"} for it in own)


def _is_struct_sequence(cls: Any) -> bool:
    """As the result of ``os.stat`` or ``torch.topk``. A trial shows whether its referents are the fields that its constructor takes."""
    if cls.__bases__ != (tuple,) or type(vars(cls).get("__reduce__")) is not MethodDescriptorType or known(cls).reduce:
        return False
    try:
        fields = list(range(cls.n_fields))
        return gc.get_referents(cls(fields)) in (fields, [cls, *fields])
    except (AttributeError, TypeError):
        return False


@stored("rebuild.struct_sequence")
def struct_sequence(_memory: bytes, cls: Any, *referents: Any) -> Any:
    return cls(referents[referents[0] is cls :][: cls.n_fields])


@stored("rebuild.of_referents")
def of_referents(_memory: bytes, cls: Any, *referents: Any) -> Any:
    return cls(*referents)


def _slots(cls: type) -> dict[str, Any]:
    return {name: it for name, it in vars(cls).items() if type(it) is MemberDescriptorType and it.__objclass__ is cls}


def _hidden_bytes(cls: type) -> int:
    has_dict = cls.__dictoffset__ != 0 and not cls.__flags__ & _MANAGED_DICT
    return cls.__basicsize__ - _POINTER * (has_dict + (cls.__weakrefoffset__ > 0))


def _nearest(cls: type, name: str) -> Any:
    return next((vars(base)[name] for base in cls.__mro__ if name in vars(base)), None)
