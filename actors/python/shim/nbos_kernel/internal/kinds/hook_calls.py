"""Calls the pickle hooks of other people's classes. A plain kernel would not, so the call has to leave no trace.

Some hooks print or log. Others say ``state = self.__dict__`` where they mean a copy, and then delete from the living object,
or from a dictionary that their copy shares with it. Some simply say ``self.model = None``. A few first let a lazy object do its work,
as a query set of Django runs its query.
"""

from __future__ import annotations

import copyreg
import dis
import functools
import inspect
import logging
import operator
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from types import CodeType, FunctionType, SimpleNamespace
from typing import Any, NamedTuple

from nbos_kernel.internal.objects import by_class, folding, layouts
from nbos_kernel.internal.objects.by_class import module_name
from nbos_kernel.kinds import instances
from nbos_kernel.objects import bytecode, rebuild, survey
from nbos_kernel.objects.libraries import library_of
from nbos_kernel.objects.originals import MISSING
from nbos_kernel.settings import statements
from nbos_kernel.settings.modules import is_made_here

_HOOKS = ("__reduce_ex__", "__reduce__", "__getstate__")
# The state lies so many tuples and dictionaries deep in a reduce value.
_LEVELS = 3
# A longer dictionary in an attribute is data, and a hook's edits of it are not undone.
_ENTRIES = 200
# A hook with one of these steps or names changes what it passes on.
_ALTERS = frozenset("STORE_ATTR STORE_SUBSCR DELETE_ATTR DELETE_SUBSCR GET_ITER pop setattr super".split())
_ASSIGNS = ("STORE_ATTR", "DELETE_ATTR")
# These steps follow the read of an attribute that is only tested, as in ``if self.model``.
_TESTS = ("POP_JUMP", "TO_BOOL")
# Kinds enter a function here that gives the same answer as the slow hook of a compiled class.
QUICK: dict[type, Callable[[Any], Any]] = {}


class _Edits(NamedTuple):
    """The code of a class's hooks edits some dictionary."""

    texts: set[str]
    # The code assigns these attributes on purpose, as when it closes a file.
    stored: set[str]
    # The code calls something for its effect, so it may have closed what it takes out of a table.
    has_effects: bool
    # The code assigns or deletes these attributes only to keep them out of the pickle.
    dropped: set[str]


def reduce_value(obj: Any, protocol: int = 5) -> Any:
    cls: Any = type(obj)
    if not has_foreign_hooks(cls):
        return obj.__reduce_ex__(protocol)
    if cls in QUICK:
        return QUICK[cls](obj)
    if (texts := _forces_and_passes(cls)) is not None and texts.isdisjoint(vars(obj)):
        return copyreg.__newobj__, (cls,), dict(vars(obj)), None, None, rebuild.set_state  # type: ignore[attr-defined]
    if (edits := _edits(cls)) is None or type(own := instances.attributes_of(obj)) is not dict:
        return SILENCE.call(obj.__reduce_ex__, protocol)
    before, answer = own.copy(), None
    inner = () if edits.has_effects and not edits.dropped else before.values()
    tables = [(it, it.copy()) for it in inner if type(it) is dict and it is not own and len(it) <= _ENTRIES]
    try:
        answer = SILENCE.call(obj.__reduce_ex__, protocol)
    finally:
        if _differ(own, before):
            given, answer = answer, _with_copy(answer, own, _LEVELS)
            _put_back(own, before, edits, is_the_state=given is not answer)
        for table, old in tables:
            answer = _with_table_back(answer, table, old, edits)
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
                yield code, _steps(code)
                work += [it for it in code.co_names if it not in seen]
                seen.update(code.co_names)


@by_class.cached
def has_foreign_hooks(cls: type) -> bool:
    return any(library_of(it) or is_made_here(it) for it in cls.__mro__[:-1] if not vars(it).keys().isdisjoint(_HOOKS))


@by_class.cached
def _edits(cls: type) -> _Edits | None:
    found = list(methods(cls, _HOOKS))
    steps = [it for _, steps in found for it in steps]
    dropped = _dropped(found)
    if not dropped and not any(it.opname in ("STORE_SUBSCR", "DELETE_SUBSCR") or it.argval in ("pop", "update") for it in steps):
        return None
    texts = {it for code, _ in found for it in statements.constants(code) if type(it) is str}
    return _Edits(texts, {it.argval for it in steps if it.opname in _ASSIGNS}, _has_effects(steps), dropped)


def _has_effects(steps: list[dis.Instruction]) -> bool:
    calls = sum(call.opname.startswith("CALL") and it.opname == "POP_TOP" for call, it in zip(steps, steps[1:]))
    return calls > sum(it.argval in ("pop", "update") for it in steps)


def _dropped(found: list[tuple[CodeType, list[dis.Instruction]]]) -> set[str]:
    """The attributes that hooks assign or delete, unless they may close something: by a call for its effect, or through one of them."""
    hooks = [code for code, steps in found if code.co_name in _HOOKS and not _has_effects(steps)]
    assigned = {it[0].argval for code in hooks for it in _after_self(code) if it[0].opname in _ASSIGNS}
    uses = (it for code, _ in found for it in _after_self(code) if it[0].opname in ("LOAD_ATTR", "LOAD_METHOD"))
    return set() if assigned and any(it[0].argval in assigned and not it[1].opname.startswith(_TESTS) for it in uses) else assigned


