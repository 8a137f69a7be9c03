"""Helpers for the cells of a campaign. Every value and file is made from numbers, and can be read back as these numbers."""

from __future__ import annotations

import base64
import json
import os
import random
import time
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


class Heavy(Box):
    """A box that travels in chunks. Its capture takes a while, as that of a long list does, but needs no processor."""

    def __init__(self, number: int) -> None:
        super().__init__(number)
        self.ballast = content(number).hex()
        self.shortage = (0, 0.0)

    def append_without_memory(self, number: int) -> None:
        """No capture of the new value finds memory in the next two seconds."""
        self.shortage = (number, time.time() + 2)
        self.numbers.append(number)

    def __getstate__(self) -> dict[str, Any]:
        number, until = self.shortage
        if number == self.numbers[-1] and time.time() < until:
            raise MemoryError
        time.sleep(0.05)
        return self.__dict__


def counter(number: int) -> Iterator[int]:
    """A generator pins its owner to one process."""
    while True:
        number += 1
        yield number


def content(number: int, size: int = BLOCK) -> bytes:
    return number.to_bytes(8, "little") + size.to_bytes(8, "little") + random.Random(number).randbytes(size - 16)


def number_of(data: bytes) -> int:
    digits = base64.b64encode(data[:9])[:11]
    if digits.isdigit() and data == b"".join(base64.b64decode(b"%b%d" % (digits, at)) * 5000 for at in range(3)):
        return int(digits)  # The file has all pieces of one upload.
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


def view(**named: Any) -> str:
    """Gives the variables, each with the first name of its object, and the files. `False` stands for an unbound name."""
    variables = {name: value for name, value in named.items() if value is not False}
    first = {id(variables[name]): name for name in sorted(variables, reverse=True)}
    found: dict[str, Any] = {}
    for name, value in variables.items():
        try:
            found[name] = [first[id(value)], numbers(value)]
        except Exception as error:  # noqa: BLE001
            found[name] = f"a placeholder ({error})"
    paths = [path for path in Path().rglob("*") if not any(it.startswith((".nbos", ".~nbos")) for it in path.parts)]
    files = {str(path): number_of(path.read_bytes()) for path in paths if path.is_file()}
    return json.dumps({"variables": found, "files": files, "folder": Path.cwd().name})
