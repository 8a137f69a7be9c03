"""Reads and writes the frame inside a generator of Python 3.11 to 3.15. A probe checks the layout, which is outside the stable ABI."""

from __future__ import annotations

import builtins
import ctypes
import dis
import functools
import gc
import struct
import sys
from collections.abc import Iterator
from types import CellType, CodeType
from typing import Any, NamedTuple

# Python 3.14 points to the top of the stack, and marks the references that it does not count with the lowest bit.
_HAS_TAGS = sys.version_info >= (3, 14)
# In Python 3.15 a loop has two slots: an iterator and an empty one, or a sequence and an index. An index has both lowest bits set.
_HAS_INDEXES = sys.version_info >= (3, 15)
_INDEX = 0b11
_INDEXED = (list, tuple, str, bytes)
_IMMORTAL = 1 << 31
_FRAME = 80 if sys.version_info < (3, 12) else 72
_STATE, _INSTRUCTION, _TOP, _SLOTS = _FRAME - 5, _FRAME + 56, _FRAME + 64, _FRAME + (80 if _HAS_TAGS else 72)
_OF_HANDLERS = frozenset("PUSH_EXC_INFO BUILD_TUPLE CHECK_EXC_MATCH EXTENDED_ARG COPY POP_EXCEPT CALL_INTRINSIC_1".split())
_ERRORS = frozenset(name for name, it in vars(builtins).items() if isinstance(it, type) and issubclass(it, Exception))

# A slot has one object, no object, or an index.
_Slot = tuple[Any, ...] | int


class Frame(NamedTuple):
    offset: int
    is_delegating: bool
    # Each local variable is a tuple with its value, which is empty while it is unbound.
    variables: tuple[tuple[Any, ...], ...]
    # Where loops have two slots, each source is followed by its index or None.
    stack: tuple[Any, ...]


def variable_names(code: CodeType) -> tuple[str, ...]:
    return *dict.fromkeys(code.co_varnames + code.co_cellvars), *code.co_freevars


def _read(generator: Any) -> tuple[int, int, list[Any]] | None:
    """The state, the offset and the slots. Addresses only choose among the collector's references, so no other thread can do harm."""
    code, start = generator.gi_code, id(generator)
    size = len(variable_names(code)) + code.co_stacksize
    held: dict[int, tuple[Any, ...]] = {id(it): (it,) for it in gc.get_referents(generator)}
    held[0] = ()
    raw = ctypes.string_at(start, _SLOTS + 8 * size)
    instruction, top = struct.unpack_from("qq" if _HAS_TAGS else "qi", raw, _INSTRUCTION)
    count = (top - start - _SLOTS) // 8 if _HAS_TAGS else top
    words = struct.unpack_from(f"{size}Q", raw, _SLOTS)[:count]
    slots = [it >> 2 if _HAS_INDEXES and it & _INDEX == _INDEX else held.get(it & ~1) for it in words]
    if not size - code.co_stacksize <= count <= size or any(it is None for it in slots):
        return None
    return raw[_STATE], instruction - id(code) - CodeType.__basicsize__, slots


def _probe(first: Any, second: Any) -> Iterator[Any]:
    yield first
    del first
    yield from second


def _states() -> list[int]:
    """The states of a generator that is new, that waits at ``yield``, and at ``yield from``. The list is empty for another layout."""
    if sys.implementation.name != "cpython" or not (3, 11) <= sys.version_info < (3, 16) or object.__basicsize__ != 16:
        return []
    first, second, states = object(), iter("ab"), []
    generator: Any = _probe(first, second)
    for slots in [(first,), (second,)], [(first,), (second,)], [(), (second,), (second,), *[()] * _HAS_INDEXES]:
        if (found := _read(generator)) is None or found[1:] != (generator.gi_frame.f_lasti, slots):
            return []
        states.append(found[0])
        next(generator)
    return states if states[0] not in states[1:] else []


_STATES = _states()


