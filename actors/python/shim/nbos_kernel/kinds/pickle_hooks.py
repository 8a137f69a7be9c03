"""Objects whose classes have pickle hooks or a ``__del__`` of a library that is not known.

Libraries write their hooks for files and for workers, not for a session that goes on. So what a hook gives is compared with the
object's attributes:

- An attribute that the hook leaves out travels too, unless the library computes it again when it loads the object.
- The answer of a constructor is checked before anything is written into it (``constructors``).
- An object that owns native memory is pinned as a whole, unless its hook describes that memory and leaves nothing out. A copy
  with the same pointer would free the memory a second time.
- An object that is made again from a file is pinned if only this host has the file.
- Objects whose ``__dict__`` is an attribute of their class go on sharing it with that class.
"""

from __future__ import annotations

import copyreg
import ctypes
import dis
import itertools
import re
import weakref
from collections import Counter
from collections.abc import Container, Iterator
from types import FunctionType, MethodType
from typing import TYPE_CHECKING, Any, NamedTuple

from nbos_kernel.internal.kinds import constructors, hook_calls
from nbos_kernel.internal.objects import by_class, layouts
from nbos_kernel.internal.objects.by_class import module_name
from nbos_kernel.kinds import instances
from nbos_kernel.objects import rebuild
from nbos_kernel.objects.classify import ATOMS, defines, is_a, is_notebook_class
from nbos_kernel.objects.classify import is_derived as is_derived
from nbos_kernel.objects.kind import known, stays
from nbos_kernel.objects.libraries import library_of
from nbos_kernel.project.disks import DISKS
from nbos_kernel.settings import statements
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

OWNS_NATIVE = "it owns something in compiled code, which only this process has"

HOOKS = ("__reduce_ex__", "__reduce__", "__getstate__", "__getnewargs__", "__getnewargs_ex__")
BARE = (copyreg.__newobj__, copyreg.__newobj_ex__, copyreg._reconstructor, instances.instance, rebuild.exactly)  # type: ignore[attr-defined]
_HANDLE = re.compile(r"handle$|ptr|pointer", re.IGNORECASE)
# Addresses lie above the first pages of memory; numbers of descriptors and counters lie below.
_LOWEST_ADDRESS = 1 << 16
_HIGHEST_PID = 1 << 22
_POINTERS = (ctypes.c_void_p, ctypes.c_char_p, ctypes._Pointer)
_CONTAINERS = frozenset({list, tuple, set, frozenset, dict})
# An answer is read so many containers deep.
LEVELS = 4
_ANSWERS = (tuple, list, dict)
# So many items of a container are looked at.
_FEW = 64


class Hooks(NamedTuple):
    """What a class has."""

    pickles: bool
    frees: bool
    # The class's ``__del__`` passes these attributes to a call.
    freed: frozenset[str] = frozenset()


@by_class.cached
def of(cls: type) -> Hooks | None:
    """None when none of the rules can apply to its instances."""
    definers = [next((base for base in cls.__mro__ if name in vars(base)), object) for name in (*HOOKS, "__del__")]
    *pickles, frees = (library_of(it) is not None for it in map(_author, definers, (*HOOKS, "__del__")))
    # The hook of a counter leaves out the attributes of its subclasses.
    pickles.append(issubclass(cls, Counter) and library_of(cls) is not None)
    frees = frees or is_notebook_class(definers[-1])
    return Hooks(any(pickles), frees, _passed_by(vars(definers[-1]).get("__del__"))) if frees or any(pickles) else None


def _passed_by(destructor: Any) -> frozenset[str]:
    steps = list(dis.get_instructions(destructor)) if type(destructor) is FunctionType else []
    return frozenset(it.argval for it, then in zip(steps, steps[1:]) if it.opname == "LOAD_ATTR" and "CALL" in then.opname)


def _author(cls: type, hook: str) -> Any:
    """A class that a library generates may name no module, but its methods do."""
    return cls if module_name(cls) is not None else vars(cls)[hook]


@by_class.cached
def container_shape(cls: type) -> instances.Shape | None:
    """Of a list, a dictionary or a set of a library that has no hooks. It travels as it is: pickle would fill it by its own methods,
    before it has the attributes that these need."""
    if not issubclass(cls, (list, dict, set)) or library_of(cls) is None or is_notebook_class(cls) or cls in copyreg.dispatch_table:
        return None
    shape = instances.Shape(cls)
    return shape if shape.raw and of(cls) is None else None


def applies(obj: Any) -> bool:
    """Whether these rules are for an instance of a class of the notebook: it has hooks of a library, or frees what it owns."""
    cls: Any = type(obj)
    hooks = of(cls)
    if hooks is None or hooks.pickles:
        return hooks is not None
    has_own_hooks = any(name in vars(base) for base in cls.__mro__[:-1] for name in HOOKS)
    return not has_own_hooks and any(_is_native(name, value, hooks) for name, value in instances.all_attributes(obj).items())


