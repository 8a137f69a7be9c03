"""What is known of a kind of object, in one place.

To teach this package a type, write one `Kind` for it: what hangs from an object, how it travels or why it cannot, and what
the audit compares. The walk, the pickler and the audit ask the same object. Defining the class is enough::

    class Table(Kind):
        types = ("fastdb.Table",)

        def children(self, x): return (x.rows,)
        def reduce(self, pickler, x): return make_table, (x.rows,)
        def digest(self, x): return f"table {x.name}", [(".rows", x.rows)]

    @stored("fastdb.make_table")  # what pickles call
    def make_table(rows): ...

A library has one file in ``kinds/``, named as the package that is imported: ``fastdb.py``. It is loaded when an object of that
library is met for the first time, never before the library itself. Other packages name such a file in an entry point (``plugins``).

A class has the kinds of all its bases. Each question goes to the nearest kind that answers it.
"""

from __future__ import annotations

import enum
import importlib
from collections.abc import Callable, Iterable
from contextlib import suppress
from types import MemberDescriptorType
from typing import TYPE_CHECKING, Any

from nbos_kernel.internal.objects import by_class
from nbos_kernel.internal.objects.by_class import module_name
from nbos_kernel.internal.objects.plugins import PLUGINS
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler
    from nbos_kernel.internal.groups.walk import Walker
    from nbos_kernel.internal.reach.reach import Search

Type = type | str
Child = tuple[str, Any]
# What the audit compares of one object, and the objects below it, each with its name there.
Found = tuple[str, list[Child]]


class Sharing(enum.Enum):
    """What it means that two variables lead to the very same object."""

    OBJECT = "It can change: both variables travel together."
    PARTS = "It cannot change, but what hangs from it can."
    NOTHING = "Neither can change: the walk passes over it."


class Call:
    """This object loads as the result of a call, so that a reduce value can have calls inside."""

    def __init__(self, function: Any, *arguments: Any) -> None:
        self.function, self.arguments = function, arguments

    def __reduce__(self) -> Any:
        return self.function, self.arguments


@stored("rebuild.Kind")
class Kind:
    """One kind of object. A class derived from this one says what it knows; what it leaves out is done the usual way."""

    # Classes, or full names of classes of libraries (``numpy.ndarray``), or ``*.NAME`` for classes of any module.
    # ``MODULE.NAME()`` stands for the closures that a library makes with this ``def``; see `of_closure`.
    types: tuple[Type, ...] = ()
    # Whether `reduce` and `digest` are for objects of exactly these classes. What is derived from them may hold more.
    exact = False
    # Whether it means nothing to a notebook which of two equal objects it has.
    is_value = False
    # Whether `digest` is only for classes of libraries: objects of a class that the notebook derived hold more.
    of_libraries = False
    # Whether the objects of its library hang together in large numbers, and seldom refer to anything else (``islands``).
    forms_islands = False
    # This is set for the pass before a planned move, in which no kind may rely on an earlier answer.
    distrusts = False

    def sharing(self, cls: type) -> Sharing:
        """Asked once for each class."""
        raise NotImplementedError

    def children(self, x: Any) -> Iterable[Any]:
        """The objects that hang from it. Usually those that the garbage collector knows."""
        raise NotImplementedError

    def walk(self, walker: Walker, x: Any) -> None:
        """In place of `children`, for what shares more than objects: tells the walk about memory, names or modules."""
        raise NotImplementedError

    def stays(self, x: Any) -> str | None:
        """Why it cannot leave this process; None if it can."""
        raise NotImplementedError

    def reduce(self, pickler: StatePickler, x: Any) -> Any:
        """The pickle protocol's reduce value. Functions that it names are called wherever the session is loaded."""
        return pickler.ordinary(x)

    def state(self, x: Any, digest: Callable[[Any], bytes]) -> Any:
        """A quicker description than its reduce value that changes whenever it does; None if there is none. `digest` is for memory."""
        raise NotImplementedError

    def digest(self, x: Any) -> Found:
        """What the audit compares with the copy in another process. Usually the attributes and the content."""
        raise NotImplementedError

    def reach(self, search: Search, x: Any) -> None:
        """Tells what a cell that gets at the object can run, to find out whether that is something on a GPU. Usually the code of
        its class, and whatever hangs from it."""
        raise NotImplementedError

    def __init_subclass__(cls) -> None:
        if cls.types:
            register(cls)

    def _travel(self, pickler: StatePickler, x: Any) -> Any:
        why = self.stays(x)
        return self.reduce(pickler, x) if why is None else pickler.stay(x, why)


