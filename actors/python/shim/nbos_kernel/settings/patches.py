"""Attributes of installed modules, classes, functions and single objects that the notebook set, replaced or deleted.

``np.mean = wrapper`` changes what every later cell computes, on whichever host. A module or class that a cell can
reach is compared, value by value, with what it had before the cell; what differs is the notebook's doing if it is
made of the notebook's objects or if the cell names the attribute. Everything else is the library's own (lazy
loading, caches) and stays in its process. A module that a statement loads on its way has no earlier state to compare with. Its
patches are the attributes that the cell's text sets, and those that are made of the notebook's objects.

Each such attribute is a member (``@place:patch:MODULE:PATH``). What was there before is kept in `ORIGINALS`: the
notebook may hold it, call it and put it back.
"""

from __future__ import annotations

import functools
import gc
import math
import operator
import sys
import time
import types
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from nbos_kernel.compat import lazy_imports
from nbos_kernel.internal.objects.by_class import module_name
from nbos_kernel.internal.settings import writers
from nbos_kernel.objects.bytecode import code_stores
from nbos_kernel.objects.classify import defines, is_a, is_notebook_class
from nbos_kernel.objects.libraries import KNOWN, library_of
from nbos_kernel.objects.originals import MISSING, ORIGINALS, key_of_attribute, owner_of
from nbos_kernel.objects.pins import Placeholder, recipe_of
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.settings.modules import TRACKED, is_made_here, is_own_module
from nbos_kernel.settings.places import PLACE_PREFIX, Scope, is_equal_constant
from nbos_kernel.settings.setting import Setting

PREFIX = PLACE_PREFIX + "patch:"
_APART = "of a library"
# Hooks: whatever replaces them counts. The last entry are the calls that set one; without any, every change counts.
_HOOKS: tuple[tuple[str, str, frozenset[str]], ...] = (
    *(("sys", name, frozenset()) for name in ("excepthook", "unraisablehook", "breakpointhook", "stdout", "stderr", "stdin")),
    ("threading", "excepthook", frozenset()),
    ("threading", "_trace_hook", frozenset()),
    ("threading", "_profile_hook", frozenset()),
    *(("warnings", name, frozenset()) for name in ("showwarning", "formatwarning", "_showwarnmsg_impl", "_formatwarnmsg_impl")),
    ("asyncio.events", "_event_loop_policy", frozenset({"set_event_loop_policy"})),
    ("urllib.request", "_opener", frozenset({"install_opener"})),
)
# They are the notebook's output while an apply mutes it: set when it is over.
_STREAMS = frozenset({"stdout", "stderr", "stdin"})
# Made by Python or IPython for themselves.
_NOISE = frozenset(
    "__builtins__ __warningregistry__ __dict__ __weakref__ __abstractmethods__ _abc_impl __annotations__ __spec__ __loader__ "
    "__static_attributes__ __firstlineno__ last_type last_value last_traceback last_exc displayhook _".split()
)
_ANY_NAME = frozenset({"setattr", "delattr", "__setattr__", "__delattr__", "__dict__", "vars"})
# Its objects are this process's; `options` and `hooks` take care of those that the notebook changes.
SHELL = frozenset({"IPython", "ipykernel", "nbos_kernel", "__main__", "sys", "builtins"})
PLAIN = frozenset({int, float, complex, str, bytes, bool, type(None), tuple, list, dict, set})
_SWEEP = 0.015  # seconds of one pass while the kernel is idle
_MOST_KEPT = 2000  # objects that are looked through for an original
_HEAP_TYPE = 1 << 9  # Py_TPFLAGS_HEAPTYPE: the others cannot be changed

Key = tuple[str, str]
# Ways to name an object that is neither module nor class, so that its attributes are compared too; given are the object and where
# the cell found it. Files of ``extras`` add them.
NAMERS: list[Callable[[Any, Key | None], Key | None]] = []


