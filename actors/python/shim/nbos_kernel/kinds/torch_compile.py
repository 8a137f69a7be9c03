"""``torch.compile``: a compiled function or module travels as its source and the options. Its next call compiles it again."""

from __future__ import annotations

import functools
import inspect
from typing import TYPE_CHECKING, Any

import torch

from nbos_kernel.kinds.torch_memory import compile_again
from nbos_kernel.objects import rebuild
from nbos_kernel.objects.kind import Found, Kind

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

# The compiler sets the attributes that begin so.
_OF_COMPILER = ("_torchdynamo_", "_isolate_recompiles_id", "get_compiler_config", "aot_compile", "__wrapped__")


class Context(Kind):
    """Its own hook gives the compiler's inner state, and forgets options such as ``dynamic``."""

    types = ("torch._dynamo.eval_frame.OptimizeContext",)

    def stays(self, context: Any) -> str | None:
        return None if hasattr(context, "_dynamic") else "this version of torch does not show the options of a compiled function"

    def children(self, context: Any) -> Any:
        return _options(context).values()

    def reduce(self, pickler: StatePickler, context: Any) -> Any:
        return functools.partial(torch._dynamo.optimize, **_options(context)), ()

    def digest(self, context: Any) -> Found:
        return f"compiler with {len(context.enter_exit_hooks)} hooks", list(_options(context).items())


class Function(Kind):
    types = ("torch._dynamo.eval_frame.compile_wrapper()", *(["torch._dynamo.eval_frame._fn()"] if torch.__version__ < "2.8" else []))

    def children(self, function: Any) -> Any:
        return *_source(function), *_own(function).values()

    def reduce(self, pickler: StatePickler, function: Any) -> Any:
        names = {name: getattr(function, name) for name in ("__name__", "__qualname__", "__module__", "__doc__")}
        return compile_again, _source(function), {"cells": [], "dict": _own(function), **names}, None, None, rebuild.set_function

    def digest(self, function: Any) -> Found:
        return f"compiled {function.__qualname__}", [("<source>", _source(function)), *sorted(_own(function).items())]


class Module(Kind):
    types = ("torch._dynamo.eval_frame.OptimizedModule",)

    def children(self, module: Any) -> Any:
        return _of_module(module).values()

    def reduce(self, pickler: StatePickler, module: Any) -> Any:
        """Its own hook loses the attributes that ``torch.compile`` sets, and the hooks that were registered with it."""
        make = compile_again if "_torchdynamo_orig_callable" in vars(module) else type(module)
        return make, (module._orig_mod, module.dynamo_ctx), _of_module(module), None, None, rebuild.set_state

    def digest(self, module: Any) -> Found:
        return "compiled module", [(f".{name}", it) for name, it in sorted(_of_module(module).items())]


def _options(context: Any) -> dict[str, Any]:
    """The arguments of ``optimize``. Defaults are left out, because each version of torch knows other options."""
    frames, own = torch._dynamo.eval_frame, vars(context)
    converter, backend = inspect.unwrap(context.callback), context.callback
    while inner := getattr(backend, "_torchdynamo_orig_backend", None):
        backend = inner
    options = {
        "backend": getattr(frames, "innermost_backend", frames.innermost_fn)(backend),
        "nopython": own.get("fullgraph") or getattr(converter, "_one_graph", False) or None,
        "dynamic": context._dynamic,
        "dynamic_shapes": own.get("_dynamic_shapes"),
        "error_on_graph_break": own.get("error_on_graph_break"),
        "recompile_limit": getattr(converter, "_recompile_limit", None),
        "isolate_recompiles": own.get("_isolate_recompiles_id", -1) >= 0 or None,
        **vars(context.callback.hooks),
    }
    return {name: it for name, it in options.items() if it is not None}


def _source(function: Any) -> tuple[Any, Any]:
    """The callable that was compiled, and the context that did it. torch wraps its own callables once more."""
    cells = dict(zip(function.__code__.co_freevars, function.__closure__))
    source = cells["fn"].cell_contents
    is_inlined = getattr(source, "__code__", ...) in torch._dynamo.external_utils.wrap_inline.__code__.co_consts
    if is_inlined and not isinstance(source.__wrapped__, torch.nn.Module):
        source = source.__wrapped__
    return source, cells["self"].cell_contents


def _own(it: Any) -> dict[str, Any]:
    return {name: value for name, value in vars(it).items() if not name.startswith(_OF_COMPILER)}


def _of_module(module: Any) -> dict[str, Any]:
    """The compiler makes `forward` again, unless the notebook has replaced it."""
    return {
        name: it
        for name, it in _own(module).items()
        if name not in ("forward", "_forward") or getattr(it, "__globals__", None) is not vars(torch._dynamo.eval_frame)
    }
