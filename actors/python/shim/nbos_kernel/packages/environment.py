"""The virtual environment of a session's project, laid over the cluster's own environment.

``%pip install`` and all other ways to install something write into it, kernels with the same working directory share it, and
the cluster's environment is never changed. It is made by hand: the ``venv`` module starts an interpreter for it. A
``.pth`` file puts the packages of the cluster behind the project's.

The node names its directory in `VARIABLE`, which cells do not see. A kernel's process is forked, or was started ahead, before
anyone knows its project; so it takes on what the environment's interpreter would have at its start.
"""

from __future__ import annotations

import os
import site
import sys
import sysconfig
from contextlib import suppress
from dataclasses import dataclass

from nbos_kernel.compat import stdlib

VARIABLE = "NBOS_ENVIRONMENT"
# Hosts have disks of their own: what is installed on one is taken to the others.
TRAVELS = "NBOS_ENVIRONMENT_TRAVELS"
# The Pythons of the host's kernelspecs, a line ``NAME=INTERPRETER`` each.
_PYTHONS = "NBOS_PYTHONS"
# Behind the files that packages put there: those of an editable installation come before the cluster's packages, too.
_CLUSTER = "zz-cluster.pth"
_PLACE = "@nbos-environment@"
_PIP = """#!/bin/sh
exec "$(dirname -- "$0")/../bin/python" -m pip "$@"
"""
# Behind the environment's scripts: when the notebook uninstalls a pip that it had installed, the next one in PATH would be that of the
# system or of the cluster, and change these.
_PIP_ALWAYS = "libexec"


@dataclass(frozen=True)
class Environment:
    root: str
    # Where its packages are, and the directories of the cluster's.
    site: str
    behind: tuple[str, ...]
    travels: bool

    def without_place(self, text: str) -> str:
        """A text that names the environment, as other hosts understand it: theirs may be elsewhere."""
        return text.replace(self.root, _PLACE)

    def with_place(self, text: str) -> str:
        return text.replace(_PLACE, self.root)

    def position(self, path: list[str]) -> int:
        """Where its packages belong in ``sys.path``: before the cluster's."""
        return min((path.index(place) for place in self.behind if place in path), default=len(path))


# That of this process, once it is known.
_current: list[Environment] = []
_told: dict[str, str] = {}


def current() -> Environment | None:
    return _current[0] if _current else None


def variables() -> dict[str, str]:
    """Those with which another process of the package takes on the same one."""
    return {VARIABLE: it.root, TRAVELS: "1" if it.travels else ""} if (it := current()) is not None else {}


def pythons() -> str:
    """What the node says of the host's Pythons."""
    return _told.get(_PYTHONS, "")


def changed() -> int:
    """When something was installed or uninstalled last."""
    try:
        return os.stat(_current[0].site).st_mtime_ns if _current else 0
    except OSError:
        return -1


def enter() -> None:
    """Take on the project's environment, if the node has named one. Raises nothing: a kernel without it is better than none."""
    _told.update({_PYTHONS: os.environ.pop(_PYTHONS)} if _PYTHONS in os.environ else {})
    root, travels = os.environ.pop(VARIABLE, ""), bool(os.environ.pop(TRAVELS, ""))
    if not root or _current:
        return
    packages = sysconfig.get_path("purelib", "posix_prefix", {"base": root, "platbase": root})
    if sys.prefix == root:  # its own interpreter runs this
        environment = Environment(root, packages, tuple(sys.path[sys.path.index(packages) + 1 :] if packages in sys.path else ()), travels)
    else:
        environment = Environment(root, packages, tuple(_packages_of_the_cluster()), travels)
        try:
            _make(environment)
        except OSError as error:
            print(f"nbos: NB0926: the project's environment {root} cannot be made: {error}", file=sys.stderr)
            # What the notebook installs would change the environment of all projects: pip only says what it would do.
            os.environ["PIP_DRY_RUN"] = "1"
            return
        _become(environment)
    _current.append(environment)


