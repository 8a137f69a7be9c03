"""`cargo install --git` builds the last commit, and its program needs nothing of the sources."""

import os
import shutil
import sys
from pathlib import Path

from installed import building, runs_the_main_job
from stage import HERE, REPOSITORY, run

if not (REPOSITORY / ".git").exists():
    print("skipped: it needs a git repository")
    sys.exit()

# Cargo names its copies of the sources after the address.
address = HERE / f"nbos-{os.getpid()}"
address.symlink_to(REPOSITORY)
try:
    # With the wheel's features, the two builds share their dependencies.
    run("cargo", "install", "--locked", "--git", address.as_uri(), "nbos", "--features", "s3", "--debug", "--root", HERE, env=building())
finally:
    copies = list(Path(os.environ.get("CARGO_HOME", Path.home() / ".cargo")).glob(f"git/*/{address.name}-*"))
    for copy in copies:
        shutil.rmtree(copy)
    address.unlink()
assert copies
runs_the_main_job(HERE / "bin/nbos")