class Patches(Setting):
    def __init__(self, namespace: dict[str, Any]) -> None:
        self._namespace = namespace
        # By identity: the module or class, the names of its attributes and their values.
        self._base: dict[int, tuple[Any, tuple[str, ...], tuple[Any, ...]]] = {}
        self._now: dict[Key, tuple[Any, str]] = {}
        # The patches that are nothing but code of a library, and the members of those that no cell needs to look at.
        self._apart: dict[Key, Any] = {}
        self._resting: set[str] = set()
        # The patches that this host cannot load stay in the session, for a host that can.
        self._unread: dict[str, Any] = {}
        self._hooks: dict[Key, Any] = {}
        self._modules = 0
        self._cursor = 0
        # Attributes that the cell, or a function it names, sets or deletes.
        self._stores: set[str] = set()
        self._texts: set[str] = set()
        self._targets: set[tuple[str, ...]] = set()
        # The targets by the identity of their module or class; None until they are asked for.
        self._set: set[tuple[int, str]] | None = None
        self._late: list[tuple[Any, str, Any]] = []
        self._libraries: set[type] = set()
        # Functions and single objects of libraries that were reached, and under which name, by identity.
        self._named: dict[int, tuple[Any, Key]] = {}

    def ready(self) -> None:
        """The kernel serves: what modules have now is theirs."""
        for home, name, _ in _HOOKS:
            if home in sys.modules:
                self._hooks[home, name] = getattr(sys.modules[home], name, MISSING)
        self._note_new_modules()

    # What can be reached.

    def before(self, scope: Scope) -> None:
        self._stores = set(scope.stores)
        for name in scope.names:
            func = self._namespace.get(name)
            if type(func) is types.FunctionType:
                code_stores(func.__code__, self._stores)
        for owner in self._reached(scope):
            if id(owner) not in self._base:
                self._note(owner)

    def midway(self, scope: Scope) -> None:
        self._stores |= scope.stores
        self._texts, self._targets, self._set = scope.texts, scope.targets, None
        for owner in self._reached(scope):
            if id(owner) in self._base:
                continue
            if not scope.loaded:
                self._check(owner, scope)
            elif vars(owner).get("__name__" if is_a(owner, types.ModuleType) else "__module__") in scope.loaded:
                self._note(owner)

    def look(self, scope: Scope) -> None:
        self._stores |= scope.stores
        self._texts, self._targets, self._set = scope.texts, scope.targets, None
        # First: a check takes what it finds as known.
        for home, name, setters in _HOOKS:
            self._check_hook(home, name, setters, scope)
        for owner in self._reached(scope):
            self._check(owner, scope)
        self._note_new_modules()
        if scope.deep:
            self._sweep(scope)
        self._apart = {key: it for key, it in self._apart.items() if key in self._now}
        self._resting = {_member(key) for key in self._apart if is_apart(self._value(key))}

    def _sweep(self, scope: Scope) -> None:
        """Go on through all modules, for a moment if a request may wait: with large libraries there are a hundred thousand values."""
        modules = list(sys.modules.values())
        end = time.perf_counter() + (math.inf if scope.whole else _SWEEP)
        for _ in range(len(modules)):
            self._cursor = (self._cursor + 1) % len(modules)
            module = modules[self._cursor]
            if isinstance(module, types.ModuleType) and vars(module) is not self._namespace and TRACKED.identity(module) is None:
                # The kernel's own modules change while it works.
                self._check(module, Scope() if str(vars(module).get("__name__")).startswith("nbos_kernel.") else scope)
            if time.perf_counter() > end:
                return

    def owners(self, scope: Scope) -> Iterator[Any]:
        """The installed modules and classes that the cell can name."""
        found: dict[int, Any] = {id(sys.modules["builtins"]): sys.modules["builtins"]}
        names, space = scope.names, self._namespace
        starts = [space[name] for name in names if name in space] + [sys.modules[name] for name in names if name in sys.modules]
        if scope.everything:
            starts += [it for it in list(space.values()) if is_a(it, types.ModuleType, type)]
        if not names.isdisjoint(("type", "__class__", "__mro__", "mro", "__bases__")):
            starts += [type(it) for it in starts]
        starts += [owner for text in scope.texts for owner in _along(text)]
        explicit = bool(self._stores or scope.texts)
        while starts:
            it = starts.pop()
            if id(it) in found:
                continue
            if type(it) is types.ModuleType or is_a(it, types.ModuleType):
                if (
                    vars(it) is space
                    or TRACKED.identity(it) is not None
                    or (id(it) not in self._base and _is_own(vars(it).get("__name__")))
                ):
                    continue
            elif not is_a(it, type) or not self._is_library(it):
                if explicit:
                    self._name(it, None)
                continue
            found[id(it)] = it
            inside = vars(it)
            for name in (*names, *scope.texts):
                if name in inside:
                    starts.append(inside[name])
                    if explicit:
                        self._name(inside[name], key_of_attribute(it, name))
        found.update({id(owner): owner for owner, _ in self._now.values() if id(owner) not in self._named})
        return iter(found.values())

    def _reached(self, scope: Scope) -> list[Any]:
        owners = list(self.owners(scope))
        return owners + [it for it, _ in list(self._named.values())]

    def _name(self, it: Any, way: Key | None) -> None:
        """Note an object of a library that every process finds under one name. `way`: where this cell found it."""
        if id(it) in self._named or is_a(it, types.ModuleType, type):
            return
        key = next(filter(None, (namer(it, way) for namer in NAMERS)), None)
        if (
            key is not None
            and not ORIGINALS.known(*key)
            and key[0].partition(".")[0] not in SHELL
            and not _is_own(key[0])
            and not self._is_new(key, it)
        ):
            self._named[id(it)] = it, key

    def _is_new(self, key: Key, it: Any) -> bool:
        """The notebook put it there (``install_opener``): the attribute is a patch, and the object is the notebook's."""
        _, names, values = self._base.get(id(sys.modules.get(key[0])), (None, (), ()))
        before = dict(zip(names, values))
        return key in self._now or ("." not in key[1] and bool(before) and before.get(key[1], MISSING) is not it)

    def _is_library(self, cls: type) -> bool:
        if cls in self._libraries:
            return True
        if not cls.__flags__ & _HEAP_TYPE or is_notebook_class(cls) or _is_own(module_name(cls)):
            return False  # asked again: a class of a module that is still loading is not found there yet
        self._libraries.add(cls)
        return True

    # What is different there.

    def _note(self, owner: Any) -> None:
        if is_a(owner, types.ModuleType, type) or id(owner) in self._named:
            self._base[id(owner)] = (owner, tuple(vars(owner)), tuple(vars(owner).values()))

    def _note_new_modules(self) -> None:
        if self._modules != len(sys.modules):
            self._modules = len(sys.modules)
            for module in list(sys.modules.values()):
                if id(module) not in self._base:
                    self._note(module)

    def _check(self, owner: Any, scope: Scope) -> None:
        known = self._base.get(id(owner))
        now = vars(owner)
        if known is None:
            old: dict[str, Any] = {name: value for name, value in now.items() if not self._is_put_there(owner, name, value)}
        elif len(now) == len(known[2]) and all(map(operator.is_, now.values(), known[2])):
            return
        else:
            old = dict(zip(known[1], known[2]))
            if is_a(owner, types.ModuleType) and old.get("__spec__") is not now.get("__spec__"):
                self._reloaded(owner, old)
        for name in [*now, *(name for name in old if name not in now)]:
            before, value = old.get(name, MISSING), now.get(name, MISSING)
            if before is not value and isinstance(name, str) and name not in _NOISE and not _is_of_cells(owner, name):
                key = self._key(owner, name)
                if (
                    key is not None
                    and key not in self._now
                    and key not in self._hooks
                    and (id(owner) in self._named or self._is_patch(key[0], name, value, before, scope))
                ):
                    ORIGINALS.save(*key, before if known is not None else self._kept(key, value))
                    self._now[key] = (owner, name)
        self._note(owner)
        for key in [key for key, (it, _) in self._now.items() if it is owner]:
            self._unless_back(key)

    def _reloaded(self, module: Any, old: dict[str, Any]) -> None:
        """A patch ends when its module has defined the name, or the class that has it, anew."""
        now = vars(module)
        for key in [key for key in self._now if key[0] == now.get("__name__")]:
            name = key[1].partition(".")[0]
            if name in now and now[name] is not old.get(name, MISSING) and name not in self._stores:
                old[name] = now[name]
                del self._now[key]
                ORIGINALS.drop(*key)

    def _is_put_there(self, owner: Any, name: Any, value: Any) -> bool:
        """Whether the cell has set an attribute of a module or class that it loaded."""
        if not isinstance(name, str) or is_a(value, types.ModuleType):
            return False
        if self._set is None:
            self._set = {(id(_found_at(path, self._namespace)), name) for *path, name in self._targets}
        if (id(owner), name) in self._set or (type(value) in PLAIN and any(text.rpartition(".")[2] == name for text in self._texts)):
            return True
        if is_a(value, type) and vars(owner).get("__name__") == module_name(value) == "unittest.mock":
            return False  # the classes of mocks count as the notebook's, but their module has defined them
        # What else holds objects of the notebook is a register of the library, in which the cell registered something.
        return self._of_notebook(value, 1 if type(value) in (types.MethodType, functools.partial, property) else 0)

    def _kept(self, key: Key, value: Any) -> Any:
        """The function or class that had this name before the cell that loaded its module set another one. The notebook mostly keeps it,
        to call it or to put it back: in a variable, or below what it set."""
        work, seen = [value, *self._namespace.values()], 0
        while seen < min(len(work), _MOST_KEPT):
            it = work[seen]
            seen += 1
            if _is_known_as(it, key):
                return it
            if type(it) is types.FunctionType:
                work += [*(it.__closure__ or ()), *vars(it).values(), *(it.__defaults__ or ())]
            elif type(it) is not dict or it is not self._namespace:
                work += [below for below in gc.get_referents(it)[:16] if type(below) not in PLAIN or type(below) in (tuple, list, dict)]
        return MISSING

    def _key(self, owner: Any, name: str) -> Key | None:
        if id(owner) not in self._named:
            return key_of_attribute(owner, name)
        module, path = self._named[id(owner)][1]
        plain = name.removeprefix("_")  # where a property keeps what is set
        return None if {name, plain}.isdisjoint(self._stores | self._texts) else (module, f"{path}.{name}")

    def _unless_back(self, key: Key) -> None:
        owner, name = self._now[key]
        if vars(owner).get(name, MISSING) is ORIGINALS.saved(*key):
            del self._now[key]
            ORIGINALS.drop(*key)

    def _is_patch(self, home: str, name: str, value: Any, before: Any, scope: Scope) -> bool:
        if lazy_imports.has_become(before, value):
            return False
        if is_a(value, types.ModuleType) and (before is MISSING or is_a(before, types.ModuleType)):
            # An import makes a module an attribute of its package.
            return name in self._stores | scope.texts and (before is not MISSING or vars(value).get("__name__") != f"{home}.{name}")
        if name in self._stores or name in scope.texts or any(text.endswith("." + name) for text in scope.texts):
            return True
        # A file has so many names that some equal those of a library's notes about its process.
        near = {it for it in (name, *_ANY_NAME) if it in scope.names and it not in scope.far}
        if near and (value is MISSING or (_is_data(home, value) and not is_equal_constant(value, before))):
            if not _is_own_note(home, name, is_named=name in near):
                return True
        return self._of_notebook(value, 2)

    def _of_notebook(self, value: Any, depth: int) -> bool:
        """Whether a value is, or directly consists of, something that no installed module can have made."""
        cls = type(value)
        if cls is types.FunctionType or is_a(value, type):
            return is_made_here(value)
        if value is MISSING or is_a(value, types.ModuleType):
            return False
        if is_made_here(cls):
            return True
        return depth > 0 and any(self._of_notebook(it, depth - 1) for it in gc.get_referents(value)[:16] if it is not cls)

    def _check_hook(self, module: str, name: str, setters: frozenset[str], scope: Scope) -> None:
        home = sys.modules.get(module)
        if home is None:
            return
        value, key = getattr(home, name, MISSING), (module, name)
        if key not in self._hooks:  # the module was loaded since
            known = self._base.get(id(home))
            # Those that have calls to set them are None in a module that was just loaded.
            now = None if setters else value
            self._hooks[key] = now if known is None else dict(zip(known[1], known[2])).get(name, value)
        before = self._hooks[key]
        if _is_of_debugger(value):
            self._now.pop(key, None)
        elif key in self._now:
            self._unless_back(key)
        elif value is not before:
            if not setters or scope.reaches(setters) or self._of_notebook(value, 2):
                ORIGINALS.save(module, name, before)
                self._now[key] = (home, name)
            else:
                self._hooks[key] = value

    def adopt(self, owner: Any, name: str, before: Any, *, is_shared: bool) -> Key | None:
        """A library has made this patch. It `is_shared` if it holds something of the notebook. None if it is left as it is."""
        key = key_of_attribute(owner, name)
        if key is None or (key in self._now and key not in self._apart) or key in self._hooks or name in _NOISE:
            return None
        if ORIGINALS.back.get(id(value := vars(owner).get(name, MISSING)), (None, None))[1] == key:
            return None  # the library has taken its patch back
        ORIGINALS.save(*key, before)
        self._now[key], self._apart[key] = (owner, name), MISSING if is_shared else value
        self._resting.discard(_member(key))
        self._note(owner)
        return key

    def disown(self, keys: Iterable[Key]) -> None:
        for key in keys:
            del self._now[key]
            ORIGINALS.drop(*key)

    # As members.

    def members(self) -> dict[str, Any]:
        now = {_member(key): self._value(key) for key in self._now}
        self._unread = {member: it for member, it in self._unread.items() if member not in now}
        return self._unread | now

    def _value(self, key: Key) -> tuple[Any, ...]:
        """Nothing, or one object, which may have a mark."""
        owner, name = self._now[key]
        value = vars(owner).get(name, MISSING)
        return () if value is MISSING else (value, _APART) if self._apart.get(key, MISSING) is value else (value,)

    def hot(self, member: str, scope: Scope) -> bool:
        return member not in self._resting

    def runs_unasked(self, member: str) -> bool:
        return member not in self._resting

    def owns(self, member: str) -> bool:
        return member.startswith(PREFIX)

    def install(self, member: str, value: Any) -> None:
        module, _, path = member[len(PREFIX) :].partition(":")
        if type(value) is Placeholder or (value and type(value[0]) is Placeholder):
            if type(value) is tuple and recipe_of(value[0]) is not None:
                self.remove(member)
                self._unread[member] = value
            return
        owner, name = owner_of(module, path)
        if not is_a(owner, types.ModuleType, type):
            self._named.setdefault(id(owner), (owner, (module, path.rpartition(".")[0])))
        # While an apply mutes the notebook's streams, what is there is not what was there.
        muted = ORIGINALS.muted if owner is sys else {}
        ORIGINALS.save(module, path, muted[name] if name in muted else vars(owner).get(name, MISSING))
        self._now[module, path] = (owner, name)
        if is_apart(value):
            self._apart[module, path] = value[0]
        else:
            self._apart.pop((module, path), None)
        self._resting.discard(member)
        self._put(owner, name, value[0] if value else MISSING)

    def remove(self, member: str) -> None:
        module, _, path = member[len(PREFIX) :].partition(":")
        self._unread.pop(member, None)
        found = self._now.pop((module, path), None)
        if found is not None:
            self._put(*found, ORIGINALS.drop(module, path))

    def _put(self, owner: Any, name: str, value: Any) -> None:
        if owner is sys and name in _STREAMS:
            self._late.append((owner, name, value))
            if name in ORIGINALS.muted:
                ORIGINALS.muted[name] = value  # for a patch that goes and comes again in this frame
        elif not _is_of_cells(owner, name):
            _set(owner, name, value)
            self._note(owner)

    def applied(self) -> None:
        late, self._late = self._late, []
        for owner, name, value in late:
            _set(owner, name, value)
        # The load had streams and prompts of its own.
        for name in ("sys", "builtins", "getpass"):
            self._note(sys.modules.get(name))


