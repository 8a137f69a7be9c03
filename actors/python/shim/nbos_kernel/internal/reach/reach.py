"""Can a piece of code touch a GPU? "None" is a proof; whatever is doubtful may.

A cell touches none when all that it can run is known to stay on the processor:

- Its code, and every function and class of the notebook that it can reach, does nothing by text or by detour (``exec``,
  ``getattr``, frames, ``sys.modules``), asks for no environment variable and starts no process.
- Every module that it imports or reaches is of a package in `_STDLIB` or `_PACKAGES`, which use a GPU only where they
  are given something that lives on one; with a library loaded that takes the place of such packages (`_TAKEOVERS`),
  none but the standard library is. All others may: torch, jax, cupy, tensorflow, and any that is not known.
- Every object that it can reach is plain data or an instance of a class of such a package or of the notebook.
- Of some objects a cell may ask for certain attributes only. A torch tensor in host memory may be read; ``to``, for one, may
  move it. Their kinds say so.

What hangs from IPython and from patched modules (``places``) runs unasked and counts as reached. Installed libraries
are trusted in the places that only find modules, write messages or free memory (`_SERVICES`). Objects are looked through as they are now,
for `_BUDGET` at most: more than that may lead anywhere.
"""

from __future__ import annotations

import ast
import builtins
import collections
import dis
import functools
import gc
import importlib.machinery
import itertools
import sys
import time
import types
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple, NoReturn

from nbos_kernel.internal.analyse import magics
from nbos_kernel.internal.analyse.cell import DYNAMIC, python_of
from nbos_kernel.internal.objects import parsing
from nbos_kernel.internal.objects.by_class import module_name
from nbos_kernel.internal.objects.catalog import Trait, libraries_with
from nbos_kernel.internal.reach.chores import Chores
from nbos_kernel.internal.session.session import Session
from nbos_kernel.objects.classify import ATOMS, is_loose, is_notebook_class, referents
from nbos_kernel.objects.kind import known
from nbos_kernel.objects.survey import MANY
from nbos_kernel.settings import patches
from nbos_kernel.settings.comms import MEMBER as COMMS
from nbos_kernel.settings.modules import PREFIX as MODULE_PREFIX
from nbos_kernel.settings.modules import TRACKED, below_installation, is_made_here
from nbos_kernel.settings.places import CALLBACKS, PLACE_PREFIX

# Seconds of computing that an answer may take: it is waited for before each cell of a kernel with GPUs. An open figure takes 0.02.
_BUDGET = 0.1
# Steps between two looks at the clock.
_STRIDE = 256

