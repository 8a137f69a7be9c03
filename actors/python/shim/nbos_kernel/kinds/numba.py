"""numba: a compiled function travels without the compiler that hangs from it, and is compiled again where it is loaded.

numba takes a function's globals for constants. So each signature travels with the values that it was compiled with.
"""

from __future__ import annotations

import uuid
from typing import Any

import numba
import numpy

from nbos_kernel.internal.settings.opened import OPENED
from nbos_kernel.objects.digests import ADDRESS
from nbos_kernel.objects.kind import Found, Kind, Sharing
from nbos_kernel.settings.modules import is_made_here
from nbos_kernel.settings.statements import chains, names_in, parts
from nbos_kernel.stored import stored

_OF_COMPILER = ("typingctx", "targetctx", "overloads", "func_code")
# numba copies a global array of so many bytes at most, and reads a larger one in place.
_COPIED = 10**6


class Type(Kind):
    types = ("numba.core.types.abstract.Type",)

    def sharing(self, cls: type) -> Sharing:
        return Sharing.NOTHING

    def digest(self, it: Any) -> Found:
        """Each process numbers its types itself."""
        return ADDRESS.sub("", str(it)), []


class Compiled(Kind):
    types = ("numba.core.serialize.ReduceMixin",)

    def children(self, compiled: Any) -> Any:
        return compiled._reduce_states().values()

    def reduce(self, pickler: Any, compiled: Any) -> Any:
        """A ufunc is compiled as soon as it is loaded, when its globals may be missing or have other values."""
        function: Any = compiled._reduce_states().get("py_func") or getattr(compiled, "__wrapped__", None)
        if is_made_here(function) and not function.__globals__.keys().isdisjoint(names_in(function.__code__)):
            return pickler.pin(compiled, "it is compiled with the values of globals")
        return pickler.whole(compiled)

    def digest(self, compiled: Any) -> Found:
        return type(compiled).__name__, [(f".{name}", getattr(compiled, name, None)) for name in ("__wrapped__", "signatures", "types")]


class Function(Kind):
    types = ("numba.core.registry.CPUDispatcher",)

    def children(self, function: Any) -> Any:
        return *_attributes(function).values(), *_versions(function)

    def reduce(self, pickler: Any, function: Any) -> Any:
        versions = _versions(function)
        needs_registry = any(callable(it) and is_made_here(it) for *_, constants in versions for it in constants.values())
        if needs_registry or not OPENED.is_understood or function._compiler.pipeline_class is not numba.core.compiler.Compiler:
            return pickler.pin(function, "only this process can compile it")
        made = function._uuid, function.py_func, function.locals, function.targetoptions, True, ()
        return function._rebuild, made, (_attributes(function), versions, function._can_compile), None, None, compile_again


def _attributes(function: Any) -> dict[str, Any]:
    return {name: it for name, it in vars(function).items() if name[0] != "_" and name not in _OF_COMPILER}


def _versions(function: Any) -> list[tuple[str, Any, dict[str, Any]]]:
    """A name for each compilation, its signature, and its globals. They are noted on its library of machine code, and end with that."""
    names = names_in(function.func_code)
    for it in function.overloads.values():
        if not hasattr(it.library, "nbos_version"):
            used = [chain.names[0] for code in parts(function.func_code) for chain in chains(code) if chain.module is None]
            found = {name: value for name, value in function.py_func.__globals__.items() if name in used}
            steps = [getattr(step, "value", step) for block in getattr(it.type_annotation, "blocks", {}).values() for step in block.body]
            found |= {step.name: step.value for step in steps if type(step) is numba.core.ir.Global and step.name in names}
            found |= {name: value.copy("K") for name, value in found.items() if type(value) is numpy.ndarray and value.nbytes <= _COPIED}
            it.library.nbos_version = uuid.uuid4().hex, (it.signature.return_type, it.signature.args), found
    return [it.library.nbos_version for it in function.overloads.values()]


@stored("numba.compile_again")
def compile_again(function: Any, state: tuple[dict[str, Any], list[Any], bool]) -> None:
    """numba gives the same function for each load, so only new signatures are compiled."""
    attributes, versions, can_compile = state
    if {it[0] for it in _versions(function)} - {it[0] for it in versions}:
        function._make_finalizer()()
        function._reset_overloads()
    function._can_compile, names = True, function.py_func.__globals__
    for version in versions:
        _, (result, arguments), constants = version
        before = {name: names[name] for name in constants if name in names}
        names.update(constants)
        try:
            function.compile(numba.core.typing.signature(result, *arguments))
        finally:
            for name in constants.keys() - before.keys():
                del names[name]
            names.update(before)
        function.overloads[arguments].library.nbos_version = version
    vars(function).update(attributes)
    function._can_compile = can_compile
