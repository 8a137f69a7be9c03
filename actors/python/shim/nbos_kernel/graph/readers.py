"""Tells from the syntax of a cell whether it can write. The tables name the functions and methods that are known to read only."""

from __future__ import annotations

import ast
import builtins
import functools
from types import BuiltinFunctionType, FunctionType, MethodType, ModuleType
from typing import Any

from nbos_kernel.objects.classify import is_a

_ANY = 1 << 30


def _table(*rows: tuple[int, str]) -> dict[str, int]:
    return {name: most for most, names in rows for name in names.split()}


_BUILTINS = frozenset(
    "abs all any ascii bin bool chr dict display divmod enumerate float format frozenset hash hex id int isinstance len list max min oct "
    "ord pow print range repr reversed round set slice sorted str sum tuple type zip".split()
)
# Methods of builtin containers, texts, arrays, frames and tensors, and of what these return. Each has the number of arguments that it may
# be given by position: numpy takes a further one for the array to write into.
METHODS = _table(
    (
        _ANY,
        """abs astype between capitalize clone contains copy corr count cov cpu decode describe detach diff dim double drop drop_duplicates
        dropna duplicated element_size encode endswith equals fillna find flatten float format get groupby head idxmax idxmin index info
        is_contiguous isdigit isin isna isnull item items join keys len long lower lstrip memory_usage nlargest notna notnull nsmallest
        numel nunique permute ravel replace reset_index reshape rstrip sample select_dtypes set_index size sort_index sort_values split
        splitlines squeeze startswith strip tail title to_dict to_frame to_list to_string tolist topk transpose unique unsqueeze upper
        value_counts values""",
    ),
    (1, "all any argmax argmin argsort cumsum max mean median min nonzero norm prod quantile round softmax std sum var"),
)
# The same for functions, by module.
_FUNCTIONS = {
    "numpy": _table(
        (1, "abs array asarray bincount count_nonzero isfinite isinf isnan ndim shape size sort sqrt unique"),
        (2, "all allclose any argmax argmin argsort array_equal histogram max mean median min nanmax nanmean nanmin percentile quantile"),
        (2, "std sum var"),
    ),
    "pandas": _table((_ANY, "DataFrame Series concat crosstab isna notna unique")),
    "math": _table((_ANY, "ceil exp floor isnan log sqrt")),
    "json": _table((1, "dumps")),
    "pprint": _table((1, "pformat pprint")),
    "random": _table((2, "choice sample randint randrange")),
    "time": _table((0, "monotonic perf_counter time")),
}
# With one of these a reading function writes.
_WRITING_KEYWORDS = frozenset({"out", "inplace", "overwrite_input", "copy", "buf", "file", "output_tensor"})
# Methods of models and tokenizers that are expected to leave the weights as they are.
_INFERRING = frozenset(
    """batch_decode buffers children eval forward generate modules named_buffers named_children named_modules named_parameters
    num_parameters numpy parameters predict to""".split()
)
# The version counters of tensors show what the functions of these modules write.
_OF_TORCH = frozenset({"torch", "torch.amp", "torch.linalg", "torch.nn.functional"})
# Nodes that do nothing but what the objects that they are given do.
_HARMLESS = (
    *(ast.Expr, ast.Assign, ast.Pass, ast.If, ast.For, ast.Break, ast.Continue, ast.Assert, ast.Constant, ast.JoinedStr),
    *(ast.FormattedValue, ast.Tuple, ast.List, ast.Set, ast.Dict, ast.Starred, ast.Slice, ast.BinOp, ast.UnaryOp, ast.BoolOp, ast.Compare),
    *(ast.IfExp, ast.ListComp, ast.SetComp, ast.DictComp, ast.GeneratorExp, ast.comprehension, ast.Lambda, ast.arguments, ast.arg),
    *(ast.operator, ast.unaryop, ast.boolop, ast.cmpop, ast.expr_context, ast.keyword, ast.Name, ast.withitem),
)


class Writes(Exception):
    """The cell plainly writes, or does something that is not known."""


class Syntax:
    """A cell that sets variables and nothing else, as far as its own code tells. Raises `Writes` for any other."""

    def __init__(self, statements: list[ast.stmt], namespace: dict[str, Any]) -> None:
        self._namespace = namespace
        nodes = [node for statement in statements for node in ast.walk(statement)]
        # The names that it sets, the variables that it reads, and the attributes that it gets without calling them.
        self.stored = {it.id for it in nodes if isinstance(it, ast.Name) and not isinstance(it.ctx, ast.Load)}
        self.stored |= {it.arg for it in nodes if isinstance(it, ast.arg)}
        self.variables: set[str] = set()
        self.attributes: set[str] = set()
        self.methods: set[str] = set()
        # Whether it calls a model, or a function of the notebook: more than the tables know.
        self.infers = False
        self._called: set[int] = set()
        for node in nodes:  # a call comes before its function
            if id(node) not in self._called:
                self._visit(node)

    def _visit(self, node: ast.AST) -> None:
        if isinstance(getattr(node, "ctx", None), ast.Del) or (isinstance(node, ast.keyword) and node.arg in _WRITING_KEYWORDS):
            raise Writes
        if isinstance(node, ast.Call):
            self._call(node)
        elif isinstance(node, ast.Attribute | ast.Subscript):
            if not isinstance(node.ctx, ast.Load):
                raise Writes
            if isinstance(node, ast.Attribute):
                self.attributes.add(node.attr)
        elif isinstance(node, ast.Name):
            if node.id in self._namespace:
                if isinstance(node.ctx, ast.Load):
                    self.variables.add(node.id)
            elif hasattr(builtins, node.id) and not self._is_builtin(node.id):
                raise Writes
        elif isinstance(node, ast.With) or (isinstance(node, ast.keyword) and node.arg is None):
            self.infers = True
        elif not isinstance(node, _HARMLESS):
            raise Writes

    def _call(self, call: ast.Call) -> None:
        function = call.func
        given = _ANY if any(isinstance(it, ast.Starred) for it in call.args) else len(call.args)
        if isinstance(function, ast.Name):
            if not self._is_builtin(function.id):
                self._infer(function.id not in self.stored and self._may_infer(self._namespace.get(function.id)))
        elif isinstance(function, ast.Attribute):
            self._called.add(id(function))
            name, module = function.attr, self._module(function.value)
            if module is None:
                self.methods.add(name)
                if given > METHODS.get(name, -1):
                    self._infer(name in _INFERRING)
            elif given <= _FUNCTIONS.get(module, {}).get(name, -1):
                self._called.add(id(function.value))
            else:
                self._infer(module in _OF_TORCH and not name.endswith("_"))
        else:
            raise Writes

    def _infer(self, may: bool) -> None:
        if not may:
            raise Writes
        self.infers = True

    def _may_infer(self, value: Any) -> bool:
        """A function or a class of a library may do anything to the model that it is given."""
        if type(value) is FunctionType:
            return value.__globals__ is self._namespace
        return callable(value) and not is_a(value, type, BuiltinFunctionType, MethodType, functools.partial)

    def _is_builtin(self, name: str) -> bool:
        return name in _BUILTINS and name not in self._namespace and name not in self.stored

    def _module(self, node: ast.expr) -> str | None:
        """The name of the module that an expression stands for."""
        if isinstance(node, ast.Attribute):
            outer = self._module(node.value)
            return outer and f"{outer}.{node.attr}"
        value = self._namespace.get(node.id) if isinstance(node, ast.Name) and node.id not in self.stored else None
        return value.__name__ if type(value) is ModuleType else None
