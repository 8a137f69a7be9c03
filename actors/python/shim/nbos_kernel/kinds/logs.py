"""The logging set-up: levels, handlers and filters of all loggers.

Loggers exist once a process and travel by name; what the notebook attached to them is one member, so that a
handler that a variable holds, or the ``StringIO`` it writes to, stays the same object.
"""

from __future__ import annotations

import functools
import io
import logging
import os
import sys
import warnings
import weakref
from contextlib import suppress
from types import FunctionType, ModuleType
from typing import Any

from nbos_kernel.compat.library import is_being_imported
from nbos_kernel.internal.project import renames
from nbos_kernel.internal.settings.imports import is_of_library, watch_table
from nbos_kernel.kinds import pickle_hooks
from nbos_kernel.objects.classify import ATOMS, is_a, referents
from nbos_kernel.objects.digests import Named, attributes
from nbos_kernel.objects.kind import Found, Kind, Sharing, full_name
from nbos_kernel.objects.originals import ORIGINALS
from nbos_kernel.objects.pins import Placeholder
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.settings.modules import is_made_here
from nbos_kernel.settings.places import PLACE_PREFIX, Scope
from nbos_kernel.settings.setting import Setting
from nbos_kernel.stored import stored

MEMBER = PLACE_PREFIX + "logging"
# Calls that set up logging.
_SET_UP = frozenset(
    "logging addHandler removeHandler addFilter removeFilter basicConfig dictConfig fileConfig setLevel getLogger "
    "getChild disable propagate disabled handlers filters captureWarnings addLevelName logger log".split()
)
_SETS = frozenset("setLevel propagate disabled addHandler addFilter handlers filters basicConfig dictConfig fileConfig".split())
_KNOWN = frozenset("name level parent propagate handlers disabled filters manager _cache".split())
_FRESH = (logging.NOTSET, True, False, (), (), ())
# A logger is looked for so many references below the variables of a cell, among so many objects on each level.
_LEVELS, _WIDTH = 5, 500
# No logger has this name. It stands for the handler of records that find no other.
_LAST_RESORT = " last resort"
_LAST_HANDLER = logging.lastResort or logging.NullHandler()
# These loaded handlers have no file yet. Each has its stored path, and whether the original had it open.
_UNOPENED: dict[int, tuple[weakref.ref[Any], str, bool]] = {}

# The last part has the level and the formatter of each handler.
Entry = tuple[int, bool, bool, tuple[Any, ...], tuple[Any, ...], tuple[Any, ...]]


