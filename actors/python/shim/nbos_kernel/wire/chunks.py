"""Large memory in content-addressed chunks: named, and sent to the replica once.

A chunk's name is its BLAKE3, which the replica checks and other hosts trust. To see that a chunk has not changed
since it was named a faster fingerprint is enough, and that is kept while the chunk's pages are not written.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Generator, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from typing import Any

from blake3 import blake3
from xxhash import xxh3_128_digest

from nbos_kernel.internal.wire import pages
from nbos_kernel.wire.frames import Buffer, as_bytes_view

# Contract of the side channel: every chunk of a buffer has this size but its last.
CHUNK = 4 << 20

# So many threads hash as fast as this one sends. More would only wait for the socket.
HASHERS = 3
# A buffer with fewer chunks is hashed before the threads would be of use.
MANY = 4
# A smaller buffer is hashed faster than Linux is asked about its pages.
TRACKED = 64 << 10
# Most `bytes` that are sent are pickles, whose memory is soon used again. From this size on, malloc gives it back to Linux instead.
TRACKED_BYTES = 32 << 20

# {"size": bytes, "chunks": [names]}, as the side channel has it.
Layout = dict[str, Any]
Send = Callable[[str, memoryview], None]


class Interrupted(Exception):
    """Chunks are not to be sent any more; what was sent stays."""


class Hashed:
    """Memory that keeps the fingerprint of each chunk, by number. Its owner removes those of the chunks that it writes."""

    hashes: dict[int, bytes]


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
        prints, note = self._look(view, TRACKED_BYTES if type(view.obj) is bytes else TRACKED)
        names = list(map(self._names.get, prints))
        new = {number: view[number * CHUNK : (number + 1) * CHUNK] for number, name in enumerate(names) if name is None}
        with closing(self._hash_all(list(new.values()))) as hashes:
            for number, (part, fast, name) in zip(new, hashes):
                self.hashed += len(part)
                note(number, part, fast)
                self.check()
                if name not in self._references and name not in self._sent:
                    self.send(name, part)
                    self.sent += len(part)
                self._sent.add(name)
                self._names[fast] = names[number] = name
                self._fast[name] = fast
        return {"size": len(view), "chunks": names}

    def digest(self, data: Buffer) -> bytes:
        """A fingerprint of a buffer's content. Nothing is named or sent."""
        view = as_bytes_view(data)
        if len(view) < TRACKED:
            self.hashed += len(view)
            return xxh3_128_digest(view)
        prints, note = self._look(view, TRACKED)
        for number in [number for number, fast in enumerate(prints) if fast == pages.UNKNOWN]:
            self.check()
            part = self._steady(view[number * CHUNK : (number + 1) * CHUNK])
            prints[number] = xxh3_128_digest(part)
            self.hashed += len(part)
            note(number, part, prints[number])
        return xxh3_128_digest(b"".join(prints))

    def _look(self, view: memoryview, tracked_from: int) -> tuple[list[bytes], pages.Note]:
        """The fingerprints that are known without a hash, and the function that keeps new ones."""
        self.check()
        owner: Any = view.obj
        count = -(-len(view) // CHUNK)
        if issubclass(type(owner), Hashed):
            kept = owner.hashes
            return [kept.get(number, pages.UNKNOWN) for number in range(count)], lambda number, _, fast: kept.update({number: fast})
        unknown = [pages.UNKNOWN] * count
        prints, note = (len(view) >= tracked_from and pages.look(view, count)) or (unknown, lambda *_: None)
        return unknown if self.distrusts else prints, note

    def _hash_all(self, parts: list[memoryview]) -> Generator[tuple[memoryview, bytes, str]]:
        """Spare cores hash later chunks while this thread sends an earlier one. Their threads end with the generator."""
        if self.copies or len(parts) < MANY or not (threads := _spare_cores()):
            yield from map(self._hash, parts)
            return
        pool, hashes = ThreadPoolExecutor(threads, "nbos-hash"), []
        try:
            # A process at its limit of threads hashes the rest itself.
            with suppress(RuntimeError):
                for part in parts:
                    hashes.append(pool.submit(self._hash, part))
            yield from (hashed.result() for hashed in hashes)
            yield from map(self._hash, parts[len(hashes) :])
        finally:
            pool.shutdown(cancel_futures=True)

    def _hash(self, part: memoryview) -> tuple[memoryview, bytes, str]:
        """A chunk with its fingerprint and its name. A kept fingerprint could be older than the bytes that get the name."""
        part = self._steady(part)
        fast = xxh3_128_digest(part)
        return part, fast, self._names.get(fast) or blake3(part).hexdigest()

    def _steady(self, part: memoryview) -> memoryview:
        return memoryview(bytes(part)) if self.copies and type(part.obj) is not bytes else part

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
