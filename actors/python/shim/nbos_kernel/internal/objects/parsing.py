"""Reads the user's code for an analysis. IPython shows the compiler's warnings when that code runs, so none is shown here."""

from __future__ import annotations

import ast
import re
import warnings
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

_FILE = "<nbos>"


@contextmanager
def without_warnings(module: str) -> Iterator[None]:
    """``catch_warnings`` would silence other threads, and make Python forget which warnings it has shown."""
    filters: Any = warnings.filters
    filters.insert(0, silence := ("ignore", None, Warning, re.compile(module), 0))
    try:
        yield
    finally:
        with suppress(ValueError):  # another thread may have reset the filters
            filters.remove(silence)


def compiled(source: str | ast.Module, mode: str = "exec", flags: int = ast.PyCF_ALLOW_TOP_LEVEL_AWAIT) -> Any:
    with without_warnings(_FILE):
        return compile(source, _FILE, mode, flags, dont_inherit=True)


def parsed(source: str, mode: str = "exec") -> Any:
    return compiled(source, mode, ast.PyCF_ONLY_AST)