class Logging(Setting):
    def __init__(self) -> None:
        self._base: dict[str, Entry] = {}
        self._levels: dict[int, str] = {}
        self._now: tuple[Any, ...] = ()
        self._count = 0
        # The loggers of modules as their imports have left them. The same cell may then call the library's `set_verbosity`.
        self._imported: dict[str, Entry] = {}
        self._packages: set[str] = set()

    def ready(self) -> None:
        self._base = {name: _entry(logger) for name, logger in _loggers()}
        self._levels = dict(logging._levelToName)
        self._base[_LAST_RESORT] = _last_resort()
        watch_table(lambda: logging.root.manager.loggerDict, self._note_imported)

    def _note_imported(self, module: str, new: list[tuple[str, Any]]) -> None:
        """A package may change the loggers of its modules until its own import ends, and make one in a module that it imports later."""
        package, known = module.partition(".")[0], logging.root.manager.loggerDict
        if is_being_imported(sys.modules.get(package)) or not is_of_library(module):
            return
        self._imported |= {name: _entry(it) for name, it in new if isinstance(it, logging.Logger)}
        below = [] if package in self._packages else [it for it in list(known) if it.startswith(package + ".")]
        self._packages.add(package)
        for name in (module, package, *below):
            if isinstance(logger := known.get(name), logging.Logger) and not is_being_imported(sys.modules.get(name)):
                self._imported.setdefault(name, _entry(logger))

    def look(self, scope: Scope) -> None:
        entries, tuned = [], []
        named = scope.reaches(_SET_UP)
        if not named and len(logging.root.manager.loggerDict) == self._count:
            return
        self._count = len(logging.root.manager.loggerDict)
        # A library gives its loggers their further attributes in every process.
        stored_names = (scope.stores | {key for it in (self._now or [()])[0] for key, _ in it[-1]}) - _KNOWN
        for name, logger in _loggers():
            entry = _entry(logger)
            base = self._base.get(name)
            if base is None:
                # A library that makes its logger at its first use does so in every process, but no copy runs its constructor again.
                is_lazy = is_of_library(name.partition(".")[0]) and scope.names.isdisjoint(_SETS)
                is_lazy = is_lazy and (name in self._imported or entry == _FRESH or not _is_in_variable(logger, scope))
                base = self._base[name] = self._imported.get(name, entry if is_lazy else _FRESH)
            is_own = type(logger) is not logging.Logger and is_made_here(type(logger))
            if entry[3] == base[3] and entry[5] != base[5] and not Context.has_older_nodes:
                tuned.append((name, entry[5]))  # the handlers stay the library's own
            if entry[:5] != base[:5] or is_own or not stored_names.isdisjoint(vars(logger)):
                entries.append(
                    (name, *entry[:3], entry[3] if entry[3] != base[3] else None, entry[4] if entry[4] != base[4] else None, *_own(logger))
                )
        if (entry := _last_resort()) != self._base.get(_LAST_RESORT, entry) and not Context.has_older_nodes:
            tuned.append((_LAST_RESORT, entry[5]))
        levels = tuple(item for item in logging._levelToName.items() if self._levels.get(item[0]) != item[1])
        captures = getattr(logging, "_warnings_showwarning", None) is not None
        threshold = logging.root.manager.disable
        self._now = (tuple(entries), levels, captures, threshold, *tuned) if entries or levels or captures or threshold or tuned else ()

    def members(self) -> dict[str, Any]:
        return {MEMBER: self._now} if self._now else {}

    def owns(self, member: str) -> bool:
        return member == MEMBER

    def install(self, member: str, value: Any) -> None:
        if type(value) is Placeholder:
            return
        entries, levels, captures, threshold, *tuned = value or ((), (), False, 0)
        found = dict(_loggers())
        for name in found.keys() - {entry[0] for entry in entries}:
            # A logger without a base comes from an import of this apply, and keeps its library's handlers.
            _set(found[name], *self._base.setdefault(name, _entry(found[name]))[:5])
        for name, level, propagate, disabled, handlers, filters, cls, extra in entries:
            logger = found.get(name) or logging.getLogger(name)
            base = self._base.setdefault(name, _FRESH if name not in found else _entry(logger))
            _set(logger, level, propagate, disabled, base[3] if handlers is None else handlers, base[4] if filters is None else filters)
            if isinstance(cls, type):
                logger.__class__ = cls
            vars(logger).update(extra)
        for name, styles in [*((it, self._base.get(it, _FRESH)[5]) for it, _ in self._now[4:]), *tuned]:
            for handler, (level, formatter) in zip(self._base.get(name, _FRESH)[3], styles):
                if type(formatter) is not Placeholder:
                    handler.level, handler.formatter = level, formatter
        for number in [number for number in logging._levelToName if number not in self._levels]:
            logging._nameToLevel.pop(logging._levelToName.pop(number), None)
        for number, text in {**self._levels, **dict(levels)}.items():
            if logging._levelToName.get(number) != text:
                logging.addLevelName(number, text)
        logging._warnings_showwarning = (  # type: ignore[attr-defined]
            (ORIGINALS.saved("warnings", "showwarning") if ORIGINALS.known("warnings", "showwarning") else warnings.showwarning)
            if captures
            else None
        )
        logging.root.manager.disable = threshold
        logging.root.manager._clear_cache()  # type: ignore[attr-defined]
        self._now = value

    def remove(self, member: str) -> None:
        self.install(member, ())


def _is_in_variable(logger: logging.Logger, scope: Scope) -> bool:
    level, met = [Context.namespace.get(it) for it in scope.names], set[int]()
    for _ in range(_LEVELS):
        new = {id(it): it for it in level[:_WIDTH] if id(it) not in met and not is_a(it, type, ModuleType, FunctionType, logging.Logger)}
        met.update(new)
        level = [part for it in new.values() for part in referents(it)[:_WIDTH] if type(part) not in ATOMS]
        if any(it is logger for it in level):
            return True
    return False


def _loggers() -> list[tuple[str, logging.Logger]]:
    known = logging.root.manager.loggerDict
    return [("", logging.root), *((name, it) for name, it in list(known.items()) if isinstance(it, logging.Logger))]


def _entry(logger: logging.Logger) -> Entry:
    styles = tuple([(getattr(it, "level", 0), getattr(it, "formatter", None)) for it in logger.handlers]) if logger.handlers else ()
    return logger.level, logger.propagate, logger.disabled, tuple(logger.handlers), tuple(logger.filters), styles


def _last_resort() -> Entry:
    return *_FRESH[:3], (_LAST_HANDLER,), (), ((_LAST_HANDLER.level, _LAST_HANDLER.formatter),)


def _own(logger: logging.Logger) -> tuple[Any, tuple[Any, ...]]:
    """What a logger of the notebook's own class has beyond others."""
    extra = tuple((name, value) for name, value in vars(logger).items() if name not in _KNOWN)
    return (type(logger) if is_made_here(type(logger)) else None), extra


def _set(logger: logging.Logger, level: int, propagate: bool, disabled: bool, handlers: Any, filters: Any) -> None:
    logger.level, logger.propagate, logger.disabled = level, propagate, disabled
    handlers = [it for it in handlers if type(it) is not Placeholder]
    if logger.handlers != handlers:
        logger.handlers[:] = handlers
    if logger.filters != list(filters):
        logger.filters[:] = [it for it in filters if type(it) is not Placeholder]


