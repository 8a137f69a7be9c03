"""Objects that cannot leave this process, and what stands in for them elsewhere.

A generator, a socket or a thread cannot be replicated. The object itself is replaced, at the leaf,
by a `Placeholder`; the variable it hangs from is listed as pinned. On the host that has the real
object a placeholder that comes back is resolved to it again.
"""

from __future__ import annotations

import os
import types
import uuid
import weakref
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Literal

from nbos_kernel.objects.classify import allows_weak_references
from nbos_kernel.stored import stored

# The replica has these names as `PinKind`. They are plain texts, so that an older version can load a pickled pin.
PinKind = Literal["object", "autograd", "library", "file"]


@stored("pins.PinnedError")
class PinnedError(RuntimeError):
    """A pinned variable was touched away from its home."""

    def __init__(self, message: str, pin: Pin | None = None) -> None:
        super().__init__(message)
        self.pin = pin


@stored("pins.Pin")
@dataclass
class Pin:
    """One object that stays where it is. `home` and `cell` are the replica's to know: it tells them by the variable's name."""

    id: str
    name: str
    type: str
    why: str
    home: str | None = None
    cell: int | None = None
    # Decisions read these two fields. `why` is for people.
    kind: PinKind = "object"
    is_lost: bool = False

    def travelling(self) -> tuple[str, str, str, str]:
        """What stands for the object in a pickle. Without its home, so that every host writes the same for what has not changed."""
        return self.id, self.name, self.type, self.why


# The home of an object that exists nowhere any more.
ENDED = ""
# The reason of a pin that stands for the history of a tensor, whose value travels. Older formats have no kind, and their reader
# (`released/pinned.rs`) knows this text.
HISTORY = "its history, through which gradients flow, exists only in the process that computed it"


class _Loose:
    """Takes the place of a pinned object in the book while a cell may let that object go."""

    def __init__(self, obj: Any) -> None:
        self.cls = type(obj)
        # An object that allows no weak reference is known by its address and class, until the look after the cell pins it again.
        self.reference = weakref.ref(obj) if allows_weak_references(self.cls) else None


def _firm(held: Any) -> Any:
    """The object of an entry of the book, or None if it is gone. The entry itself if only a look can tell."""
    return held.reference() if type(held) is _Loose and held.reference is not None else held