# Parts of the standard library that run what is data for them, or reach memory, processes and devices.
_STDLIB = sys.stdlib_module_names - frozenset(
    "ctypes _ctypes importlib _imp imp runpy pkgutil subprocess _posixsubprocess multiprocessing _multiprocessing pickle _pickle "
    "pickletools shelve dbm marshal code codeop pdb bdb cProfile profile _lsprof trace tracemalloc timeit inspect gc contextvars "
    "_contextvars sqlite3 _sqlite3 tkinter _tkinter doctest unittest zipimport pty webbrowser site sysconfig venv ensurepip xmlrpc "
    "distutils lib2to3 idlelib faulthandler atexit signal _signal copyreg test turtle turtledemo fcntl mmap termios symtable "
    "compileall py_compile zipapp rlcompleter cgi cgitb wsgiref pydoc antigravity this __main__ _xxsubinterpreters".split()
)
_PACKAGES, _TAKEOVERS = libraries_with(Trait.ON_CPU), libraries_with(Trait.REPLACES)
# Of IPython, only what shows things.
_SHOWING = ("IPython.display", "IPython.core.display", "IPython.lib.display", "IPython.core.pylabtools")
# Attributes of those packages that run code from a file or a text, by package.
_RISKS = {
    "numpy": frozenset("load ctypeslib f2py read_array".split()),
    "pandas": frozenset("eval query read_pickle read_hdf".split()),
    "pyarrow": frozenset({"cuda", "flight", "deserialize", "read_serialized"}),
    "joblib": frozenset({"load", "Memory"}),
    "matplotlib": frozenset({"use", "switch_backend"}),
    "asyncio": frozenset({"all_tasks", "create_subprocess_exec", "create_subprocess_shell", "subprocess_exec", "subprocess_shell"}),
}
# Built-in functions that do something by a name that is data.
_BY_TEXT = frozenset("exec eval compile __import__ globals locals vars getattr breakpoint help __builtins__ __loader__ __spec__".split())
# Attributes that lead anywhere, whatever they are attributes of.
_FAR = DYNAMIC - frozenset({"eval", "exec", "locals", "vars", "globals", "builtins"}) | frozenset(
    "environ environb getenv getenvb putenv unsetenv system popen fork forkpty startfile posix_spawn posix_spawnp modules settrace "
    "setprofile _current_frames exc_info last_traceback last_value last_exc meta_path path_hooks tb_frame gi_frame cr_frame ag_frame "
    "f_builtins gi_code cr_code ag_code attrgetter methodcaller CodeType FunctionType import_module CUDA_VISIBLE_DEVICES NBOS_GPUS "
    "execl execle execlp execlpe execv execve execvp execvpe spawnl spawnle spawnlp spawnlpe spawnv spawnve spawnvp spawnvpe".split()
)
# Special attributes that lead no further than what they are asked of.
_SPECIAL = frozenset(
    "__init__ __new__ __name__ __qualname__ __doc__ __version__ __class__ __len__ __repr__ __str__ __eq__ __hash__ __iter__ __next__ "
    "__call__ __getitem__ __setitem__ __delitem__ __contains__ __enter__ __exit__ __post_init__ __init_subclass__ __setattr__ __add__ "
    "__mul__ __sub__ __lt__ __le__ __gt__ __ge__ __abs__ __neg__ __bool__ __int__ __float__ __format__ __annotations__ __slots__ "
    "__array__ __module__ __file__ __all__ __path__ __package__ __aenter__ __aexit__ __set_name__ __get__ __set__".split()
)
# Classes whose instances are data, or do one known thing.
_DATA = frozenset(
    {
        "ipykernel.iostream.OutStream",
        "builtins.getset_descriptor",
        "builtins.member_descriptor",
        "inspect.Signature",
        "inspect.Parameter",
        "inspect._empty",
        "ctypes.c_void_p",
    }
)
_WARNINGS, _FIGURES = PLACE_PREFIX + "registry:warnings", PLACE_PREFIX + "pyplot"
# The error of the last cell that failed runs nothing; code that asks for it has one of the names in `_FAR`, or a magic.
_LAST_ERROR = CALLBACKS + "last_error"
# A large library puts its code into these places, where it only finds modules, writes messages, frees memory or watches its workers.
_SERVICES = tuple(
    PLACE_PREFIX + name
    for name in (
        "logging registry:sys.meta_path registry:sys.path_hooks registry:atexit registry:abc registry:copyreg "
        "registry:gc.callbacks registry:signals patch:warnings: patch:sys:excepthook patch:sys:unraisablehook patch:threading:excepthook"
    ).split()
)
_PLAIN_CONTAINERS = frozenset({list, tuple, set, frozenset, collections.deque})
# Long lists of these are looked through as one, so many levels deep.
_ROWS, _MANY, _FLAT = frozenset({list, tuple, dict}), 100, 2
_TABLES = frozenset({dict, collections.OrderedDict, collections.defaultdict, collections.Counter, types.MappingProxyType})


class Doubt(Exception):
    """What leads to a GPU, or may."""


