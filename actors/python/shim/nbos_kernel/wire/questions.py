"""What a process asks its replica about its project (`question.rs`)."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import unquote_to_bytes

from nbos_kernel.wire.frames import Buffer


@dataclass(frozen=True)
class Answer:
    texts: list[bytes] = field(default_factory=list)
    chunk: Buffer = b""


# Waits for the answer. Raises OSError when the replica has none.
Ask = Callable[[dict[str, Any]], Answer]


def unanswered(_question: dict[str, Any]) -> Answer:
    """For a process without a replica, such as the audit's."""
    return Answer()


def read(header: dict[str, Any], body: Buffer) -> Answer:
    if header["why"] is not None:
        raise OSError(header["why"])
    return Answer([unquote_to_bytes(text) for text in header["texts"]], body)
