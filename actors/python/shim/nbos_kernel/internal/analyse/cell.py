"""The facts of a cell's code, which hold in any session. Each is found once, when the first reader asks for it."""

from __future__ import annotations

import ast
import re
from collections.abc import Callable, Iterator
from functools import cached_property, lru_cache
from types import CodeType

from IPython.core.inputtransformer2 import TransformerManager

from nbos_kernel.internal.analyse import leftovers, magics, picks
from nbos_kernel.internal.objects import parsing
from nbos_kernel.objects.bytecode import BY_DATA, code_names, code_stores, code_variables

# Attributes and modules through which code reaches variables that it does not name.
DYNAMIC = BY_DATA | frozenset(
    "__main__ user_ns user_global_ns run_cell run_code builtins __builtins__ currentframe _getframe f_globals f_locals "
    "f_back __globals__ get_objects get_referrers ctypes run_line_magic run_cell_magic".split()
)
# Calls that take the name of an attribute or a module as text.
_BY_TEXT = frozenset("setattr delattr patch __setattr__ __delattr__ __dict__ vars update ModuleType module_from_spec modules".split())
_DOTTED = re.compile(r"[A-Za-z_][A-Za-z_0-9]*(\.[A-Za-z_][A-Za-z_0-9]*)*\Z")
# A cell is asked about up to four times in a row, and so is the code in its magics.
_REMEMBERED = 4


class Cell:
    """No reader may change its statements or its sets."""

    def __init__(self, statements: list[ast.stmt]) -> None:
        self.statements = statements

    @cached_property
    def code(self) -> CodeType:
        code: CodeType = parsing.compiled(ast.Module(self.statements, []))
        return code

    @cached_property
    def names(self) -> set[str]:
        """The variables and attributes that it uses, also in its functions."""
        return self._found_by(code_names)

    @cached_property
    def variables(self) -> set[str]:
        """The names that do not only stand after a dot."""
        return self._found_by(code_variables)

    @cached_property
    def stores(self) -> set[str]:
        """The attributes that it sets or deletes."""
        return self._found_by(code_stores)

    @cached_property
    def targets(self) -> set[tuple[str, ...]]:
        """The dotted names that it sets, such as ``np.float`` in ``np.float = float``."""
        nodes = self._nodes() if self.stores else ()
        return set(filter(None, (_path(it) for it in nodes if isinstance(it, ast.Attribute) and isinstance(it.ctx, ast.Store))))

    @cached_property
    def texts(self) -> set[str]:
        """The dotted names in its strings, if it has a call that takes such."""
        return set() if self.names.isdisjoint(_BY_TEXT) else self._found_by(_code_texts)

    @cached_property
    def leftovers(self) -> set[str]:
        return leftovers.among(self.statements)

    @cached_property
    def picks(self) -> dict[str, list[picks.Pick]]:
        return picks.among(self.statements)

    @cached_property
    def magics(self) -> list[magics.Magic]:
        return list(filter(None, map(magics.magic_of, self._nodes()))) if "get_ipython" in self.names else []

    @cached_property
    def is_dynamic(self) -> bool:
        """Whether it can reach a variable that neither it nor the code in its magics names."""
        if "get_ipython" not in self.names:
            return not self.names.isdisjoint(DYNAMIC)
        has_shell = sum(map(magics.is_shell, self._nodes())) > len(self.magics)
        has_unknown = any(it.name not in magics.QUIET and it.name not in magics.CODE for it in self.magics)
        return has_shell or has_unknown or not (self.names - magics.CALLS).isdisjoint(DYNAMIC)

    def _nodes(self) -> Iterator[ast.AST]:
        return ast.walk(ast.Module(self.statements, []))

    def _found_by(self, find: Callable[[CodeType, set[str]], None]) -> set[str]:
        find(self.code, found := set[str]())
        return found


@lru_cache(_REMEMBERED)
def read(source: str) -> Cell:
    """A cell as its user wrote it, on any thread. Raises SyntaxError or ValueError."""
    return of_python(python_of(source))


@lru_cache(_REMEMBERED)
def python_of(source: str) -> str:
    """The source with calls in place of its magics. The shell's own transformer is not used, because it may run code of the notebook."""
    return TransformerManager().transform_cell(source)


def of_python(python: str) -> Cell:
    return Cell(parsing.parsed(python).body)


def _path(node: ast.expr) -> tuple[str, ...]:
    if isinstance(node, ast.Attribute):
        return (*owner, node.attr) if (owner := _path(node.value)) else ()
    return (node.id,) if isinstance(node, ast.Name) else ()


def _code_texts(code: CodeType, into: set[str]) -> None:
    for const in code.co_consts:
        if isinstance(const, CodeType):
            _code_texts(const, into)
        else:
            texts = const if isinstance(const, tuple) else (const,)
            into.update(it for it in texts if isinstance(it, str) and len(it) < 200 and _DOTTED.match(it))
