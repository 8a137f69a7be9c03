"""The items of a variable that code uses. ``frames["a"].head()`` leads to one frame, and ``len(frames)`` to none."""

from __future__ import annotations

import ast
from collections import OrderedDict, defaultdict
from collections.abc import Container
from itertools import takewhile
from numbers import Integral
from typing import Any

# A *pick* has the keys that lead from a variable to the part that the code gets. Without keys it stands for the whole variable.
# An `ast.Name` among them stands for the value that this variable has after the code.
Pick = tuple[Any, ...]
WHOLE: Pick = ()
# A subscript of these classes runs no other code. They stand by identity, because a metaclass may refuse to be compared.
_TABLES, _SEQUENCES = {id(dict), id(OrderedDict), id(defaultdict)}, {id(list), id(tuple)}


def among(statements: list[ast.stmt]) -> dict[str, list[Pick]]:
    """By name, one pick for each use. An attribute counts as a use of the whole variable of that name."""
    found = defaultdict[str, list[Pick]](list)
    bound_later = set[str]()
    for statement in reversed(statements):
        bound_later.update(*map(_bound_by, ast.walk(statement)))
        work: list[tuple[ast.AST, Pick]] = [(statement, WHOLE)]
        for node, keys in work:
            match node:
                case ast.Subscript(ctx=ast.Load(), slice=ast.Name(name) as variable) if name not in bound_later:
                    work += (node.value, (variable, *keys)), (variable, WHOLE)
                case ast.Subscript(ctx=ast.Load()) if (key := _literal(node.slice)) is not None:
                    work.append((node.value, (*key, *keys)))
                case ast.Call(func=ast.Name("len"), args=[argument], keywords=[]):
                    work += (argument, (len,)), (node.func, WHOLE)
                case ast.Name():
                    found[node.id].append(keys)
                case _:
                    if isinstance(node, ast.Attribute):
                        found[node.attr].append(WHOLE)
                    work += ((it, WHOLE) for it in ast.iter_child_nodes(node))
    return found


def without(names: Container[str], pick: Pick) -> Pick:
    """The pick up to its first key that is one of these variables."""
    return tuple(takewhile(lambda it: not (isinstance(it, ast.Name) and it.id in names), pick))


def part(namespace: dict[str, Any], name: str, pick: Pick, ends: Container[int]) -> Any:
    """The keys are followed as far as they are sure to lead, and not into the objects at the `ends`."""
    value = namespace[name]
    for key in pick:
        if id(type(value)) not in _TABLES | _SEQUENCES or id(value) in ends:
            break
        if key is len:
            return value if "len" in namespace else None
        try:
            key = namespace[key.id] if isinstance(key, ast.Name) else key
            if not (key in value if id(type(value)) in _TABLES else isinstance(key, Integral | slice)):
                break
            value = value[key]
        except Exception:  # noqa: BLE001 - the keys of a dictionary compare themselves
            break
    return value


def _bound_by(node: ast.AST) -> list[str]:
    """Parameters, imports, definitions, handlers and patterns have their names as texts."""
    if isinstance(node, ast.Name):
        return [] if isinstance(node.ctx, ast.Load) else [node.id]
    fields = [] if isinstance(node, ast.Constant | ast.Attribute) else [value for _, value in ast.iter_fields(node)]
    return [it for value in fields for it in (value if isinstance(value, list) else [value]) if isinstance(it, str)]


def _literal(node: ast.expr) -> Pick | None:
    try:
        if isinstance(node, ast.Slice):
            return (slice(*(it and ast.literal_eval(it) for it in (node.lower, node.upper, node.step))),)
        return (ast.literal_eval(node),)
    except (ValueError, TypeError):
        return None