def reduce(pickler: StatePickler, obj: Any, hooks: Hooks) -> Any:
    attributes = instances.all_attributes(obj)
    native = {name for name, value in attributes.items() if (hooks.frees or type(value) not in ATOMS) and _is_native(name, value, hooks)}
    if native and not hooks.pickles:
        return pickler.pin(obj, OWNS_NATIVE)
    reduced = pickler.ordinary(obj)
    if not hooks.pickles or not isinstance(reduced, tuple) or reduced[0] is rebuild.pinned:
        return reduced
    if not attributes and DISKS.carries is None:
        return reduced
    make, arguments, state, items, pairs, fill = (*reduced, None, None, None, None)[:6]
    if not native and _looks_itself_up(obj, attributes, make, reduced[1]):
        return by_attributes(obj)
    is_bare = not (native or reduced[1][1:]) and attributes and make in BARE
    # Most hooks pass on the very attributes, which then need no search.
    others = [name for name, it in attributes.items() if state.get(name, reduced) is not it] if type(state) is dict else attributes
    if is_bare and not others:
        return reduced
    given = {id(it): it for it in contents((arguments, state), 3)}
    missing = {name: attributes[name] for name in others if not _is_given(name, attributes, state, given)}
    if is_bare and not missing:
        return reduced
    computed = computed_at_load(type(obj), make)
    left_out = {name: value for name, value in missing.items() if name not in computed and not is_derived(name)}
    left_out = {name: value for name, value in left_out.items() if type(value) is not dict or not is_by_address(value)}
    if native and (left_out or any(id(attributes[name]) in given for name in native)):
        return pickler.pin(obj, OWNS_NATIVE)
    is_owner = (native and hooks.frees) or any(_frees_pointer(it) for name, it in missing.items() if not is_derived(name))
    if is_owner and not has_further_data(contents((arguments, state), LEVELS), attributes):
        return pickler.pin(obj, OWNS_NATIVE)  # the copy would get empty memory
    made_again = map(missing.get, missing.keys() - left_out.keys())
    if DISKS.carries is not None and (native or not attributes or not ATOMS.issuperset(map(type, made_again))):
        why = next(filter(None, map(DISKS.why_it_stays, given.values())), None)
        if why is not None:
            return pickler.pin(obj, why)
    if make not in BARE and make is not type(obj):
        # A function of the library makes the object, and may compute anything that is private.
        left_out = {name: value for name, value in left_out.items() if name[:1] != "_"}
    cls, whole = type(obj), (make, arguments, (fill, state, left_out), items, pairs, set_whole)
    is_constructed = constructors.is_constructed(cls, make) and bool(missing or (attributes and reduced[1][1:]))
    if rebuild.Context.has_older_nodes or not (is_constructed or (left_out and make not in (*BARE, cls) and not is_notebook_class(cls))):
        return whole if left_out else reduced
    derived, spare = set(filter(is_derived, missing)), None
    if not (native or items or pairs or fill or (state is not None and defines(cls, "__setstate__") and not is_constructed)):
        spare = constructors.spare_of(pickler, cls, attributes, {*given, *map(id, left_out.values())}, derived)
    return constructors.reduce(pickler, obj, whole, spare, derived)


def is_freed_by_finalizer(obj: Any) -> bool:
    """A `weakref.finalize` may get an address from the attributes of an object without hooks, as in the random generators of CuPy."""
    if not weakref.getweakrefcount(obj) or ((hooks := of(type(obj))) and hooks.pickles):
        return False
    calls = [
        it.__callback__.peek() for it in weakref.getweakrefs(obj) if type(it) is weakref.ref and type(it.__callback__) is weakref.finalize
    ]
    arguments = (it for _, _, positional, named in filter(None, calls) for it in (*positional, *named.values()))
    passed = {it for it in arguments if type(it) is int and it > _HIGHEST_PID and it != id(obj)}
    return bool(passed) and any(type(it) is int and it in passed for it in instances.all_attributes(obj).values())


def _looks_itself_up(obj: Any, attributes: dict[str, Any], make: Any, arguments: tuple[Any, ...]) -> bool:
    """Whether a decorator's hook would ask the notebook, one of its classes or a descriptor for it. These have it only after the load."""
    names = [it for it in arguments if type(it) is str]
    is_named = "__module__" in attributes and any(it.startswith("__main__") for it in names)
    owners = (it for it in arguments if names and is_a(it, type) and is_notebook_class(it))
    is_member = any(vars(it).get(name) is obj for it in owners for name in names)
    is_asked = type(make) is MethodType and getattr(make.__func__, "__name__", None) == "__get__"
    return (is_named or is_member or is_asked) and layouts.is_only_attributes(type(obj))


