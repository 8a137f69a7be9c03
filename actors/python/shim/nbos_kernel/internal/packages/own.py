"""Keeps a process that has its project's own Python in step with the project's files.

The process that runs a cell resolves them, and the lock travels as any file of that cell. The others only install what the lock says.
"""

from __future__ import annotations

import fcntl
import importlib
import json
import os
import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

from nbos_kernel.packages.script import ScriptError

_FILES = ("pyproject.toml", "uv.lock", ".python-version", "environment.yml", "environment.yaml", "environment.lock")

_Stamps = dict[str, tuple[int, int, int]]


class OwnPython:
    def __init__(self) -> None:
        # Only the process of such a kernel has this variable (`project.rs`).
        told = json.loads(os.environ.pop("NBOS_BUILDER", "{}"))
        self._command: list[str] | None = told.get("command")
        # None in the cluster's Python, which stands in when no build has worked. No cell runs there.
        self._interpreter: str | None = told.get("interpreter")
        self._resolved: _Stamps | None = None
        self._followed: _Stamps | None = None
        self._error: str | None = None
        self._announced = self._interpreter
        if self._interpreter is not None:
            # `uv add` would warn that the environment of `%pip` is not the project's.
            if "UV_PROJECT_ENVIRONMENT" in os.environ:
                os.environ.pop("VIRTUAL_ENV", None)
            with suppress(OSError):
                fcntl.flock(os.open(Path(self._interpreter).parents[2] / "used", os.O_RDWR | os.O_CREAT, 0o600), fcntl.LOCK_SH)

    def provide(self, project: str, is_shown: bool) -> bool:
        """A cell is about to run. Returns whether the builder has run. A broken file fails one cell, so that the next can repair it."""
        if self._command is None:
            return False
        stamps = _stamps(project)
        is_due = stamps != self._resolved or self._interpreter is None
        if is_due:
            interpreter, self._error = self._build(project, resolves=True)
            self._resolved = self._followed = stamps
            if self._error is None and self._interpreter is None:
                self._error = "NB0951: the project's environment is ready now; restart the kernel to use it"
            elif self._error is None and interpreter != self._announced:
                self._announced = interpreter
                print("nbos: NB0951: the project has a new environment; restart the kernel to use it", file=sys.stderr)
        if (error := self._error) is not None:
            self._error = None if is_shown else error
            raise ScriptError(error + ("\nFurther cells run with the packages of the last build." if self._interpreter else ""))
        return is_due

    def follow(self, project: str, has_variables: bool) -> None:
        """A change is about to be applied. A process that has the wrong Python and nothing to lose ends, and its replica starts another."""
        if self._command is None:
            return
        if self._interpreter is None:
            if has_variables:
                os._exit(0)
        elif (stamps := _stamps(project)) != self._followed:
            interpreter, error = self._build(project, resolves=False)
            self._followed = stamps
            if error is None and interpreter != self._interpreter and self._resolved is None:
                os._exit(0)

    def _build(self, project: str, resolves: bool) -> tuple[str | None, str | None]:
        """Gives the project's interpreter, or an error."""
        with tempfile.NamedTemporaryFile() as file:
            command = [*(self._command or ()), project, file.name, *(["--resolve"] if resolves else [])]
            with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, errors="replace") as process:
                for line in process.stdout or ():
                    if resolves:
                        print(line, end="", file=sys.stderr, flush=True)
            if process.returncode != 0:
                return None, f"NB0950: the project's environment cannot be built: its builder has ended with {process.returncode}"
            outcome = json.load(file)
        importlib.invalidate_caches()
        return (outcome["python"] or {}).get("interpreter"), outcome["error"]


def _stamps(project: str) -> _Stamps:
    stamps = {}
    for name in _FILES:
        with suppress(OSError):
            found = os.stat(os.path.join(project, name))
            stamps[name] = found.st_ino, found.st_size, found.st_ctime_ns
    return stamps
