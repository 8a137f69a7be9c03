"""Triton: a kernel travels without its compilations, which belong to one process and its GPUs. Its next call compiles it again."""

from __future__ import annotations

import collections
from typing import TYPE_CHECKING, Any

from nbos_kernel.objects.digests import attributes
from nbos_kernel.objects.kind import Found, Kind
from nbos_kernel.objects.rebuild import Context, bare
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

_OF_COMPILER = frozenset({"device_caches", "hash", "used_global_vals", "CompiledKernel", "ASTSource", "compile"})


class Function(Kind):
    types = ("triton.runtime.jit.JITFunction",)

    def children(self, function: Any) -> Any:
        return _own(function).values()

    def reduce(self, pickler: StatePickler, function: Any) -> Any:
        if Context.has_older_nodes or "device_caches" not in vars(function):  # an older Triton has other caches
            return pickler.singleton(function) or pickler.whole(function)
        return pickler.singleton(function) or (bare, (type(function),), _own(function), None, None, set_function)

    def digest(self, function: Any) -> Found:
        return "kernel of Triton", attributes(function, _OF_COMPILER)


def _own(function: Any) -> dict[str, Any]:
    return {name: it for name, it in vars(function).items() if name not in _OF_COMPILER}


@stored("triton.set_function")
def set_function(function: Any, state: dict[str, Any]) -> None:
    vars(function).update(state, device_caches=collections.defaultdict(function.create_binder), hash=None, used_global_vals={})
