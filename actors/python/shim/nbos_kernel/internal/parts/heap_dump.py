"""Pickles a group with its heap, or without it if only pinned objects lead there."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

from nbos_kernel.internal.encode import pin_search
from nbos_kernel.internal.encode.codec import Context
from nbos_kernel.internal.groups.groups import Group, is_class
from nbos_kernel.internal.objects import scanner
from nbos_kernel.internal.objects.heap import Heap, Needed, Scan, Unsent
from nbos_kernel.internal.session.session import Session
from nbos_kernel.objects.pins import BOOK
from nbos_kernel.wire.streams import Payload


def dump(
    session: Session, group: Group, old: dict[str, Group], scan: Scan | None, context: Context, write: Callable[[], Payload]
) -> Payload:
    """Pickles a new group with its heap, and notes its pins."""
    facts, before = group.facts, old.get(group.key)

    def without_heap(scan: Scan) -> Payload | None:
        context.heap = Unsent(scan, facts.tokens, facts.entries)
        with suppress(Needed):
            if _has_own_pins(payload := write()):
                return payload
        return None

    was_unsent = before is not None and before.pins and before.facts.entries and not before.units
    payload = write() if scan is None else without_heap(scan) if was_unsent else None
    if scan is not None and payload is None:
        heap = context.heap = Heap(scan, facts.tokens, facts.entries, facts.nodes)
        heap.show_constants(facts.types)
        heap.names = {pin.id: pin.name for it in old.values() for pin in it.pins}
        payload = write()
        if not heap.is_used():
            payload = without_heap(scan) if _has_own_pins(payload) else None
        elif heap.pins:
            return _with_names(session, group, before, heap, payload, write)
    if payload is None:
        raise scanner.Refused
    pin_search.note(session, group, payload)
    return payload


def _has_own_pins(payload: Payload) -> bool:
    return any(pin.kind == "object" and BOOK.is_own(pin) for pin in payload.pins.values())


def _with_names(
    session: Session, group: Group, before: Group | None, heap: Heap, payload: Payload, write: Callable[[], Payload]
) -> Payload:
    """The pins of the heap were written with their last names. It is written again if the search shows that one is wrong."""
    if any(map(is_class, group.members)):
        raise scanner.Refused  # other hosts could not seal the group, and might take their copy for a change
    group.facts.has_pins_in_heap = True
    if before is not None and before.fingerprint == payload.fingerprint() and before.units == heap.units:
        group.pins, group.pinned_names = before.pins, before.pinned_names
        return payload
    heap.names = {pin.id: name for name, pins in reversed(pin_search.note(session, group, payload)) for pin in pins}
    if not heap.pins.keys() <= heap.names.keys():
        raise scanner.Refused
    if all(pin.name == heap.names[pin.id] for pin in heap.pins.values()):
        return payload
    again = write()
    if {pin.id for pin in again.pins.values()} != {pin.id for pin in group.pins}:
        raise scanner.Refused  # a hook makes a new object each time
    return again
