"""Finds the variables that lead to a pinned object. A pickle meets it only once, and a heap does not know its variables."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from nbos_kernel.internal.groups.groups import CLASS_PREFIX, Group, is_class, walk_one
from nbos_kernel.internal.groups.walk import Walker
from nbos_kernel.internal.objects import layouts, scanner
from nbos_kernel.internal.objects.heap import rules
from nbos_kernel.objects.pins import BOOK, Pin, pin_of
from nbos_kernel.settings.modules import is_made_here
from nbos_kernel.wire.streams import Payload

if TYPE_CHECKING:
    from nbos_kernel.internal.session.session import Session

# Each name stands with the pins below it.
Holders = list[tuple[str, list[Pin]]]


def holders(session: Session, group: Group, pins: Iterable[Pin]) -> Holders:
    """The variables and classes from which some of these pins hang, in the order of the group."""
    wanted = {pin.id: pin for pin in pins}
    if not wanted:
        return []
    # A single variable has all pins. The walk would only tell which comes first, and that makes no difference among alike ones.
    if len(group.members) == len(group.names) == 1 and all(BOOK.is_own(it) and it.kind == "object" for it in wanted.values()):
        if len({(it.type, it.why) for it in wanted.values()}) == 1:
            return [(group.names[0], list(wanted.values()))]
    owned = {key: pin for key, pin in BOOK.owned_ids().items() if pin.id in wanted}
    found: Holders = []
    # Some classes of libraries travel too, and their names tell the user nothing.
    classes = {it: group.facts.classes[it.removeprefix(CLASS_PREFIX)] for it in group.members if is_class(it)}
    bound = set(map(id, list(session.namespace.values()))) if classes else ()
    own = [it for it, cls in classes.items() if is_made_here(cls) or id(cls) in bound]
    entries = set() if group.facts.has_pins_in_heap else group.facts.entries
    # No pin lies below the objects of a member without one. Its walker keeps their identities taken.
    clean, walkers = entries.difference(group.facts.arrays), []
    pinned_classes = {id(BOOK.class_of(it)) for it in wanted}
    # The scanner gets its work in lists, so it cannot hand those back.
    uses_scanner = scanner.IS_LOADED and (group.facts.has_pins_in_heap or bool(group.facts.cuts)) and id(list) not in pinned_classes
    for member in (*group.names, *own):
        walker = _Walker(session, uses_scanner=uses_scanner)
        walker.ends, walker.unopened = clean, () if group.facts.has_outside else entries
        value = classes[member] if is_class(member) else session.namespace[member]
        facts = walk_one(walker, member, value)
        walker.finish(pinned_classes)
        below = [owned[token] for token in (*facts.tokens, id(value)) if token in owned]
        below += [pin_of(it) for it in facts.stand_ins if pin_of(it).id in wanted]
        if below:
            found.append((value.__name__ if is_class(member) else member, below))
        else:
            clean.update(it for it in facts.tokens if it not in facts.arrays)
            walkers.append(walker)
    return found


def one_each(found: Holders, group: Group, every: Iterable[Pin]) -> list[tuple[str, Pin]]:
    """The pin of a history counts only where there is no other."""
    met = {pin.id for _, pins in found for pin in pins}
    # A hook may hand out an object that no walk finds. Any variable of the group may then lead to it.
    if hidden := [it for it in every if it.kind == "object" and it.id not in met and it.name in group.names]:
        below = dict(found)
        found = [*(below | {name: below.get(name, []) + hidden for name in group.names}).items()]
    return sorted(((name, min(pins, key=lambda pin: pin.kind == "autograd")) for name, pins in found), key=lambda it: it[0])


def note(session: Session, group: Group, payload: Payload) -> Holders:
    """Gives the group the pins of its new payload."""
    group.pins = list({pin.id: pin for pin in payload.pins.values()}.values())
    group.pinned_names = one_each(found := holders(session, group, group.pins), group, group.pins)
    return found


class _Walker(Walker):
    """Leaves many plain objects to the scanner, which hands back all others that it finds below them."""

    def __init__(self, session: Session, *, uses_scanner: bool) -> None:
        super().__init__(session.namespace, session.codec.by_name, session.codec.singletons, {})
        self.follows_ids = False  # a number is whole without its object
        self.is_scanned = lambda _: uses_scanner
        self._entries: list[Any] = []
        self._handed_back: set[int] = set()

    def finish(self, pinned_classes: set[int]) -> None:
        """Goes through all that the walk has left out."""

        def layout(cls: type) -> layouts.Layout:
            if id(cls) in pinned_classes:
                return layouts.Layout(layouts.Sort.OTHER)
            return layouts.Layout(layouts.Sort.VALUE) if cls in layouts.CONSTANTS else layouts.to_copy(cls)

        if self._entries:
            how = rules(layout, self._singletons, self._by_name, lambda: None)
            with suppress(scanner.Refused):
                scanner.call(b"fingerprint", how, self._entries[:], self._go_on, [], False, [], [])
                return
            self.outside(self._entries)

    def _go_on(self, others: list[Any]) -> list[Any]:
        known = len(self._entries)
        self._handed_back.update(map(id, others))
        self._walk(others[:])
        return self._entries[known:]

    def _enters(self, obj: Any) -> bool:
        if id(obj) in self._handed_back or id(obj) in self.ends:
            return False
        self._entries.append(obj)
        return True

    def cuts(self, container: Any, values: Callable[..., list[Any]] | None = None) -> bool:
        if values is None or not self._may_enter:
            return super().cuts(container, values)
        if id(container) not in self.found.entries:
            self.found.entries.add(id(container))
            self._entries.append(values())
        return True