def by_attributes(obj: Any) -> Any:
    """The reduce value that asks no hook."""
    return instances.instance, (type(obj), object), (None, None, instances.all_attributes(obj)), None, None, set_whole


def shared_with_class(obj: Any, *others: Any) -> Any:
    """The reduce value of a library's object whose ``__dict__`` is an attribute of its class; None for any other object. `others`:
    objects that are to be loaded before it."""
    cls, own = type(obj), instances.attributes_of(obj)
    name = next((name for base in cls.__mro__ if library_of(base) for name, it in vars(base).items() if it is own), None)
    if own is None or name is None or is_a(obj, dict):
        return None
    # The table itself may travel by its name, with only those entries that look like options.
    return instances.instance, (cls, object), (name, dict(own), *others), None, None, share_with_class


def _is_native(name: str, value: Any, hooks: Hooks) -> bool:
    """Whether the attribute is a pointer or, in an object with a ``__del__``, anything else that cannot leave this process."""
    if type(value) in ATOMS:
        if not hooks.frees or type(value) is not int:
            return False
        return (value >= _LOWEST_ADDRESS and _HANDLE.search(name) is not None) or (value > _HIGHEST_PID and name in hooks.freed)
    if type(value) not in _CONTAINERS:
        return is_pointer(value) or (hooks.frees and not hooks.pickles and _stays(value))
    items = () if len(value) > _FEW else value.values() if type(value) is dict else value
    if hooks.frees and not hooks.pickles:
        return any(is_pointer(it) or _stays(it) for it in list(items) if type(it) not in ATOMS)
    return any(map(points, set(map(type, items)))) and any(map(is_pointer, list(items)))


def has_pointer(attributes: dict[str, Any]) -> bool:
    return any(_is_native(name, value, Hooks(pickles=True, frees=True)) for name, value in attributes.items())


def _frees_pointer(value: Any) -> bool:
    hooks = None if type(value) in ATOMS else of(type(value))
    return hooks is not None and hooks.frees and has_pointer(instances.all_attributes(value))


def is_by_address(table: Any) -> bool:
    """Whether it is a dictionary that finds its values by `id`. An equal copy of it finds nothing."""
    first = itertools.islice(table.items(), _FEW) if type(table) is dict else ()
    numbers = ((it, value) for key, value in first if type(key) is not str for it in contents(key, 2) if type(it) is int)
    return any(it >= _LOWEST_ADDRESS and it in map(id, contents(value, 1 + (type(value) is tuple))) for it, value in numbers)


def is_pointer(value: Any) -> bool:
    cls: Any = type(value)
    return points(cls) and (not issubclass(cls, _POINTERS) or bool(value))


@by_class.cached
def points(cls: type) -> bool:
    return issubclass(cls, _POINTERS) or cls.__name__ == "PyCapsule" or module_name(cls) == "_cffi_backend"


def _stays(value: Any) -> bool:
    cls: Any = type(value)
    if known(cls).reduce is not None or library_of(cls) is None:
        return stays(value)
    return _refuses(value)


def _refuses(value: Any) -> bool:
    try:
        hook_calls.reduce_value(value)
    except Exception:  # noqa: BLE001 - code of the library
        return True
    return False


def contents(value: Any, depth: int) -> list[Any]:
    """The value and, so many levels deep, what it contains."""
    found = [value]
    if depth and type(value) in _CONTAINERS and (type(value) is dict and depth > 1 or len(value) <= _FEW):
        for it in list(value.values() if type(value) is dict else value):
            found += contents(it, depth - 1) if type(it) in _CONTAINERS else (it,)
    return found


def has_further_data(given: list[Any], attributes: dict[str, Any]) -> bool:
    """Whether the `contents` of a hook's answer have anything that the attributes do not have."""
    own = contents(attributes, LEVELS + 1)
    addresses, texts = set(map(id, own)), [it for it in attributes.values() if type(it) is str and it]
    further = [it for it in given if id(it) not in addresses and it is not None and not callable(it)]
    if any(type(it) in _ANSWERS and it and len(contents(it, 2)) == 1 for it in further):
        return True  # it is too long to be read
    # The text form of a value, such as a URL, contains its parts.
    if any(type(it) not in _ANSWERS and not (type(it) is str and any(part in it for part in texts)) for it in further):
        return True
    # Equal small numbers are one object, so only their count shows a further one.
    return sum(type(it) is int for it in given) > sum(type(it) is int for it in own)