class _Guard(Kind):
    """Stands before a kind that others have written, so that its mistakes pin the object and name the kind."""

    def __init__(self, kind: Kind) -> None:
        self._kind = kind

    def stays(self, x: Any) -> str | None:
        try:
            why = self._kind.stays(x) if _answers(self._kind, "stays") else None
            if not why and _answers(self._kind, "children"):
                tuple(self._kind.children(x))  # the walk passes over an error, and would miss an alias
        except Exception as error:  # noqa: BLE001 - code of others
            return self._blame(error)
        return str(why) if why else None

    def reduce(self, pickler: StatePickler, x: Any) -> Any:
        try:
            match self._kind.reduce(pickler, x) if _answers(self._kind, "reduce") else pickler.whole(x):
                case str(name):
                    return name
                case (make, tuple(arguments), *rest) if callable(make) and len(rest) <= 4:
                    return make, arguments, *rest
            raise TypeError("reduce must return a callable and a tuple of arguments")
        except Exception as error:  # noqa: BLE001 - code of others
            return pickler.pin(x, self._blame(error))

    def _blame(self, error: Exception) -> str:
        if isinstance(error, (RecursionError, MemoryError)):
            raise error
        return f"the kind {full_name(type(self._kind))} failed with {type(error).__name__}: {error}"


class Known:
    """The answers for the instances of one class. None: nothing special is known."""

    __slots__ = ("added_slots", "children", "digest", "forms_islands", "is_value", "reach", "reduce", "sharing", "state", "stays", "walk")

    def __init__(self, cls: type) -> None:
        for base in cls.__mro__:
            if isinstance(module_name(base), str):
                PLUGINS.meet(module_name(base).partition(".")[0])
        shared, below, stays, travel, digest, reach, state = (_nearest(cls, question) for question in _QUESTIONS)
        self.sharing = Sharing.OBJECT if shared is None else shared.sharing(cls)
        self.children: Callable[[Any], Iterable[Any]] | None = None if below is None else below.children
        self.walk: Callable[[Walker, Any], None] | None = below.walk if below is not None and _answers(below, "walk") else None
        self.forms_islands = bool(cls.__weakrefoffset__) and any(
            str(module_name(it)).partition(".")[0] in _OF_ISLANDS for it in cls.__mro__
        )
        self.stays: Callable[[Any], str | None] | None = None if stays is None else stays.stays
        self.reduce: Callable[[StatePickler, Any], Any] | None = None
        if travel is not None:
            self.reduce = travel._travel if _answers(travel, "stays") else travel.reduce
        self.reach: Callable[[Search, Any], None] | None = None if reach is None else reach.reach
        # The slots that the notebook or an unknown library has added to a class of others, which neither a kind nor a hook knows.
        self.added_slots = _added_slots(cls, travel)
        self.state = None if state is None or self.added_slots else state.state
        if digest is not None and digest.of_libraries and module_name(cls) == "__main__":
            digest = None
        self.digest: Callable[[Any], Found] | None = None if digest is None else digest.digest
        self.is_value = digest is not None and digest.is_value

    def in_added_slots(self, x: Any) -> dict[str, Any]:
        found = {}
        for slot in self.added_slots:
            with suppress(AttributeError):
                found[slot.__name__] = slot.__get__(x)
        return found


