"""A library makes an object on demand, and the same cell may change it.

The census has a first copy only if it has seen the maker return. The maker's arguments, and the changes without that copy, are read from
the code.
"""

from __future__ import annotations

import collections
import functools
import inspect
from collections.abc import Callable, Iterator
from types import CodeType, MappingProxyType
from typing import Any

from nbos_kernel.internal.settings import makers, verdicts, writers
from nbos_kernel.internal.settings.census import Change, Row
from nbos_kernel.internal.settings.verdicts import Evidence, Verdict
from nbos_kernel.objects.classify import ATOMS
from nbos_kernel.objects.originals import MISSING
from nbos_kernel.settings import holders, statements
from nbos_kernel.settings.holders import ATTRIBUTE, CONTENT, ITEM, RESULT

# So many places of each holder are judged.
_MOST_PLACES = 50
VARIADIC = inspect.CO_VARARGS | inspect.CO_VARKEYWORDS
# Only the containers that can change have these methods.
EDITS = {it for cls in (list, set, dict, collections.deque) for it in dir(cls)}.difference(*map(dir, (tuple, frozenset, MappingProxyType)))


def changes(made: Change, rows: list[Row], cell: Evidence, is_old: Callable[[Any], bool]) -> Iterator[tuple[Change, Verdict]]:
    """`rows` are those of the new object."""
    keywords = cell.keywords() if rows else ()
    has_maker = rows and holders.maker_of(made.holder, made.key) is not None
    reached = cell.set_up.get(made.place, set())
    for row in rows:
        if row.how in (ITEM, CONTENT) and row.parent is not None and _is_edited(row, row.parent, cell, reached):
            yield anchored(row.parent.change(row.key, made.before if row.holder is made.now else row.holder)), Verdict.GIVEN
            continue
        for it in map(row.change, list(row.copy)[:_MOST_PLACES]):
            is_named = type(it.key) is str and (it.key.lstrip("_") in cell.stores or it.key in keywords)
            if row.holder is made.now and (_is_set_up(it, reached) or verdicts.is_late_counter(it)):
                yield anchored(it), Verdict.GIVEN
            elif is_named or cell.has(it.now) or row.holder is made.now and type(it.now) in ATOMS and made.how != ITEM:
                verdict = verdicts.judge(it, cell, is_old, is_fresh=True)
                if verdict is Verdict.MEANT or verdict is Verdict.GIVEN and made.how != ITEM:
                    yield anchored(it), verdict
                elif has_maker and verdict is Verdict.LIKELY and row.holder is made.now:
                    yield it, verdict


def anchored(change: Change) -> Change:
    """The change of the nearest place that every process finds."""
    if change.row is None or change.row.anchor is None:
        return change
    row, key = change.row.anchor
    if holders.maker_of(row.holder, key) is not None and all(how != CONTENT for how, _ in change.path[1]):
        return change
    return row.change(key, row.copy.get(key, MISSING))


def is_effect(change: Change, cell: Evidence) -> bool:
    """Whether the change is in such an object, and the cell calls a function for its effect that asks the object's maker."""
    if change.row is None or change.row.anchor is None:
        return False
    row, key = change.row.anchor
    name, code = (row.key, None) if row.how == RESULT else (key, verdicts.writers_of(row.change(key)))
    return any(map(is_for_effect, called(change.path[0], {name, *(code.fillers if code else ())}, cell)))


def called(home: str, names: set[Any], cell: Evidence) -> list[CodeType]:
    """The functions of a module that the cell names, and that use one of these names."""
    return [it for it in writers.codes_of(home) if it.co_name in cell.names and it.co_name not in names and names.intersection(it.co_names)]


def _is_set_up(part: Change, codes: set[CodeType]) -> bool:
    """Whether a set-up call has given the part to a new object. Each process makes its own of a part that the constructor sets."""
    if not (verdicts.is_stored_by(part, codes) and verdicts.writers_of(part).takers):
        return False
    cls = type(part.holder)
    return not verdicts.is_stored_by(part, makers.called_by([(cls, None)], lambda it: it is cls))


def _is_edited(row: Row, parent: Row, cell: Evidence, reached: set[CodeType]) -> bool:
    """Whether the cell edits this container, or calls a function of the library for that effect. Its set-up calls have `reached` code."""
    name, home = parent.key if parent.how == RESULT else row.key, row.path()[0]
    if parent.how not in (ATTRIBUTE, RESULT) or type(name) is not str or verdicts.is_named_as_own(name):
        return False
    makers = writers.of((home,), name, is_table=False).fillers if parent.how == ATTRIBUTE else set()
    names = {name, name.lstrip("_"), *makers}
    codes = [it for it in cell.codes if not names.isdisjoint(it.co_names)]
    functions = (*called(home, names, cell), *(it for it in reached if it.co_name in cell.names))
    return any(not names.isdisjoint(_edited_by(it)) for it in (*codes, *filter(is_for_effect, functions)))


def is_for_effect(code: CodeType) -> bool:
    """Whether the function takes arguments, and returns nothing but one of them, as a decorator does."""
    steps, arguments = statements.steps_of(code), (None, *code.co_varnames[: code.co_argcount])
    results = [it for it, after in zip(steps, steps[1:]) if after.opname == "RETURN_VALUE"]
    takes = code.co_argcount or code.co_flags & VARIADIC
    return bool(takes) and all(it.opname.startswith(("LOAD_FAST", "LOAD_CONST")) and it.argval in arguments for it in results)


@functools.lru_cache(maxsize=256)
def _edited_by(code: CodeType) -> set[str]:
    """The names whose values the code edits, as ``paths`` in ``it.paths.pop()`` and in ``found = paths(); del found[0]``."""
    steps = [it for it in statements.steps_of(code) if "CALL" not in it.opname or it.arg]
    loads = [(at, it.argval) for at, it in enumerate(steps) if it.opname.startswith("LOAD_") and type(it.argval) is str]
    found = {name for at, name in loads if _edits(steps[at + 1 :])}
    return found | {name for at, name in loads if steps[at + 1].opname.startswith("STORE_") and steps[at + 1].argval in found}


def _edits(steps: statements.Steps) -> bool:
    is_method = steps[0].opname in ("LOAD_ATTR", "LOAD_METHOD")
    after_key = next(it for it in steps[1:] if it.opname != "LOAD_ATTR")
    return steps[0].argval in EDITS if is_method else after_key.opname in ("STORE_SUBSCR", "DELETE_SUBSCR")
