"""The pinned variables of a delta, and the notices about them."""

from __future__ import annotations

from typing import Any

from nbos_kernel.internal.groups.groups import Group
from nbos_kernel.internal.session.session import Session
from nbos_kernel.objects.pins import BOOK, Pin, is_absent
from nbos_kernel.settings import history


def of(session: Session) -> tuple[list[dict[str, Any]], list[str]]:
    """Each pin gets one notice. The histories of tensors are normal, and get none."""
    entries, notices = session.libraries.pinned(), []
    for group in session.groups.with_pins.values():
        for name, pin in group.pinned_names:
            if history.OUTPUT_NAME.match(name) or name in entries:
                continue
            if pin.kind == "autograd" and BOOK.owned(pin.id) is None and not BOOK.is_alive_elsewhere(name):
                continue  # no cell can be sent to it, and its variable is whole
            entries[name] = BOOK.entry(name, pin)
            mark = f"{name}\0{pin.id}"
            if mark not in session.announced and _is_made_by_hook(pin, group, value := session.namespace.get(name)):
                mark = f"{name}\0{id(value)}\0{pin.type}"
            if mark not in session.announced and session.bindings.matters(name):
                session.announced.add(mark)
                if entries[name]["home"] is None and pin.kind != "autograd":
                    notices.append(f"NB0901: variable '{name}' stays on this host: its {pin.type} cannot be replicated ({pin.why})")
    for name, received in BOOK.received():
        if is_absent(session.namespace.get(name)):
            entries.setdefault(name, received)
    return [entries[name] for name in sorted(entries)], notices


def _is_made_by_hook(pin: Pin, group: Group, value: Any) -> bool:
    """No walk finds such an object. Each pickle of the variable makes another one, with a new pin."""
    obj = BOOK.owned(pin.id) if pin.kind == "object" else None
    return obj is not None and obj is not value and id(obj) not in group.facts.tokens
