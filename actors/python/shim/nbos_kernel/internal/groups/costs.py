"""The time and the bytes that the capture of the last cell took, for ``%nbos why``."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from nbos_kernel.internal.groups.groups import Groups
from nbos_kernel.internal.settings.stopwatch import BEFORE_CODE
from nbos_kernel.settings import modules
from nbos_kernel.wire.chunks import Chunks
from nbos_kernel.wire.delta import Delta

# The report has the costliest groups, and the first names of each.
_ROWS, _NAMES = 8, 4
_KEPT, _SHARES = "only the parts that a library can reach", "it may share an object with another variable"


class Costs:
    def __init__(self, chunks: Chunks) -> None:
        self._chunks = chunks
        self._nanoseconds: Counter[str] = Counter()
        self._sent: Counter[str] = Counter()
        self._start = time.perf_counter_ns()
        self._total: int | None = None
        self._before = 0
        self._rows: list[tuple[int, int, list[str], str]] = []

    def begin(self) -> None:
        self._nanoseconds.clear()
        self._sent.clear()
        self._start, self._before = time.perf_counter_ns(), BEFORE_CODE.nanoseconds

    @contextmanager
    def of(self, members: Iterable[str]) -> Iterator[None]:
        member, start, sent = next(iter(members)), time.perf_counter_ns(), self._chunks.sent
        try:
            yield
        finally:
            self._nanoseconds[member] += time.perf_counter_ns() - start
            self._sent[member] += self._chunks.sent - sent

    def end(self, groups: Groups, delta: Delta, reasons: dict[str, str]) -> None:
        self._total, self._rows = time.perf_counter_ns() - self._start, []
        inline = {group["key"]: group["size"] for group in delta.groups}
        for group in {it.key: it for it in filter(None, map(groups.by_member.get, self._nanoseconds)) if it.names}.values():
            reason = next(filter(None, map(reasons.get, group.members)), _KEPT if group.watched else _SHARES)
            took, sent = (sum(it[member] for member in group.members) for it in (self._nanoseconds, self._sent))
            self._rows.append((took, sent + inline.get(group.key, 0), group.names, reason + "; pickled in Python" * bool(group.facts.cuts)))
        if reason := next((why for it, why in reasons.items() if it.startswith(modules.PREFIX)), ""):
            own = {member: it.key for member in self._nanoseconds if (it := groups.by_member.get(member)) and not it.names}
            sent = sum(self._sent[it] for it in own) + sum(inline.get(it, 0) for it in set(own.values()))
            self._rows.append((sum(self._nanoseconds[it] for it in own), sent, ["your modules, classes and hooks"], reason))

    def report(self) -> str:
        if self._total is None:
            return "No cell has run in this process yet."
        rows = sorted(self._rows, reverse=True)[:_ROWS]
        lines = [f"nbos took {self._total / 1e6:,.1f} ms to capture the last cell, without the wait for other hosts."]
        for took, sent, names, reason in rows:
            change = f"{sent / 1e3:,.1f} kB sent" if sent else "unchanged"
            lines.append(f"{took / 1e6:10,.1f} ms {change:>18}  {', '.join(names[:_NAMES])}{', …' * (len(names) > _NAMES)} ({reason})")
        rest = self._total - sum(row[0] for row in rows)
        lines.append(f"{rest / 1e6:10,.1f} ms {'':18}  other variables, settings of libraries, files")
        return "\n".join([*lines, f"It took {self._before / 1e6:,.1f} ms more to note the earlier state of variables and libraries."])
