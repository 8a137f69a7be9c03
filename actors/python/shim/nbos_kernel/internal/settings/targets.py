"""Finds the compiled packages that an installer has put into a folder of ``sys.path``, as ``pip install --target`` does.

Compiled code imports the other modules of its package by name, and keeps what it has found. Copies of those would be strangers to it.
A package of pure Python still travels by value, so that it outlives its folder.
"""

from __future__ import annotations

import csv
import functools
import glob
import os
import sys
from contextlib import suppress

# These paths are found so far. They stay, because the notebook may take their folder off ``sys.path``.
_FOUND: set[str] = set()


@functools.lru_cache(maxsize=4096)
def is_in_compiled_package(path: str) -> bool:
    for folder in [it for it in sys.path if type(it) is str]:
        with suppress(OSError):  # the working directory may be gone
            if path.startswith(root := os.path.join(os.path.abspath(folder), "")):
                _FOUND.update(_package(root, path[len(root) :].partition(os.sep)[0]))
    return (path + os.sep).startswith(tuple(_FOUND))


@functools.lru_cache(maxsize=1024)
def _package(root: str, name: str) -> tuple[str, ...]:
    """The folders and modules of the distribution that has this entry of the root, if it has compiled code."""
    for record in glob.glob(os.path.join(glob.escape(root), "*.dist-info", "RECORD")):
        with suppress(OSError, csv.Error), open(record, newline="", errors="replace") as file:
            files = [row[0] for row in csv.reader(file) if row]
            if name in (names := {it.partition("/")[0] for it in files} - {"", "..", "."}) and any(it.endswith(".so") for it in files):
                return tuple(os.path.join(root, it, "") for it in names)
    return ()
