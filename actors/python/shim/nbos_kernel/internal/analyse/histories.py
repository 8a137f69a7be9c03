"""Of which variables can a cell use the history, through which gradients flow? Answered from its syntax tree, before it runs.

A cell goes to the host of a history only if it can use it. A training loop that sets ``loss`` before it reads it does not, nor
does ``loss.item()``. A wrong "no" costs no wrong value: going backward through a history that is elsewhere is an error (NB0908).
"""

from __future__ import annotations

import ast
from collections.abc import Iterable

from nbos_kernel.internal.analyse import cell
from nbos_kernel.internal.analyse.magics import magic_of

# Attributes of a tensor that lead to no history.
_VALUES = frozenset("item tolist numpy detach data shape size dim ndim numel dtype device argmax argmin argsort requires_grad".split())
_SHOWS = frozenset("print display len float int str repr format".split())
_WITHOUT_GRADIENTS = frozenset({"no_grad", "inference_mode"})


def used(source: str) -> set[str]:
    """The names whose present values the code may compute with. Raises SyntaxError."""
    uses = _Uses()
    uses.source(source)
    return uses.names


class _Uses(ast.NodeVisitor):
    """Goes through the code in the order in which it runs, and takes each loop to run at least once."""

    def __init__(self) -> None:
        self.names: set[str] = set()
        self._set: set[str] = set()

    def source(self, text: str) -> None:
        self._all(cell.read(text).statements)

    def visit_Name(self, node: ast.Name) -> None:
        if not isinstance(node.ctx, ast.Load):
            self._set.add(node.id)
        elif node.id not in self._set:
            self.names.add(node.id)

    def visit_Assign(self, node: ast.Assign) -> None:
        self._all([node.value, *node.targets])

    def visit_AnnAssign(self, node: ast.AnnAssign | ast.NamedExpr) -> None:
        self._all([] if node.value is None else [node.value, node.target])

    visit_NamedExpr = visit_AnnAssign

    def visit_AugAssign(self, node: ast.AugAssign) -> None:
        self._all([ast.Name(node.target.id, ast.Load()) if isinstance(node.target, ast.Name) else node.target, node.value])

    def visit_For(self, node: ast.For) -> None:
        self._all([node.iter, node.target, *node.body, *node.orelse])

    def visit_If(self, node: ast.If) -> None:
        self.visit(node.test)
        self._set = self._perhaps(node.body) & self._perhaps(node.orelse)

    def visit_FunctionDef(self, node: ast.AST) -> None:
        self._perhaps(ast.iter_child_nodes(node))

    visit_AsyncFunctionDef = visit_ClassDef = visit_ListComp = visit_SetComp = visit_DictComp = visit_GeneratorExp = visit_FunctionDef

    def visit_With(self, node: ast.With) -> None:
        before = set(self.names)
        self.generic_visit(node)
        calls = [it.context_expr.func for it in node.items if isinstance(it.context_expr, ast.Call)]
        if any(isinstance(it, ast.Attribute) and it.attr in _WITHOUT_GRADIENTS for it in calls):
            self.names = before

    def visit_Attribute(self, node: ast.Attribute) -> None:
        (self._shown if node.attr in _VALUES else self.visit)(node.value)

    def visit_Expr(self, node: ast.Expr | ast.FormattedValue) -> None:
        self._shown(node.value)

    visit_FormattedValue = visit_Expr

    def visit_Call(self, node: ast.Call) -> None:
        if isinstance(node.func, ast.Name) and node.func.id in _SHOWS:
            for argument in node.args:
                self._shown(argument)
            return
        self.generic_visit(node)
        if (magic := magic_of(node)) is not None:
            for source in magic.sources():
                self.source(source)

    def _shown(self, node: ast.expr) -> None:
        """Only the value of this expression is wanted."""
        while isinstance(node, ast.Subscript) or isinstance(node, ast.Attribute) and node.attr != "grad_fn":
            node = node.value
        if not isinstance(node, ast.Name):
            self.visit(node)

    def _perhaps(self, nodes: Iterable[ast.AST]) -> set[str]:
        """Code that may not run. Returns the names that are set if it does."""
        before = set(self._set)
        self._all(nodes)
        after, self._set = self._set, before
        return after

    def _all(self, nodes: Iterable[ast.AST]) -> None:
        for node in nodes:
            self.visit(node)
