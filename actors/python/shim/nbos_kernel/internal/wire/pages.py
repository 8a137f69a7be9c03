"""The fingerprints of chunks whose pages were not written since they were hashed. The scanner's ``pages/`` keeps them."""

from __future__ import annotations

import os
from collections.abc import Callable
from ctypes import c_bool, c_char_p, c_size_t, c_uint64, create_string_buffer, py_object
from functools import partial

from nbos_kernel.internal.wire import native

# The fingerprint of a chunk that has to be hashed.
UNKNOWN = bytes(16)
# Takes a chunk's number, the bytes that were hashed, and their fingerprint.
Note = Callable[[int, memoryview, bytes], object]

# A call of CUDA's driver would wait until the process is back on its GPUs.
is_cuda_suspended = False

LIBRARY = None if native.SWITCH == "no-pages" else native.LIBRARY
if LIBRARY is not None:
    LIBRARY.nbos_pages_look.argtypes, LIBRARY.nbos_pages_look.restype = (py_object, c_char_p, c_bool), c_uint64
    LIBRARY.nbos_pages_note.argtypes = (c_uint64, c_size_t, py_object, c_char_p)


def look(view: memoryview, chunks: int) -> tuple[list[bytes], Note] | None:
    """The fingerprint of each chunk, and a function that keeps those which are computed next. None where the pages cannot tell."""
    found = create_string_buffer(16 * chunks)
    if LIBRARY is None or not (number := LIBRARY.nbos_pages_look(view, found, is_cuda_suspended)):
        return None
    raw = found.raw
    return [raw[at : at + 16] for at in range(0, len(raw), 16)], partial(LIBRARY.nbos_pages_note, number)


def code_runs() -> None:
    """A cell begins, or goes on after a save point. Buffers that it will probably rewrite lose their protection."""
    if LIBRARY is not None:
        LIBRARY.nbos_pages_code_runs()


def why_untracked() -> str:
    """Empty where written pages are tracked."""
    if LIBRARY is None:
        return "NBOS_SCANNER is no-pages" if native.LIBRARY else "the scanner is not loaded"
    error = LIBRARY.nbos_pages_error()
    return f"tracking needs Linux 6.7 and the call userfaultfd, which containers often forbid ({os.strerror(error)})" if error else ""
