"""Tells forks of one session apart. They begin with the same variables and the same random generators."""

from __future__ import annotations

import os


def fork_index() -> int | None:
    """This kernel's number among the forks that were made together, from 0. None in a kernel that is no fork."""
    text = os.environ.get("NBOS_FORK_INDEX")
    return None if text is None else int(text)
