"""Makes ``cell is EMPTY`` true again after a load, where the constant is a text, a number or a tuple.

Such values join no variables, so each group loads its own copy. The comparison may be written only after the move. Therefore the
copies are replaced just before code that compares can run, and a session without such code pays nothing.
"""

from __future__ import annotations

import ctypes
import sys
from collections import OrderedDict, deque
from collections.abc import Collection, Iterable
from contextlib import suppress
from functools import partial
from types import CellType, CodeType, FunctionType, ModuleType
from typing import TYPE_CHECKING, Any

from nbos_kernel.compat import cloudpickle
from nbos_kernel.internal.kinds.constructors import assign
from nbos_kernel.internal.objects import class_writes
from nbos_kernel.internal.settings import comparisons
from nbos_kernel.kinds import instances
from nbos_kernel.objects.classify import ATOMS, is_a, is_notebook_class, referents
from nbos_kernel.objects.kind import Sharing, known
from nbos_kernel.objects.pins import Placeholder
from nbos_kernel.settings.modules import is_made_here

if TYPE_CHECKING:
    from nbos_kernel.internal.groups.groups import Group
    from nbos_kernel.internal.session.session import Session

_SAMPLE = 5000


class Constants:
    def __init__(self) -> None:
        self._operands: set[comparisons.Operand] = set()
        # The identities of all variables after the last load, which the next cell notes.
        self._loaded: dict[str, int] = {}
        self._has_loaded = False
        # No cell has reached these members since their load.
        self._arrived: set[str] = set()
        # The identities of the constants for which all variables were searched.
        self._searched: set[int] = set()

    def loaded(self, members: Iterable[str], namespace: dict[str, Any]) -> None:
        self._has_loaded = True
        for member in members:
            self._arrived.add(member)
            self._searched.discard(id(namespace.get(member)))

    def before(self, codes: list[CodeType], reached: set[str], session: Session) -> set[str]:
        """This code is about to run. Returns the members in which copies were replaced."""
        if self._has_loaded:
            self._loaded, self._has_loaded = {name: id(it) for name, it in list(session.namespace.items())}, False
        groups = {it.key: it for it in map(session.groups.by_member.get, self._arrived & reached) if it is not None}
        count = len(self._operands)
        for code in [*codes, *(code for it in groups.values() for code in it.facts.codes)]:
            self._operands.update(comparisons.operands(code))
        if not groups and (count == len(self._operands) or not self._loaded):
            return set()
        self._arrived -= reached
        own, changed = self._of_notebook(session), set[str]()
        # Earlier cells may have passed the copies of a constant on to any variable.
        has_news, self._searched = not self._searched.issuperset(map(id, own)), set(map(id, own))
        for key, group in list((session.groups.by_key if has_news else groups).items()):
            constants = own + (_of_libraries(group) if key in groups else [])
            if constants := [it for it in constants if group.facts.classes or type(it) is not comparisons.Attribute]:
                with suppress(Exception):  # a thread may change a container meanwhile, and the hash of a key may raise
                    changed.update(group.members if _Search(constants, session).replaces_in(session.values(group)) else ())
                session.unfolded.add(key)
        return changed

    def _of_notebook(self, session: Session) -> list[Any]:
        """A variable that a cell has set since the last load has no copies."""
        variables = {name: it for name, it in list(session.namespace.items()) if self._loaded.get(name) == id(it) or type(it) is ModuleType}
        found = [value for it in self._operands if (value := comparisons.value_of(it, variables)) is not None]
        if comparisons.PARAMETER in self._operands:
            # Equal tuples are often meant to stay apart, as in `point is not other`.
            found += [it for name, it in variables.items() if type(it) is str and str(name).isupper() and comparisons.is_copied(it)]
        for cls in {id(cls): cls for it in session.groups.by_key.values() for cls in it.facts.classes.values()}.values():
            found += comparisons.of_functions(vars(cls).values(), cls)
        for module in map(sys.modules.get, list(cloudpickle.PICKLE_BY_VALUE_MODULES)):
            found += comparisons.of_functions(filter(is_made_here, list(vars(module).values()))) if type(module) is ModuleType else []
        return found


CONSTANTS = Constants()


def _of_libraries(group: Group) -> list[Any]:
    # The walk meets no instance in a heap, but it meets their class.
    named = [vars(home).get(name) for module, name in group.facts.calls if type(home := sys.modules.get(module)) is ModuleType]
    classes: list[Any] = [*group.facts.types, *(it for it in named if is_a(it, type))]
    bases = {id(base): base for cls in classes for base in cls.__mro__}.values()
    return [it for base in bases if not is_notebook_class(base) for it in comparisons.of_library(base)]


def _is_equal(one: Any, other: Any) -> bool:
    """No code of the notebook runs, and 1 is not 1.0."""
    if one is other or (cls := type(one)) is not type(other):
        return one is other
    if is_a(one, tuple):
        is_alike = tuple.__len__(one) == tuple.__len__(other) and not instances.attributes_of(one)
        return is_alike and all(map(_is_equal, tuple.__iter__(one), tuple.__iter__(other)))
    return cls in ATOMS and one == other and (cls not in (float, complex) or repr(one) == repr(other))


