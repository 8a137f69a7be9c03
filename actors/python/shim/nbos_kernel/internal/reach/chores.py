"""Takes the chores out of a cell before ``reach`` reads it: help, packages, plain commands, ``del``, and looks at the shapes of tensors.

A look at a model is no proof, because its classes may do anything. So those are chores only where the gate would hold them back.
"""

from __future__ import annotations

import ast
import builtins
import inspect
import os
import re
import sys
import types
from pathlib import PurePath
from typing import Any

from nbos_kernel.internal.analyse.magics import HELP, PACKAGES, SCRIPTS, magic_of
from nbos_kernel.internal.gpu.gate import LOOKS, PLACES
from nbos_kernel.internal.objects import parsing
from nbos_kernel.internal.reach import commands
from nbos_kernel.objects.classify import is_a

_UNKNOWN = object()
_PROGRAMS = PACKAGES.union("ls cat cp mv rm mkdir rmdir".split())
_SHAPES = LOOKS - {"grad"} | PLACES
_PARTS = frozenset("parameters named_parameters buffers named_buffers".split())
_OF_GPUS = re.compile("CUDA|NBOS|NVIDIA")


def are_commands(statements: list[ast.stmt]) -> bool:
    """Whether the statements only run other programs."""
    return bool(statements) and all(isinstance(it, ast.Expr | ast.Assign) and _command(it.value) is not None for it in statements)


