"""``%%gpu``, ``%gpu`` and ``%nbos`` for IPython's help and completion.

The replica reads these lines and takes them out before the cell comes here. So one that Python runs is in a wrong place, except
``%nbos why``.
"""

from __future__ import annotations

from typing import Any

from IPython.core.error import UsageError

from nbos_kernel.objects.rebuild import Context

_MISPLACED = (
    "NB0414: this line cannot ask for GPUs here. Write %%gpu at the top of the cell, above all code; "
    "or write %gpu on a line of its own, without indentation"
)


def register(shell: Any) -> None:
    """It is called before the state of the notebook begins, so the magics are the kernel's own."""
    shell.register_magic_function(_for_the_cell, "cell", "gpu")
    shell.register_magic_function(_for_the_notebook, "line", "gpu")
    shell.register_magic_function(_nbos, "line", "nbos")


def _for_the_cell(line: str, cell: str) -> None:
    """Run this cell with GPUs.

    ::

      %%gpu [N] [--memory 40G] [--model A100]

    N         how many GPUs; 1 if it is left out, and 0 for none
    --memory  each GPU has at least so much memory
    --model   the name of each GPU has this text in it

    The line stands at the top of the cell. Other cell magics, such as %%time, may stand above or below it.
    For all following cells, use %gpu.
    """
    raise UsageError(_MISPLACED)


def _for_the_notebook(line: str) -> None:
    """Set the GPUs for the rest of the notebook.

    ::

      %gpu [N] [--memory 40G] [--model A100]

    N         how many GPUs; 1 if it is left out, and 0 for none
    --memory  each GPU has at least so much memory
    --model   the name of each GPU has this text in it

    From this cell on, each cell that may use a GPU gets them. The line stands by itself, without indentation.
    For one cell, use %%gpu.
    """
    raise UsageError(_MISPLACED)


def _nbos(line: str) -> None:
    """Choose whether replies wait until a cell's change is on other hosts, or ask what the last cell has cost.

    ::

      %nbos durable [now|later]
      %nbos why

    now    a reply means that the change is on a majority of the hosts
    later  the reply comes first; a lost host returns the session to its last safe cell

    Without a choice, it shows the current one and the last safe cell.

    why    the time and the bytes that nbos spent on the last cell, by variable
    """
    if line.partition("#")[0].strip() != "why":
        raise UsageError("NB0481: write %nbos on a line of its own in a notebook's cell, without indentation")
    print(Context.shell.kernel.costs.report())