def read(generator: Any) -> Frame | None:
    """None unless it waits with only the iterators of its loops on its stack, and runs no code when it is closed."""
    if not _STATES or (found := _read(generator)) is None or found[0] not in _STATES[1:]:
        return None
    (_, offset, slots), count = found, len(variable_names(generator.gi_code))
    if not _are_loops(slots[count:]) or _has_handler(generator.gi_code, offset):
        return None
    stack = tuple(it if type(it) is int else it[0] if it else None for it in slots[count:])
    return Frame(offset, generator.gi_yieldfrom is not None, tuple(slots[:count]), stack)


def _are_loops(stack: list[_Slot]) -> bool:
    sources, indexes = (stack[::2], stack[1::2]) if _HAS_INDEXES else (stack, [()] * len(stack))
    return len(sources) == len(indexes) and all(map(_is_loop, sources, indexes))


def _is_loop(source: _Slot, index: _Slot) -> bool:
    if isinstance(source, int) or not source:
        return False
    return type(source[0]) in _INDEXED if isinstance(index, int) else not index and _is_iterator(source[0])


def _is_iterator(it: Any) -> bool:
    return any("__next__" in vars(base) for base in type(it).__mro__)


@functools.lru_cache(maxsize=1024)
def _has_handler(code: CodeType, offset: int) -> bool:
    """Follows a `GeneratorExit` from this offset. It passes Python's own handlers, and ``except`` clauses for built-in errors."""
    entry = next((it for it in vars(dis.Bytecode(code))["exception_entries"] if it.start <= offset < it.end), None)
    if entry is None:
        return False
    at = entry.target
    for step in list(dis.get_instructions(code)):
        if step.offset < at:
            continue
        if step.opname in ("RERAISE", "CLEANUP_THROW"):
            return _has_handler(code, step.offset)
        if step.opname.startswith("POP_JUMP") and step.opname.endswith("IF_FALSE"):
            at = step.argval
        elif step.opname not in _OF_HANDLERS and not (step.opname == "LOAD_GLOBAL" and step.argval in _ERRORS):
            break
    return True


def write(generator: Any, frame: Frame) -> None:
    """Puts a frame into a new generator of the same code. The interpreter does not check its cells and iterators, so this does."""
    if not _STATES or (found := _read(generator)) is None or found[0] != _STATES[0]:
        raise RuntimeError("this Python cannot continue a generator")
    # A new generator expression of Python 3.15 already has its loop on the stack.
    before = found[2][: len(variable_names(generator.gi_code))]
    cells = [new for old, new in zip(before, frame.variables, strict=True) if old and type(old[0]) is CellType]
    stack: list[_Slot] = list(zip(frame.stack))
    if _HAS_INDEXES:
        stack[1::2] = [() if it is None else int(it) for it in frame.stack[1::2]]
    if not all(it and type(it[0]) is CellType for it in cells) or not _are_loops(stack):
        raise TypeError("a part of the generator was loaded as an object of another type")
    start, slots = id(generator), [*frame.variables, *stack]
    for at, slot in enumerate(slots):
        _count("Py_IncRef", slot)
        ctypes.c_uint64.from_address(start + _SLOTS + 8 * at).value = _word(slot)
    if _HAS_TAGS:
        ctypes.c_uint64.from_address(start + _TOP).value = start + _SLOTS + 8 * len(slots)
    else:
        ctypes.c_int.from_address(start + _TOP).value = len(slots)
    ctypes.c_uint64.from_address(start + _INSTRUCTION).value = id(generator.gi_code) + CodeType.__basicsize__ + frame.offset
    ctypes.c_uint8.from_address(start + _STATE).value = _STATES[1 + frame.is_delegating]
    for slot in found[2]:
        _count("Py_DecRef", slot)


def _word(slot: _Slot) -> int:
    if isinstance(slot, int):
        return slot << 2 | _INDEX
    return sum(map(id, slot)) | (_HAS_TAGS and (not slot or sys.getrefcount(slot[0]) >= _IMMORTAL))


def _count(function: str, slot: _Slot) -> None:
    for it in () if isinstance(slot, int) else slot:
        getattr(ctypes.pythonapi, function)(ctypes.py_object(it))
