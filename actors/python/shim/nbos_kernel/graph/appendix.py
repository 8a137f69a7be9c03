"""Sends the aliases that a reading cell has made of parts of a large group, without a look at the group.

After ``first = rows[0]`` the variable belongs to the group of ``rows``, and so does the output of ``model.config``. The group is sent
with the chunks of its `Base` and an *appendix*: a second pickle of these variables, which refers to the objects of the first. The next
look at all of the group makes one pickle of both. Whatever an appendix cannot say exactly is left to such a look at once.
"""

from __future__ import annotations

import struct
import time
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from nbos_kernel.graph.base import LARGE, Base
from nbos_kernel.graph.codec import Context
from nbos_kernel.graph.groups import Group, class_member, in_order, walk_one
from nbos_kernel.graph.pickler import Reference
from nbos_kernel.graph.session import Session
from nbos_kernel.graph.walk import Facts, Walker
from nbos_kernel.objects.pins import BOOK
from nbos_kernel.objects.segments import Cutter
from nbos_kernel.wire.chunks import Chunks, Layout
from nbos_kernel.wire.delta import Packed, pack
from nbos_kernel.wire.streams import Body, Payload

# A cell whose new values have more mutable objects than this has worked for as long as a look takes.
_MOST = 20_000
# The inline bytes of a stream that lies in so many buffers (`wire.streams`).
_IN_BUFFERS = struct.Struct("<BI")


@dataclass
class Spared:
    """Large groups that a cell has left as they were."""

    groups: list[Group]
    # The variables that the cell has set, and the values that those of these groups had before.
    rebound: set[str] = field(default_factory=set)
    before: dict[str, Any] = field(default_factory=dict)
    # Whether the cell's code proves that it has changed no object at all.
    is_proved: bool = False


class _Refused(Exception):
    """An appendix cannot say it."""


@dataclass
class _Variable:
    """A walk of one variable, up to the objects of spared groups."""

    facts: Facts
    # The spared group that it shares objects with, and their places there.
    group: Group | None = None
    places: dict[int, tuple[int, ...]] = field(default_factory=dict)

    def shares(self, group: Group, places: dict[int, tuple[int, ...]]) -> None:
        if self.group is not None and self.group is not group:
            raise _Refused
        self.group = group
        self.places |= places


class _Fenced(Walker):
    """Stops at the objects of spared groups."""

    def __init__(self, session: Session, spared: list[tuple[Group, Base]], cutter: Cutter) -> None:
        codec = session.codec
        super().__init__(session.namespace, codec.by_name, codec.singletons, session.groups.owner, cutter=cutter)
        self._spared = spared
        self.shared = _Variable(self.found)

    def share(self, memory: int) -> bool:
        for group, base in self._spared:
            if memory in base.numbers or memory in base.addresses:
                self.shared.shares(group, {memory: (base.numbers[memory],)} if memory in base.numbers else {})
                return False
        if len(self._seen) > _MOST:
            raise _Refused
        return super().share(memory)


