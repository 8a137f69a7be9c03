"""What the replica says with a cell, in its metadata, and what it asks about one."""

from __future__ import annotations

from typing import Any


def value(metadata: Any, key: str) -> object:
    nbos = metadata.get("nbos") if isinstance(metadata, dict) else None
    return nbos.get(key) if isinstance(nbos, dict) else None


def texts(metadata: Any, key: str) -> list[str]:
    """`ended`: hosts whose processes have ended with variables of the session. `files`: news of them."""
    told = value(metadata, key)
    return [it for it in told if isinstance(it, str)] if isinstance(told, list) else []


def raise_interrupt(metadata: Any, shell: Any) -> None:
    """A cell may have been interrupted while its replica waited for files."""
    if value(metadata, "interrupted"):
        error = KeyboardInterrupt("interrupted before the code ran")
        shell.showtraceback((KeyboardInterrupt, error, None), exception_only=True)
        raise error


def is_an_action(content: Any) -> bool:
    """Whether the content of a comm's message may run code of the notebook. A page that is opened only asks for the state of widgets."""
    data = content.get("data") if isinstance(content, dict) else None
    return bool(data) and not (isinstance(data, dict) and str(data.get("method")).startswith("request_state"))


def question(header: dict[str, Any]) -> tuple[str, list[str]]:
    """The code of a cell, and the names that it may touch."""
    of = header.get("of")
    return str(header.get("code", "")), [str(name) for name in of] if isinstance(of, list) else []
