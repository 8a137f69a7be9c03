"""Tables that a library loads at its first use, such as a dictionary of words.

Another process loads them by itself, and would overwrite a single entry that has come from a cell. So once a cell edits such a table,
everything that the library has set together with it travels, also the flag that says that it is loaded.
"""

from __future__ import annotations

import collections
import gc
import inspect
import itertools
import sys
from collections.abc import Callable, Container, Iterable, Iterator
from dataclasses import dataclass, field
from types import CodeType, FunctionType, ModuleType
from typing import Any

from nbos_kernel.internal.settings import first_use, verdicts, writers
from nbos_kernel.internal.settings.census import Change, Row
from nbos_kernel.internal.settings.verdicts import Evidence, Verdict
from nbos_kernel.objects.classify import is_a
from nbos_kernel.objects.libraries import library_of
from nbos_kernel.objects.originals import MISSING
from nbos_kernel.settings import holders, statements

# A table with fewer entries is no data.
_LEAST = 100


@dataclass
class Load:
    row: Row
    # The earlier values of the attributes that were set together.
    before: dict[Any, Any] = field(default_factory=dict)
    # The census has no copy from before the running cell.
    is_new: bool = True

    def changes(self) -> list[Change]:
        return [first_use.anchored(self.row.change(key, before)) for key, before in self.before.items()]


class LateTables:
    """`observed` has the identities of the holders that the census compares."""

    def __init__(self, observed: Container[int]) -> None:
        self._observed = observed
        self._loads: dict[Row, Load] = {}
        # These tables fill themselves at their first look-up, which they would not do if an entry had come from another process.
        self._lazy: set[Row] = set()

    def note(self, changes: list[Change], *, is_new: bool) -> None:
        sets = [(it.row, it) for it in changes if it.row is not None and it.how == holders.ATTRIBUTE and type(it.key) is str]
        rows = {row for row, it in sets if _length(it.before) < _LEAST <= _length(it.now) and not verdicts.is_named_as_own(it.key)}
        for row, it in sets if rows else ():
            # The other globals of a module have nothing to do with its table.
            if row in rows and (not is_a(row.holder, ModuleType, type) or type(it.now) is bool or _length(it.now)):
                self._loads.setdefault(row, Load(row, is_new=is_new)).before.setdefault(it.key, it.before)

    def without_lazy(self, changes: list[Change], cell: Evidence, namespace: dict[str, Any]) -> list[Change]:
        """Takes out the entries with which a lazy table has filled itself, if the cell has no direct way to that table."""
        new = collections.Counter(it.row for it in changes if it.row is not None and it.how == holders.ITEM and it.before is MISSING)
        rows = [row for row, count in new.items() if _LEAST <= count == len(row.copy) and _looks_up_by_itself(type(row.holder))]
        self._lazy.update(rows)
        chains = [it for code in cell.codes for it in statements.chains(code)] if rows else []
        # The attribute of a variable's value may have the table's name by chance.
        names = {name for it in chains if it.module or is_a(namespace.get(it.names[0], sys), ModuleType) for name in it.names}
        own = {it for it in rows if id(it.holder) not in cell.objects and it.key not in names and not _is_set_in(it, cell)}
        return [it for it in changes if it.row not in own] if own else changes

    def is_loaded_again(self, change: Change) -> bool:
        """Whether another process would overwrite this place, because a flag or the holder's class tells it that nothing is loaded."""
        if change.row is None or (load := self._loads.get(change.row)) is None or change.key not in load.before:
            return False
        return type(change.holder) is not load.row.cls or any(it is False for it in load.before.values())

    def judge(
        self, judged: list[tuple[Change, Verdict]], changes: list[Change], cell: Evidence, pin: Callable[[str, str], None]
    ) -> Iterator[tuple[Change, Verdict]]:
        """The places that travel beside the `judged` ones. `pin` gets a library and the reason."""
        homes = set[str]()
        for load in self._edited(judged, changes, cell):
            homes.add(load.row.path()[0])
            if type(load.row.holder) is load.row.cls:
                yield from ((it, Verdict.MEANT) for it in load.changes())
            else:
                pin(load.changes()[0].library, f"{holders.text_of(load.row.path())} has got another class")
        for it in [it for it, verdict in judged if it.row in self._lazy and verdict >= Verdict.GIVEN]:
            pin(it.library, f"{holders.text_of(it.path)} would not load itself on another host")
        for it in [it for it in changes if it.how == holders.LENGTH and it.path[0] not in homes]:
            has_company = any(verdict >= Verdict.GIVEN and other.library == it.library for other, verdict in judged)
            if verdicts.has_grown_by_cell(it, cell, has_company=has_company):
                pin(it.library, f"{holders.text_of(it.path)} is too large to find its changes")

    def _edited(self, judged: Iterable[tuple[Change, Verdict]], changes: list[Change], cell: Evidence) -> Iterator[Load]:
        """The loads that this cell has edited. They are forgotten, because their places travel from now on."""
        if not self._loads:
            return
        inside = {it.row.anchor for it in changes if it.row is not None and it.row.anchor is not None and it.row.anchor[0] in self._loads}
        meant = {(it.row, it.key) for it, verdict in judged if verdict is Verdict.MEANT and it.row in self._loads}
        for row, load in list(self._loads.items()):
            places = inside.intersection((row, key) for key in load.before)
            is_unseen = load.is_new or any(_length(it) >= _LEAST and id(it) not in self._observed for it in map(row.copy.get, load.before))
            load.is_new = False
            if not row.is_attached():
                del self._loads[row]
            elif places & meant or ((places or is_unseen) and _is_called_for_effect(load, cell)):
                yield self._loads.pop(row)


def _looks_up_by_itself(cls: type) -> bool:
    return issubclass(cls, dict) and all(type(inspect.getattr_static(cls, it)) is FunctionType for it in ("__getitem__", "__len__"))


def _is_set_in(row: Row, cell: Evidence) -> bool:
    return not cell.names.isdisjoint(verdicts.writers_of(row.change(None)).setters)


def _length(it: Any) -> int:
    return 0 if (base := holders.container_of(type(it))) is None else int(base.__len__(it))


def _is_called_for_effect(load: Load, cell: Evidence) -> bool:
    """Whether the cell names a function without a result that can lead to the tables. Some names are more likely those of a list's."""
    holder, path = load.row.holder, load.row.path()
    names = cell.names if any(key in cell.names for _, key in path[1] if type(key) is str) else cell.names - first_use.EDITS
    if is_a(holder, ModuleType):
        fillers = (writers.of((path[0],), key, is_table=False).fillers for key in load.before)
        codes = [it for it in first_use.called(path[0], {*load.before, *itertools.chain(*fillers)}, cell) if it.co_name in names]
        return any(map(first_use.is_for_effect, codes))
    classes = [it for it in (holder if is_a(holder, type) else type(holder)).__mro__ if library_of(it)]
    return any(it.co_argcount > 1 or it.co_flags & first_use.VARIADIC for it in _methods(classes, names) if first_use.is_for_effect(it))


def _methods(classes: list[type], names: set[str]) -> Iterator[CodeType]:
    """A decorator may have the method only in its closure."""
    for cls in classes:
        for name in names.intersection(vars(cls)):
            found = holders.functions_of(vars(cls)[name])[-1:]
            found += [it for outer in found for it in gc.get_referents(*outer.__closure__ or ()) if type(it) is FunctionType]
            yield from (it.__code__ for it in found if it.__code__.co_name == name)
