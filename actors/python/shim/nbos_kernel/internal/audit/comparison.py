"""Compares the copies in this process with the description of their originals."""

from __future__ import annotations

import dis
import os
import pickle
import random
import re
import sys
import weakref
from collections.abc import Iterator
from contextlib import suppress
from copy import copy as shallow_copy
from types import FunctionType, MemberDescriptorType
from typing import Any

from nbos_kernel.internal.audit import trust
from nbos_kernel.internal.audit.description import STAYS, Describer, Description, Node, text_of
from nbos_kernel.internal.audit.trust import package_of
from nbos_kernel.internal.kinds import handles
from nbos_kernel.internal.kinds.parts import is_mapped, may_point
from nbos_kernel.internal.objects import by_class
from nbos_kernel.internal.settings import writers
from nbos_kernel.objects import libraries
from nbos_kernel.objects.classify import ATOMS, defines
from nbos_kernel.objects.digests import ADDRESS
from nbos_kernel.objects.kind import full_name
from nbos_kernel.objects.originals import MISSING
from nbos_kernel.objects.pins import Placeholder, pin_of
from nbos_kernel.settings.holders import is_of_numpy
from nbos_kernel.settings.modules import is_made_here

# The text of an empty slot.
_UNSET = "'<unset>'"
# A value that is computed at its first use looks like one of these before.
_UNFILLED = frozenset({"None", _UNSET, "list 0", "dict 0", "set 0", "tuple 0"})
_SHOWN = 80
# So many copies of a table with two entries seldom have one order by chance.
_COPIES = 10

# The path, the original, the copy, whether they may be a cache, and the pair above.
Pair = tuple[str, str | int, Any, bool, Any]
# An answer has the classes above a variable's difference, the nearest first, under the variable's name with this ending.
SUSPECTS = " suspects"


