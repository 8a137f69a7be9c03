"""The parts of a group that a library can reach without a variable's name. The scanner's ``counts.rs`` finds them by reference counts."""

from __future__ import annotations

import enum
import sys
import weakref
from types import BuiltinFunctionType, CellType, FunctionType, MappingProxyType, MethodType, ModuleType
from typing import Any

from nbos_kernel.internal.groups.facts import OwnRef
from nbos_kernel.internal.groups.groups import Group
from nbos_kernel.internal.kinds import self_contained
from nbos_kernel.internal.objects import layouts, members, scanner
from nbos_kernel.internal.session.session import Session
from nbos_kernel.kinds import functions, pickle_hooks
from nbos_kernel.objects.classify import ATOMS, defines
from nbos_kernel.objects.kind import Sharing, known

# The scanner begins again whenever it has met new classes.
_ROUNDS = 40
# The garbage collector sees all that the kinds of these classes know.
_TRANSPARENT = (FunctionType, MethodType, BuiltinFunctionType, CellType, MappingProxyType, weakref.ref)


class Role(enum.IntFlag):
    """The part of a class's instances in the count. Those without any flag cannot change."""

    COUNTED = enum.auto()
    # The garbage collector knows their references.
    TRAVERSED = enum.auto()
    WEAK_TARGET = enum.auto()
    WEAK_REFERENCE = enum.auto()
    ARRAY = enum.auto()
    # Their memory or their parts may be reached in a way that no count shows.
    UNCLEAR = enum.auto()
    # They are no tokens, but may lead to one.
    FROZEN = enum.auto()


# Each class has its usual role, and that in a group whose hooks are too slow to be called on suspicion.
_ROLES: weakref.WeakKeyDictionary[type, tuple[int, int]] = weakref.WeakKeyDictionary()


def parts(session: Session, group: Group, named: list[Any], *, has_slow_hooks: bool) -> list[Any]:
    """`named` has one item for each reference from a variable. Raises `Refused` if the scanner cannot tell."""
    names = set(group.names)
    # The scanner begins with the last root. The oldest variable most likely has its items in the order of memory.
    roots = [it for name, it in list(session.namespace.items())[::-1] if name in names]
    roots += _own_references(group)
    named += _own_references(group)
    for _ in range(_ROUNDS):
        roles = {id(cls): both[has_slow_hooks] for cls, both in list(_ROLES.items())}
        roles |= {id(cls): roles[id(cls)] & ~int(Role.UNCLEAR) for cls in self_contained.passed() if id(cls) in roles}
        ways = list(roles), list(roles.values()), weakref.getweakrefcount, weakref.ref.__call__
        found, new = scanner.call(b"reachable", roots, named, group.facts.tokens, *ways)
        if not new:
            return [it for it in found if id(it) not in session.codec.by_name and not _is_constant(it)]
        _ROLES.update((cls, _roles(cls)) for cls in {*new, *group.facts.types} if cls not in _ROLES)
    raise scanner.Refused


def _own_references(group: Group) -> list[Any]:
    entries = (it for island in group.islands for it in island.entries.values())
    of_parts = (it for part in group.routes.parts.values() for it in part.mortals) if group.routes else ()
    return [it for it in (*entries, *group.facts.mortals, *of_parts) if type(it) is OwnRef]


def _is_constant(it: Any) -> bool:
    """Code shares its tuples with the data, and a function leads to the globals of its module."""
    if type(it) is dict:
        return functions.module_of(it) is not None
    return type(it) is OwnRef or ((type(it) is tuple or type(it) is frozenset) and ATOMS.issuperset(map(type, it)))


def _roles(cls: Any) -> tuple[int, int]:
    kind = known(cls)
    if cls in ATOMS or issubclass(cls, (type, ModuleType)) or kind.sharing is Sharing.NOTHING or layouts.is_any_value(cls):
        return 0, 0
    role = Role.COUNTED | Role.TRAVERSED * layouts.is_collected(cls) | Role.WEAK_TARGET * bool(cls.__weakrefoffset__)
    role |= Role.WEAK_REFERENCE * issubclass(cls, weakref.ref) | Role.FROZEN * (cls in (tuple, frozenset, MethodType))
    if cls is getattr(sys.modules.get("numpy"), "ndarray", None):
        role |= Role.ARRAY
    elif not (issubclass(cls, _TRANSPARENT) or layouts.is_only_attributes(cls) or pickle_hooks.points(cls)):
        role |= Role.UNCLEAR * (kind.children is not None or members.has_buffer(cls))
        # Compiled code may share such an object's state with another one.
        if kind.state is None and (defines(cls, "__del__") or not layouts.is_collected(cls)):
            return int(role | Role.UNCLEAR), int(role)
    return int(role), int(role)