class _Search:
    def __init__(self, constants: list[Any], session: Session) -> None:
        self._session = session
        self._names = {str(it) for it in constants if type(it) is comparisons.Attribute}
        constants = list({id(it): it for it in constants if type(it) is not comparisons.Attribute}.values())
        # The copies of two equal constants cannot be told apart.
        unique = [it for it in constants if not any(other is not it and _is_equal(it, other) for other in constants)]
        self._atoms = {it: it for it in unique if type(it) in ATOMS}
        self._tuples = [it for it in unique if type(it) not in ATOMS]
        self._types = {id(type(it)) for it in unique}

    def replaces_in(self, values: dict[str, Any]) -> bool:
        namespace, codec = self._session.namespace, self._session.codec
        # A tuple keeps its identity within its own group, so an equal one there is no copy.
        self._tuples = [it for it in self._tuples if id(it) not in map(id, values.values())]
        found = self._copies((name, it) for name, it in values.items() if name in namespace and not name.isupper())
        # Two variables with one tuple would be one group.
        named = set(map(id, list(namespace.values()))) if found else ()
        namespace.update(found := [(name, it) for name, it in found if type(it) in ATOMS or id(it) not in named])
        work, seen, has_replaced = list(values.values()), set(codec.by_name), bool(found)
        # Most compared attributes hold no words, which a sample shows.
        while work and (self._types or has_replaced or len(seen) < _SAMPLE):
            if id(it := work.pop()) not in seen:
                seen.add(id(it))
                has_copy = False
                if self._names and type(it) not in (list, tuple, dict) and is_made_here(type(it)):
                    has_replaced |= self._interns(it)
                for part in self._parts(it):
                    if not (is_atom := type(part) in ATOMS):
                        work.append(part)
                    if part in self._atoms if is_atom else self._tuples:
                        has_copy = has_copy or self._constant(part) is not part
                if has_copy:
                    self._replace_in(it)
                    has_replaced = True
        return has_replaced

    def _parts(self, it: Any) -> Collection[Any]:
        """Code and singletons of libraries would lead to all objects of the process."""
        cls: Any = type(it)
        if cls is list or cls is tuple:
            return list(it)
        if cls is dict:
            return [*it, *it.values()]
        if is_a(it, type, FunctionType):
            if not is_made_here(it):
                return ()
            return (it.__closure__, it.__defaults__, it.__kwdefaults__) if cls is FunctionType else list(vars(it).values())
        if is_a(it, ModuleType, Placeholder) or known(cls).sharing is Sharing.NOTHING or self._session.codec.singletons.find(it):
            return ()
        return [*referents(it), *(dict.keys(it) if is_a(it, dict) else ())]

    def _constant(self, it: Any) -> Any:
        """The constant of which it is a copy, or itself."""
        for constant in [self._atoms.get(it, it)] if type(it) in ATOMS else self._tuples:
            if _is_equal(it, constant):
                return constant
        return it

    def _copies(self, pairs: Iterable[tuple[Any, Any]]) -> list[tuple[Any, Any]]:
        return [(place, constant) for place, it in pairs if id(type(it)) in self._types and (constant := self._constant(it)) is not it]

    def _replace_in(self, holder: Any) -> None:
        base: Any = next((it for it in (list, deque, tuple, OrderedDict, dict, CellType, type) if is_a(holder, it)), None)
        if base in (list, deque, tuple):
            for at, it in self._copies(enumerate(base.__iter__(holder))):
                (_set_in_tuple if base is tuple else base.__setitem__)(holder, at, it)
        elif base in (dict, OrderedDict):
            self._replace_in_table(holder, base)
        elif base is CellType:
            holder.cell_contents = self._constant(holder.cell_contents)
        elif base is type:
            for name, it in self._copies(pair for pair in vars(holder).items() if not pair[0].startswith("__")):
                with suppress(TypeError):  # a compiled class refuses
                    class_writes.put(holder, name, it)
            return
        if type(holder) is not base:
            assign(holder, dict(self._copies(instances.all_attributes(holder).items())))

    def _interns(self, holder: Any) -> bool:
        attributes = {} if is_a(holder, type) else instances.all_attributes(holder)
        words = {name: sys.intern(it) for name in self._names if type(it := attributes.get(name)) is str and it.isidentifier()}
        assign(holder, words)
        return bool(words)

    def _replace_in_table(self, table: Any, base: Any) -> None:
        """A key is replaced by filling the table again. No Python code runs meanwhile, so no interrupt or thread can come between."""
        steps, pairs = [], self._copies(base.items(table))
        if self._copies(enumerate(base.keys(table))) and all(map(_is_plain, base.keys(table))):
            steps, pairs = [partial(base.clear, table)], [(self._constant(key), self._constant(it)) for key, it in base.items(table)]
        # A key whose hash has changed would get a second entry.
        steps += [partial(base.__setitem__, table, *pair) for pair in pairs if base.__contains__(table, pair[0])]
        list(map(partial.__call__, steps))


def _is_plain(key: Any) -> bool:
    return type(key) in ATOMS or (type(key) is tuple and all(map(_is_plain, key)))


def _set_in_tuple(holder: Any, at: int, equal: Any) -> None:
    """The tuple keeps its value and its hash. The old item stays alive, because readers trust the items of a tuple."""
    ctypes.pythonapi.Py_IncRef(ctypes.py_object(equal))
    ctypes.c_void_p.from_address(id(holder) + tuple.__basicsize__ + at * tuple.__itemsize__).value = id(equal)
