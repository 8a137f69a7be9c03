"""The items of a variable that code uses. ``frames["a"].head()`` leads to one frame, and ``len(frames)`` to none."""

from __future__ import annotations

import ast
from collections import OrderedDict, defaultdict
from collections.abc import Container
from typing import Any

# A *pick* has the keys that lead from a variable to the part that the code gets. Without keys it stands for the whole variable.
Pick = tuple[Any, ...]
WHOLE: Pick = ()
# A subscript of these classes runs no other code.
_TABLES, _SEQUENCES = (dict, OrderedDict, defaultdict), (list, tuple)


def among(statements: list[ast.stmt]) -> dict[str, list[Pick]]:
    """By name, one pick for each use. An attribute counts as a use of the whole variable of that name."""
    found = defaultdict[str, list[Pick]](list)
    work: list[tuple[ast.AST, Pick]] = [(it, WHOLE) for it in statements]
    for node, keys in work:
        match node:
            case ast.Subscript(ctx=ast.Load()) if (key := _key(node.slice)) is not None:
                work.append((node.value, (*key, *keys)))
            case ast.Call(func=ast.Name("len"), args=[argument], keywords=[]):
                work.append((argument, (len,)))
            case ast.Name():
                found[node.id].append(keys)
            case _:
                if isinstance(node, ast.Attribute):
                    found[node.attr].append(WHOLE)
                work += ((it, WHOLE) for it in ast.iter_child_nodes(node))
    return found


def part(namespace: dict[str, Any], name: str, pick: Pick, ends: Container[int]) -> Any:
    """The keys are followed as far as they are sure to lead, and not into the objects at the `ends`."""
    value = namespace[name]
    for key in pick:
        if type(value) not in _TABLES + _SEQUENCES or id(value) in ends:
            break
        if key is len:
            return value if "len" in namespace else None
        try:
            if type(value) in _TABLES and key not in value:
                break
            value = value[key]
        except Exception:  # noqa: BLE001 - the keys of a dictionary compare themselves
            break
    return value


def _key(node: ast.expr) -> Pick | None:
    try:
        if isinstance(node, ast.Slice):
            return (slice(*(it and ast.literal_eval(it) for it in (node.lower, node.upper, node.step))),)
        return (ast.literal_eval(node),)
    except (ValueError, TypeError):
        return None
