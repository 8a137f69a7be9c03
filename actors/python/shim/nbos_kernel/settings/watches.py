"""What can one chain of a statement do to the state of a library, and what did it do?

A library changes its own state all the time: it fills caches, counts, and loads its parts late. The statement tells which changes
are the notebook's:

- An assignment, and a call whose name says that it sets something (``set_theme``, ``register``), is *meant* to change the library.
  All that it changes counts, and the notebook is told if that cannot travel.
- Of any other call, only plain values count that a function without a result has set or that the statement has given, and
  whatever holds functions or classes of the notebook. Nothing is said of those that cannot travel.

Compiled code does not show its state. An option there travels if the function that sets it has a partner that tells it
(``set_threads`` and ``get_threads``). Else a compiled function that is called for its effect makes the library's state stay.
"""

from __future__ import annotations

import enum
import functools
import gc
import pathlib
import re
import sys
import warnings
from collections.abc import Callable, Iterable
from contextlib import suppress
from types import FunctionType, MethodType, ModuleType
from typing import Any, NamedTuple

from nbos_kernel.objects.classify import ATOMS, is_a
from nbos_kernel.objects.libraries import is_compiled_function, library_of
from nbos_kernel.objects.originals import MISSING
from nbos_kernel.settings import holders, statements
from nbos_kernel.settings.holders import ATTRIBUTE, Change, Path, Survey
from nbos_kernel.settings.modules import is_made_here, is_own_module
from nbos_kernel.settings.statements import Chain, Use

# Values that the library is asked for, and given, by its own means: by an attribute, or by a pair of functions.
PROPERTY, SETTER = "property", "setter"

_SETS = re.compile(r"(set|enable|disable|(un|de)?register|use|configure|seed|(de)?activate)(_|[A-Z]|$)")
# Compiled functions of these names mostly compute (``cv2.add``).
_CHANGES = re.compile(
    r"(config|options?|update|add|append|extend|insert|remove|discard|pop|clear|reset|switch|output|setdefault)(_|[A-Z]|$)"
)
# Notes of what this process has done. In another process they would keep the library from doing it.
_OF_PROCESS = re.compile(r"initiali[sz]ed|inited|loaded|imported|started|(^|_)pid$", re.IGNORECASE)
_OWN_DOING = re.compile(r"cache|memo(?!ry)|count|calls|warned|seen|available|import", re.IGNORECASE)
# How many calls deep, and in how many holders, changes are looked for: of a statement that is meant to make them, and of another.
_MEANT, _ANY = (3, 2000), (1, 100)
# A plain value consists of so many objects at most.
_PLAIN_SIZE = 1000


class Target(NamedTuple):
    """Where a chain leads in a library."""

    library: str
    # The object at its end, where that is, and what it is an attribute of.
    it: Any
    path: Path | None
    owner: Any = None
    owner_path: Path | None = None
    # The names of the chain that only code of the library can follow.
    rest: tuple[str, ...] = ()


def is_meant(chain: Chain) -> bool:
    name = chain.names[-1] if chain.names else ""
    return chain.use in (Use.SET, Use.CHANGED) or bool(_SETS.match(name) or _CHANGES.match(name))


def target_of(chain: Chain, namespace: dict[str, Any], held: Callable[[Any], Path | None]) -> Target | None:
    """None when the chain leads to no object that every process has of a library. `held`: the path of a variable's value."""
    names = chain.names[:-1] if chain.use is Use.SET else chain.names
    it, names = (namespace.get(names[0]), names[1:]) if chain.module is None else (sys.modules.get(chain.module), names)
    owner = it.__self__ if type(it) is MethodType else None
    path, owner_path = held(it), None if owner is None else held(owner) or holders.path_of(owner)
    library = library_of(it) if path is None else library_of(sys.modules.get(path[0]))
    if library is None or path is None and (path := holders.path_of(it)) is None and not _is_function(it):
        return None
    # A module of the notebook counts as installed until the end of the cell that imports it. It travels whole.
    if is_own_module(library, sys.modules.get(library)):
        return None
    for at, name in enumerate(names):
        value, where = _attribute(it, path, name, asks=is_meant(chain))
        if value is MISSING:
            return None if is_a(it, ModuleType) else Target(library, it, path, owner, owner_path, names[at:])
        owner, owner_path, it, path = it, path, value, where
        if is_a(it, ModuleType, type):
            library, path = library_of(it), holders.path_of(it) or path
            if library is None:
                return None
    return Target(library, it, path, owner, owner_path)


