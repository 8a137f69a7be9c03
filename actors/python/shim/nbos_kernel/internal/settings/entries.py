"""The entries that a set-up call adds to the tables of known libraries, as to ``copyreg.dispatch_table`` or ``sys.modules``.

New entries are the last of their table, so its length finds them. A copy would keep objects alive.
"""

from __future__ import annotations

import itertools
import sys
from collections.abc import Iterable, Iterator
from types import ModuleType
from typing import Any

from nbos_kernel.internal.settings import verdicts
from nbos_kernel.internal.settings.census import Change, Row
from nbos_kernel.objects.classify import is_a
from nbos_kernel.objects.libraries import library_of
from nbos_kernel.objects.originals import MISSING, ORIGINALS
from nbos_kernel.settings import holders
from nbos_kernel.settings.holders import ATTRIBUTE, ITEM
from nbos_kernel.settings.tables import APART


class Entries:
    def __init__(self) -> None:
        # By identity, each table with its module and its name.
        self._tables: dict[int, tuple[Any, str, str]] = {id(sys.modules): (sys.modules, "sys", "modules")}
        self._lengths: list[int] = []

    def extend(self, modules: Iterable[Row]) -> None:
        """The table of ``copyreg`` is found in the modules that import it."""
        for module in [it for it in modules if it.key not in APART]:
            for name, it in [item for item in module.copy.items() if issubclass(type(item[1]), dict)]:
                if type(name) is str and name[:2] != "__" and not verdicts.is_named_as_own(name) and not ORIGINALS.known(module.key, name):
                    self._tables.setdefault(id(it), (it, module.key, name))

    def added(self) -> Iterator[Change]:
        """The entries that are new since the last call."""
        before, self._lengths = self._lengths, [dict.__len__(it) for it, _, _ in self._tables.values()]
        for (table, home, name), old, now in zip(self._tables.values(), before, self._lengths):
            for key, value in list(itertools.islice(dict.items(table), old, now)) if now > old else ():
                yield Change((home, ((ATTRIBUTE, name),)), table, ITEM, key, MISSING, value)


def is_of(entry: Change, library: str) -> bool:
    """Whether it has code of the library, one of its objects as the handler of a class, or a further name for one of its modules."""
    key, value = entry.key, entry.now
    if library_of(value) != library or not (type(key) is str or (is_a(key, type) and holders.is_plain(key))):
        return False
    return vars(value).get("__name__") != key if is_a(value, ModuleType) else callable(value) or is_a(key, type)