class PinBook:
    """The pins known here: real objects we own, and where the others live."""

    def __init__(self) -> None:
        self._owned: dict[int, Pin] = {}
        self._owned_by_id: dict[str, Any] = {}
        self._left_behind: set[str] = set()
        # Kept: with the last reference the rest of their code would run, and undo what the session still relies on.
        self._suspended: list[Any] = []
        self._homes: dict[str, tuple[str | None, int | None]] = {}
        self._received: dict[str, dict[str, Any]] = {}
        # The host that this process runs on.
        self.host = ""
        # Hosts whose process has ended with what it held.
        self.ended: frozenset[str] = frozenset()
        # Pins met since `start_load`: what a loaded group holds.
        self.loaded: list[Pin] = []

    def arrive(self) -> None:
        """The node names the host to a process that it starts or gives to a session. Cells do not see that."""
        self.host = os.environ.pop("NBOS_HOST", self.host)

    def pin(self, obj: Any, name: str, why: str, kind: PinKind = "object") -> Pin:
        """The pin of an object; the same object keeps its pin, so that fingerprints are stable."""
        pin = self._owned.get(id(obj))
        if pin is None or not ((held := self.owned(pin.id)) is obj or (type(held) is _Loose and held.cls is type(obj))):
            pin = self._owned[id(obj)] = Pin(uuid.uuid4().hex, name, type(obj).__qualname__, why, kind=kind)
        pin.name = name  # the variable may have been renamed since
        self._owned_by_id[pin.id] = obj
        return pin

    def loosen(self, pins: Iterable[Pin]) -> None:
        """The book does not keep these objects alive until the next look, which has to take in their groups."""
        for pin in pins:
            held = self._owned_by_id.get(pin.id)
            if held is not None and type(held) is not _Loose:
                self._owned_by_id[pin.id] = _Loose(held)

    def owned_ids(self) -> dict[int, Pin]:
        """Pins by the identity of their objects."""
        return dict(self._owned)

    def is_own(self, pin: Pin) -> bool:
        """Also true if the cell has just let the object go."""
        return pin.id in self._owned_by_id

    def owned(self, pin_id: str) -> Any:
        """The real object of a pin, if it is here."""
        return _firm(self._owned_by_id.get(pin_id))

    def class_of(self, pin_id: str) -> type | None:
        """The class of a pin's object, if that is or has just been here."""
        held = self._owned_by_id.get(pin_id)
        return None if held is None else held.cls if type(held) is _Loose else type(held)

    def let_go(self, pin_id: str) -> None:
        """The object is here but has lost touch with what it worked with: it is no better than elsewhere."""
        obj = _firm(self._owned_by_id.pop(pin_id))
        if isinstance(obj, (types.GeneratorType, types.CoroutineType, types.AsyncGeneratorType)):
            self._suspended.append(obj)
        self._owned = {key: pin for key, pin in self._owned.items() if pin.id != pin_id}
        self._left_behind.add(pin_id)

    def left_behind(self, pin: Pin) -> bool:
        return pin.id in self._left_behind

    def owns_any(self) -> bool:
        return bool(self._owned)

    def keep_only(self, ids: set[str]) -> None:
        """Forget the objects nothing refers to any more, so that they can be freed."""
        self._owned_by_id = {pin_id: obj for pin_id in ids if (obj := self.owned(pin_id)) is not None}
        self._owned = {key: pin for key, pin in self._owned.items() if pin.id in self._owned_by_id}

    def resolve(self, pin: Pin) -> Any:
        """What a placeholder becomes here: the real object where it lives, else a stand-in."""
        self.loaded.append(pin)
        if (obj := self.owned(pin.id)) is not None and type(obj) is not _Loose:
            return obj
        pin.home, pin.cell = self._homes.get(pin.name, (pin.home, pin.cell))  # known by this name now; the variable may be renamed
        return Placeholder(pin)

    def learn_homes(self, entries: Iterable[dict[str, Any]]) -> None:
        """Remember where each pinned variable lives, as the replica tells it."""
        self._received = {e["name"]: e for e in entries}
        self._homes = {name: (e.get("home"), e.get("cell")) for name, e in self._received.items()}

    def received(self) -> Iterable[tuple[str, dict[str, Any]]]:
        """What the replica said about pinned variables."""
        return [(name, {**entry, "home": self.where(entry.get("home"))}) for name, entry in self._received.items()]

    def is_alive_elsewhere(self, name: str) -> bool:
        """Whether the replica lists this name with a home that has not ended. One that has ended is not listed any more."""
        if name in self._received and self.where(self._received[name].get("home")) == ENDED:
            del self._received[name]
            self._homes[name] = ENDED, self._homes[name][1]
        return name in self._received

    def home(self, pin: Pin) -> tuple[str | None, int | None]:
        """Where a pin's object lives, as far as this process was told; unknown for our own."""
        if pin.id in self._owned_by_id:
            return None, None
        home, cell = self._homes.get(pin.name, (pin.home, pin.cell))
        return self.where(home), cell

    def where(self, home: str | None) -> str | None:
        """The home as it is known now. An object that was made on this host and is not in this process ended with an earlier one."""
        return ENDED if home and (home in self.ended or home == self.host) else home

    def last_home(self, pin: Pin) -> str:
        """Where an object was that has ended, if that is still known."""
        return self._homes.get(pin.name, (None, None))[0] or pin.home or ""

    def entry(self, name: str, pin: Pin) -> dict[str, Any]:
        """A pinned variable as the side channel lists it."""
        home, cell = self.home(pin)
        return {"name": name, "type": pin.type, "why": pin.why, "home": home, "cell": cell, "kind": pin.kind}


# One book a process: a placeholder is loaded from a pickle and must find it.
BOOK = PinBook()


