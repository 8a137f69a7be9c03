"""A number that the notebook has got from ``id`` travels with its object, and loads as the address of the copy.

Fine-tuning code often has ``head = set(map(id, model.fc.parameters()))``. The same numbers would match no parameter after a move.

A library's numbers do the same once one of its objects has a table whose keys are the ``id`` of objects that it holds. Other libraries may
use such a number as a name, which has to stay.
"""

from __future__ import annotations

import collections
import io
import itertools
import re
import sys
import weakref
from collections.abc import Iterable
from contextlib import suppress
from types import CodeType, FunctionType, ModuleType
from typing import Any

from nbos_kernel.internal.kinds import hook_calls
from nbos_kernel.internal.kinds.parts import ADDRESSES
from nbos_kernel.internal.objects import by_class, layouts
from nbos_kernel.internal.objects.by_class import module_name
from nbos_kernel.internal.objects.orders import own_parts
from nbos_kernel.kinds import instances, pickle_hooks
from nbos_kernel.objects.classify import ATOMS, is_a, referents
from nbos_kernel.objects.kind import known
from nbos_kernel.objects.libraries import library_of
from nbos_kernel.objects.pins import Placeholder
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.settings import statements
from nbos_kernel.stored import stored

# A variable is searched in full only if so many of its objects, and so many items at both ends of each container, have such a number.
_SAMPLE, _EDGE = 2000, 32
# So many objects of a variable are searched for a library's table.
_NEAREST = 200
_HOLDERS = frozenset({list, tuple, dict, collections.defaultdict, collections.OrderedDict})
# The libraries whose numbers follow their objects.
_FOLLOWED: set[str] = set()
# The search for the objects gives up after so many.
_SEARCHED = 3_000_000
_ALIGNMENT = 16
# So many characters of each text are searched.
_START = 1 << 16
# The address in an object's ``repr`` is no label.
_WRITTEN = re.compile(r"(?<![0-9.])(?<! at )([1-9][0-9]{13,14}(?![0-9])|0x[0-9a-f]{12}\b)")
_PICKLED = re.compile(rb"\x8a[\x06\x07](.{6})", re.DOTALL)