def _attribute(it: Any, path: Path | None, name: str, *, asks: bool) -> tuple[Any, Path | None]:
    value = holders.get(it, ATTRIBUTE, name)
    if value is MISSING and asks and is_a(it, ModuleType):
        # The module may load its parts when they are asked for, which the statement is about to do.
        with warnings.catch_warnings(), suppress(Exception):
            warnings.simplefilter("ignore")
            value = getattr(it, name)
    if value is MISSING and not is_a(it, ModuleType):
        base = next((base for base in _classes(it) if name in vars(base)), None)
        value = MISSING if base is None else vars(base)[name]
        if not _is_function(value) and hasattr(type(value), "__get__") or base is None:
            return MISSING, None
        path = holders.path_of(base)
    return value, None if path is None else holders.below(path, ATTRIBUTE, name)


def _classes(it: Any) -> tuple[type, ...]:
    return (*(it.__mro__ if is_a(it, type) else ()), *type(it).__mro__)


def _is_function(it: Any) -> bool:
    return type(it) is not property and bool(holders.functions_of(it)) or _is_compiled_method(it)


class Outcome(NamedTuple):
    changes: list[Change]
    # The notebook is told if they cannot travel.
    is_meant: bool = False
    # The statement has changed something that cannot be read, for this reason.
    unread: str | None = None


class Watch:
    """Made before the statement runs, and asked after it. `is_late`: made after it, because the statement has loaded the library."""

    def __init__(self, chain: Chain, target: Target, is_apart: Callable[[Any], bool], *, is_late: bool = False) -> None:
        self.library = target.library
        self._chain, self._target, self._is_late = chain, target, is_late
        it, path, owner, owner_path, rest = target[1:]
        self._name = chain.names[-1] if chain.names else ""
        self._is_meant = is_meant(chain) or type(it) in (dict, list, set)
        calls, most = _MEANT if self._is_meant else _ANY
        self.survey = survey = Survey(most, is_apart, makes=self._is_meant)
        if _is_function(it) and chain.use is not Use.SET:
            if owner_path is not None and holders.is_holder(owner):
                survey.holder(owner_path, owner)
            survey.function(it, calls, *(() if owner is None or is_a(owner, ModuleType) else _classes(owner)))
            return
        if path is not None and (holders.is_holder(it) or type(it) is FunctionType):
            survey.holder(path, it)
        for name in (*rest[:1], *((self._name, "__setattr__") if chain.use is Use.SET else ()), "__setitem__", "__call__"):
            base = next((base for base in type(it).__mro__ if name in vars(base)), None)
            if base is not None:
                survey.function(vars(base)[name], calls, *_classes(it))
                if holders.is_holder(vars(base)[name]) and (home := holders.path_of(base)) is not None:
                    survey.holder(holders.below(home, ATTRIBUTE, name), vars(base)[name])

    def outcome(self, given: list[Any], namespace: dict[str, Any], has_shown: bool) -> Outcome:
        """`given`: the constants and variables of the statement. `has_shown`: the cell had a result."""
        chain, it = self._chain, self._target.it
        changes = [] if self._is_late else list(self.survey.changes())
        if chain.use is Use.SET:
            return self._assigned(changes)
        if _is_function(it) and not is_a(self._target.owner, type) and self._works_on_default():
            return Outcome([], True, f"{self._name}() works on an object that the library keeps in compiled code")
        if chain.use is not Use.CHANGED and type(it) not in (dict, list, set):
            changes = [change for change in changes if not _is_named(change, _OF_PROCESS)]
        if changes:
            return Outcome(changes, True) if self._is_meant else Outcome(self._the_notebooks(changes, given))
        if (setter := self._setter()) is not None:
            return Outcome([setter], True)
        is_compiled = _is_compiled_method(it) and library_of(
            getattr(it, "__objclass__", it if is_compiled_function(it) else self._target.owner)
        )
        if is_compiled and self._has_effect(namespace, has_shown) or self.survey.is_native and _SETS.match(self._name):
            return Outcome([], True, f"{self._name}() keeps it in compiled code")
        if self._is_late and is_meant(chain) and (self.survey.stores or not _is_function(it) or holders.is_holder(self._target.owner)):
            return Outcome([], True, "one statement has both imported and changed it; import it in a statement of its own")
        return Outcome([])

    def _assigned(self, changes: list[Change]) -> Outcome:
        """Where the attribute is code of the library, that code runs in the other process too: it may do more than can be seen."""
        _, it, path, _, _, rest = self._target
        there = holders.get(it, ATTRIBUTE, self._name)
        if path is None or not rest and is_a(it, ModuleType, type) and there is not MISSING:
            return Outcome([])  # a patch
        if not rest and there is not MISSING and (self._is_late or not changes):
            return Outcome([Change(path, it, ATTRIBUTE, self._name, MISSING, there)] if self._is_late else [], True)
        names = (*rest, self._name)
        if (rest or there is MISSING) and is_plain(ask(it, PROPERTY, names)):
            return Outcome([Change(path, it, PROPERTY, names, MISSING, None)], True)
        return Outcome(changes, True, "one statement has both imported and changed it" if self._is_late else None)

    def _the_notebooks(self, changes: list[Change], given: list[Any]) -> list[Change]:
        """Those of a call that is not meant to change the library: all or none, for they may depend on each other."""
        changes = [change for change in changes if not _is_named(change, _OWN_DOING)]
        if any(_has_code_of_notebook(change.now, 2) or is_a(change.key, type) and is_made_here(change.key) for change in changes):
            return changes
        functions = holders.functions_of(self._target.it)
        is_for_effect = not functions or statements.returns_nothing(functions[-1].__code__)
        is_given = any(holders.is_same(ATTRIBUTE, change.now, it) for change in changes for it in given if it is not None)
        return changes if (is_for_effect or is_given) and all(it.now is MISSING or is_plain(it.now) for it in changes) else []

    def _setter(self) -> Change | None:
        """The option that a function sets, if another function tells it."""
        _, it, _, owner, path, _ = self._target
        if owner is None and _is_function(it):  # the notebook has imported the function by itself
            owner = sys.modules.get(getattr(it, "__module__", None) or "")
            path = None if owner is None else holders.path_of(owner)
        name = getattr(it, "__name__", self._name)
        if path is None or type(name) is not str or not re.match("set[_A-Z]", name):
            return None
        for getter in ("g" + name[1:], name[3:].lstrip("_")):
            if is_plain(ask(owner, SETTER, (name, getter))):
                return Change(path, owner, SETTER, (name, getter), MISSING, None)
        return None

    def _has_effect(self, namespace: dict[str, Any], has_shown: bool) -> bool:
        """Whether a compiled function has changed something in its library, as far as can be told."""
        chain = self._chain
        is_unused = chain.use is Use.DROPPED or chain.use is Use.SHOWN and not has_shown
        return bool(_SETS.match(self._name)) or is_unused and all(type(namespace.get(name)) in ATOMS for name in chain.arguments)

    def _works_on_default(self) -> bool:
        """Whether the function stands for a method of a compiled object that the library keeps, as ``duckdb.sql`` does for one of the
        default connection."""
        module, function = sys.modules[self.library], self._target.it
        return any(vars(module).get(name) is function for name in _methods_of_defaults(module, len(vars(module))))


