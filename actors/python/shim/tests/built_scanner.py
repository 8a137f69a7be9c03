"""Importing this module compiles the scanner for the shim of the source tree, unless the library there is current."""

from __future__ import annotations

import fcntl
import hashlib
import os
import subprocess
from pathlib import Path

SHIM = Path(__file__).resolve().parents[1]
CRATE = SHIM.parent / "scanner"
LIBRARY = SHIM / "nbos-scanner.so"


def build() -> None:
    sources = [CRATE / "arguments", *sorted(CRATE.rglob("*.rs"))]
    wanted = hashlib.sha256(b"".join(path.read_bytes() for path in sources)).hexdigest()
    stamp, fresh = LIBRARY.with_suffix(".stamp"), LIBRARY.with_suffix(".new")
    with open(sources[0]) as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if LIBRARY.exists() and stamp.exists() and stamp.read_text() == wanted:
            return
        subprocess.run([os.environ.get("RUSTC", "rustc"), "@arguments", "src/lib.rs", "-o", fresh], cwd=CRATE, check=True)
        # Processes that have loaded the old file keep it.
        fresh.replace(LIBRARY)
        stamp.write_text(wanted)


build()