class Recipe:
    """How a pickle makes an object that this process cannot make. Its placeholder is written the same way again."""

    __slots__ = ("make", "arguments", "state", "fill", "items", "pairs")

    def __init__(self, make: Any, arguments: tuple[Any, ...]) -> None:
        self.make, self.arguments = make, arguments
        self.state: Any = None
        # What gives the object its state, unless it does that itself.
        self.fill: Any = None
        self.items: list[Any] = []
        self.pairs: list[tuple[Any, Any]] = []

    def parts(self) -> tuple[Any, ...]:
        """All objects that it needs."""
        return self.make, *self.arguments, self.state, *self.items, *(part for pair in self.pairs for part in pair)

    def reduced(self) -> tuple[Any, ...]:
        """As the pickle protocol wants it."""
        if self.items and self.make is set:  # the protocol appends, which sets do not know
            return set, (self.items,)
        found = (self.make, self.arguments, self.state, iter(self.items) if self.items else None, iter(self.pairs) if self.pairs else None)
        return found if self.fill is None else (*found, self.fill)


def absent(name: str, type_name: str, why: str, recipe: Recipe | None = None, *, is_lost: bool = False) -> Placeholder:
    """A placeholder for a variable that exists elsewhere but could not be brought here. It has no pin of its own. Without a
    recipe it must never be captured: that would replace the real one everywhere. `is_lost`: no host has its bytes any more."""
    made = Placeholder(Pin("", name, type_name, why, is_lost=is_lost))
    object.__setattr__(made, "_nbos_recipe", recipe)
    return made


def is_absent(value: Any) -> bool:
    return type(value) is Placeholder and not pin_of(value).id and recipe_of(value) is None


def describe(pin: Pin) -> str:
    home, cell = BOOK.home(pin)
    where = f"lives on host {home} only" if home else "could not be brought to this host"
    if home == ENDED:
        last = BOOK.last_home(pin)
        where = f"ended with its Python process on host {last}" if last else "ended with its Python process"
    again = f"run cell [{cell}] again to make it here" if cell else "run the cell that made it again"
    if BOOK.left_behind(pin):
        where = "was left behind when what it works with changed on another host or was taken back"
    if pin.kind == "autograd":
        return f"NB0908: the history of variable '{pin.name}', through which gradients flow, {where}; its value is here; {again}"
    return f"variable '{pin.name}' ({pin.type}) {where}; {again} (NB0901: {pin.why})"


def _refuse(self: Any, *_args: Any, **_kwargs: Any) -> Any:
    raise PinnedError(describe(pin_of(self)), pin_of(self))


@stored("pins.Placeholder")
class Placeholder:
    """Stands where a pinned object would be; any use of it says where the object is.

    Comparison for identity, `repr` and hashing work: a list that holds one can still be shown and
    compared. Special names are absent rather than refused, so that protocol probes (copy, IPython's
    display) see a plain object.
    """

    __slots__ = ("_nbos_pin", "_nbos_recipe", "__weakref__")

    def __init__(self, pin: Pin) -> None:
        object.__setattr__(self, "_nbos_pin", pin)
        object.__setattr__(self, "_nbos_recipe", None)

    def __repr__(self) -> str:
        return f"<pinned: {describe(pin_of(self))}>"

    def __getattr__(self, name: str) -> Any:
        if name.startswith(("__", "_repr_", "_ipython_")):
            raise AttributeError(name)
        return _refuse(self)

    def __setattr__(self, name: str, value: Any) -> None:
        _refuse(self)

    def __delattr__(self, name: str) -> None:
        _refuse(self)


for _name in (
    "call iter next len getitem setitem delitem contains enter exit await aiter anext aenter aexit bool "
    "int float index lt le gt ge add radd sub rsub mul rmul truediv rtruediv floordiv mod pow neg and or xor "
    "matmul lshift rshift reversed reduce_ex"
).split():
    setattr(Placeholder, f"__{_name}__", _refuse)


def pin_of(placeholder: Placeholder) -> Pin:
    pin: Pin = object.__getattribute__(placeholder, "_nbos_pin")
    return pin


def recipe_of(placeholder: Placeholder) -> Recipe | None:
    recipe: Recipe | None = object.__getattribute__(placeholder, "_nbos_recipe")
    return recipe
