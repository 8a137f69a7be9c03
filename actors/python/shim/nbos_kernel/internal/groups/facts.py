"""The result of a walk."""

from __future__ import annotations

import weakref
from collections import Counter
from collections.abc import Iterable
from types import CodeType
from typing import Any

from nbos_kernel.objects.pins import Placeholder
from nbos_kernel.objects.segments import Cut


class OwnRef(weakref.ref[Any]):
    """The class tells the shim's weak references from those through which a library can reach the object."""


class Facts:
    """A walk has found these facts below one variable or class."""

    def __init__(self) -> None:
        self.tokens: list[int] = []
        self.reads: set[str] = set()
        self.variables: set[str] = set()  # the `reads` that are not only attributes
        self.classes: dict[str, type] = {}
        self.arrays: Counter[int] = Counter()  # arrays below, by the identity of the array that owns their memory
        self.stand_ins: list[Placeholder] = []
        self.uses: set[str] = set()  # places whose content the objects below depend on: modules that travel by value
        self.has_sets = False  # a set below has an order
        self.speaks = False  # an object below has a `__del__`, or an entry in a side table
        self.mortals: list[weakref.ref[Any] | int] = []  # those objects, and the targets of the notebook's weak callbacks; or their ids
        self.by_name = False  # reaches an object of builtin type that travels by name (the namespace, sys.path)
        self.types: set[type] = set()  # of the objects below, but for atoms and builtin containers; `object` stands for any
        self.cuts: dict[int, Cut] = {}  # the containers below that travel in segments, whose private objects are no tokens
        self.addresses: set[int] = set()  # the tokens that are memory, and no objects
        self.entries: set[int] = set()  # the objects at which the walk ends and the heap begins; the heap's blocks are tokens
        self.nodes = self.items = 0  # of the heap
        self.has_outside = False  # the heap refers to more than builtin containers and values
        self.has_pins_in_heap = False  # only the pickle or the load of a group shows this
        self.codes: list[CodeType] = []  # of the notebook's functions
        self.calls: set[tuple[str, str]] = set()  # the home and the name of each function, class and module of a library
        self.named_classes: set[type] = set()  # the classes among these, which include those of the heap's nodes
        self.identities: set[int] = set()  # the integers below that are the addresses of objects
        self.borrowed: set[int] = set()  # the tokens of others that a batch has met
        self.weight = 0  # about the number of objects that take Python code to pickle

    def merge(self, other: Facts) -> None:
        self.tokens += other.tokens
        self.reads, self.variables = self.reads | other.reads, self.variables | other.variables
        self.classes |= other.classes
        self.arrays.update(other.arrays)  # `+=` would go through all earlier entries
        self.stand_ins += other.stand_ins
        self.uses |= other.uses
        self.by_name |= other.by_name
        self.speaks |= other.speaks
        self.mortals += other.mortals
        self.has_sets |= other.has_sets
        self.types |= other.types
        self.cuts |= other.cuts
        self.addresses |= other.addresses
        self.entries |= other.entries
        self.nodes, self.items = self.nodes + other.nodes, self.items + other.items
        self.has_outside |= other.has_outside
        self.codes += other.codes
        self.calls |= other.calls
        self.named_classes |= other.named_classes
        self.identities |= other.identities
        self.borrowed |= other.borrowed
        self.weight += other.weight

    def needs_group(self) -> bool:
        """Whether these objects cannot be an island."""
        has_heap = self.entries or self.cuts or min(self.tokens, default=0) < 0 or min(self.borrowed, default=0) < 0
        return bool(has_heap or self.uses)


def merged(parts: Iterable[Facts]) -> Facts:
    facts = Facts()
    for part in parts:
        facts.merge(part)
    return facts
