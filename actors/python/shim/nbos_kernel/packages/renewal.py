"""What a project's notebooks had installed for another version of Python, installed once more for this one.

Packages belong to a minor version of Python. The project's environment keeps those of the earlier version, so that going back works.
"""

from __future__ import annotations

import glob
import json
import os
import sys
from contextlib import suppress
from dataclasses import replace

from nbos_kernel.packages import environment, script
from nbos_kernel.packages.environment import Environment
from nbos_kernel.packages.installed import Stamp, scan, version
from nbos_kernel.packages.notes import Notes

# In the directory of this version's packages: they were taken over, or there was nothing to take over.
_DONE = ".nbos-renewed"


def take_over(elsewhere: dict[str, str]) -> bool:
    """Before a process's first cell: install what is missing, with the cell's output as the place for progress. Whether anything was.
    `elsewhere` has the requirement of each package that other hosts have for another Python."""
    here = environment.current()
    if here is None or os.path.exists(os.path.join(here.site, _DONE)):
        return False
    earlier = _earlier(here)
    found = scan(here)
    wanted = {**(_packages(earlier) if earlier is not None and not found else {}), **elsewhere}
    packages = [wanted[name] for name in sorted(wanted) if name not in found]
    if packages:
        with Notes(here).lock():
            if scan(here) != found:
                return True  # another kernel of the project was faster
            before = os.path.basename(os.path.dirname(earlier.site)) if earlier is not None else "another Python"
            print(
                f"this project's packages are for {before}; installing them for Python {sys.version_info[0]}.{sys.version_info[1]}",
                flush=True,
            )
            _install(packages)
    with suppress(OSError), open(os.path.join(here.site, _DONE), "w", encoding="utf-8"):
        pass
    return bool(packages)


def _earlier(here: Environment) -> Environment | None:
    """The same environment with the packages of the version that was used last."""
    places = [it for it in glob.glob(os.path.join(glob.escape(here.root), "lib", "python3.*", "site-packages")) if it != here.site]
    found = [replace(here, site=it) for it in sorted(places, key=os.path.getmtime, reverse=True)]
    return next((it for it in found if scan(it)), None)


def _packages(earlier: Environment) -> dict[str, str]:
    return {name: requirement(earlier, name, stamp) for name, stamp in scan(earlier).items()}


def requirement(earlier: Environment, name: str, stamp: Stamp) -> str:
    """The same version, from where it came."""
    with (
        suppress(OSError, ValueError, KeyError),
        open(os.path.join(earlier.site, stamp[-1][0], "direct_url.json"), encoding="utf-8") as opened,
    ):
        return f"{name} @ {json.load(opened)['url']}"
    return f"{name}=={version(stamp)}"


def _install(packages: list[str]) -> None:
    """Installs each package by itself where all together fail: a package that does not exist for this version must not cost the others."""
    try:
        script.install(packages)
        return
    except script.ScriptError as error:
        if len(packages) == 1:
            _tell(packages[0], error)
            return
    for package in packages:
        try:
            script.install([package])
        except script.ScriptError as error:
            _tell(package, error)


def _tell(package: str, error: script.ScriptError) -> None:
    name = package.partition("==")[0].partition(" ")[0]
    print(f"nbos: {error}. To have another version of it: %pip install {name}", file=sys.stderr)
