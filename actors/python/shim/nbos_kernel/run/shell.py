"""ipykernel's shell, which tells the kernel what is about to run and shows the user nothing but the user's own lines."""

from __future__ import annotations

import functools
from types import TracebackType
from typing import Any

from ipykernel import zmqshell
from IPython.core.interactiveshell import ExecutionResult

from nbos_kernel.gpu.offload import Failed
from nbos_kernel.internal.reach import unnamed
from nbos_kernel.packages.script import ScriptError
from nbos_kernel.run import boards
from nbos_kernel.settings.visible import VISIBLE
from nbos_kernel.stored import stored

# The cell magics whose body is a script for a shell.
_SHELLS = frozenset({"bash", "sh", "script"})


@stored("kernel.ZMQInteractiveShell", "shell.ZMQInteractiveShell")
class ZMQInteractiveShell(zmqshell.ZMQInteractiveShell):
    """Under ipykernel's own name: programs look for it."""

    async def run_ast_nodes(self, nodelist: Any, cell_name: str, *args: Any, **kwargs: Any) -> Any:
        try:
            self.kernel.about_to_run(nodelist, cell_name)
        except (
            KeyboardInterrupt,
            TimeoutError,
            Failed,
            ScriptError,
        ) as error:  # while it waited for variables, packages or its GPUs' memory
            result = kwargs.get("result", args[-1] if args else None)
            if isinstance(result, ExecutionResult):
                result.error_in_exec = error
            self.showtraceback((type(error), error, None))  # no line of the cell has run
            return True
        return await super().run_ast_nodes(nodelist, cell_name, *args, **kwargs)

    def run_code(self, code_obj: Any, *args: Any, **kwargs: Any) -> Any:
        """Gives IPython's own coroutine, so that the cell's stack has no further frame."""
        unnamed.note(code_obj)
        return super().run_code(code_obj, *args, **kwargs)

    def transform_cell(self, raw_cell: str) -> Any:
        if "%tensorboard" in raw_cell:
            boards.forget_ended()
        return super().transform_cell(raw_cell)

    def init_magics(self) -> None:
        super().init_magics()
        run = zmqshell.system  # it gets the text of `!command`, with the notebook's variables filled in
        zmqshell.system = functools.wraps(run)(lambda command: run(VISIBLE.in_command(command)))

    def _find_with_lazy_load(self, /, type_: str, magic_name: str) -> Any:
        """Called by IPython for each magic that it runs."""
        # IPython takes `%%gpu` below code for a line magic with the name `%gpu`.
        magic = super()._find_with_lazy_load(type_, "gpu" if magic_name == "%gpu" else magic_name)
        if magic is None or type_ != "cell" or magic_name not in _SHELLS or not VISIBLE.is_on:
            return magic
        return functools.wraps(magic)(lambda line, cell: magic(line, VISIBLE.in_command(cell)))

    def _get_exc_info(self, exc_tuple: Any = None) -> Any:
        """Called by IPython for every error that it shows."""
        kind, error, traceback = super()._get_exc_info(exc_tuple)
        _trim(error)
        return kind, error, _without_own(traceback)


# Programs also look for "zmqshell" in the text of the shell's type, or compare that type with ipykernel's.
ZMQInteractiveShell.__module__ = zmqshell.__name__
vars(zmqshell)["ZMQInteractiveShell"] = ZMQInteractiveShell


def _trim(error: BaseException | None) -> None:
    """Of an error and of those that led to it."""
    seen: set[int] = set()
    while error is not None and id(error) not in seen:
        seen.add(id(error))
        error.__traceback__ = _without_own(error.__traceback__)
        error = error.__cause__ or error.__context__


def _without_own(traceback: TracebackType | None) -> TracebackType | None:
    """The traceback without the frames of this package: a placeholder that refuses to be used, for one."""
    first = last = None
    while traceback is not None:
        following = traceback.tb_next
        unnamed.forget(traceback.tb_frame.f_code)
        if not str(traceback.tb_frame.f_globals.get("__name__")).startswith("nbos_kernel."):
            if last is None:
                first = traceback
            else:
                last.tb_next = traceback
            last = traceback
        traceback = following
    if last is not None:
        last.tb_next = None
    return first