def _added_slots(cls: type, travel: Kind | None) -> list[Any]:
    # The package must import without cloudpickle, which plain Jupyter may lack. A statement would call the notebook's `__import__`.
    is_notebook_class = importlib.import_module("nbos_kernel.objects.classify").is_notebook_class
    library_of = importlib.import_module("nbos_kernel.objects.libraries").library_of
    slotted = [base for base in cls.__mro__ if "__slots__" in vars(base)]
    if not slotted or all(map(is_notebook_class, cls.__mro__[:-1])):
        return []
    is_of_base = travel is not None and any(library_of(it) is None and _nearest(it, "reduce") is travel for it in cls.__mro__[1:])
    own = [base for base in slotted if is_notebook_class(base) or (is_of_base and library_of(base) is not None)]
    return [it for base in own for it in vars(base).values() if type(it) is MemberDescriptorType and it.__objclass__ is base]


@by_class.cached
def known(cls: Any) -> Known:
    return Known(cls)


# Each with the methods that answer it.
_QUESTIONS = {
    "sharing": ("sharing",),
    "children": ("children", "walk"),
    "stays": ("stays",),
    "reduce": ("reduce", "stays"),
    "digest": ("digest",),
    "reach": ("reach",),
    "state": ("state",),
}
# By question: the kinds of exactly these classes, and those of all that is derived from them.
_EXACT: dict[str, dict[Type, Kind]] = {name: {} for name in _QUESTIONS}
_DERIVED: dict[str, dict[Type, Kind]] = {name: {} for name in _QUESTIONS}
_OF_ISLANDS: set[str] = set()


def register(cls: type[Kind]) -> None:
    """From now on this kind gets the questions that it answers."""
    if not isinstance(cls.types, (tuple, list)) or not all(isinstance(it, (type, str)) for it in cls.types):
        raise TypeError(f"{cls.__name__}.types must be a tuple of classes or of their full names")
    kind = cls()
    _OF_ISLANDS.update((it if isinstance(it, str) else it.__module__).partition(".")[0] for it in cls.types if cls.forms_islands)
    asked = {question: kind for question, methods in _QUESTIONS.items() if any(_answers(kind, it) for it in methods)}
    if not module_name(cls).startswith("nbos_kernel.") and asked.keys() & {"reduce", "children"}:
        asked["reduce"] = guard = _Guard(kind)
        # The scanner takes the attributes for the whole state, unless `children` or `stays` has an answer.
        if "stays" in asked or "children" not in asked:
            asked["stays"] = guard
    for question, it in asked.items():
        teach(it, question, cls.types, exact=cls.exact and question in ("reduce", "digest"))


def teach(kind: Kind, question: str, types: Iterable[Type], *, exact: bool) -> None:
    """From now on this question about objects of these classes goes to this kind."""
    (_EXACT if exact else _DERIVED)[question].update(dict.fromkeys(types, kind))
    known.cache_clear()


def of_closure(function: Any) -> Kind | None:
    """The kind of a function that a library's decorator has made. Such a kind has `children`, `reduce` and `digest`."""
    module = function.__globals__.get("__name__")
    if function.__closure__ is None or type(module) is not str:
        return None
    PLUGINS.meet(module.partition(".")[0])
    return _DERIVED["children"].get(f"{module}.{function.__code__.co_name}()")


def stays(x: Any) -> bool:
    """Whether it is known beforehand that an object cannot leave this process."""
    cls: Any = type(x)
    asked = known(cls).stays
    return asked is not None and bool(asked(x))


def full_name(cls: type) -> str:
    return f"{module_name(cls)}.{cls.__qualname__}"


def _answers(kind: Kind, question: str) -> bool:
    return getattr(type(kind), question) is not getattr(Kind, question)


def _nearest(cls: type, question: str) -> Kind | None:
    exact, derived = _EXACT[question], _DERIVED[question]
    found = exact.get(cls) or exact.get(full_name(cls)) or exact.get("*." + cls.__qualname__)
    if found is None:
        found = next((kind for base in cls.__mro__ if (kind := derived.get(base) or derived.get(full_name(base))) is not None), None)
    return found
