"""The code with which a cell goes on: the statement that runs, changed so that it skips what is done, and all statements behind it.

The statements before it are left out, or ``model = Net()`` would undo the training. Variables of functions are in no save point, so
only a statement at the top level of the cell can go on.
"""

from __future__ import annotations

import ast
import re
import sys
from types import FrameType
from typing import Any

from nbos_kernel.internal.objects import parsing
from nbos_kernel.saves.points import Cell

_TIMED = re.compile(r"\s*%%time[ \t]*\n")


class Obstacle(Exception):
    """Why a cell cannot go on, for people."""


class Rest:
    """Made while the statement runs. Raises `Obstacle`."""

    def __init__(self, cell: Cell) -> None:
        self._namespace: dict[str, Any] = cell.shell.user_ns
        timed = _TIMED.match(cell.code)
        frames = _top_level_frames(self._namespace)[bool(timed) :]
        if len(frames) != 1:
            raise Obstacle("its code is run by a magic or by `exec`")
        self.frame = frames[0]
        try:
            statements = parsing.parsed(cell.shell.transform_cell(cell.code[timed.end() if timed else 0 :])).body
        except (SyntaxError, ValueError) as error:
            raise Obstacle(f"its code cannot be read: {error}") from None
        found = [at for at, it in enumerate(statements) if it.lineno <= self.frame.f_lineno <= (it.end_lineno or it.lineno)]
        if len(found) != 1:
            raise Obstacle("the statement that saves shares its line with another")
        self.statement, *self._behind = statements[found[0] :]

    def value_of(self, node: ast.expr) -> Any:
        """The object that a dotted name stands for; None for any other expression."""
        if isinstance(node, ast.Attribute):
            return getattr(self.value_of(node.value), node.attr, None)
        return self._namespace.get(node.id) if isinstance(node, ast.Name) else None

    def call(self) -> ast.Call | None:
        """The call that the statement consists of, or whose result it assigns."""
        value = self.statement.value if isinstance(self.statement, (ast.Expr, ast.Assign, ast.AnnAssign)) else None
        return value if isinstance(value, ast.Call) else None

    def with_statement(self) -> str:
        return ast.unparse(ast.Module([self.statement, *self._behind], []))

    def after_statement(self) -> str:
        return ast.unparse(ast.Module(self._behind, []))


def _top_level_frames(namespace: dict[str, Any]) -> list[FrameType]:
    """The outermost first. IPython 8.0 to 8.4 name such code by its line."""
    frames: list[FrameType] = []
    frame: FrameType | None = sys._getframe()
    while frame is not None:
        if frame.f_globals is namespace and frame.f_code.co_name.startswith(("<module>", "<cell line")):
            frames.insert(0, frame)
        frame = frame.f_back
    return frames
