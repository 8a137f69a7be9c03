"""Helpers for the cells of a campaign. Every value and file is made from numbers, and can be read back as these numbers."""

from __future__ import annotations

import os
import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any

# Bytes of an array that one number stands for.
BLOCK = 1 << 18
# The number of bytes that no cell has written.
GARBLED = 0


class Box:
    """An object with a list, beside which a cell may put something that cannot travel."""

    def __init__(self, number: int) -> None:
        self.numbers = [number]


def counter(number: int) -> Iterator[int]:
    """A generator pins its owner to one process."""
    while True:
        number += 1
        yield number


def content(number: int, size: int = BLOCK) -> bytes:
    return number.to_bytes(8, "little") + size.to_bytes(8, "little") + random.Random(number).randbytes(size - 16)


def number_of(data: bytes) -> int:
    number, size = (int.from_bytes(data[at : at + 8], "little") for at in (0, 8))
    return number if size == len(data) >= 16 and data == content(number, size) else GARBLED


def array(first: int, blocks: int) -> bytearray:
    return bytearray().join(content(first + block) for block in range(blocks))


def write(path: str, number: int, size: int) -> None:
    Path(path).parent.mkdir(exist_ok=True)
    Path(path).write_bytes(content(number, size))


def unpack(path: str, number: int, size: int) -> None:
    """Writes as an archive does, whose files all have the same time."""
    write(path, number, size)
    os.utime(path, (1_577_836_800, 1_577_836_800))


def rename(path: str, to: str) -> None:
    Path(to).parent.mkdir(exist_ok=True)
    os.replace(path, to)


def note(runs: str, cell: int) -> None:
    """Leaves a trace outside the session, which shows a cell that has run twice."""
    with Path(runs).open("a") as file:
        file.write(f"{cell}\n")


def numbers(value: Any) -> list[int]:
    if isinstance(value, bytearray):
        return [number_of(bytes(value[at : at + BLOCK])) for at in range(0, len(value), BLOCK)]
    return list(getattr(value, "numbers", value))


def view(names: list[str], **variables: Any) -> dict[str, Any]:
    """Gives the variables, each with the first name of its object, and the files."""
    first = {id(variables[name]): name for name in sorted(variables, reverse=True)}
    found: dict[str, Any] = {name: None for name in names if name[0] == "v" and name[1:].isdigit()}
    found |= {name: [first[id(value)], numbers(value)] for name, value in variables.items()}
    files = [path for path in Path().rglob("*") if path.is_file() and not path.name.startswith(".nbos")]
    return {"variables": found, "files": {str(path): number_of(path.read_bytes()) for path in files}}
