"""Where the process looks for files: the working directory, ``sys.path`` and ``sys.argv``. Paths are relative where hosts may differ."""

from __future__ import annotations

import multiprocessing.process
import os
import sys
from contextlib import suppress
from pathlib import Path, PosixPath
from typing import Any

from nbos_kernel.objects.classify import ATOMS
from nbos_kernel.packages import environment
from nbos_kernel.settings.places import Scope
from nbos_kernel.settings.setting import Setting, Value

_START = "start"


class Directory(Setting):
    """The working directory and IPython's list of visited ones."""

    key = "@cwd"

    def __init__(self, shell: Any) -> None:
        self._shell = shell
        self._start, self._identity = os.getcwd(), os.stat(".")
        self._seen: Any = None
        # The working directory at the last look: a directory that is deleted has no path any more.
        self._here: tuple[str, ...] = (_START, ".")
        # Workers that are spawned search this directory where the kernel searches its working directory. In a plain kernel the notebook
        # imports `multiprocessing`, which takes the directory of that moment; here the kernel has imported it long before.
        multiprocessing.process.ORIGINAL_DIR = ""  # type: ignore[attr-defined]

    @property
    def _visited(self) -> Any:
        """This list is ``_dh``, unless the notebook has a variable of that name."""
        return self._shell.history_manager.dir_hist

    def moved(self) -> None:
        self._start, self._identity = os.getcwd(), os.stat(".")
        self._shell.starting_dir = self._start
        self._visited[:] = [Path(self._start)]

    def renamed(self, start: str) -> None:
        """The directory in which the kernel began is at another path. A host with a disk of its own may have a copy there."""
        self.read()
        self._rebase(start)
        if len(self._here) > 1:
            here = self._unpack(self._here)
            os.chdir(here if os.path.isdir(here) else start)

    def _rebase(self, start: str) -> None:
        visited = [self._pack(str(path)) for path in self._visited]
        self._start, self._identity = start, os.stat(start)
        self._shell.starting_dir = start
        self._visited[:] = [Path(self._unpack(path)) for path in visited]

    def _notice_rename(self, here: str) -> None:
        """The directory may be renamed while a cell runs, and the replica tells of that only before the next cell."""
        with suppress(OSError):
            for above in (Path(here), *Path(here).parents):
                if os.path.samestat(above.stat(), self._identity):
                    self._rebase(str(above))
                    return

    def unchanged(self, scope: Scope) -> bool:
        try:
            seen = os.getcwd(), list(self._visited)
        except OSError:
            return False
        same, self._seen = seen == self._seen, seen
        return same

    def read(self) -> Any:
        try:
            here = os.getcwd()
        except FileNotFoundError:
            return None
        if len(self._pack(here)) == 1:
            self._notice_rename(here)
        self._here = self._pack(here)
        return self._here, [self._pack(str(path)) for path in self._visited]

    def _pack(self, path: str) -> tuple[str, ...]:
        """Below the directory a kernel starts in, paths are relative to it: hosts may place it differently."""
        if path == self._start or path.startswith(self._start + os.sep):
            return _START, os.path.relpath(path, self._start)
        return (path,)

    def _unpack(self, packed: tuple[str, ...]) -> str:
        return packed[0] if len(packed) == 1 else os.path.normpath(os.path.join(self._start, packed[1]))

    def write(self, value: Any) -> None:
        here, visited = value
        self.read()
        os.chdir(self._unpack(here))
        self._here = here
        self._visited[:] = [Path(self._unpack(path)) for path in visited]


# Stands for the project's own packages, whose directory may be another on each host.
_PROJECT = -1


class SearchPath(Setting):
    """``sys.path``; entries the process started with travel as their number, for they name this host's files."""

    key = "@path"

    def __init__(self) -> None:
        project = environment.current()
        self._start = [entry for entry in sys.path if project is None or entry != project.site]

    def moved(self) -> None:
        # The others have their numbers: IPython has put in one since, which travels as itself.
        self._start[0] = sys.path[0]

    def renamed(self, start: str) -> None:
        """The first entry is the directory in which the kernel began."""
        before, self._start[0] = self._start[0], start
        sys.path[:] = [start if entry == before else entry for entry in sys.path]

    def read(self) -> Any:
        places = {entry: index for index, entry in reversed(list(enumerate(self._start)))}
        project = environment.current()
        if project is not None:
            places[project.site] = _PROJECT
        return [places.get(entry, entry) if isinstance(entry, str) else _portable(entry) for entry in sys.path]

    def write(self, value: Any) -> None:
        start, project, path = self._start, environment.current(), []
        for entry in value:
            if not isinstance(entry, int):
                path.append(entry)
            elif entry == _PROJECT:
                path += [] if project is None else [project.site]
            elif entry < len(start):
                path.append(start[entry])
        if project is not None and _PROJECT not in value:  # stored before projects had packages of their own
            path.insert(project.position(path), project.site)
        sys.path[:] = path


def _portable(entry: Any) -> Any:
    return entry if type(entry) is PosixPath else str(entry)


_NO_ARGUMENTS: list[Any] = []


def arguments() -> list[Any]:
    """``sys.argv``, or a stand-in while that is no list. A text or a tuple travels as a patch, because any variable may have it too."""
    return sys.argv if type(sys.argv) is list else _NO_ARGUMENTS


def _set_arguments(value: list[Any]) -> None:
    arguments()[:] = value


def paths(shell: Any) -> list[Setting]:
    return [
        Directory(shell),
        SearchPath(),
        Value("@argv", lambda: [it if type(it) in ATOMS else _portable(it) for it in arguments()], _set_arguments),
    ]