class Comparison:
    def __init__(self, description: Description, describer: Describer, namespace: dict[str, Any]) -> None:
        self._nodes, self._variables = description.nodes, description.variables
        self._describer = describer
        self._namespace = namespace
        self._names = {number: name for name, number in reversed(self._variables.items()) if type(number) is int}
        # The copies are kept, so that no other object gets their identities.
        self._equal: dict[tuple[str | int, int, bool], Any] = {}
        # The classes whose hooks have been read. None stands for one that has had no trial yet.
        self._steady: dict[type, bool | None] = {}
        # The first pair of each original that must stay one object.
        self._first: dict[str | int, Pair] = {}
        self._suspects: dict[str, str] = {}

    def differences(self) -> dict[str, str]:
        """The first one of each variable that has any."""
        found = {name: self._variable(name) if name in self._namespace else "it is missing there" for name in self._variables}
        return {name: where for name, where in found.items() if where is not None} | self._suspects

    def _variable(self, name: str) -> str | None:
        met: dict[tuple[str | int, int, bool], Any] = {}
        work: list[Pair] = [(name, self._variables[name], self._namespace[name], False, None)]
        for pair in work:
            # An object that has passed as a part of a cache is compared again where it is none.
            key = pair[1], id(pair[2]), pair[3]
            if key not in met and key not in self._equal:
                met[key] = pair[2]
                if (where := self._compare(pair, work)) is not None:
                    if self._finds_unsteady(pair):
                        return self._variable(name)
                    # Only the hook of a holder can make two objects of one.
                    starts = (pair[4], self._first.get(pair[1], pair)[4]) if self._lost_alias(pair) else (pair,)
                    suspects = (it for start in starts for it in self._classes_above(start))
                    self._suspects[name + SUSPECTS] = "\n".join(dict.fromkeys(suspects))
                    return where
        self._equal |= met
        return None

    def _classes_above(self, pair: Pair | None) -> Iterator[str]:
        """The list ends at a hook that has a reason: it refuses, finds the library's own object, or may have got a new handle."""
        while pair is not None and type(pair[2]) is not Placeholder and not _is_unique(pair[2]):
            if isinstance(pair[1], int):
                node, below = self._nodes[pair[1]], self._describer.look(pair[2])[1]
                numbers = ((node.below.get(step), text_of(it)) for step, it in below if step[0] == "." and type(it) is int)
                if any(isinstance(here, str) and here.isdecimal() and here != there for here, there in numbers):
                    return
                if any(step[0] == "." and type(it) in (str, bytes) and node.below.get(step) != text_of(it) for step, it in below):
                    if handles.has_one(pair[2]):
                        return
                yield node.cls
            pair = pair[4]

    def _compare(self, pair: Pair, work: list[Pair]) -> str | None:
        path, original, copy, is_cache, above = pair
        if isinstance(original, int) and original >= len(self._nodes):
            return None
        node = self._nodes[original] if isinstance(original, int) else Node("", original, {})
        if node.text == STAYS:
            return None
        cls = type(copy)
        if cls is Placeholder and not pin_of(copy).id:
            return f"{path} cannot be made there: {pin_of(copy).why}"
        text, children = self._describer.look(copy)
        if text == STAYS or (text.startswith("named ") != node.text.startswith("named ") and node.cls == full_name(cls)):
            return None
        if cls is int and path.endswith("pid") and copy == os.getpid():
            return None
        if text != node.text and not (is_cache and isinstance(copy, dict)):
            is_excused = (is_cache and not _UNFILLED.isdisjoint((text, node.text))) or _differ_in_addresses(node.text, text)
            is_excused = is_excused or (cls is str and above is not None and _is_cached_under(above[2], copy, path))
            is_excused = is_excused or (text == "dict 0" and above is not None and self._keeps_functions(node, above[2], path))
            is_excused = is_excused or (path.endswith("<repr>") and above is not None and _has_random_order(above[2]))
            # The library's single object has its tables in each process, and the census copies what the notebook has put there.
            if cls is dict and above is not None and above[1] not in self._names and path.rpartition(".")[2].startswith("_"):
                is_excused = is_excused or (_is_unique(above[2]) and above[2].__reduce_ex__(5)[1:] == ((),))
            return None if is_excused else f"{path} is here {node.text[:_SHOWN]} and there {text[:_SHOWN]}"
        if name := self._lost_alias(pair):
            return f"{path} is here the same object as {name}, and there it is not"
        below, has_caches = dict(children), _has_hash(copy) or (package_of(cls) in libraries.KNOWN and package_of(cls) != "__main__")
        for step in {**node.below, **below}:
            if step.startswith("<state ") and self._steady.setdefault(cls, None) is False:
                continue
            may_differ = is_cache or (has_caches and step.startswith("._") and not _is_argument(cls, step[1:], node.below.get(step)))
            if node.below.get(step) == _UNSET:
                continue
            if step in below and step in node.below:
                work.append((_shorten(path + step), node.below[step], below[step], may_differ, pair))
            elif not (may_differ or (step[0] == "." and _may_be_in_one(cls, step, node, below))):
                return f"{path}{step[:_SHOWN]} is {'only' if step in below else 'missing'} there"
        return None

    def _keeps_functions(self, table: Node, owner: Any, path: str) -> bool:
        """Whether a private table has only functions, which its library looks up and makes on demand. The copy will make its own."""
        values = [self._nodes[it] if isinstance(it, int) and it < len(self._nodes) else None for it in table.below.values()]
        name, package = path.rpartition(".")[2], libraries.library_of(owner)
        if not name.startswith("_") or not all(it is not None and it.cls == "builtins.function" for it in values):
            return False
        found = writers.of(tuple(it for it in list(sys.modules) if it.partition(".")[0] == package), name, is_table=True)
        return bool(found.fillers) and not found.setters

    def _lost_alias(self, pair: Pair) -> str | None:
        """The variable or path that leads to the original, and not to this copy."""
        path, original, copy, is_cache, _ = pair
        name = self._names.get(original) if isinstance(original, int) else None
        if name is None and isinstance(original, int) and not is_cache and "<" not in path and _is_made_to_change(copy):
            first = self._first.setdefault(original, pair)
            return None if first[2] is copy else first[0]
        return name if name and copy is not self._namespace.get(name, copy) and _can_change(type(copy)) and "<" not in path else None

    def _finds_unsteady(self, pair: Pair | None) -> bool:
        """Tries the classes above a difference. Only these need a trial, which pickles all that their objects lead to."""
        while pair is not None:
            if self._steady.get(cls := type(pair[2]), True) is None:
                self._steady[cls] = _is_steady(pair[2])
                if not self._steady[cls]:
                    return True
            pair = pair[4]
        return False


def _is_steady(copy: Any) -> bool:
    """Whether the hooks of a compiled class say the same of equal objects. Some write addresses, or a table in any order."""
    with suppress(Exception):
        both = copy, _copied(copy)
        one, other = (Describer({"": it}, {}, is_outline=False).describe([""], lambda: None) for it in both)
        return one == other
    return True


def _has_random_order(copy: Any) -> bool:
    """Whether copies of one object show its parts in different orders. Two plain kernels would then differ too."""
    with suppress(Exception):
        first, *others = (ADDRESS.sub("", repr(_copied(copy))) for _ in range(_COPIES))
        return any(it != first for it in others)
    return False


