"""The tables that variables have got from known libraries. A write through the variable has to reach the library in every process."""

from __future__ import annotations

import itertools
import sys
from collections.abc import Container, Iterator
from types import CodeType, ModuleType
from typing import Any

from nbos_kernel.internal.settings import glance, verdicts
from nbos_kernel.internal.settings.census import Change
from nbos_kernel.objects.classify import is_a
from nbos_kernel.settings import holders, tables
from nbos_kernel.settings.holders import ATTRIBUTE, Path

# Modules refer to each other, so the search for one statement ends after so many steps.
_MOST = 1000


class Aliases:
    def __init__(self) -> None:
        # The paths that the session has yet to share.
        self.new: list[Path] = []
        self._tables: dict[Path, tuple[Any, Any]] = {}

    def find(self, code: CodeType, namespace: dict[str, Any], apart: Container[int]) -> None:
        """Notes the tables that this statement has named and bound. A cache differs in each process, so its variable keeps a copy."""
        bound = {id(it) for it in map(namespace.get, code.co_names) if glance.is_table(it) and id(it) not in apart}
        work: list[Any] = [namespace.get(name, sys.modules.get(name)) for name in code.co_names] if bound else []
        for module in itertools.islice(work, _MOST):
            for name in code.co_names if type(module) is ModuleType and glance.is_observed(module) else ():
                work.append(it := vars(module).get(name))
                if (
                    id(it) in bound
                    and not verdicts.is_named_as_own(name)
                    and _is_flat(it)
                    and not holders.is_patched(module, ATTRIBUTE, name)
                ):
                    bound.remove(id(it))
                    self.new.append((module.__name__, ((ATTRIBUTE, name),)))
                    self.watch(self.new[-1], it)

    def watch(self, path: Path, table: Any) -> None:
        if path[0].partition(".")[0] in glance.OBSERVED and glance.is_table(table) and self._tables.get(path, (None,))[0] is not table:
            self._tables[path] = table, table.copy()

    def changes(self) -> Iterator[Change]:
        for path, (table, before) in list(self._tables.items()):
            if not holders.is_at(path, table):
                # The notebook has put another table there, so its variable has the old one alone.
                del self._tables[path]
                self.new = [it for it in self.new if it != path]
            elif found := [change for change, _ in glance.differences(path, table, before)]:
                self._tables[path] = table, table.copy()
                yield from found


def _is_flat(table: Any) -> bool:
    """Whether a copy of the table shows each change of it. Handlers, which only have methods or are called, count as code."""
    items = table.values() if is_a(table, dict) else table
    is_code = (holders.is_fixed(it) or callable(it) or (glance.is_entry(it) and not glance.is_option(it)) for it in items)
    return len(table) < tables.LARGEST and all(is_code)
