"""The groups a session consists of, as this process knows them.

A group is a set of members (variable names, classes as ``@class:ID``, places as ``@place:NAME``) that share
mutable objects, with the fingerprint of the bytes that were last sent or received for it.
"""

from __future__ import annotations

import dis
from collections.abc import Callable, Container, Iterable
from dataclasses import dataclass, field
from types import CodeType
from typing import Any

from nbos_kernel.internal.groups.routes import Island, Routes
from nbos_kernel.internal.groups.walk import Facts, Walker
from nbos_kernel.internal.objects.heap import Column, Unit
from nbos_kernel.internal.objects.panics import as_errors
from nbos_kernel.objects.bytecode import GIVE_MODULES
from nbos_kernel.objects.filling import Untouched
from nbos_kernel.objects.pins import BOOK, Pin
from nbos_kernel.settings.history import OUTPUT_NAME
from nbos_kernel.settings.places import PLACE_PREFIX, is_place
from nbos_kernel.wire.chunks import Layout
from nbos_kernel.wire.delta import Packed
from nbos_kernel.wire.streams import PART_MIN

CLASS_PREFIX = "@class:"
NOTHING: Any = object()
# The scanner tries refused variables again after so many runs of code.
_RETRY = 32
_UNBINDS = frozenset({"STORE_NAME", "STORE_GLOBAL", "DELETE_NAME", "DELETE_GLOBAL"})


def class_member(tracker_id: str) -> str:
    return CLASS_PREFIX + tracker_id


def is_class(member: str) -> bool:
    return member.startswith(CLASS_PREFIX)


def is_variable(member: str) -> bool:
    return not member.startswith((CLASS_PREFIX, PLACE_PREFIX))


def in_order(members: Iterable[str]) -> tuple[str, ...]:
    """As a group lists and pickles its members. The first one that leads to an object gives a pin its name: outputs come last."""
    return tuple(sorted(members, key=lambda member: (OUTPUT_NAME.match(member) is not None, member)))


def key_of(members: Iterable[str]) -> str:
    """A group's name in the manifest: its first variable, else its first class, else its first place. Ties
    cannot occur: a member belongs to one group."""
    return min(members, key=lambda member: (not is_variable(member), member))


@as_errors
def walk_one(walker: Walker, member: str, value: Any) -> Facts:
    how: Callable[[str, Any], Facts] = walker.notebook_class if is_class(member) else walker.place if is_place(member) else walker.variable
    return how(member, value)


def guess(stream: int, beside: int, facts: Facts) -> float:
    """Seconds that a look at a group of so many bytes takes, until it was measured: 100 MB/s of pickles, 5 GB/s of
    raw memory, 10 µs for each of many mutable objects, and what a small group takes."""
    objects = 10e-6 * max(0, len(facts.tokens) - 100)
    return 60e-6 + objects + stream / 100e6 + beside / 5e9 + segments_cost(facts) + scan_cost(facts)


def segments_cost(facts: Facts) -> float:
    return sum(it.size / 100e6 + 0.2e-6 * len(it.ids) for cut in facts.cuts.values() for it in cut.segments)


def scan_cost(facts: Facts) -> float:
    return 60e-9 * facts.nodes + 10e-9 * facts.items


