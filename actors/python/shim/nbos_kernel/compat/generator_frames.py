"""Reads and writes the frame inside a generator of Python 3.11 to 3.14. A probe checks the layout, which is outside the stable ABI."""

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
_IMMORTAL = 1 << 31
_FRAME = 80 if sys.version_info < (3, 12) else 72
_STATE, _INSTRUCTION, _TOP, _SLOTS = _FRAME - 5, _FRAME + 56, _FRAME + 64, _FRAME + (80 if _HAS_TAGS else 72)
_OF_HANDLERS = frozenset("PUSH_EXC_INFO BUILD_TUPLE CHECK_EXC_MATCH EXTENDED_ARG COPY POP_EXCEPT CALL_INTRINSIC_1".split())
_ERRORS = frozenset(name for name, it in vars(builtins).items() if isinstance(it, type) and issubclass(it, Exception))


class Frame(NamedTuple):
    offset: int
    is_delegating: bool
    # Each local variable is a tuple with its value, which is empty while it is unbound.
    variables: tuple[tuple[Any, ...], ...]
    stack: tuple[Any, ...]


def variable_names(code: CodeType) -> tuple[str, ...]:
    return *dict.fromkeys(code.co_varnames + code.co_cellvars), *code.co_freevars


def _read(generator: Any) -> tuple[int, int, list[tuple[Any, ...]]] | None:
    """The state, the offset and the slots. Addresses only choose among the collector's references, so no other thread can do harm."""
    code, start = generator.gi_code, id(generator)
    size = len(variable_names(code)) + code.co_stacksize
    held: dict[int, tuple[Any, ...]] = {id(it): (it,) for it in gc.get_referents(generator)}
    held[0] = ()
    raw = ctypes.string_at(start, _SLOTS + 8 * size)
    instruction, top = struct.unpack_from("qq" if _HAS_TAGS else "qi", raw, _INSTRUCTION)
    count = (top - start - _SLOTS) // 8 if _HAS_TAGS else top
    addresses = [it & ~1 for it in struct.unpack_from(f"{size}Q", raw, _SLOTS)[:count]]
    if not size - code.co_stacksize <= count <= size or not held.keys() >= set(addresses):
        return None
    return raw[_STATE], instruction - id(code) - CodeType.__basicsize__, [held[it] for it in addresses]


def _probe(first: Any, second: Any) -> Iterator[Any]:
    yield first
    del first
    yield from second


def _states() -> list[int]:
    """The states of a generator that is new, that waits at ``yield``, and at ``yield from``. The list is empty for another layout."""
    if sys.implementation.name != "cpython" or not (3, 11) <= sys.version_info < (3, 15) or object.__basicsize__ != 16:
        return []
    first, second, states = object(), iter("ab"), []
    generator: Any = _probe(first, second)
    for slots in [(first,), (second,)], [(first,), (second,)], [(), (second,), (second,)]:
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
    if not all(it and _is_iterator(it[0]) for it in slots[count:]) or _has_handler(generator.gi_code, offset):
        return None
    return Frame(offset, generator.gi_yieldfrom is not None, tuple(slots[:count]), tuple(it[0] for it in slots[count:]))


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
    cells = [new for old, new in zip(found[2], frame.variables, strict=True) if old and type(old[0]) is CellType]
    if not all(it and type(it[0]) is CellType for it in cells) or not all(map(_is_iterator, frame.stack)):
        raise TypeError("a part of the generator was loaded as an object of another type")
    start, slots = id(generator), [*frame.variables, *zip(frame.stack)]
    for at, slot in enumerate(slots):
        is_tagged = _HAS_TAGS and (not slot or sys.getrefcount(slot[0]) >= _IMMORTAL)
        _count("Py_IncRef", slot)
        ctypes.c_uint64.from_address(start + _SLOTS + 8 * at).value = sum(map(id, slot)) | is_tagged
    if _HAS_TAGS:
        ctypes.c_uint64.from_address(start + _TOP).value = start + _SLOTS + 8 * len(slots)
    else:
        ctypes.c_int.from_address(start + _TOP).value = len(slots)
    ctypes.c_uint64.from_address(start + _INSTRUCTION).value = id(generator.gi_code) + CodeType.__basicsize__ + frame.offset
    ctypes.c_uint8.from_address(start + _STATE).value = _STATES[1 + frame.is_delegating]
    for slot in found[2]:
        _count("Py_DecRef", slot)


def _count(function: str, slot: tuple[Any, ...]) -> None:
    for it in slot:
        getattr(ctypes.pythonapi, function)(ctypes.py_object(it))
