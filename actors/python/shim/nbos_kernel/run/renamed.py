"""A process that runs follows its renamed directory and notebook (`replica/files/renamed.rs`).

The replica repeats the new paths with every cell and every change, so following them a second time does nothing.
"""

from __future__ import annotations

import json
import os
from contextlib import suppress
from typing import Any

from nbos_kernel.internal.project import renames
from nbos_kernel.internal.session.session import Session
from nbos_kernel.internal.settings.opened import OPENED
from nbos_kernel.kinds import logs
from nbos_kernel.settings.paths import Directory, SearchPath
from nbos_kernel.wire.streams import Body

KEY = "@renamed"
_NOTEBOOK = "JPY_SESSION_NAME"


class Renames:
    def __init__(self, session: Session) -> None:
        self._session = session
        self._followed: object = None

    def follow(self, told: Any) -> None:
        """No cell runs. A directory that this process cannot enter leaves it where it is."""
        if not isinstance(told, dict) or told == self._followed:
            return
        self._followed = told
        if (listed := told.get("renames")) is not None:
            os.environ[renames.VARIABLE] = listed
            logs.follow_renames()
        if (notebook := told.get("notebook")) is not None:
            os.environ[_NOTEBOOK] = self._session.shell.user_ns["__session__"] = notebook
        if (directory := told.get("directory")) is not None and os.path.isdir(directory):
            self._session.project.depth = told.get("depth", 0)
            with suppress(OSError):
                self._move(os.path.realpath(directory))

    def follow_frame(self, header: dict[str, Any], bodies: list[Body]) -> None:
        """Takes the paths out of a change."""
        for index in reversed(range(len(bodies))):
            if header["groups"][index]["key"] == KEY:
                del header["groups"][index]
                self.follow(json.loads(bytes(bodies.pop(index).inline)))

    def _move(self, directory: str) -> None:
        for setting in self._session.ambient:
            if isinstance(setting, (Directory, SearchPath)):
                setting.renamed(directory)
        self._session.project.renamed(self._session.project.top(directory))
        OPENED.root = directory