def gpu(session: Session, source: str, *, is_looked_at: bool = False, is_gated: bool = False) -> str | None:
    """Why this code may touch a GPU, for people; None when it provably does not. On any thread; nothing is run for it.
    `is_looked_at`: no code of the notebook has run since the last capture. `is_gated`: see ``chores``."""
    shell = session.shell
    if shell.ast_transformers or shell.input_transformers_post:
        return "code of the notebook changes each cell before it runs"
    try:
        Search(session, is_looked_at).run(source, is_gated=is_gated)
    except Doubt as doubt:
        return str(doubt)
    except (SyntaxError, ValueError):
        return "its code cannot be read before it runs"
    except Exception as error:  # noqa: BLE001 - objects of the notebook are asked, and may change meanwhile
        return f"it could not be looked through: {type(error).__name__}"
    return None


def _full_collections() -> int:
    return gc.get_stats()[-1]["collections"]


class Uses(NamedTuple):
    """What a code object does by name."""

    names: frozenset[str]
    attributes: frozenset[str]
    modules: frozenset[str]


_NAMES = frozenset({"LOAD_NAME", "LOAD_GLOBAL", "LOAD_FROM_DICT_OR_GLOBALS", "DELETE_NAME", "DELETE_GLOBAL"})
_STORED = frozenset({"STORE_NAME", "STORE_GLOBAL"})


@functools.lru_cache(maxsize=4096)
def _uses(code: types.CodeType) -> Uses:
    names: set[str] = set()
    attributes: set[str] = set()
    modules: set[str] = set()
    for it in dis.get_instructions(code):
        if it.opcode not in dis.hasname:
            continue
        if it.opname == "IMPORT_NAME":
            modules.add(it.argval)
        elif it.opname in _STORED:
            if it.argval[:2] != "__":  # a method of a class, or a note of the compiler
                names.add(it.argval)
        else:
            (names if it.opname in _NAMES else attributes).add(it.argval)
    for const in code.co_consts:
        if isinstance(const, types.CodeType):
            inner = _uses(const)
            names |= inner.names
            attributes |= inner.attributes
            modules |= inner.modules
    return Uses(frozenset(names), frozenset(attributes), frozenset(modules))


