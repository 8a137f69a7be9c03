"""What kinds say to the audit: texts and hashes that are equal in two processes for equal objects."""

from __future__ import annotations

import re
from typing import Any, ClassVar

from xxhash import xxh3_128_hexdigest

from nbos_kernel.objects.kind import Child, Found, Kind, full_name

ADDRESS = re.compile(r"0x[0-9a-f]+")


class Shown(Kind):
    """Values whose ``repr`` says all that they are."""

    is_value = True
    of_libraries = True

    def digest(self, x: Any) -> Found:
        return f"{full_name(type(x))} {ADDRESS.sub('', repr(x))}", []


class Named(Kind):
    """Objects of which no more is compared than that there is one."""

    is_value = True

    def digest(self, x: Any) -> Found:
        return full_name(type(x)), []


def attributes(x: Any, without: frozenset[str] = frozenset()) -> list[Child]:
    """Those in its ``__dict__``, in the order of their names."""
    return [(f".{name}", value) for name, value in sorted(vars(x).items()) if name not in without]


def hash_of(data: Any) -> str:
    return xxh3_128_hexdigest(data)


class Memory:
    """Stands for memory that several arrays lie in: one for each owner."""

    _made: ClassVar[dict[int, tuple[Any, Memory]]] = {}
    _addresses: ClassVar[dict[int, _Address]] = {}

    def __init__(self) -> None:
        self._first: int | None = None

    def offset(self, address: int) -> int:
        """Where an array begins, from where the first one did: a view may travel without the rest of its memory."""
        self._first = address if self._first is None else self._first
        return address - self._first

    @classmethod
    def of(cls, owner: Any) -> Memory:
        known = cls._made.get(id(owner))
        if known is None or known[0] is not owner:
            known = cls._made[id(owner)] = (owner, cls())
        return known[1]

    @classmethod
    def at(cls, address: int) -> Memory:
        """The memory that begins there."""
        return cls.of(cls._addresses.setdefault(address, _Address()))

    @classmethod
    def forget(cls) -> None:
        """A walk is over."""
        cls._made.clear()
        cls._addresses.clear()


class _Address:
    """Stands for the owner of memory that is known by its address."""


class _OfMemory(Kind):
    types = (Memory,)

    def digest(self, x: Any) -> Found:
        return "memory", []
