"""Limits the files that this process and its children can open, with Linux's Landlock. They cannot trace other processes either."""

import ctypes
import os
import struct
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

# These system calls have the same numbers on all architectures.
CREATE_RULESET, ADD_RULE, RESTRICT_SELF = 444, 445, 446
ASK_VERSION = PATH_BENEATH = 1
PR_SET_NO_NEW_PRIVS = 38
CAPABILITY_VERSION = 0x20080522
CAP_DAC_OVERRIDE, CAP_FOWNER = 1 << 1, 1 << 3
EXECUTE, WRITE_FILE, READ_FILE, READ_DIR, TRUNCATE = 1, 2, 4, 8, 1 << 14

libc = ctypes.CDLL(None, use_errno=True)


def confine(readable: list[Path], writable: list[Path], closed: list[Path]) -> None:
    """A closed path stays closed inside an open one. Raises OSError where Linux has no Landlock."""
    # Version 2 adds the right to move files, and version 3 that to shorten them.
    everything = (1 << 12 + min(call(CREATE_RULESET, 0, 0, ASK_VERSION), 3)) - 1
    ruleset = call(CREATE_RULESET, struct.pack("Q", everything), 8, 0)
    # Names are no secrets, and programs list the directories above their files.
    allow(ruleset, Path("/"), READ_DIR)
    for paths, rights in ((readable, EXECUTE | READ_FILE), (writable, everything)):
        for path in paths:
            # A path that is missing, or that the node cannot read either, stays closed.
            with suppress(OSError):
                for part in open_parts(path.resolve(), closed):
                    allow(ruleset, part, rights)
    libc.prctl(PR_SET_NO_NEW_PRIVS, *map(ctypes.c_ulong, (1, 0, 0, 0)))
    call(RESTRICT_SELF, ruleset, 0)
    os.close(ruleset)
    drop_capabilities()


def drop_capabilities() -> None:
    """Root can read other processes in spite of Landlock. It keeps only its right to the files of other accounts in the open trees."""
    header, sets = (ctypes.c_uint32 * 2)(CAPABILITY_VERSION, 0), (ctypes.c_uint32 * 6)()
    checked(libc.capget(header, sets))
    kept = sets[0] & (CAP_DAC_OVERRIDE | CAP_FOWNER)
    checked(libc.capset(header, (ctypes.c_uint32 * 6)(kept, kept)))


def open_parts(path: Path, closed: list[Path]) -> Iterator[Path]:
    """Landlock opens only whole trees, so a tree with a closed path is opened branch by branch."""
    if path in closed or path.is_symlink():
        return
    if any(path in other.parents for other in closed):
        for child in path.iterdir():
            yield from open_parts(child, closed)
    else:
        yield path


def allow(ruleset: int, path: Path, rights: int) -> None:
    if not path.is_dir():
        rights &= EXECUTE | WRITE_FILE | READ_FILE | TRUNCATE
    opened = os.open(path, os.O_PATH)
    try:
        call(ADD_RULE, ruleset, PATH_BENEATH, struct.pack("=Qi", rights, opened), 0)
    finally:
        os.close(opened)


def call(*arguments: int | bytes) -> int:
    return checked(libc.syscall(*(ctypes.c_long(it) if isinstance(it, int) else it for it in arguments)))


def checked(result: int) -> int:
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result
