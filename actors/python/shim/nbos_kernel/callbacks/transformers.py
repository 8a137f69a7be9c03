"""Save points for the ``Trainer`` of transformers."""

from __future__ import annotations

import os
import sys
from types import FrameType
from typing import Any

from transformers import Trainer, TrainerCallback
from transformers.utils import logging

from nbos_kernel.saves.checkpoints import Checkpoints


class SavePoints(TrainerCallback):
    """Makes save points between the steps of ``trainer.train()``, as many as 3 % of the time allow.

    ::

      trainer = Trainer(…, callbacks=[SavePoints(resume=True)])
      trainer.train()

    Each has a checkpoint below `folder`, which is deleted when the cell ends. The trainer's own checkpoints are left as they are.
    `resume` is that of `nbos_kernel.steps`.
    """

    def __init__(self, resume: bool = False, folder: str = "save-points") -> None:
        self._checkpoints = Checkpoints("train", "resume_from_checkpoint", folder, resume=resume)
        self._has_waited = False

    def on_train_begin(self, args: Any, state: Any, control: Any, **kwargs: Any) -> None:
        self._checkpoints.begin(_trainer())

    def on_train_end(self, args: Any, state: Any, control: Any, **kwargs: Any) -> None:
        self._checkpoints.end()

    def on_step_end(self, args: Any, state: Any, control: Any, **kwargs: Any) -> None:
        if control.should_training_stop or not self._checkpoints.is_due():
            return
        # A training that went on from here would leave out what the trainer does after this step. The next step is taken in any case.
        is_eventful = control.should_evaluate or control.should_save or float(state.epoch).is_integer()
        self._has_waited = is_eventful and not self._has_waited
        if not self._has_waited:
            trainer = _trainer()
            self._checkpoints.save(trainer, f"after step {state.global_step}", lambda folder: _write(trainer, folder))


def _trainer() -> Any:
    """Callbacks are not told which trainer calls them."""
    frame: FrameType | None = sys._getframe()
    while frame is not None:
        if frame.f_code.co_varnames[:1] == ("self",) and isinstance(found := frame.f_locals.get("self"), Trainer):
            return found
        frame = frame.f_back
    return None


def _write(trainer: Any, folder: str) -> str:
    """The trainer has no public way to write a checkpoint now, elsewhere, and without deleting or uploading others."""
    ours = {"output_dir": folder, "save_total_limit": None, "save_only_model": False, "push_to_hub": False}
    theirs = {name: getattr(trainer.args, name) for name in ours}
    has_bars = logging.is_progress_bar_enabled()
    vars(trainer.args).update(ours)
    try:
        if has_bars:
            logging.disable_progress_bar()  # the notebook would get one for each save point
        trainer._save_checkpoint(trainer.model_wrapped, None)
    finally:
        vars(trainer.args).update(theirs)
        if has_bars:
            logging.enable_progress_bar()
    return os.path.join(folder, f"checkpoint-{trainer.state.global_step}")
