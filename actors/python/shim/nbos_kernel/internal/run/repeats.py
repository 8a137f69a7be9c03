"""A gateway asks a question again if the reply was lost. Jupyter's session would take the second request for a replay, and drop it."""

from __future__ import annotations

from typing import Any

# These are `Query` and `Hint` in `gateway/src/bridge/pending.rs`. Other requests have effects, so the session still drops their copies.
_QUESTIONS = frozenset(f"{it}_request" for it in ("kernel_info", "history", "comm_info", "complete", "inspect", "is_complete"))


def allow(session: Any) -> None:
    read = session.deserialize

    def deserialize(msg_list: list[Any], content: bool = True, copy: bool = True) -> Any:
        message = read(msg_list, content=content, copy=copy)
        if message["msg_type"] in _QUESTIONS:
            session.digest_history.discard(bytes(msg_list[0]))
        return message

    session.deserialize = deserialize
