"""The names that a running cell can touch, with those of the code in its magics and of the cells that it runs.

Looking at every variable after every cell would cost in proportion to the session. A cell can reach
a variable only through a name in its code, through a function it names, or through something dynamic
(``exec``, ``globals()``, a magic we do not know): the last makes the next capture look at everything.
"""

from __future__ import annotations

import ast
from collections.abc import Callable
from dataclasses import dataclass, field
from types import CodeType

from nbos_kernel.internal.analyse.cell import Cell, of_python, read
from nbos_kernel.internal.analyse.picks import WHOLE, Pick, without


@dataclass
class Plan:
    """The facts of cells together, which `Cell` describes."""

    names: set[str] = field(default_factory=set)
    everything: bool = False
    stores: set[str] = field(default_factory=set)
    targets: set[tuple[str, ...]] = field(default_factory=set)
    texts: set[str] = field(default_factory=set)
    codes: list[CodeType] = field(default_factory=list)
    cells: list[Cell] = field(default_factory=list)
    # These of the names stand only after a dot.
    attributes: set[str] = field(default_factory=set)
    leftovers: set[str] = field(default_factory=set)
    # The shell's transformer, for code that is about to run.
    transform: Callable[[str], str] | None = None

    def add_statements(self, statements: list[ast.stmt]) -> None:
        self._add(Cell(list(statements)))

    def add_source(self, source: str) -> None:
        try:
            self._add(read(source) if self.transform is None else of_python(self.transform(source)))
        except (SyntaxError, ValueError):
            self.everything = True

    def picks(self, name: str, unsure: set[str]) -> list[Pick]:
        """Other code may have set the `unsure` variables. So may the code around a magic, and that in it."""
        unsure = unsure if len(self.cells) == 1 else self.names
        return [without(unsure, pick) for cell in self.cells if name in cell.names for pick in cell.picks.get(name, [WHOLE])]

    def _add(self, cell: Cell) -> None:
        self.cells.append(cell)
        variables = (self.names - self.attributes) | cell.variables
        self.names |= cell.names
        self.attributes = self.names - variables
        self.codes.append(cell.code)
        self.leftovers = (self.leftovers - cell.names) | cell.leftovers
        self.stores |= cell.stores
        self.targets |= cell.targets
        self.texts |= cell.texts
        self.everything |= cell.is_dynamic
        for magic in cell.magics:
            for source in magic.sources():
                self.add_source(source)