class Identities:
    def __init__(self) -> None:
        self._is_used = False
        # The objects by their addresses. They are let go before the notebook's code runs.
        self._found: dict[int, Any] = {}
        self._missed: set[int] = set()
        # The loaded variables that no code with ``id`` has reached since.
        self.arrived: set[str] = set()
        self.renewed: set[int] = set()

    def runs(self, cell: list[CodeType], groups: Iterable[Any], reached: set[str], namespace: dict[str, Any]) -> list[str]:
        """Returns the notices for a cell that may compare it with outdated numbers."""
        if "id" not in reached or "id" in namespace:
            return []
        functions = [it for group in groups for it in group.facts.codes]
        if any(map(_uses_id, _called(cell + functions, []))):
            self._is_used, self._missed = True, set()
        names = self.arrived & reached & namespace.keys()
        if not names or not any(map(_uses_id, _called(cell, functions))):
            return []
        self.arrived -= names
        stale = [it for it in sorted(names) if _numbers(namespace[it], is_sample=True) - self.renewed or _labels([namespace[it]])]
        return [f"NB0905: '{it}' seems to have numbers from id() of an earlier process, which do not hold here" for it in stale]

    def loaded(self, obj: Any) -> int:
        self._is_used, self._found[id(obj)] = True, obj
        self._missed.discard(id(obj))
        return id(obj)

    def let_go(self) -> None:
        self._found = {}

    def below(self, value: Any, namespace: dict[str, Any]) -> dict[int, Any]:
        """The objects whose numbers the value has."""
        if type(value) not in ATOMS and (owners := _owners_of_tables(value)):
            self._is_used = True
            _FOLLOWED.update(filter(None, (_plain_library(type(it)) for it in owners if it is not None)))
        if not self._is_used or Context.has_older_nodes or not self.objects(_numbers(value, is_sample=True), namespace, value):
            return {}
        found = self.objects(_numbers(value, is_sample=False), namespace, value)
        # A label cannot change, so the numbers that are looked up by it have to stay too.
        variables = [it for name, it in list(namespace.items()) if name[:1] != "_" and name not in ("In", "Out")]
        return found if _labels(variables).isdisjoint(found) else {}

    def is_only_numbers(self, value: Any, objects: dict[int, Any], namespace: dict[str, Any]) -> bool:
        """Whether it is like the output of ``id(a), id(b)``, and these objects have no such numbers. They may then lie in a heap."""
        is_bare = type(value) is int or (type(value) is tuple and len(value) <= _EDGE and ATOMS.issuperset(map(type, value)))
        return is_bare and not any(self.below(it, namespace) for it in objects.values())

    def objects(self, numbers: set[int], namespace: dict[str, Any], near: Any = None) -> dict[int, Any]:
        """An address may be free by now, so it is never read. The variables are searched for an object that has it, `near` first."""
        seen = {id(namespace)}
        wanted = self._search(numbers.difference(self._found), [near], seen) - self._missed
        self._missed |= self._search(wanted, list(namespace.values()) if wanted else [], seen)
        return {it: self._found[it] for it in numbers if it in self._found}

    def _search(self, wanted: set[int], level: list[Any], seen: set[int]) -> set[int]:
        """Gives the numbers that stay without an object."""
        while wanted and level and len(seen) < _SEARCHED:
            new = {id(it): it for it in level if type(it) not in ATOMS and id(it) not in seen}
            seen.update(new)
            self._found.update((it, new[it]) for it in wanted.intersection(new))
            wanted = wanted.difference(new)
            level = [part for it in new.values() for part in _parts(it)] if wanted else []
        return wanted


IDENTITIES = Identities()


@stored("rebuild.identity_of")
def identity_of(obj: Any, at_home: str) -> int:
    """A pinned object keeps its address."""
    number = int(at_home) if type(obj) is Placeholder else IDENTITIES.loaded(obj)
    IDENTITIES.renewed.add(number)
    return number


@by_class.cached
def _plain_library(cls: Any) -> str | None:
    """The library of a class whose instances are only attributes and items."""
    is_plain = (library := library_of(cls)) and not issubclass(cls, type) and known(cls).reduce is None
    return library if is_plain and layouts.is_all_python(cls) else None


def _owners_of_tables(value: Any) -> list[Any]:
    """For each table whose keys are addresses of the value's objects, the nearest object of a library above it, or None."""
    work: list[tuple[Any, Any]] = [(value, None)]
    tables = []
    for it, owner in work:
        cls: Any = type(it)
        if is_a(it, dict) and type(key := next(iter(dict.keys(it)), None)) is int and key in ADDRESSES:
            tables.append((it, key, owner))
        if len(work) < _NEAREST and (cls in _HOLDERS or module_name(cls) == "__main__" or _plain_library(cls)):
            owner = it if _plain_library(cls) else owner
            work += [(part, owner) for part in first_parts(it) if type(part) not in ATOMS and not is_a(part, type)]
    values = (part for it, key, _ in tables for part in pickle_hooks.contents(dict.get(it, key), 1))
    near = [*(it for it, _ in work), *values] if tables else []
    addresses = {id(weakref.ref.__call__(it) if is_a(it, weakref.ref) else it) for it in near}
    return [owner for it, key, owner in tables if key in addresses and not _is_renewed(owner, it, key)]


def _is_renewed(owner: Any, table: Any, key: int) -> bool:
    """A hook can make its table again, unless it passes the table on or takes the numbers from attributes of the values."""
    if owner is None or pickle_hooks.of(type(owner)) is None or _passes_on(owner, table):
        return False
    return not any(type(it) is int and it == key for it in instances.all_attributes(dict.get(table, key)).values())