def _packages_of_the_cluster() -> list[str]:
    places = [site.getusersitepackages()] if site.ENABLE_USER_SITE else []
    return [place for place in (*places, *site.getsitepackages()) if place in sys.path]


def _make(environment: Environment) -> None:
    """Make what is missing or is another than it should be, as after an update of Python."""
    base = stdlib.base_executable()
    root, version = environment.root, sys.version_info
    settings = f"home = {os.path.dirname(base)}\ninclude-system-site-packages = false\nversion = {'.'.join(map(str, version[:3]))}\n"
    configuration, cluster = os.path.join(root, "pyvenv.cfg"), os.path.join(environment.site, _CLUSTER)
    paths = "".join(f"import site; site.addsitedir({place!r})\n" for place in environment.behind)
    if _holds(configuration, settings) and _holds(cluster, paths):
        return
    scripts, pip = os.path.join(root, "bin"), os.path.join(root, _PIP_ALWAYS)
    os.makedirs(os.path.dirname(root), 0o700, exist_ok=True)  # what notebooks install is as private as their state
    os.makedirs(environment.site, exist_ok=True)
    # Before there is an interpreter: without it, that one is Python's own, and pip would change the system.
    _write(configuration, settings)
    os.makedirs(scripts, exist_ok=True)
    os.makedirs(pip, exist_ok=True)
    if sys.maxsize > 1 << 32:  # some systems keep compiled packages there
        _link(os.path.join(root, "lib64"), "lib")
    _link(os.path.join(scripts, "python"), base)
    for name in ("python3", f"python3.{version[1]}"):
        _link(os.path.join(scripts, name), "python")
    for name in ("pip", "pip3", f"pip3.{version[1]}"):
        for file in (os.path.join(pip, name), os.path.join(scripts, name)):
            if not os.path.exists(file):
                _write(file, _PIP, 0o755)
    _write(cluster, paths)  # last: it says that all is there


def _holds(file: str, text: str) -> bool:
    try:
        with open(file, encoding="utf-8", errors="surrogateescape") as opened:
            return opened.read() == text
    except OSError:
        return False


def _write(file: str, text: str, mode: int = 0o644) -> None:
    """In one step: other kernels of the project may be starting."""
    draft = f"{file}.{os.getpid()}"
    with open(draft, "w", encoding="utf-8", errors="surrogateescape") as opened:
        opened.write(text)
        os.fchmod(opened.fileno(), mode)
    os.replace(draft, file)


def _link(file: str, target: str) -> None:
    with suppress(OSError):
        if os.readlink(file) == target:
            return
    draft = f"{file}.{os.getpid()}"
    os.symlink(target, draft)
    os.replace(draft, file)


def _become(environment: Environment) -> None:
    """What the process would have if the environment's interpreter had started it."""
    root, scripts = environment.root, os.path.join(environment.root, "bin")
    path = os.environ.get("PATH", os.defpath).split(os.pathsep)
    cluster = os.path.dirname(sys.executable)
    os.environ["PATH"] = os.pathsep.join([scripts, os.path.join(root, _PIP_ALWAYS), *path, *([] if cluster in path else [cluster])])
    os.environ["VIRTUAL_ENV"] = root
    sys.executable = os.path.join(scripts, "python")
    sys.prefix = sys.exec_prefix = root
    site.PREFIXES.insert(0, root)
    sysconfig.get_config_vars().update(prefix=root, exec_prefix=root, base=root, platbase=root)
    spawn = sys.modules.get("multiprocessing.spawn")
    if spawn is not None:
        spawn.set_executable(sys.executable)
    _search(environment)


def _search(environment: Environment) -> None:
    """Put the project's packages, and what their ``.pth`` files name, before the cluster's in ``sys.path``."""
    before = len(sys.path)
    sys.path.append(environment.site)
    with suppress(OSError):
        for name in sorted(os.listdir(environment.site)):
            if name.endswith(".pth") and name != _CLUSTER and not name.startswith("."):
                site.addpackage(environment.site, name, set(sys.path))
    added = sys.path[before:]
    del sys.path[before:]
    at = environment.position(sys.path)
    sys.path[at:at] = added