class Search:
    def __init__(self, session: Session, is_looked_at: bool = False) -> None:
        self._session = session
        self._is_looked_at = is_looked_at
        self._space = session.namespace
        self._packages = _STDLIB if not _TAKEOVERS.isdisjoint(sys.modules) else _STDLIB | _PACKAGES
        # What is to be looked at, each with the name that leads there.
        self._work: list[tuple[Any, str]] = []
        self._seen: set[int] = set()
        # Made for this search: identities must stay unique meanwhile.
        self._keep: list[Any] = []
        self._attributes: set[str] = set()
        self._modules: list[tuple[types.ModuleType, str, set[str]]] = []
        self._roots: set[str] = set()
        # Classes of which code may ask for some attributes only: those, and what is said of others.
        self._allowed: dict[type, tuple[frozenset[str], str]] = {}
        # The name that leads to the object at hand.
        self._path = ""
        self._end = time.thread_time() + _BUDGET
        self._collections: int | None = _full_collections()

    def run(self, source: str, *, is_gated: bool = False) -> None:
        """Raises `Doubt`."""
        for code in _codes(source, self._space, is_gated):
            self._code(code, self._space)
        self._whole()
        for member, value in list(self._session.places.now.items()):
            # Warnings are told apart by class, without a call. An open figure is drawn by cells that have changed it. What is
            # in a module of the notebook runs only where it is reached, and what is behind a comm when the page sends something.
            runs = member not in (_WARNINGS, _LAST_ERROR) and not member.startswith((MODULE_PREFIX, COMMS))
            if member.startswith(PLACE_PREFIX + "state:"):
                # A value that the notebook has set in a library runs only in a cell that reaches that library.
                runs = member.split(":")[2] in self._roots
            runs = runs and not (member.startswith(patches.PREFIX) and patches.is_apart(value))
            if member.startswith(_SERVICES):
                self._work += [(it, member.partition(":")[2]) for it in self._of_notebook(value)]
            elif runs and (member != _FIGURES or "matplotlib" in self._roots):
                self._work.append((value, member.partition(":")[2]))
        self._whole()
        for root in self._roots & _RISKS.keys():
            for name in sorted(_RISKS[root] & self._attributes):
                raise Doubt(f".{name} of {root} can run any code")
        for cls, (allowed, why) in self._allowed.items():
            for name in sorted(self._attributes - allowed):
                if hasattr(cls, name):
                    raise Doubt(why.replace("{}", name))

    def _of_notebook(self, value: Any) -> Iterator[Any]:
        """The notebook's own code and the tensors that hang from a value, through any objects and functions of libraries."""
        work, seen, steps = [value], {id(value)}, 0
        while work:
            steps += 1
            if steps % _STRIDE == 0 and time.thread_time() > self._end and not self._was_held_up():
                raise Doubt("the hooks of libraries lead to more than can be looked through")
            obj = work.pop()
            cls = type(obj)
            code: Any = obj if cls is types.FunctionType or isinstance(obj, type) else cls
            if is_made_here(code) or (cls is types.FunctionType and is_loose(obj.__globals__)) or _is_tensor(cls):
                yield obj
            elif cls not in ATOMS and not isinstance(obj, type | types.ModuleType):
                below = (obj.__defaults__, obj.__closure__) if cls is types.FunctionType else referents(obj)
                new = {id(it): it for it in below if type(it) not in ATOMS and id(it) not in seen}
                seen.update(new)
                work += new.values()

    def _whole(self) -> None:
        """Walk until nothing more is reached: attributes that come up late may be those of modules that came up early."""
        looked = -1
        while self._work or looked != len(self._attributes):
            looked = len(self._attributes)
            self._walk()
            for module, path, followed in self._modules:
                inside = vars(module)
                self._work += [(inside[name], f"{path}.{name}") for name in self._attributes - followed if name in inside]
                followed |= self._attributes

    def _code(self, code: types.CodeType, space: dict[str, Any]) -> None:
        uses = _uses(code)
        for name in sorted(uses.names & _BY_TEXT | (uses.names | uses.attributes) & _FAR):
            raise Doubt(f"{name} can lead anywhere")
        for name in sorted(uses.attributes - _SPECIAL):
            if name[:2] == "__" == name[-2:]:
                raise Doubt(f".{name} can lead anywhere")
        self._attributes |= uses.attributes
        for name in sorted(uses.modules):
            self._import(name)
        shown = vars(builtins)
        for name in uses.names:
            if name in space:
                self._work.append((space[name], name))
            elif name in shown and name != "input":
                self._work.append((shown[name], name))

    def _import(self, name: str) -> None:
        module = sys.modules.get(name)
        if module is not None:
            self._work.append((module, name))
        elif self._trusts(name) and _is_installed(name.partition(".")[0]):
            self._roots.add(name.partition(".")[0])
        else:
            raise Doubt(f"it imports {name or 'a module beside it'}")

    def _trusts(self, name: Any) -> bool:
        return type(name) is str and (name.partition(".")[0] in self._packages or name.startswith(_SHOWING))

    # Objects.

    def _walk(self) -> None:
        work, seen, steps = self._work, self._seen, 0
        while work:
            steps += 1
            if steps % _STRIDE == 0 and time.thread_time() > self._end and not self._was_held_up():
                raise Doubt(f"'{work[-1][1]}' leads to more than can be looked through")
            obj, path = work.pop()
            cls = type(obj)
            if cls in ATOMS or id(obj) in seen:
                continue
            seen.add(id(obj))
            if (cls is list or cls is dict) and len(obj) >= MANY and self.is_data(obj):
                continue
            if cls in _PLAIN_CONTAINERS:
                self._push(obj, path)
            elif cls in _TABLES:
                self._push(obj, path)
                self._push(obj.values(), path)
            elif isinstance(obj, types.ModuleType):
                self._module(obj, path)
            elif isinstance(obj, type):
                self._class(obj, path)
            elif cls is types.FunctionType:
                self._function(obj, path)
            elif cls is types.BuiltinFunctionType or cls is types.BuiltinMethodType:
                self._builtin(obj, path)
            else:
                self._instance(obj, cls, path)

    def _was_held_up(self) -> bool:
        """Whether all garbage was collected meanwhile, which may take as long as an answer may. Then it gets its time again, once."""
        if self._collections in (None, _full_collections()):
            return False
        self._end, self._collections = time.thread_time() + _BUDGET, None
        return True

    def _push(self, values: Iterable[Any], path: str, depth: int = 0) -> None:
        values = list(values)
        kinds = set(map(type, values)) - ATOMS
        if not kinds:
            return
        if depth < _FLAT and kinds <= _ROWS and len(values) > _MANY:
            # Rows of plain values, most likely: no Python code runs for each.
            rows = [value for value in values if type(value) in _ROWS]
            self._push(itertools.chain.from_iterable(rows), path, depth + 1)
            self._push(itertools.chain.from_iterable(row.values() for row in rows if type(row) is dict), path, depth + 1)
            return
        self._keep.append(values)
        self._work += [(value, path) for value in values if type(value) not in ATOMS]

    def _module(self, module: types.ModuleType, path: str) -> None:
        name = module.__name__
        if vars(module) is self._space:
            raise Doubt("it reaches the notebook as a module")
        if TRACKED.identity(module) is None:
            if not self._trusts(name):
                raise Doubt(f"'{path}' is of {name}")
            self._roots.add(name.partition(".")[0])
        self._modules.append((module, path, set()))

    def _class(self, cls: type, path: str) -> None:
        name: Any = getattr(cls, "__module__", None)
        if f"{name}.{cls.__qualname__}" in _DATA:
            return
        if self._is_ours(cls, name):
            self._push(vars(cls).values(), path)
        elif self._trusts(name):
            self._roots.add(name.partition(".")[0])
            if cls.__name__ in ("_local", "local") and name in ("_thread", "threading", "_threading_local"):
                raise Doubt(f"'{path}' has values that only their threads see")
            # What the notebook has put into it.
            for value in list(vars(cls).values()):
                if type(value) is types.FunctionType and not self._is_installed(value):
                    self._work.append((value, path))
        else:
            raise Doubt(f"'{path}' leads to {name}.{cls.__qualname__}")
        self._push(cls.__bases__, path)
        if type(cls) is not type:
            self._work.append((type(cls), path))

    def _is_ours(self, cls: type, name: Any) -> bool:
        """A class of the notebook or of a module of its own."""
        home = sys.modules.get(name) if isinstance(name, str) else None
        if home is not None and self._trusts(name):
            return False  # a base of it may have been made there at run time
        return name == "__main__" or (home is not None and TRACKED.identity(home) is not None) or is_notebook_class(cls)

    def _is_installed(self, function: types.FunctionType) -> bool:
        """A function of a trusted package: its code runs nothing but what it is given."""
        names = function.__globals__
        home: Any = names.get("__name__")
        return names is not self._space and self._trusts(home) and getattr(sys.modules.get(home), "__dict__", None) is names

    def _function(self, function: types.FunctionType, path: str) -> None:
        if not self._is_installed(function):
            names = function.__globals__
            if names.get("__name__") == "IPython.core.interactiveshell" and function.__name__ == "open":
                return  # the built-in one, with a check before it
            home = sys.modules.get(names.get("__name__", ""))
            if names is not self._space and not is_loose(names) and (home is None or TRACKED.identity(home) is None):
                raise Doubt(f"'{path}' leads to {names.get('__name__')}.{function.__qualname__}")
            self._code(function.__code__, names)
        else:
            self._roots.add(str(function.__globals__["__name__"]).partition(".")[0])
        below = [function.__defaults__, function.__kwdefaults__, function.__dict__]
        for cell in function.__closure__ or ():
            try:
                below.append(cell.cell_contents)
            except ValueError:
                pass  # an empty cell
        self._push(below, path)

    def _builtin(self, function: Any, path: str) -> None:
        owner = function.__self__
        if owner is None and not self._trusts(function.__module__):
            raise Doubt(f"'{path}' leads to {function.__module__}.{function.__qualname__}")
        if isinstance(owner, types.ModuleType):
            if not self._trusts(owner.__name__):
                raise Doubt(f"'{path}' leads to {owner.__name__}.{function.__qualname__}")
        elif owner is not None:
            self._work.append((owner, path))

    def _instance(self, obj: Any, cls: type, path: str) -> None:
        self._path = path
        if f"{module_name(cls)}.{cls.__qualname__}" in _DATA:
            return
        reach = known(cls).reach
        if reach is not None:
            reach(self, obj)
        elif not ("_cython_" in type.__repr__(cls) and self._trusts(getattr(obj, "__module__", None))):
            self.usual(obj)  # other than a compiled function of a trusted package

    # What kinds tell about the object at hand.

    def usual(self, obj: Any) -> None:
        """It leads to its class, and to all that the garbage collector knows below it."""
        cls = type(obj)
        self._work.append((cls, self._path))
        self.leads_to(it for it in referents(obj) if it is not cls)

    def is_data(self, container: Any) -> bool:
        """Whether the last look has found nothing but plain data in a large container, and nothing can have changed it since."""
        groups = self._session.groups
        for group in list(groups.by_key.values()) if self._is_looked_at else ():
            if group.looked == groups.doubts:
                if id(container) in group.facts.entries:
                    return not group.facts.has_outside
                if (cut := group.facts.cuts.get(id(container))) is not None:
                    return not cut.types
        return False

    def leads_to(self, values: Iterable[Any]) -> None:
        self._push(values, self._path)

    def runs(self, code: types.CodeType, names: dict[str, Any] | None) -> None:
        """It can run this code, with these globals or with those of the notebook."""
        self._code(code, self._space if names is None else names)

    def doubt(self, why: str) -> NoReturn:
        """It may touch a GPU. `why` goes on from the object's name."""
        raise Doubt(f"'{self._path}' {why}")

    def allows(self, cls: type, attributes: frozenset[str], why: str) -> None:
        """It runs nothing on a GPU as long as no code asks for other attributes of its class than these. `why` goes on from
        the object's name, with ``{}`` for the attribute."""
        self._allowed.setdefault(cls, (attributes, f"'{self._path}' {why}"))