def _register(handler: Any) -> None:
    """What ``Handler.__init__`` does beside setting attributes."""
    if not any(reference() is handler for reference in logging._handlerList):  # type: ignore[attr-defined]
        logging._addHandlerRef(handler)  # type: ignore[attr-defined]
    name = getattr(handler, "_name", None)
    if name:
        logging._handlers[name] = handler  # type: ignore[attr-defined]


# A handler's file is opened again, behind what is written.


@stored("logs.set_handler")
def set_handler(handler: Any, state: dict[str, Any]) -> None:
    vars(handler).update(state)
    _register(handler)


@stored("logs.file_handler")
def file_handler(cls: Any) -> Any:
    return cls.__new__(cls)


@stored("logs.set_file_handler")
def set_file_handler(handler: Any, state: dict[str, Any]) -> None:
    opened = state.pop("stream")
    set_handler(handler, state)
    _open(handler, handler.baseFilename, was_open=opened is not None)


def _open(handler: Any, path: str, *, was_open: bool) -> None:
    handler.stream, handler.baseFilename = None, renames.to_open(path)
    if was_open:
        with suppress(OSError, ValueError):  # it is opened again when it is written to
            mode = handler.mode.replace("w", "a").replace("x", "a")
            handler.stream = open(handler.baseFilename, mode, encoding=handler.encoding, errors=handler.errors)  # noqa: SIM115
            handler.stream.mode = handler.mode
    if handler.stream is None:
        _UNOPENED[id(handler)] = weakref.ref(handler, functools.partial(_UNOPENED.pop, id(handler))), path, was_open


def follow_renames() -> None:
    """A host may load a handler after its folder was renamed, and hear of the rename only then."""
    for key, (reference, path, was_open) in list(_UNOPENED.items()):
        _UNOPENED.pop(key, None)
        if (handler := reference()) is not None and handler.stream is None and not os.path.exists(handler.baseFilename):
            _open(handler, path, was_open=was_open)


class FileHandler(Kind):
    types = (logging.FileHandler,)

    def reduce(self, pickler: Any, handler: logging.FileHandler) -> Any:
        if handler.stream is not None and not _has_own_file(handler):
            return file_handler, (type(handler),), dict(vars(handler)), None, None, set_handler
        state = {**vars(handler), "stream": None}
        if handler.stream is not None:
            handler.flush()
            state["stream"] = handler.stream.tell()  # changes with each record: the others must not write over it
        state["baseFilename"] = renames.to_store(renames.present(os.path.abspath(handler.baseFilename)))
        return file_handler, (type(handler),), state, None, None, set_file_handler


def _has_own_file(handler: Any) -> bool:
    """False for a stream that compresses, leads elsewhere, or has another holder than the handler and this question."""
    is_plain = type(handler.stream) is io.TextIOWrapper and type(handler.stream.buffer) in (io.BufferedWriter, io.BufferedRandom)
    return is_plain and getattr(handler.stream, "name", None) == handler.baseFilename and sys.getrefcount(handler.stream) <= 2


class Handler(Kind):
    types = (logging.Handler,)

    def reduce(self, pickler: Any, handler: logging.Handler) -> Any:
        reduced = pickler.ordinary(handler)
        own = len(reduced) > 2 and type(reduced[2]) is dict and not any(reduced[3:])
        if own and not hasattr(type(handler), "__setstate__"):
            return *reduced[:3], None, None, set_handler
        return reduced


class Logger(Kind):
    types = (logging.Logger,)

    def sharing(self, cls: type) -> Sharing:
        """What the notebook attached to loggers is one member, `Logging`."""
        return Sharing.PARTS

    def walk(self, walker: Any, logger: Any) -> None:
        if not _is_registered(logger) and walker.meet(logger):
            walker.has_class(type(logger))
            walker.push(vars(logger))

    def reduce(self, pickler: Any, logger: Any) -> Any:
        return pickler.ordinary(logger) if _is_registered(logger) else pickler.singleton(logger) or pickle_hooks.by_attributes(logger)

    def digest(self, logger: Any) -> Found:
        """Its parent and its manager lead to all loggers of the process; how long it remembers its level is its own affair."""
        about = f"{full_name(type(logger))} {logger.name} {logger.level} {logger.propagate} {logger.disabled}"
        return about, [(".__class__", type(logger)), *attributes(logger, _KNOWN - {"handlers", "filters"})]


def _is_registered(logger: Any) -> bool:
    """`getLogger` gives each logger its manager. One from ``logging.Logger(name)`` is an ordinary object."""
    return logger is logging.root or vars(logger).get("manager") is logging.root.manager


class Manager(Named):
    types = (logging.Manager,)