@functools.lru_cache(maxsize=256)
def _methods_of_defaults(module: ModuleType, _size: int) -> frozenset[str]:
    """Asked again when the module has grown."""
    inside = dict(vars(module))
    kept = tuple(name.removeprefix("set_default_").replace("_", "") for name in inside if name.startswith("set_default_"))
    classes = [it for name, it in inside.items() if is_a(it, type) and name.lower().endswith(kept)]
    return frozenset(name for cls in classes if any(map(_is_compiled_method, vars(cls).values())) for name in vars(cls))


def _is_compiled_method(it: Any) -> bool:
    return is_compiled_function(it) or type(it).__name__ in ("method_descriptor", "instancemethod", "nb_method")


def ask(holder: Any, how: str, names: tuple[str, ...]) -> Any:
    """The value of a property or a setter, or MISSING. Code of the library runs."""
    try:
        if how == SETTER:
            return getattr(holder, names[1])()
        for name in names:
            holder = getattr(holder, name)
        return holder
    except Exception:  # noqa: BLE001 - code of the library
        return MISSING


def give(holder: Any, how: str, names: tuple[str, ...], value: Any) -> None:
    if how == PROPERTY:
        setattr(ask(holder, how, names[:-1]), names[-1], value)
        return
    setter = getattr(holder, names[0])
    try:
        setter(value)
    except TypeError:
        setter(**value) if type(value) is dict else setter(*value)
    if ask(holder, how, names) != value:
        raise ValueError(f"{names[0]}() does not take what {names[1]}() has told")


def is_plain(value: Any) -> bool:
    """Whether it is small and means the same in every process."""
    work = [value]
    for it in work:
        if len(work) > _PLAIN_SIZE:
            return False
        if type(it) in (list, tuple, set, frozenset, dict):
            work += [*it, *(it.values() if type(it) is dict else ())]
        elif is_a(it, type, FunctionType):
            if is_made_here(it) or holders.path_of(it) is None:
                return False
        elif type(it) not in ATOMS and not (is_a(it, enum.Enum, pathlib.PurePath) and not is_made_here(type(it))):
            return False
    return True


def _has_code_of_notebook(value: Any, depth: int) -> bool:
    if is_a(value, type, FunctionType):
        return is_made_here(value)
    if not depth or is_a(value, ModuleType) or is_made_here(type(value)):
        return False
    inside: Iterable[Any] = value[-16:] if type(value) is tuple else gc.get_referents(value)[:16]
    return any(_has_code_of_notebook(it, depth - 1) for it in inside)


def _is_named(change: Change, pattern: re.Pattern[str]) -> bool:
    steps = (*change.path[1], (change.how, change.key))
    return any(pattern.search(key) for _, key in steps if type(key) is str)
