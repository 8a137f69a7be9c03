"""The hash table of a set, as CPython lays it out. No interface of Python can give a set a chosen order.

A *plan* of a table has one byte for each slot, and then eight with the slot at which `pop` goes on. The scanner writes the same.
"""

from __future__ import annotations

import ctypes
import operator
import sys
from array import array
from collections.abc import Iterator, Sequence
from itertools import compress, repeat
from typing import Any

EMPTY, USED, REMOVED = range(3)
TAIL = 8
# The words of `PySetObject`. A table of the smallest size lies inside it. A slot has two words, the item's address and its hash.
_FILL, _COUNT, _MASK, _TABLE, _HASH, _FINGER, _INSIDE = range(2, 9)
SMALLEST = 8
# A search tries so many neighbours before it jumps.
_NEIGHBOURS = 9

# The word at the address `a` has the index `a // 8 - 1`, because a view cannot begin at zero.
_WORDS = memoryview((ctypes.c_char * (sys.maxsize // 16 * 8)).from_address(8)).cast("B").cast("q")
_allocate = ctypes.PYFUNCTYPE(ctypes.c_size_t, ctypes.c_size_t)(("PyMem_Malloc", ctypes.pythonapi))
_free = ctypes.PYFUNCTYPE(None, ctypes.c_size_t)(("PyMem_Free", ctypes.pythonapi))


def plan_of(members: Any) -> bytes:
    at, table = id(members) // 8 - 1, _table(members)
    slots = bytes(map(bool, table[::2]))
    if _WORDS[at + _FILL] != _WORDS[at + _COUNT]:
        slots = bytes(map(operator.add, slots, map(operator.eq, table[1::2], repeat(-1))))
    return slots + (_WORDS[at + _FINGER] % len(slots)).to_bytes(TAIL, "little")


def hashes_of(members: Any) -> dict[int, int]:
    """The hashes that the set remembers, by the identities of its items."""
    table = _table(members)
    found = dict(compress(zip(table[::2], table[1::2]), table[::2]))
    found.pop(_DUMMY, None)
    return found


def lay_out(members: Any, items: Sequence[Any], plan: bytes, *, are_own: bool = False) -> bool:
    """Moves the set's own items into the used slots of a plan. False, with nothing changed, if Python would not find them there.
    No other thread may know the set. With `are_own` the caller has made it of these very objects, which saves the proof."""
    at, slots, count = id(members) // 8 - 1, plan[:-TAIL], len(items)
    size, hashes = len(slots), map(hash, items) if are_own else map(hashes_of(members).pop, map(id, items))
    if size < SMALLEST or size & (size - 1) or EMPTY not in slots or not slots.count(USED) == count == _WORDS[at + _COUNT]:
        return False
    table = array("q", bytes(16 * size))
    try:
        for column, used, removed in ((0, map(id, items), _DUMMY), (1, hashes, -1)):
            table[column::2] = array("q", map(next, map([repeat(0), used, repeat(removed)].__getitem__, slots)))
    except LookupError:
        return False
    copy = None if are_own else set(members)
    before = array("q", _WORDS[at + _FILL : at + _INSIDE + 2 * SMALLEST].tobytes())
    inside = id(members) + 8 * _INSIDE
    address = inside if size == SMALLEST else _allocate(16 * size)
    if not address:
        raise MemoryError
    head = array("q", (size - slots.count(EMPTY), count, size - 1, address, _WORDS[at + _HASH], int.from_bytes(plan[-TAIL:], "little")))
    if address == inside:
        head += table
    else:
        _WORDS[address // 8 - 1 : address // 8 - 1 + 2 * size] = table
    # One assignment changes the set, so an interrupt or the collector finds it whole.
    _WORDS[at + _FILL : at + _FILL + len(head)] = head
    is_sound = False
    try:
        is_sound = all(map(members.__contains__, items)) if copy is None else copy.issubset(members)
    finally:
        if not is_sound:
            _WORDS[at + _FILL : at + _FILL + len(before)] = before
    unused = before[_TABLE - _FILL] if is_sound else address
    if unused != inside:
        _free(unused)
    return is_sound


def probes(hashed: int, size: int) -> Iterator[int]:
    """The slots in which Python looks for an item. Each slot comes in the end."""
    rest, slot = hashed % (1 << 64), hashed % size
    while True:
        yield from range(slot, slot + _NEIGHBOURS + 1) if slot + _NEIGHBOURS < size else (slot,)
        rest >>= 5
        slot = (5 * slot + 1 + rest) % size


def _table(members: Any) -> memoryview:
    at = id(members) // 8 - 1
    # Python changes threads only at a call or a loop, so none can free the table before it is copied.
    copy = _WORDS[_WORDS[at + _TABLE] // 8 - 1 :][: 2 * _WORDS[at + _MASK] + 2].tobytes()
    return memoryview(copy).cast("q")


def _dummy() -> int:
    """The address that marks the slot of a removed item. Zero if this Python has other sets."""
    probe = {1, 2}
    probe.pop()
    if sys.maxsize < 1 << 32 or set.__basicsize__ != 8 * (_INSIDE + 2 * SMALLEST + 1) or id(probe) // 8 >= len(_WORDS):
        return 0
    words = _WORDS[id(probe) // 8 - 1 :][_FILL : _INSIDE + 6].tolist()
    dummy = words.pop(-4)
    return dummy if words == [2, 1, SMALLEST - 1, id(probe) + 8 * _INSIDE, -1, 2, 0, 0, -1, id(2), 2] else 0


_DUMMY = _dummy()
IS_KNOWN = _DUMMY != 0
