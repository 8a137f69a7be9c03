"""Save points for the ``Trainer`` of Lightning."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from lightning.pytorch import Callback

from nbos_kernel.saves.checkpoints import Checkpoints


class SavePoints(Callback):
    """Makes save points between the epochs of ``trainer.fit(…)``, as many as 3 % of the time allow.

    ::

      trainer = L.Trainer(…, callbacks=[SavePoints(resume=True)])
      trainer.fit(model, loader)

    Lightning cannot go on in the middle of a data loader, so there are none inside an epoch. Each has a checkpoint below `folder`, which is
    deleted when the cell ends. `resume` is that of `nbos_kernel.steps`.
    """

    def __init__(self, resume: bool = False, folder: str = "save-points") -> None:
        self._checkpoints = Checkpoints("fit", "ckpt_path", folder, resume=resume)
        self._first_epoch = 0
        # The attributes of the progress bar before it has started.
        self._unstarted: dict[str, Any] = {}

    def on_fit_start(self, trainer: Any, pl_module: Any) -> None:
        bar = trainer.progress_bar_callback
        self._unstarted = {} if bar is None else dict(vars(bar))

    def on_train_start(self, trainer: Any, pl_module: Any) -> None:
        self._checkpoints.begin(trainer)
        self._first_epoch = trainer.current_epoch

    def on_train_end(self, trainer: Any, pl_module: Any) -> None:
        self._checkpoints.end()

    def on_exception(self, trainer: Any, pl_module: Any, exception: BaseException) -> None:
        self._checkpoints.end()

    def on_train_epoch_start(self, trainer: Any, pl_module: Any) -> None:
        def write(folder: str) -> str:
            path = os.path.join(folder, "last.ckpt")
            # Lightning does this next. Before it, the checkpoint would count the last epoch's batches as done in this one.
            trainer.fit_loop.epoch_loop.reset()
            trainer.save_checkpoint(path, weights_only=False)
            return path

        # The data loader of the first epoch has drawn its seed already, and would draw another when the training goes on.
        if trainer.current_epoch > self._first_epoch and self._checkpoints.is_due():
            with self._without_bar(trainer.progress_bar_callback):
                self._checkpoints.save(trainer, f"before epoch {trainer.current_epoch}", write)

    @contextmanager
    def _without_bar(self, bar: Any) -> Iterator[None]:
        """A bar that runs has a thread, and could not start again in another process."""
        attributes = {} if bar is None else vars(bar)
        running = dict(attributes)
        attributes.clear()
        attributes.update(self._unstarted)
        try:
            yield
        finally:
            attributes.update(running)