@dataclass
class Group:
    key: str
    members: tuple[str, ...]
    facts: Facts
    # None: installed from another process. Our own bytes for the same objects may differ from the
    # ones we received, so there is nothing to compare with before we pickled it once.
    fingerprint: bytes | None = None
    # Of the bytes that were received, if they were and nothing was sent since: equal bytes need not be sent back.
    received: bytes | None = None
    # The memory beside the stream, in chunks.
    layouts: list[Layout] = field(default_factory=list)
    # The value of a lone variable that cannot change: while the name holds this very object there is nothing to look at.
    held: Any = NOTHING
    # What a container of values that cannot change consists of, where the value is one: quick to compare.
    flat: Any = None
    # The bytes of its stream at the last look.
    size: int = 0
    # Seconds that a look at it takes; a guess until there were two.
    cost: float = 0.0
    last: float = 0.0
    pins: list[Pin] = field(default_factory=list)
    # Names whose value, as a whole, is a pinned object: (name, pin).
    pinned_names: list[tuple[str, Pin]] = field(default_factory=list)
    # Of a group with pins: the tokens that are in its pickle as themselves. None if a seal with these pins has failed.
    travelling: Container[int] | None = ()
    # `Groups.doubts` at the last look.
    looked: int = -1
    # See ``seals`` and ``heap``.
    seal: int | None = None
    # A seal has failed, or has broken although the pickle was the same.
    seals_in_vain: bool = False
    units: list[Unit | Column] = field(default_factory=list)
    # The number of objects that only their hooks could describe for the last seal.
    hooked: int = 0
    # The parts that libraries can reach, and their seal (``holds``). This ends before a cell that names the group.
    watched: tuple[list[Any], int] | None = None
    # See ``appendix``: the stream as it was sent, the numbers of the tokens in it, and the same group without its appendix.
    packed: Packed | None = None
    numbers: dict[int, int] = field(default_factory=dict)
    core: Group | None = None
    # Of a group that was loaded: segments that the next version need not load again.
    untouched: Untouched | None = None
    # The number of the first cell whose change the stored version may lack (``stale``); 0 if it lacks none.
    stale_since: int = 0
    # Only a group with islands has these.
    routes: Routes | None = None
    came_with_islands: bool = False
    names: list[str] = field(init=False)

    def __post_init__(self) -> None:
        self.names = [member for member in self.members if is_variable(member)]

    def same(self, other: Group) -> bool:
        """Whether a standby that has this one needs the other."""
        return self.members == other.members and self.layouts == other.layouts and other.fingerprint in (self.fingerprint, self.received)

    def is_pinned_elsewhere(self) -> bool:
        return any(pin.kind == "object" and not BOOK.is_own(pin) for pin in self.pins)

    def unsent(self) -> None:
        """Others do not have its content."""
        self.fingerprint, self.received, self.held, self.flat, self.seal, self.looked = b"unsent", None, NOTHING, None, None, -1
        self.packed = self.core = self.routes = self.watched = None

    @property
    def islands(self) -> list[Island]:
        return [] if self.routes is None else list(self.routes.islands.values())

    def behind(self, names: Iterable[str]) -> list[Facts]:
        """The facts of the parts to which these names may lead."""
        if self.routes is None or all(it.is_batch for it in self.islands):
            return [self.facts]
        return [self.routes.parts[it] for it in self.routes.reached(names)]

    @property
    def needed(self) -> bool:
        """False for classes alone: they are kept as long as something else has instances of them."""
        return bool(self.names) or not all(map(is_class, self.members))


