"""Large memory in content-addressed chunks: named, and sent to the replica once.

A chunk's name is its BLAKE3, which the replica checks and other hosts trust. To see that a chunk has not changed
since it was named a faster fingerprint is enough; with it, an unchanged array costs one pass over its memory at
the speed of the memory.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from itertools import zip_longest
from typing import Any

from blake3 import blake3
from xxhash import xxh3_128_digest

from nbos_kernel.wire.frames import Buffer, as_bytes_view

# Contract of the side channel: every chunk of a buffer has this size but its last.
CHUNK = 4 << 20

# So many threads hash as fast as this one sends. More would only wait for the socket.
HASHERS = 3
# A buffer with fewer chunks is hashed before the threads would be of use.
MANY = 4

# {"size": bytes, "chunks": [names]}, as the side channel has it.
Layout = dict[str, Any]
Send = Callable[[str, memoryview], None]


class Interrupted(Exception):
    """Chunks are not to be sent any more; what was sent stays."""


class Hashed:
    """Memory that keeps the fingerprint and the name of each chunk, by number. Its owner removes those of the chunks that it writes."""

    hashes: dict[int, tuple[bytes, str]]


class Chunks:
    """The chunks that the replica has because groups of the manifest refer to them.

    Mirrors the merge rule of the manifest for the groups that have chunks: what no group refers to any more is
    not known any more, for the cluster may have dropped it.
    """

    def __init__(self) -> None:
        # How a chunk leaves; before there is a side channel, nowhere.
        self.send: Send = lambda _name, _data: None
        # Asked before each chunk is looked at and before each is sent; it may raise Interrupted.
        self.check: Callable[[], None] = lambda: None
        # The notebook's own threads may write while chunks are named and sent: work on copies.
        self.copies = False
        # Every byte is hashed, whatever is known about its page.
        self.distrusts = False
        # These count bytes since the process began.
        self.hashed = self.sent = 0
        self._references: dict[str, int] = {}
        self._by_group: dict[str, tuple[list[str], list[str]]] = {}
        self._group_of: dict[str, str] = {}
        self._names: dict[bytes, str] = {}
        self._fast: dict[str, bytes] = {}
        # Sent for the delta that is being made.
        self._sent: set[str] = set()

    def put(self, data: Buffer) -> Layout:
        """Name a buffer's chunks, and send those that are not known."""
        view = as_bytes_view(data)
        parts = [view[at : at + CHUNK] for at in range(0, len(view), CHUNK)]
        owner: Any = view.obj
        hashes = owner.hashes if issubclass(type(owner), Hashed) else {}
        for number, hashed in hashes.items():
            self._put(parts[number], hashed)
        new = {number: part for number, part in enumerate(parts) if number not in hashes}
        threads = 0 if self.copies or len(new) < MANY else _spare_cores()
        hashes.update(zip(new, self._put_in_parallel(list(new.values()), threads) if threads else map(self._put, new.values())))
        return {"size": len(view), "chunks": [hashes[number][1] for number in range(len(parts))]}

    def digest(self, data: Buffer) -> bytes:
        """A fingerprint of a buffer's content. Nothing is named or sent."""
        view = as_bytes_view(data)
        self.hashed += len(view)
        return xxh3_128_digest(view)

    def _put_in_parallel(self, parts: list[memoryview], threads: int) -> list[tuple[bytes, str]]:
        """Later chunks are hashed while this thread sends an earlier one. The threads end with the call."""
        pool = ThreadPoolExecutor(threads, "nbos-hash")
        try:
            hashes: list[Future[tuple[bytes, str]]] = []
            # A process at its limit of threads hashes the rest itself.
            with suppress(RuntimeError):
                for part in parts:
                    hashes.append(pool.submit(self._hash, part))
            return [self._put(part, None if hashed is None else hashed.result()) for part, hashed in zip_longest(parts, hashes)]
        finally:
            pool.shutdown(cancel_futures=True)

    def _hash(self, view: memoryview) -> tuple[bytes, str]:
        """A chunk's fingerprint and name."""
        self.hashed += len(view)
        # The length tells chunks of zeros apart for certain.
        fast = xxh3_128_digest(view) + len(view).to_bytes(4, "little")
        return fast, self._names.get(fast) or blake3(view).hexdigest()

    def _put(self, view: memoryview, hashed: tuple[bytes, str] | None = None) -> tuple[bytes, str]:
        self.check()
        if self.copies and hashed is None:
            view = memoryview(bytes(view))
        fast, name = hashed or self._hash(view)
        if fast in self._names:
            return fast, name
        if name not in self._references and name not in self._sent:
            self.check()
            self.send(name, view)
            self.sent += len(view)
        self._sent.add(name)
        self._names[fast] = name
        self._fast[name] = fast
        return fast, name

    def hold(self, groups: Iterable[dict[str, Any]], deleted: Iterable[str]) -> None:
        """A delta was sent or an apply received: from here on the manifest is this."""
        for item in deleted:
            self._drop(item)
            self._drop(self._group_of.get(item, ""))
        for group in groups:
            self._replace(group)
        for name in self._sent:
            if name not in self._references:
                self._forget(name)
        self._sent.clear()

    def knows(self, name: str) -> bool:
        """Whether a group of the manifest refers to a chunk."""
        return name in self._references

    def _replace(self, group: dict[str, Any]) -> None:
        chunks = [name for buffer in group.get("buffers", ()) for name in buffer["chunks"]]
        for name in chunks:
            self._references[name] = self._references.get(name, 0) + 1
        self._drop(group["key"])
        if self._group_of:
            for name in group["names"]:
                self._drop(self._group_of.get(name, ""))
        if chunks:
            self._by_group[group["key"]] = (list(group["names"]), chunks)
            self._group_of.update(dict.fromkeys(group["names"], group["key"]))

    def _drop(self, key: str) -> None:
        names, chunks = self._by_group.pop(key, ((), ()))
        for name in names:
            self._group_of.pop(name, None)
        for chunk in chunks:
            self._references[chunk] -= 1
            if not self._references[chunk]:
                del self._references[chunk]
                self._forget(chunk)

    def _forget(self, name: str) -> None:
        fast = self._fast.pop(name, None)
        if fast is not None:
            self._names.pop(fast, None)


def _spare_cores() -> int:
    """One core sends, and one is the node's."""
    return max(0, min(HASHERS, len(os.sched_getaffinity(0)) - 2))
