"""A *leftover* is the variable of a `for` or `with` statement that no code has named outside it. Its pin needs no notice yet."""

from __future__ import annotations

import ast
from collections.abc import Iterable


def among(statements: list[ast.stmt]) -> set[str]:
    if not any(hasattr(it, "body") for it in statements):
        return set()
    bound, named = set[str](), set[str]()
    work: list[tuple[ast.AST, set[str]]] = [(it, set()) for it in statements]
    while work:
        node, inside = work.pop()
        if isinstance(node, ast.For | ast.AsyncFor | ast.With | ast.AsyncWith):
            own = _names([it.optional_vars for it in node.items] if isinstance(node, ast.With | ast.AsyncWith) else [node.target])
            bound, inside = bound | own, inside | own
        elif isinstance(node, ast.ListComp | ast.SetComp | ast.DictComp | ast.GeneratorExp):
            inside = inside | _names(it.target for it in node.generators)
        elif isinstance(node, ast.Name) and node.id not in inside:
            named.add(node.id)
        # The names in a function count for the cell that can call it.
        if not isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda):
            work += ((it, inside) for it in ast.iter_child_nodes(node))
    return bound - named


def _names(targets: Iterable[ast.expr | None]) -> set[str]:
    nodes = (it for target in targets if target for it in ast.walk(target))
    return {it.id for it in nodes if isinstance(it, ast.Name) and isinstance(it.ctx, ast.Store)}