class Groups:
    """All groups, with look-up by member and by shared object."""

    def __init__(self) -> None:
        self.by_key: dict[str, Group] = {}
        self.by_member: dict[str, Group] = {}
        self.owner: dict[int, Group] = {}
        # The few groups that every capture asks about, so that it need not go through all.
        self.with_pins: dict[str, Group] = {}
        self.of_classes: dict[str, Group] = {}
        self.unknown: dict[str, Group] = {}
        self.stale: dict[str, Group] = {}
        # The members of groups with pins on another host, until code here can reach them. A copy with holes may change by itself, and
        # sending it would replace the original in its home.
        self.unreached: set[str] = set()
        # Seconds that a look at all of them would take.
        self.cost = 0.0
        # Counts the times that code has run which may have changed any group.
        self.doubts = 0
        # A load has replaced objects after such code, which may have kept the old ones.
        self.has_outdated = False
        # The variables that the scanner has refused, with the identities of their values.
        self.refused: dict[str, int] = {}
        # The variables whose batches have come to nothing, each with the first token that it had.
        self.unsplit: set[tuple[str, int]] = set()

    def add(self, group: Group) -> None:
        if group.key in self.by_key:
            self.remove(self.by_key[group.key])
        self.by_key[group.key] = group
        self.cost += group.cost
        if group.pinned_names:
            self.with_pins[group.key] = group
        if group.fingerprint is None:
            self.unknown[group.key] = group
        if group.stale_since:
            self.stale[group.key] = group
        if not group.needed:
            self.of_classes[group.key] = group
        self.by_member.update(dict.fromkeys(group.members, group))
        self.owner.update(dict.fromkeys(group.facts.tokens, group))

    def remove(self, group: Group) -> None:
        if self.by_key.get(group.key) is group:
            del self.by_key[group.key]
            self.cost = max(0.0, self.cost - group.cost) if self.by_key else 0.0
            self.unknown.pop(group.key, None)
            self.stale.pop(group.key, None)
            self.with_pins.pop(group.key, None)
            self.of_classes.pop(group.key, None)
        for member in group.members:
            if self.by_member.get(member) is group:
                del self.by_member[member]
                self.unreached.discard(member)
        owner = self.owner
        for token in group.facts.tokens:
            if owner.get(token) is group:
                del owner[token]

    def doubt(self) -> None:
        """Code has run that may have changed any group, and may have removed what the scanner refused."""
        self.doubts += 1
        if self.doubts % _RETRY == 0:
            self.refused.clear()
            self.unsplit.clear()

    def dissolve(self, group: Group, islands: list[Island]) -> None:
        """These islands of a new group become mainland."""
        if (gone := set(islands)) and (routes := group.routes) is not None:
            routes.islands = {name: it for name, it in routes.islands.items() if it not in gone}
            routes.dissolved += sum(it.facts.weight for it in gone if it.is_batch)
            if routes.dissolved > sum(it.facts.weight for it in group.islands):
                self.unsplit.update((name, token) for name in group.names for token in routes.parts[name].tokens[:1])
            if not routes.islands:
                group.routes = None

    def reach_places(self) -> None:
        """Code of a library has run here, which can reach any place without naming it."""
        for group in self.of(filter(is_place, self.unreached)):
            self.unreached.difference_update(group.members)

    def measured(self, group: Group, seconds: float) -> None:
        """A look at it took so long. Other processes make single looks slow; what two of them agree on counts."""
        cost, group.last = min(seconds, group.last), seconds
        if self.by_key.get(group.key) is group:
            self.cost += cost - group.cost
        group.cost = cost

    def repin(self, group: Group) -> None:
        """Its pinned names have changed."""
        if group.pinned_names:
            self.with_pins[group.key] = group
        else:
            self.with_pins.pop(group.key, None)

    def of(self, members: Iterable[str]) -> Iterable[Group]:
        """The groups of these members, each once."""
        return {it.key: it for it in map(self.by_member.get, members) if it is not None}.values()

    def closure(self, names: Iterable[str], reads: set[str], attributes: Container[str] = ()) -> set[str]:
        """Members reachable from `names`: the rest of their groups, the classes of their objects, and what the
        functions among them use. Every name that any of these functions uses is added to `reads`.

        An attribute, as those of the names in `attributes` are, counts only if the code may get the namespace as an object."""
        reached: set[str] = set()
        used = set(names)
        work = [name for name in used if name in self.by_member and name not in attributes]
        has_namespace = False
        while True:
            while work:
                if (member := work.pop()) not in reached and (group := self.by_member.get(member)) is not None:
                    facts = group.facts
                    reached.update(group.members)
                    reads |= facts.reads
                    used |= facts.reads
                    has_namespace |= (facts.by_name and object in facts.types) or ("__main__", "") in facts.calls or bool(facts.uses)
                    work += (*facts.variables, *map(class_member, facts.classes), *facts.uses)
            if has_namespace or not used.isdisjoint(GIVE_MODULES):
                work = [name for name in used - reached if name in self.by_member]
            if not work:
                return reached

    def loosen(self, members: Iterable[str], codes: Iterable[CodeType]) -> None:
        """This code is about to run and can reach these members. An object that it lets go has to end at once, as in any Python."""
        for group in self.of(members):
            group.watched = None
            if group.pins and group.names and not group.stale_since:
                BOOK.loosen(group.pins)
            elif (group.layouts or group.size >= PART_MIN) and (group.flat is not None or group.held is not NOTHING):
                steps = (step for code in codes for step in dis.get_instructions(code))
                if any(step.opname in _UNBINDS and step.argval == group.key for step in steps):
                    group.held, group.flat = NOTHING, None

    def reachable_classes(self) -> set[str]:
        """Class members that some variable still needs."""
        reached: set[str] = set()
        work = [t for g in self.by_key.values() if g.facts.classes and g.needed for t in g.facts.classes]
        while work:
            member = class_member(work.pop())
            if member not in reached:
                reached.add(member)
                group = self.by_member.get(member)
                if group is not None:
                    work += group.facts.classes
        return reached