@by_class.cached
def _forces_and_passes(cls: Any) -> set[Any] | None:
    """The constants of a ``__getstate__`` that calls a method for its effect, and then gives all attributes as they are.

    The attributes from before that call are as good a copy, provided that ``__setstate__`` only takes them. To observe the effect
    would be to cause it, so the byte code has to tell.
    """
    get, put = (inspect.getattr_static(cls, it, None) for it in ("__getstate__", "__setstate__"))
    is_usual = cls.__reduce_ex__ is object.__reduce_ex__ and cls.__reduce__ is object.__reduce__ and cls.__new__ is object.__new__
    if type(get) is not FunctionType or not is_usual or not layouts.is_only_attributes(cls) or layouts.to_compare(cls).slots:
        return None
    if put is not None and (type(put) is not FunctionType or _alters(put.__code__) or _own_names(put.__code__) != {"__dict__"}):
        return None
    code = get.__code__
    if _alters(code) or not (forced := _forced(code)) or _own_names(code) != {"__dict__", *forced}:
        return None
    return set(statements.constants(code))


def _steps(code: CodeType) -> list[dis.Instruction]:
    return [it for it in bytecode.instructions(code) if it.opname not in ("EXTENDED_ARG", "PRECALL")]


def _alters(code: CodeType) -> bool:
    return not _ALTERS.isdisjoint([*code.co_names, *(it.opname for it in _steps(code))])


def _after_self(code: CodeType) -> list[list[dis.Instruction]]:
    """The three steps after each use of the first argument."""
    steps, own = _steps(code), code.co_varnames[:1]
    loads = ((at, it.argval) for at, it in enumerate(steps) if "LOAD_FAST" in it.opname)
    return [steps[at + 1 : at + 4] for at, names in loads if own == (names[-1:] if type(names) is tuple else (names,))]


def _own_names(code: CodeType) -> set[Any]:
    """The attributes that a method reads of its object. None stands for any other use."""
    return {it[0].argval if it[0].opname in ("LOAD_ATTR", "LOAD_METHOD") else None for it in _after_self(code)}


def _forced(code: CodeType) -> set[str]:
    """The methods in statements such as ``self.evaluate()``."""
    return {it[0].argval for it in _after_self(code) if len(it) == 3 and it[1].opname.startswith("CALL") and it[2].opname == "POP_TOP"}


def _with_copy(answer: Any, own: dict[str, Any], levels: int) -> Any:
    """The very same answer if it does not have this dictionary."""
    if answer is own:
        return own.copy()
    if not levels or (type(answer) is not tuple and type(answer) is not dict):
        return answer
    old = list(answer.values() if type(answer) is dict else answer)
    new = [_with_copy(it, own, levels - 1) for it in old]
    return answer if all(map(operator.is_, old, new)) else dict(zip(answer, new)) if type(answer) is dict else tuple(new)


def _differ(table: dict[Any, Any], old: dict[Any, Any]) -> bool:
    return len(table) != len(old) or not all(map(operator.is_, table.values(), old.values()))


def _with_table_back(answer: Any, table: dict[Any, Any], old: dict[Any, Any], edits: _Edits) -> Any:
    """Undoes what a hook has done to the entries that it names in an attribute's dictionary, which a shallow copy shares."""
    named = edits.dropped if edits.has_effects else edits.dropped | edits.texts
    edited = [it for it in named if table.get(it, MISSING) is not old.get(it, MISSING)] if _differ(table, old) else ()
    if not edited:
        return answer
    if any(table.get(it) is not None for it in edited):  # the load may expect this other form
        answer = _with_copy(answer, table, _LEVELS)
    kept = {key: it for key, it in table.items() if key not in edited}
    folding.fill(table, {key: it for key, it in old.items() if key in kept or key in edited} | kept)
    return answer


def _put_back(own: dict[str, Any], before: dict[str, Any], edits: _Edits, *, is_the_state: bool) -> None:
    """Any other change may be a cache of the object, or come from a thread."""
    for name in (before.keys() | own.keys()) - edits.stored:
        now = own.get(name, MISSING)
        if name in before and (now is MISSING or (is_the_state and (now is None or name in edits.texts))):
            own[name] = before[name]
        elif name not in before and is_the_state and name in edits.texts:
            del own[name]
    own.update({name: before[name] for name in edits.dropped if before.get(name) is not None})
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

    def call(self, hook: Any, argument: Any) -> Any:
        if self._undo is None:
            with self.ready():
                return self.call(hook, argument)
        if not self.has_filters:
            self._add_filters(self._undo)
        had_handlers, was_calling = bool(logging.root.handlers), self.is_calling
        try:
            self.is_calling = True
            return hook(argument)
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

        for it in [it for it in (sys.stdout, sys.stderr) if module_name(type(it)) == "ipykernel.iostream"]:
            undo.callback(vars(it).__setitem__, "write", it.write)  # IPython leaves it there after each cell, too
            vars(it)["write"] = functools.partial(write, it.write)
        undo.callback(lambda: logging.setLogRecordFactory(make) if logging.getLogRecordFactory() is make_record else None)
        logging.setLogRecordFactory(make_record)


SILENCE = _Silence()
_slot_names = vars(copyreg)["_slotnames"]


@functools.wraps(_slot_names)
def _without_note(cls: type) -> Any:
    """Python notes the answer in the class, where the notebook's ``dir`` and ``vars`` would show it."""
    if module_name(cls) in ("builtins", "collections") and not hasattr(cls, "__slots__"):
        return []  # it takes no note, so each instance comes here
    # One frame of cloudpickle, or of the class's hook, may lie between.
    callers = filter(None, (caller := sys._getframe().f_back, caller and caller.f_back))
    homes = [str(it.f_globals.get("__name__")) for it in callers]
    # A segment has thousands of instances, each of which would come here without the note.
    is_ours = is_made_here(cls) and any(it.startswith("nbos_kernel.") for it in homes) and survey.__name__ not in homes
    return _slot_names(SimpleNamespace(__mro__=cls.__mro__, __slots__=()) if is_ours else cls)


vars(copyreg)["_slotnames"] = _without_note