def _passes_on(owner: Any, table: Any) -> bool:
    """Whether the hook's answer has this very attribute, and the load does not compute it."""
    with suppress(Exception):  # the pickler deals with the errors of a hook
        answer = hook_calls.reduce_value(owner)
        names = {name for name, it in instances.all_attributes(owner).items() if it is table}
        is_given = any(it is table for it in pickle_hooks.contents(answer[1:3], 3))
        return is_given and bool(names - pickle_hooks.computed_at_load(type(owner), answer[0]))
    return False


def first_parts(it: Any) -> Iterable[Any]:
    base: Any = next((base for base in (dict, list, tuple, set, collections.deque) if is_a(it, base)), None)
    if base is None or base.__len__(it) <= _EDGE:
        return referents(it)
    return list(itertools.islice(dict.values(it) if base is dict else base.__iter__(it), _EDGE))


def _uses_id(code: CodeType) -> bool:
    return "id" in code.co_names and any(it.names == ("id",) for it in statements.chains(code))


def _called(codes: list[CodeType], functions: list[CodeType]) -> set[CodeType]:
    """The codes, their inner ones, and the functions that these name or that need no name."""
    found, work = set[CodeType](), codes + [it for it in functions if it.co_name.startswith(("__", "<"))]
    for code in work:
        if code not in found:
            found.add(code)
            work += [it for it in code.co_consts if type(it) is CodeType] + [it for it in functions if it.co_name in code.co_names]
    return found


def _labels(work: list[Any]) -> set[int]:
    """The numbers in texts, pickles and arrays that can be addresses."""
    found, seen, array = set[int](), {id(Context.namespace)}, getattr(sys.modules.get("numpy"), "ndarray", None)
    for it in itertools.islice(work, _SAMPLE):
        cls = type(it)
        if cls is str:
            found.update(int(number, 0) for number in _WRITTEN.findall(it, 0, _START))
        elif cls in (bytes, bytearray):
            found.update(int.from_bytes(number, "little") for number in _PICKLED.findall(it, 0, _START))
            work.append(it[:_START].decode("latin-1"))
        elif cls in (io.BytesIO, io.StringIO):
            work.append(it.closed or it.getvalue())
        elif cls is array:
            some = it.flat[:: 1 + it.size // _SAMPLE].tolist() if it.dtype.kind in "iuOU" else []
            found.update(number for number in some if type(number) is int)
            work += some[:_EDGE]
        elif cls not in ATOMS and id(it) not in seen:
            seen.add(id(it))
            work += itertools.islice(it if cls in (list, tuple, set) else it.items() if cls is dict else _parts(it), _EDGE)
    return {it for it in found if it in ADDRESSES and it % _ALIGNMENT == 0}


def _parts(it: Any) -> Iterable[Any]:
    """Code of libraries would lead to all objects of the process, and the shell to those of nbos, which may have reused the address."""
    if it is Context.shell:
        return ()
    if is_a(it, weakref.ref):
        return (weakref.ref.__call__(it),)
    return own_parts(it) if is_a(it, type, FunctionType, ModuleType) else referents(it)


def _numbers(value: Any, *, is_sample: bool) -> set[int]:
    """The integers in the notebook's own data, and in that of followed libraries, that can be addresses."""
    found, work, seen = set[int](), [value], {id(Context.namespace)}
    for it in itertools.islice(work, _SAMPLE if is_sample else None):
        if type(it) is int:
            if it in ADDRESSES and it % _ALIGNMENT == 0:
                found.add(it)
        elif type(it) not in ATOMS and id(it) not in seen and (it is value or not is_a(it, type)):
            seen.add(id(it))
            cls: Any = type(it)
            is_followed = bool(_FOLLOWED) and _plain_library(cls) in _FOLLOWED
            parts = it if type(it) in (list, tuple) else referents(it) if is_followed else own_parts(it)
            work += (*parts[:_EDGE], *parts[-_EDGE:]) if is_sample and len(parts) > 2 * _EDGE else parts
    return found