def _copied(it: Any) -> Any:
    try:
        return pickle.loads(pickle.dumps(it))
    except (pickle.PicklingError, AttributeError):
        return shallow_copy(it)  # it has closures, which only the shim's pickler can write


def _is_unique(copy: Any) -> bool:
    """Whether the object's own hook gives the same object each time."""
    cls: Any = type(copy)
    with suppress(Exception):
        if trust.of(cls) is trust.Trust.VALUE:
            reduced = cls.__reduce_ex__(copy, 5)
            return isinstance(reduced, str) or reduced[0](*reduced[1]) is reduced[0](*reduced[1])
    return False


def _is_cached_under(copy: Any, key: str, path: str) -> bool:
    """Whether a private text is the key of the copy in its class's table of instances. fsspec makes it from the process id."""
    cls, name = type(copy), path.rpartition(".")[2]
    tables = (it for base in cls.__mro__ for it in vars(base).values() if type(it) in (dict, weakref.WeakValueDictionary))
    return name.startswith("_") and name not in _stored_arguments(cls) and any(it.get(key) is copy for it in tables) and _is_unique(copy)


def _is_argument(cls: Any, attribute: str, original: str | int | None) -> bool:
    """Whether the original has a plain value there, and its constructor stores an argument there. That is no cache."""
    return isinstance(original, str) and original not in _UNFILLED and attribute in _stored_arguments(cls)


@by_class.cached
def _stored_arguments(cls: type) -> set[str]:
    found = set()
    for maker in (getattr(base, name) for base in cls.__mro__ if libraries.library_of(base) for name in ("__new__", "__init__")):
        if type(maker) is FunctionType:
            code, loaded = maker.__code__, list[str]()
            for step in dis.get_instructions(code):
                if (
                    step.opname == "STORE_ATTR"
                    and loaded[1:]
                    and loaded[-2] in code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]
                ):
                    found.add(step.argval)
                names = step.argval if type(step.argval) is tuple else (step.argval,)
                loaded = [*loaded, *names[-step.opname.count("LOAD_FAST") :]] if "LOAD_FAST" in step.opname else []
    return found


def _is_value(cls: Any) -> bool:
    """Python's rule is that an object which is hashed by its content does not change. So whatever it fills in later is a cache."""
    return cls.__hash__ is not None and cls.__eq__ is not object.__eq__


def _has_hash(it: Any) -> bool:
    """A class of values may refuse the hash of an instance that is not frozen."""
    with suppress(Exception):
        return _is_value(type(it)) and (not defines(type(it), "__setitem__") or hash(it) is not None)
    return False


def _can_change(cls: Any) -> bool:
    """A tensor has a hash too, and compares by element. A property with a setter also breaks Python's rule."""
    if not _is_value(cls) or (defines(cls, "__dlpack__") and defines(cls, "__setitem__")):
        return True
    return any(type(it) is property and it.fset is not None for base in cls.__mro__ for it in vars(base).values())


def _is_made_to_change(it: Any) -> bool:
    """Whether it is a weight, a random generator, or an object of the user. Hooks may well duplicate the tables and parts of a library."""
    cls: Any = type(it)
    if issubclass(cls, getattr(sys.modules.get("torch.nn"), "Parameter", ())):
        return True
    return cls is random.Random or is_of_numpy(cls) or (is_made_here(cls) and _can_change(cls))


def _may_be_in_one(cls: type, step: str, original: Node, copy: dict[str, Any]) -> bool:
    """Whether an attribute that only one of the two has makes no difference, given what their class has under that name."""
    found = next((vars(base)[step[1:]] for base in cls.__mro__ if step[1:] in vars(base)), MISSING)
    is_descriptor = hasattr(type(found), "__get__")
    if step in copy:
        return found is MISSING or found is copy[step] or is_descriptor or libraries.library_of(found) is None
    if type(found) in ATOMS:
        return text_of(found) == original.below[step]
    return is_descriptor and type(found) not in (FunctionType, MemberDescriptorType)


def _differ_in_addresses(original: str, copy: str) -> bool:
    """A library may also put the `id` of an object into a text. The copy was made here, so its addresses lead to memory of this process."""
    there, here = (re.split(r"(?<![\w.])(\d{7,15})(?![\w.])", it) for it in (original, copy))
    numbers = ((int(old), int(new)) for old, new in zip(there[1::2], here[1::2]) if old != new)
    return there[::2] == here[::2] and all(may_point(old) and may_point(new) and is_mapped(new) for old, new in numbers)


def _shorten(path: str) -> str:
    return path if len(path) <= 2 * _SHOWN else f"{path[:_SHOWN]}…{path[1 - _SHOWN :]}"
