"""The nodes of ``ast``: the scanner takes those of large trees."""

from __future__ import annotations

import ast
from typing import TYPE_CHECKING, Any

from nbos_kernel.internal.objects.layouts import Described
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler


class Node(Described):
    types, exact = tuple(it for it in vars(ast).values() if type(it) is type and issubclass(it, ast.AST)), True

    def reduce(self, pickler: StatePickler, node: Any) -> Any:
        return pickler.singleton(node) or pickler.whole(node)

    def describe(self, node: Any) -> tuple[Any, ...]:
        return b"", (described_node, type(node), node.__dict__)


@stored("ast.described_node")
def described_node(_memory: bytes, cls: Any, attributes: dict[str, Any]) -> Any:
    made = cls.__new__(cls)
    made.__dict__ = attributes
    return made
