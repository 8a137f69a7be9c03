"""Calls the pickle hooks of other people's classes. A plain kernel would not, so the call has to leave no trace.

Some hooks print or log. Others say ``state = self.__dict__`` where they mean a copy, and then delete from the living object.
"""

from __future__ import annotations

import dis
import functools
import inspect
import logging
import operator
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from types import CodeType, FunctionType
from typing import Any, NamedTuple

from nbos_kernel.internal.objects import folding
from nbos_kernel.kinds import instances
from nbos_kernel.objects.libraries import library_of
from nbos_kernel.objects.originals import MISSING
from nbos_kernel.settings import statements
from nbos_kernel.settings.modules import is_made_here

_HOOKS = ("__reduce_ex__", "__reduce__", "__getstate__")
# The state lies so many tuples and dictionaries deep in a reduce value.
_LEVELS = 3
# Kinds enter a function here that gives the same answer as the slow hook of a compiled class.
QUICK: dict[type, Callable[[Any], Any]] = {}


class _Edits(NamedTuple):
    """The code of a class's hooks edits some dictionary."""

    texts: set[str]
    # The code assigns these attributes on purpose, as when it closes a file.
    stored: set[str]


def reduce_value(obj: Any, protocol: int = 5) -> Any:
    cls: Any = type(obj)
    if not has_foreign_hooks(cls):
        return obj.__reduce_ex__(protocol)
    if cls in QUICK:
        return QUICK[cls](obj)
    if (edits := _edits(cls)) is None or type(own := instances.attributes_of(obj)) is not dict:
        return SILENCE.call(obj, protocol)
    before, answer = own.copy(), None
    try:
        answer = SILENCE.call(obj, protocol)
    finally:
        if len(own) != len(before) or not all(map(operator.is_, own.values(), before.values())):
            given, answer = answer, _with_copy(answer, own, _LEVELS)
            _put_back(own, before, edits, is_the_state=given is not answer)
    return answer


def methods(cls: type, starts: tuple[str, ...]) -> Iterator[tuple[CodeType, list[dis.Instruction]]]:
    """These methods, and those that they call."""
    work, seen = list(starts), set(starts)
    while work:
        name = work.pop()
        for base in cls.__mro__:
            method = vars(base).get(name)
            method = method.fset if type(method) is property else getattr(method, "__func__", method)
            if type(method) is FunctionType:
                code = getattr(inspect.unwrap(method), "__code__", method.__code__)
                yield code, [it for it in dis.get_instructions(code) if it.opname != "EXTENDED_ARG"]
                work += [it for it in code.co_names if it not in seen]
                seen.update(code.co_names)


@functools.lru_cache(maxsize=4096)
def has_foreign_hooks(cls: type) -> bool:
    return any(library_of(it) or is_made_here(it) for it in cls.__mro__[:-1] if not vars(it).keys().isdisjoint(_HOOKS))


@functools.lru_cache(maxsize=4096)
def _edits(cls: type) -> _Edits | None:
    found = list(methods(cls, _HOOKS))
    steps = [it for _, steps in found for it in steps]
    if not any(it.opname in ("STORE_SUBSCR", "DELETE_SUBSCR") or it.argval in ("pop", "update") for it in steps):
        return None
    texts = {it for code, _ in found for it in statements.constants(code) if type(it) is str}
    return _Edits(texts, {it.argval for it in steps if it.opname in ("STORE_ATTR", "DELETE_ATTR")})


def _with_copy(answer: Any, own: dict[str, Any], levels: int) -> Any:
    """The very same answer if it does not have this dictionary."""
    if answer is own:
        return own.copy()
    if not levels or (type(answer) is not tuple and type(answer) is not dict):
        return answer
    old = list(answer.values() if type(answer) is dict else answer)
    new = [_with_copy(it, own, levels - 1) for it in old]
    return answer if all(map(operator.is_, old, new)) else dict(zip(answer, new)) if type(answer) is dict else tuple(new)


def _put_back(own: dict[str, Any], before: dict[str, Any], edits: _Edits, *, is_the_state: bool) -> None:
    """Any other change may be a cache of the object, or come from a thread."""
    for name in (before.keys() | own.keys()) - edits.stored:
        now = own.get(name, MISSING)
        if name in before and (now is MISSING or (is_the_state and (now is None or name in edits.texts))):
            own[name] = before[name]
        elif name not in before and is_the_state and name in edits.texts:
            del own[name]
    if own.keys() == before.keys() and list(own) != list(before):
        folding.fill(own, before | own)


class _Silence(threading.local):
    """Drops the output of this thread while it calls a hook. The filters stay for a whole look, because they cost more than most hooks."""

    is_calling = has_filters = False
    _undo: ExitStack | None = None

    @contextmanager
    def ready(self) -> Iterator[None]:
        outer = self._undo, self.has_filters
        try:
            with ExitStack() as self._undo:
                yield
        finally:
            self._undo, self.has_filters = outer

    def call(self, obj: Any, protocol: int) -> Any:
        if self._undo is None:
            with self.ready():
                return self.call(obj, protocol)
        if not self.has_filters:
            self._add_filters(self._undo)
        had_handlers, was_calling = bool(logging.root.handlers), self.is_calling
        try:
            self.is_calling = True
            return obj.__reduce_ex__(protocol)
        finally:
            self.is_calling = was_calling
            if not had_handlers:
                # `logging.warning` adds a handler, after which the notebook's own `basicConfig` would do nothing.
                logging.root.handlers.clear()

    def _add_filters(self, undo: ExitStack) -> None:
        self.has_filters, make = True, logging.getLogRecordFactory()

        def make_record(*arguments: Any, **keywords: Any) -> logging.LogRecord:
            record = make(*arguments, **keywords)
            if self.is_calling:
                record.levelno = logging.NOTSET - 1  # no handler takes it
            return record

        def write(usual: Any, text: str) -> Any:
            return len(text) if self.is_calling else usual(text)

        for it in [it for it in (sys.stdout, sys.stderr) if type(it).__module__ == "ipykernel.iostream"]:
            undo.callback(vars(it).__setitem__, "write", it.write)  # IPython leaves it there after each cell, too
            vars(it)["write"] = functools.partial(write, it.write)
        undo.callback(lambda: logging.setLogRecordFactory(make) if logging.getLogRecordFactory() is make_record else None)
        logging.setLogRecordFactory(make_record)


SILENCE = _Silence()
