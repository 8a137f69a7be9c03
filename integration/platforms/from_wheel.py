"""The wheel is installed as the manual says, and works with an empty cache and without a package index."""

import os

from installed import backs_up_to_s3, building, runs_the_main_job
from stage import DEPLOY, HERE, run

run(DEPLOY / "package", "wheel", env=building() | {"NBOS_PACKAGES": str(HERE)})
os.environ |= {"XDG_CACHE_HOME": str(HERE / "cache"), "PIP_NO_INDEX": "1"}
run("python3", "-m", "venv", "nbos")
run("nbos/bin/pip", "install", "--no-index", "--find-links", "wheels", "nbos")
program = HERE / "nbos/bin/nbos"
run(program, "prepare", env=os.environ | {"PIP_FIND_LINKS": "wheels"})
runs_the_main_job(program)
backs_up_to_s3(program)
