"""Compiles the shim in the first folder. The second folder keeps the results for the user's other clusters."""

import marshal
import os
import sys
from contextlib import suppress
from importlib.util import MAGIC_NUMBER, cache_from_source, source_hash
from pathlib import Path

# Python checks such a file by the hash of its source, not by its time, so a copy stays valid (PEP 552).
CHECKED_BY_HASH = (0b11).to_bytes(4, "little")


def read_whole(path: Path, head: bytes) -> bytes | None:
    """Python would fail on a file that a crash has cut short."""
    with suppress(OSError, EOFError, TypeError, ValueError):
        if (content := path.read_bytes()).startswith(head):
            marshal.loads(content[len(head) :])
            return content
    return None


def write(path: Path, content: bytes) -> None:
    """Other nodes may read or write the same file meanwhile."""
    path.parent.mkdir(exist_ok=True)
    fresh = path.with_name(f"{path.name}.{os.urandom(8).hex()}")
    try:
        fresh.write_bytes(content)
        fresh.replace(path)
    finally:
        fresh.unlink(missing_ok=True)


def main(shim: Path, cache: Path) -> None:
    for source in (shim / "nbos_kernel").rglob("*.py"):
        text, target = source.read_bytes(), Path(cache_from_source(str(source)))
        head = MAGIC_NUMBER + CHECKED_BY_HASH + source_hash(text)
        if read_whole(target, head) is not None:
            continue
        if (content := read_whole(cache / head.hex(), head)) is None:
            content = head + marshal.dumps(compile(text, source.name, "exec", dont_inherit=True))
            with suppress(OSError):
                write(cache / head.hex(), content)
        write(target, content)


os.umask(0o077)
main(*map(Path, sys.argv[1:]))
