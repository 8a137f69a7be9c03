"""The names that a cell can touch, found before it is sent to a host."""

from __future__ import annotations

import re
from collections.abc import Container
from contextlib import suppress

from nbos_kernel.internal.analyse import histories
from nbos_kernel.internal.analyse.cell import DYNAMIC
from nbos_kernel.internal.analyse.plan import Plan
from nbos_kernel.internal.session.session import Session
from nbos_kernel.objects.pins import BOOK, ENDED


def among(session: Session, code: str, of: list[str], files: Container[str]) -> list[str]:
    named = [name for name in of if name in files and name.rpartition("/")[2] in code]
    others = [name for name in of if name not in files]
    found = names_of(session, code) if others else None
    if found is None:
        return named + others
    reached, reads = found
    reached |= session.libraries.used_by(reached)
    # A class is pinned under its own name, which code that uses an instance does not have.
    reached |= {name for it in list(session.groups.with_pins.values()) if it.members[0] in reached for name, _ in it.pinned_names}
    touched = [name for name in _but_idle_histories(session, code, others, reads) if name in reached]
    return named + _of_the_nearest_home(session, code, touched)


def names_of(session: Session, code: str) -> tuple[set[str], set[str]] | None:
    """The names that the code can touch, and those of them that the functions it can call have; None when it can touch any."""
    shell = session.shell
    plan = Plan()
    reads: set[str] = set()
    if shell.ast_transformers or shell.input_transformers_post:
        return None
    for _ in range(3):
        try:
            plan.add_source(code)
            names = {*plan.names, *session.history.behind(plan.names), *list(session.places.now)}
            reached = session.groups.closure(names, reads) | names | reads
            return None if plan.everything or not reads.isdisjoint(DYNAMIC) else (reached, reads)
        except RuntimeError:  # a cell changes the session at this moment
            continue
    return None


def _of_the_nearest_home(session: Session, code: str, names: list[str]) -> list[str]:
    """A cell runs on one host. An object that it names counts for more than one that only shares something with its variables."""
    pins = (it for group in list(session.groups.with_pins.values()) for it in group.pinned_names)
    homes = {name: BOOK.home(pin)[0] for name, pin in pins if pin.kind == "object" and name in names}
    wanted = {homes[it] for it in homes.keys() & re.findall(r"\w+", code)} - {ENDED}
    return [name for name in names if not wanted or name not in homes or homes[name] in (*wanted, ENDED)]


def _but_idle_histories(session: Session, code: str, names: list[str], reads: set[str]) -> list[str]:
    """Without the variables of which all travels but the history of a tensor, if the code has no use for that."""
    groups = list(session.groups.with_pins.values())
    kinds = {name: entry["kind"] for name, entry in BOOK.received()}  # also of groups that have not arrived here
    kinds.update((name, pin.kind) for group in groups for name, pin in group.pinned_names)
    idle = {name for name, kind in kinds.items() if kind == "autograd"} - reads
    if idle:
        with suppress(SyntaxError, ValueError, RecursionError):
            idle -= histories.used(code)
    return [name for name in names if name not in idle]