def _is_given(name: str, attributes: dict[str, Any], state: Any, given: dict[int, Any]) -> bool:
    """Whether the hook has given the attribute, as it is or in another form."""
    value, table = attributes[name], state[0] if type(state) is tuple and state else state
    if type(table) is dict and name in table:
        there = table[name]
        if there is value:
            return True
        if type(there) in (int, float, bool) and type(value) is type(there):
            return bool(there == value)
        return not (there is None or type(there) in _CONTAINERS and not there and type(value) is type(there) and value)
    # The state has the value as another attribute, which says nothing about this one.
    if type(table) is dict and type(value) not in ATOMS and id(value) in given:
        if any(it is value and table.get(other) is value for other, it in attributes.items()):
            return False
    # Equal small numbers are one object, so that one of them in the hook's answer proves nothing.
    return id(value) in given and type(value) not in (int, bool, type(None))


@by_class.cached
def _computed_by(cls: type, starts: tuple[str, ...]) -> frozenset[str]:
    """The attributes that these methods, and those that they call, set to something else than a constant or an empty container."""
    found: set[str] = set()
    for code, steps in hook_calls.methods(cls, starts):
        found.update(_not_constant(steps))
        if any(it.endswith("_swiginit") for it in code.co_names):
            found.add("this")  # SWIG's constructors set it in compiled code
        if "setattr" in code.co_names or "__setattr__" in code.co_names:
            found.update(it for it in code.co_consts if type(it) is str)
        found.update(key.argval for key, it in zip(steps, steps[1:]) if it.opname == "STORE_SUBSCR" and type(key.argval) is str)
    return frozenset(found)


def resets(cls: type) -> bool:
    """Whether its ``__setstate__`` sets an attribute to a constant, or writes an entry that it names."""
    for _, steps in hook_calls.methods(cls, ("__setstate__",)):
        if sum(it.opname == "STORE_ATTR" for it in steps) > len(list(_not_constant(steps))):
            return True
        if any(key.opname == "LOAD_CONST" and it.opname == "STORE_SUBSCR" for key, it in zip(steps, steps[1:])):
            return True
    return False


def computed_at_load(cls: Any, make: Any) -> frozenset[str]:
    return _computed_by(cls, ("__setstate__",) if make in BARE else ("__setstate__", "__new__", "__init__"))


@by_class.cached
def only_passed(cls: type) -> frozenset[str]:
    """The attributes in which a constructor stores nothing but its parameters."""
    names, computed = set[str](), set[str]()
    for code, _ in hook_calls.methods(cls, ("__setstate__", "__new__", "__init__")):
        steps = statements.steps_of(code)
        parameters = set(code.co_varnames[: code.co_argcount]).difference(it.argval for it in steps if it.opname == "STORE_FAST")
        names.update(it.argval for it in steps if it.opname == "STORE_ATTR")
        computed.update(_not_constant(steps, parameters))
    return frozenset(names - computed)


def _not_constant(steps: list[dis.Instruction], but: Container[str] = ()) -> Iterator[str]:
    """The attributes that these steps set to anything but a constant, an empty container or one of these variables."""
    stack: list[bool] = []  # tells of the topmost values whether each is constant
    for step in steps:
        name, count = step.opname, step.arg or 0
        if but and step.is_jump_target:
            stack.clear()  # the other branch may have computed the value
        if name == "LOAD_CONST" or name in ("BUILD_LIST", "BUILD_MAP") and not count:
            stack.append(True)
        elif name.startswith("LOAD_FAST"):
            stack += [step.argval in but] * name.count("LOAD_FAST")
        elif name == "STORE_ATTR":
            if stack[-2:-1] != [True]:
                yield step.argval
            del stack[-2:]
        elif name == "UNPACK_SEQUENCE" and stack:
            stack[-1:] = stack[-1:] * count
        elif name in ("COPY", "DUP_TOP") and count <= 1:
            stack += stack[-1:]
        elif name in ("SWAP", "ROT_TWO"):
            count = count or 2
            stack[:0] = [False] * (count - len(stack))
            stack[-1], stack[-count] = stack[-count], stack[-1]
        else:
            stack.clear()


# What payloads call.


@stored("rebuild.set_whole")
def set_whole(obj: Any, whole: tuple[Any, Any, dict[str, Any]]) -> None:
    """The state that the object's hook gave, and the attributes that it left out."""
    fill, state, left_out = whole
    if fill is not None:
        fill(obj, state)
    elif state is not None and defines(type(obj), "__setstate__"):
        obj.__setstate__(state)
    elif state is not None:
        rebuild.set_state(obj, state)
    constructors.assign(obj, left_out)


@stored("rebuild.share_with_class")
def share_with_class(obj: Any, state: tuple[Any, ...]) -> None:
    name, attributes = state[:2]
    shared = getattr(type(obj), name)
    if attributes is not shared:  # the table may have come by name
        shared.clear()
        shared.update(attributes)
    object.__setattr__(obj, "__dict__", shared)