class Appendices:
    def __init__(self, session: Session, spared: Spared, cutter: Cutter) -> None:
        self._session = session
        self._spared = spared
        self._cutter = cutter
        self._bases = [(group, group.base) for group in spared.groups if group.base is not None]
        self.changed: list[tuple[Group, Packed]] = []

    def run(self, touched: Iterable[str]) -> Iterable[str]:
        """Returns the members that are left to look at."""
        try:
            settled = self._run()
        except Exception:  # noqa: BLE001 - a refusal, an interrupt or code of a library: the usual look deals with each
            return touched
        finally:
            self._spared.before.clear()
        return [member for member in touched if member not in settled]

    def _run(self) -> set[str]:
        session, rebound = self._session, self._spared.rebound
        names = in_order(rebound.union(*(base.appended for _, base in self._bases)))
        start = time.perf_counter()
        self._forget_tokens()
        walker = _Fenced(session, self._bases, self._cutter)
        variables: dict[str, _Variable] = {}
        meetings: dict[str, list[Group]] = {}
        for name in names:
            walker.shared = variables[name] = _Variable(Facts())
            walker.shared.facts = walker.variable(name, session.namespace[name])
            meetings[name], walker.met = walker.met, []
        self._find_private(variables)
        by_key: dict[str, list[str]] = {}
        for joined in walker.groups().values():
            shared = _Variable(Facts())
            for name in joined:
                if (group := variables[name].group) is not None:
                    shared.shares(group, {})
            met = {group.key: group for name in joined for group in meetings[name] if not rebound.issuperset(group.members)}
            if any(group.key in met for group, _ in self._bases):
                raise _Refused
            if shared.group is not None:
                tokens = {token for name in joined for token in variables[name].facts.tokens}
                if any(self._has_any(group, tokens) for group in met.values()):
                    raise _Refused
                by_key.setdefault(shared.group.key, []).extend(joined)
        for group, base in self._bases:
            self._check(group, base, by_key.get(group.key, []))
        for group, base in self._bases:
            self._append(group, base, {name: variables[name] for name in in_order(by_key.get(group.key, []))})
            if time.perf_counter() - start > 4 * LARGE:
                base.doubt()  # each reading cell would pay for it again
        return {member for group, _ in self._bases for member in group.members}

    def _has_any(self, group: Group, tokens: set[int]) -> bool:
        """A token that a group is known for may be the identity of an object that is gone, and that a new one has now."""
        codec = self._session.codec
        walker = Walker(self._session.namespace, codec.by_name, codec.singletons, {}, cutter=self._cutter)
        return any(not tokens.isdisjoint(walk_one(walker, *it).tokens) for it in self._session.values(group).items())

    def _forget_tokens(self) -> None:
        """The tokens of the last appendices: their objects are walked again, and some may be gone."""
        owner = self._session.groups.owner
        for group, base in self._bases:
            for token in group.facts.tokens[base.tokens :]:
                if owner.get(token) is group:
                    del owner[token]
            del group.facts.tokens[base.tokens :]
            group.facts.cuts = dict(base.cuts)

    def _find_private(self, variables: dict[str, _Variable]) -> None:
        tokens = [token for it in variables.values() for token in it.facts.tokens]
        for group, base in self._bases if tokens else ():
            places = base.private(tokens)
            for it in variables.values():
                if found := {token: places[token] for token in it.facts.tokens if token in places}:
                    it.shares(group, found)

    def _check(self, group: Group, base: Base, names: list[str]) -> None:
        """Raises unless the group can have an appendix of these variables."""
        replaced = base.members & (base.appended | self._spared.rebound)
        # The first pickle has the old value of a replaced variable, so its name must stay in the group.
        if not replaced.issubset(names) or replaced == base.members or (replaced and group.facts.speaks):
            raise _Refused
        for name in names:
            other = self._session.groups.by_member.get(name)
            if other is not None and other is not group and (len(other.members) > 1 or any(other is it for it, _ in self._bases)):
                raise _Refused
        if names or base.appended:
            if base.packed is None or any(pin.kind != "autograd" for pin in base.pins):
                raise _Refused
            if not all(map(self._cutter.store.has, base.packed.buffers)):
                raise _Refused

    def _append(self, group: Group, base: Base, variables: dict[str, _Variable]) -> None:
        if not variables and not base.appended:
            return
        session, groups, facts = self._session, self._session.groups, Facts()
        for it in variables.values():
            facts.merge(it.facts)
        places = {token: place for it in variables.values() for token, place in it.places.items()}
        known = all(class_member(it) in groups.by_member for it in facts.classes) and facts.uses <= group.facts.uses
        if not known or not places.keys().isdisjoint(BOOK.owned_ids()):
            raise _Refused
        payload = self._dump(base, {name: session.namespace[name] for name in variables}, facts, places)
        layouts = self._cutter.store.layouts(payload.buffers)
        assert base.packed is not None and base.fingerprint is not None
        fingerprint = base.fingerprint + payload.fingerprint() if variables else base.fingerprint
        if fingerprint != group.fingerprint or base.layouts + layouts != group.layouts:
            self.changed.append((group, _extended(base.packed, payload, layouts, session.chunks)))
        group.fingerprint, group.received, group.layouts = fingerprint, None, base.layouts + layouts
        for name in variables:
            if (other := groups.by_member.get(name)) is not None and other is not group:
                groups.remove(other)
            session.bindings.note(name, id(session.namespace[name]))
        replaced = base.members & self._spared.rebound - base.appended
        base.replaced += [self._spared.before[name] for name in replaced]
        base.appended = frozenset(variables)
        groups.rename(group, base.members | base.appended)
        groups.owner.update(dict.fromkeys(facts.tokens, group))
        group.facts.merge(facts)
        group.flat = None
        pinned = {name: pin for (name, _), pin in sorted(payload.pins.items(), key=lambda it: it[1].kind != "autograd")}
        group.pins = list({pin.id: pin for pin in (*base.pins, *payload.pins.values())}.values())
        group.pinned_names = sorted([*(it for it in base.pinned_names if it[0] not in variables), *pinned.items()], key=lambda it: it[0])
        groups.repin(group)
        if base.replaced or (base.pins and variables):
            base.doubt()  # a look frees the old values, and finds the variables that lead to an old pin

    def _dump(self, base: Base, values: dict[str, Any], facts: Facts, places: dict[int, tuple[int, ...]]) -> Payload:
        if not values:
            return Payload([])
        whole = Facts()
        whole.merge(facts)
        whole.arrays += base.arrays
        whole.tokens += places
        context = Context(
            self._cutter, base.numbers, places, {key: Reference(number) for key, number in base.made.items() if number is not None}
        )
        payload = self._session.codec.dump(values, whole, context)
        assert context.pickler is not None
        if any(key in base.made for key in context.pickler.made.keys() - context.made.keys()):
            raise _Refused  # frames that share blocks, for one
        return payload


def _extended(base: Packed, appendix: Payload, layouts: list[Layout], chunks: Chunks) -> Packed:
    """The stream goes on with the appendix, and its buffers follow those of the base."""
    body = Body(base.inline[0], [])
    if not body.pieces:
        return pack(Payload([*body.stream(), *appendix.stream]), base.buffers + layouts, chunks)
    pieces = base.buffers[: body.pieces] + ([chunks.put(b"".join(appendix.stream))] if appendix.stream else [])
    return Packed([_IN_BUFFERS.pack(1, len(pieces))], _IN_BUFFERS.size, pieces + base.buffers[body.pieces :] + layouts)
