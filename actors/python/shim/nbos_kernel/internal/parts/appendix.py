"""A new alias into a sealed group, such as the output of ``trees[3]``, travels in an *appendix* to the stream that other hosts have.

The appendix names objects by their numbers in that pickle's memo. The idle kernel pickles the group whole again, so that a planned move
finds nothing to send.
"""

from __future__ import annotations

import copy
import dataclasses
import io
import pickle
from collections.abc import Container
from typing import Any

from nbos_kernel.internal.encode import seals
from nbos_kernel.internal.encode.codec import SKELETON_LENGTH
from nbos_kernel.internal.groups.groups import Group, in_order, is_class, key_of
from nbos_kernel.internal.kinds import parts
from nbos_kernel.internal.objects import scanner
from nbos_kernel.internal.session.session import Session
from nbos_kernel.objects.survey import MANY
from nbos_kernel.wire.delta import Packed, append


def prepare(group: Group, memo: Any, packed: Packed) -> None:
    """The group is about to be sent as `packed`."""
    if seals.is_worth(group) and not (group.pins or group.facts.identities or group.routes or any(map(is_class, group.members))):
        memo = memo.copy()
        group.packed, group.numbers = packed, {token: memo[token][0] for token in group.facts.tokens if token in memo}


def wanted(session: Session, members: list[str]) -> dict[str, list[str]]:
    """The keys of the groups with an appendix or a seal that these members belong to or now lead into, each with its new aliases."""
    groups, found = session.groups, dict[str, list[str]]()
    for name in members:
        own = groups.by_member.get(name)
        if own is not None and own.core is not None:
            found.setdefault(own.key, [])
        if name in session.namespace and session.bindings.ids.get(name) != id(value := session.namespace[name]):
            other = groups.owner.get(id(_targets(value, groups.owner)[0]))
            if other is not None and other is not own and (other.core or other).seal is not None and not (other.pins or other.routes):
                found.setdefault(other.key, []).append(name)
    return found


def extend(session: Session, group: Group, new: list[str], current: set[str], nans: frozenset[int]) -> tuple[Group, Packed | None] | None:
    """The group with these aliases, and what to send if anything. None if it has to be pickled."""
    core, namespace, groups = group.core or group, session.namespace, session.groups
    if core.packed is None or not core.names or session.chunks.copies or session.chunks.distrusts:
        return None
    if not current.issuperset([*group.names, *new]) or any(session.bindings.ids.get(it) != id(namespace[it]) for it in core.names):
        return None
    # A name that leaves a group with other objects in it takes a walk.
    if any(it is not None and (it.facts.tokens or it.stale_since or len(it.members) > 1) for it in map(groups.by_member.get, new)):
        return None
    aliases = {name: namespace[name] for name in in_order({*group.names, *new}.difference(core.names))}
    targets = [id(it) for value in aliases.values() for it in _targets(value, core.numbers)]
    lists = set(map(id, aliases.values())).difference(targets)
    # The lists are copied, so they must belong to no other variable.
    are_free = not any(it in session.codec.by_name or scanner.token_at(it) or groups.owner.get(it, group) is not group for it in lists)
    if not are_free or not lists.isdisjoint(core.facts.tokens) or not all(it in core.numbers for it in targets):
        return None
    has_native_parts = any(parts.relatives(it, namespace.values()) for it in aliases.values())
    if has_native_parts or seals.of(session, core, nans, targets, lists, old=core.seal) != core.seal:
        return None
    data = _pickled(aliases, {it: (core.numbers[it],) for it in targets})
    members, facts = in_order([*core.members, *aliases]), copy.copy(core.facts)
    facts.tokens = [*facts.tokens, *lists]
    made = dataclasses.replace(core, key=key_of(members), members=members, facts=facts, fingerprint=data, seal=None, looked=-1, core=core)
    return made, None if data == group.fingerprint else append(core.packed, data, session.chunks)


def _targets(value: Any, known: Container[int]) -> Any:
    """The objects that an alias stands for: its value, or the items of a short slice."""
    return value if type(value) in (list, tuple) and 0 < len(value) < MANY and id(value) not in known else (value,)


def _pickled(aliases: dict[str, Any], numbers: dict[int, tuple[int]]) -> bytes:
    pickler = _Pickler(file := io.BytesIO(), 5)
    pickler.numbers = numbers
    pickler.dump((None, aliases))
    return SKELETON_LENGTH.pack(0) + file.getvalue()


class _Pickler(pickle.Pickler):
    numbers: dict[int, tuple[int]]

    def persistent_id(self, obj: Any) -> Any:
        return self.numbers.get(id(obj))