class Chores(ast.NodeTransformer):
    def __init__(self, namespace: dict[str, Any], tree: ast.AST, *, is_gated: bool) -> None:
        self._namespace, self._is_gated = namespace, is_gated
        # The present values of these names say nothing about the cell.
        self._assigned = {it.id for it in ast.walk(tree) if isinstance(it, ast.Name) and isinstance(it.ctx, ast.Store)}
        self._imported = {it.name for node in ast.walk(tree) if isinstance(node, ast.Import) for it in node.names if it.asname is None}

    def visit_FunctionDef(self, node: ast.AST) -> ast.AST:
        return node

    visit_AsyncFunctionDef = visit_Lambda = visit_ClassDef = visit_FunctionDef

    def visit_Delete(self, node: ast.Delete) -> ast.AST:
        names = all(isinstance(it, ast.Name | ast.Tuple | ast.Del) for target in node.targets for it in ast.walk(target))
        return ast.copy_location(ast.Pass(), node) if names else self.generic_visit(node)

    def visit_Expr(self, node: ast.Expr) -> ast.AST:
        return ast.copy_location(ast.Pass(), node) if self._is_torch(node.value, "Module") else self.generic_visit(node)

    def visit_Attribute(self, node: ast.Attribute) -> ast.AST:
        is_look = isinstance(node.ctx, ast.Load) and node.attr in _SHAPES and self._is_torch(node.value, "Tensor")
        return _nothing(node) if is_look else self.generic_visit(node)

    def visit_Subscript(self, node: ast.Subscript) -> ast.AST:
        is_read = isinstance(node.ctx, ast.Load) and self._value(node.value) is os.environ and _is_other_variable(node.slice)
        return _nothing(node) if is_read else self.generic_visit(node)

    def visit_For(self, node: ast.For | ast.GeneratorExp | ast.ListComp | ast.DictComp) -> ast.AST:
        """A loop over a model's parameters that asks each only for its shape."""
        loop = node if isinstance(node, ast.For) else node.generators[0]
        match loop.iter, loop.target:
            case ast.Call(ast.Attribute(model, method), [], []), (ast.Name(name) | ast.Tuple([_, ast.Name(name)])) if method in _PARTS:
                looks = {id(it.value) for it in ast.walk(node) if isinstance(it, ast.Attribute) and it.attr in _SHAPES}
                uses = [it for it in ast.walk(node) if isinstance(it, ast.Name) and it.id == name]
                if self._is_torch(model, "Module") and all(id(it) in looks or isinstance(it.ctx, ast.Store) for it in uses):
                    loop.iter = _nothing(loop.iter)
                    for use in uses:
                        use.id = "<parameter>"
        return self.generic_visit(node)

    visit_GeneratorExp = visit_ListComp = visit_DictComp = visit_For

    def visit_Call(self, node: ast.Call) -> ast.AST:
        return _nothing(node) if self._is_chore(node) else self.generic_visit(node)

    def _is_chore(self, node: ast.Call) -> bool:
        if (command := _command(node)) is not None:
            return commands.is_plain(self._expanded(command))
        match magic_of(node):
            case name, [topic] if name in HELP:
                return all(map(str.isidentifier, topic.split("."))) and self._has_plain_help(parsing.parsed(topic, mode="eval").body)
            case ("load_ext" | "reload_ext", ["autoreload"]) | ("autoreload", [_]):
                return True
            case "whos", [_]:
                return self._is_gated
        function = self._value(node.func)
        if node.keywords or not node.args or not all(isinstance(it, ast.Constant) for it in node.args[1:]):
            return False
        first = node.args[0]
        if function is os.getenv or (isinstance(node.func, ast.Attribute) and node.func.attr == "get"):
            return (function is os.getenv or self._value(getattr(node.func, "value", node)) is os.environ) and _is_other_variable(first)
        if function is getattr(builtins, "help", None):
            return self._has_plain_help(first)
        return (function is print and self._is_torch(first, "Module")) or (function is len and self._is_torch(first, "Tensor"))

    def _has_plain_help(self, node: ast.expr) -> bool:
        """Help shows the text of an instance, and so the values of a tensor."""
        value = self._value(node)
        is_code = is_a(value, type, types.ModuleType, types.FunctionType, types.BuiltinFunctionType, types.MethodDescriptorType)
        return is_code or (self._is_gated and not self._is_torch(node, "Tensor"))

    def _expanded(self, command: str) -> str:
        """The command with the values that IPython would put in. An unknown one becomes a command substitution, which is not plain."""

        def text(found: re.Match[str]) -> str:
            try:
                node = parsing.parsed((found[1] or found[2]).strip(), mode="eval").body
            except SyntaxError:
                return found[0]
            if isinstance(node, ast.Name) and node.id not in self._namespace and node.id not in self._assigned:
                return found[0]  # a variable of the shell
            value = self._value(node)
            return str(value) if type(value) in (str, int, float) or is_a(value, PurePath) else "$(?)"

        return re.sub(r"\{([^{}]+)\}|\$([A-Za-z_]\w*)", text, command)

    def _is_torch(self, node: ast.expr, cls: str) -> bool:
        home = sys.modules.get("torch.nn" if cls == "Module" else "torch")
        return self._is_gated and issubclass(type(self._value(node)), getattr(home, cls, ()))

    def _value(self, node: ast.expr) -> Any:
        """The object that a path of names, attributes and items leads to now. No code of the session runs for it."""
        match node:
            case ast.Name(name) if name in self._imported:
                return sys.modules.get(name, _UNKNOWN)
            case ast.Name(name) if name not in self._assigned:
                return self._namespace.get(name, vars(builtins).get(name, _UNKNOWN))
            case ast.Attribute(owner, "grad" | "data" | "T") if self._is_torch(owner, "Tensor"):
                return self._value(owner)  # only the class counts
            case ast.Attribute(owner, name) if (value := self._value(owner)) is not _UNKNOWN:
                return _members(value).get(name, inspect.getattr_static(value, name, _UNKNOWN))
            case ast.Subscript(owner, ast.Constant() | ast.UnaryOp(ast.USub(), ast.Constant(int())) as index):
                value, key = self._value(owner), ast.literal_eval(index)
                if is_a(value, dict):
                    return dict.get(value, key, _UNKNOWN)
                items = value if type(value) in (list, tuple) else list(_members(value).values())
                return items[key] if type(key) is int and -len(items) <= key < len(items) else _members(value).get(key, _UNKNOWN)
        return _UNKNOWN


def _members(value: Any) -> dict[str, Any]:
    """The parts of a module of torch."""
    if not issubclass(type(value), getattr(sys.modules.get("torch.nn"), "Module", ())):
        return {}
    return {name: it for table in ("_modules", "_parameters", "_buffers") for name, it in vars(value).get(table, {}).items()}


def _command(node: ast.expr) -> str | None:
    match magic_of(node):
        case name, [*_, script] if name in SCRIPTS:
            return script
        case name, [arguments] if name in _PROGRAMS:
            return f"{name} {arguments}"
    return None


def _is_other_variable(name: ast.expr) -> bool:
    return isinstance(name, ast.Constant) and isinstance(name.value, str) and not _OF_GPUS.search(name.value)


def _nothing(node: ast.AST) -> ast.expr:
    """A name that no variable has."""
    return ast.copy_location(ast.Name("<chore>", ast.Load()), node)
