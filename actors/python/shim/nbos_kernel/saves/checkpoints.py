"""Save points of a library's training loop. Its position is in variables of functions, so the library's own checkpoint belongs to each."""

from __future__ import annotations

import ast
import os
import shutil
import time
import uuid
from collections.abc import Callable
from contextlib import suppress

from nbos_kernel.saves.points import Cell, Outcome, Point, cannot_resume, warn_of_failure
from nbos_kernel.saves.rest import Obstacle, Rest
from nbos_kernel.stored import stored


@stored("saving.Checkpoints")
class Checkpoints:
    """The training goes on with ``trainer.METHOD(…, KEYWORD=checkpoint)``. This object is a part of the session."""

    def __init__(self, method: str, keyword: str, folder: str, *, resume: bool) -> None:
        self._method, self._keyword, self._folder, self._resume = method, keyword, folder, bool(resume)
        # The folders of the checkpoints that a save point may name.
        self._kept: list[str] = []
        self._is_active = False

    def begin(self, trainer: object) -> None:
        cell = Cell.current()
        self._is_active = cell is not None and not cell.is_in_loop
        if cell is None or not self._is_active:
            return
        try:
            self._rest(cell, trainer, "")
        except Obstacle as obstacle:
            cannot_resume(str(obstacle), resume=self._resume)
        cell.is_in_loop = cell.is_wanted = True
        # Statements behind the training go on from its last save point, too.
        cell.at_end.append(self._remove)

    def end(self) -> None:
        if self._is_active and (cell := Cell.current()) is not None:
            cell.is_in_loop = False
        self._is_active = False

    def is_due(self) -> bool:
        return self._is_active and (cell := Cell.current()) is not None and cell.is_due()

    def save(self, trainer: object, place: str, write: Callable[[str], str]) -> None:
        """`write` puts a checkpoint into a folder, and gives its path."""
        cell, since = Cell.current(), time.monotonic()
        assert cell is not None
        folder = os.path.join(self._folder, uuid.uuid4().hex[:8])
        self._kept.append(folder)
        try:
            os.makedirs(folder)
            checkpoint = write(folder)
        except Exception as error:  # noqa: BLE001 - a full disk must not end the training
            warn_of_failure(f"the checkpoint could not be written: {type(error).__name__}: {error}")
            cell.is_wanted = False
            cell.paused(since)
            self._remove([folder])
            return
        try:
            point = Point(place, self._rest(cell, trainer, checkpoint), is_in_loop=True, resumes_unasked=self._resume, yields=True)
        except Obstacle as obstacle:
            point = Point(place, None, f"{obstacle}; the checkpoint is {checkpoint!r}", is_in_loop=True, yields=True)
        outcome = cell.save(point, since=since, is_inside=True)
        if outcome is not Outcome.UNDECIDED:
            self._remove(self._kept[:-1] if outcome is Outcome.SAVED else [folder])

    def _rest(self, cell: Cell, trainer: object, checkpoint: str) -> str:
        rest = Rest(cell)
        call = rest.call()
        method = call.func if call is not None and isinstance(call.func, ast.Attribute) else None
        if call is None or method is None or method.attr != self._method or rest.value_of(method.value) is not trainer:
            raise Obstacle(f"`trainer.{self._method}(…)` is not a statement at the top level of the cell, with the trainer in a variable")
        call.keywords = [*(it for it in call.keywords if it.arg != self._keyword), ast.keyword(self._keyword, ast.Constant(checkpoint))]
        if self._method == "train":
            call.args = []  # the first one is the checkpoint
        return rest.with_statement()

    def _remove(self, folders: list[str] | None = None) -> None:
        """These checkpoints, or all."""
        for folder in list(self._kept) if folders is None else folders:
            shutil.rmtree(folder, ignore_errors=True)
            self._kept.remove(folder)
        with suppress(OSError):  # it has others
            os.rmdir(self._folder)