def _is_of_cells(owner: Any, name: str) -> bool:
    """IPython sets or hides some built-in names for the time of each cell, and so does a load."""
    return owner is sys.modules["builtins"] and name in Context.shell.builtin_trap.auto_builtins


def _is_data(home: str, value: Any) -> bool:
    """An object that a library has made is the library's doing, and so is a tuple of its own objects."""
    if type(value) is tuple and value:
        return not all(library_of(it, frozenset()) == home.partition(".")[0] != "builtins" for it in value)
    return type(value) in PLAIN


def _is_own_note(home: str, name: str, *, is_named: bool) -> bool:
    """A module's own functions may note in an attribute that an engine runs, which would be false in another process. The census judges
    such a place, unless the cell names it. A known library has no census, so only its private names count as notes."""
    may_be_note = name.startswith("_") if home.partition(".")[0] in KNOWN else not is_named
    if not may_be_note:
        return False
    found = writers.of((home,), name, is_table=False)
    return bool(found.fillers or found.setters)


def _is_own(module: Any) -> bool:
    """A module of the notebook is tracked only after the cell that imports it."""
    return type(module) is str and is_own_module(module, sys.modules.get(module))


def is_apart(value: Any) -> bool:
    """Whether the value of a member is nothing but code of a library, which is trusted like a patch that an import has made."""
    return type(value) is tuple and value[1:] == (_APART,)