def _is_tensor(cls: type) -> bool:
    return issubclass(cls, getattr(sys.modules.get("torch"), "Tensor", ()))


def _is_installed(package: str) -> bool:
    """Whether an import would find it where libraries are, not a file of that name beside the notebook. A package that does
    not exist runs nothing."""
    if package in sys.builtin_module_names:
        return True
    spec = importlib.machinery.FrozenImporter.find_spec(package) or importlib.machinery.PathFinder.find_spec(package)
    return spec is None or spec.origin in ("frozen", "built-in") or (spec.origin is not None and below_installation(spec.origin))


# Sources.


def _codes(source: str, namespace: dict[str, Any], is_gated: bool) -> Iterator[types.CodeType]:
    """The code objects of a cell, and of the code in its magics. Raises `Doubt` or SyntaxError."""
    sources = [source]
    while sources:
        tree = parsing.parsed(python_of(sources.pop()))  # a tree of its own, because parts are taken out
        yield parsing.compiled(_Magics(sources).visit(Chores(namespace, tree, is_gated=is_gated).visit(tree)))


class _Magics(ast.NodeTransformer):
    """Takes out calls that stand for magics which do nothing but what is known, and adds the code in them to `sources`."""

    def __init__(self, sources: list[str]) -> None:
        self._sources = sources

    def visit_Call(self, node: ast.Call) -> ast.AST:
        self.generic_visit(node)
        if not isinstance(node.func, ast.Attribute) or not magics.is_shell(node.func.value):
            return node
        if (magic := magics.magic_of(node)) is None or magic.name == "system":
            raise Doubt("it runs a command, or asks IPython for something")
        if magic.name not in magics.CODE | magics.HARMLESS:
            raise Doubt(f"%{magic.name} may do anything")
        self._sources += magic.sources()
        return ast.copy_location(ast.Constant(None), node)