def _member(key: Key) -> str:
    return f"{PREFIX}{key[0]}:{key[1]}"


def _set(owner: Any, name: str, value: Any) -> None:
    if value is not MISSING:
        setattr(owner, name, value)
    elif name in vars(owner):
        delattr(owner, name)


def _found_at(path: list[str], space: dict[str, Any]) -> Any:
    """The object that a dotted name leads to through modules and classes."""
    it = space.get(path[0])
    for name in path[1:]:
        it = vars(it).get(name) if is_a(it, types.ModuleType, type) else None
    return it


def _is_known_as(it: Any, key: Key) -> bool:
    """Whether a function or class of a library calls itself by this name, in any module of its package."""
    if not defines(type(it), "__call__") or is_made_here(it) or is_notebook_class(type(it)):
        return False
    try:
        return it.__qualname__ == key[1] and it.__module__.partition(".")[0] == key[0].partition(".")[0]
    except Exception:  # noqa: BLE001 - an object of a library that has no name
        return False


def _is_of_debugger(hook: Any) -> bool:
    """Each process starts its own debugger, whose trace function leads to its sockets and its token."""
    function = hook.func if type(hook) is functools.partial else hook
    return "pydevd" in sys.modules and library_of(function) in ("pydevd", "_pydevd_bundle", "_pydevd_frame_eval")


def _along(text: str) -> Iterator[Any]:
    """The modules and classes on the way of a dotted name."""
    parts = text.split(".")
    for end in range(len(parts), 0, -1):
        it: Any = sys.modules.get(".".join(parts[:end]))
        if it is not None:
            yield it
            for part in parts[end:]:
                it = vars(it).get(part) if is_a(it, types.ModuleType, type) else None
                if it is not None:
                    yield it
            return
