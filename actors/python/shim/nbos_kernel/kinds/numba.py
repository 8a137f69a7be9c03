"""numba: a compiled function travels without the compiler that hangs from it, and is compiled again where it is loaded.

numba takes a function's globals for constants. So each signature travels with the values that it was compiled with.
"""

from __future__ import annotations

import enum
import functools
import uuid
from collections.abc import Iterable, Iterator
from types import ModuleType
from typing import Any

import numba
import numpy

from nbos_kernel.internal.settings.opened import OPENED
from nbos_kernel.objects import rebuild
from nbos_kernel.objects.digests import ADDRESS
from nbos_kernel.objects.kind import Call, Found, Kind, Sharing
from nbos_kernel.settings.modules import TRACKED, is_made_here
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


class Compiler(Kind):
    """A stencil or a C callback holds one. It leads to all that numba has compiled, which takes seconds to walk."""

    types = ("numba.core.typing.context.BaseContext", "numba.core.base.BaseContext", "numba.core.codegen.CodeLibrary")

    def sharing(self, cls: type) -> Sharing:
        return Sharing.NOTHING

    def stays(self, compiler: Any) -> str:
        return "it belongs to the compiler of this process"

    def children(self, compiler: Any) -> Any:
        return ()


class Compiled(Kind):
    types = ("numba.core.serialize.ReduceMixin",)

    def children(self, compiled: Any) -> Any:
        return *compiled._reduce_states().values(), getattr(compiled, "__wrapped__", None)

    def reduce(self, pickler: Any, compiled: Any) -> Any:
        """A ufunc is compiled as soon as it is loaded, when its globals may be missing or have other values."""
        function: Any = compiled._reduce_states().get("py_func") or getattr(compiled, "__wrapped__", None)
        if is_made_here(function) and not all(map(_is_installed, _present_globals(function).values())):
            return pickler.pin(compiled, "it is compiled with the values of globals")
        made = pickler.whole(compiled)
        if "__wrapped__" not in vars(compiled) or made[0] is rebuild.pinned:
            return made
        return functools.update_wrapper, (Call(made[0], *made[1]), compiled.__wrapped__), *made[2:]

    def digest(self, compiled: Any) -> Found:
        """Each process compiles a library's function by itself, when it is called there."""
        function = getattr(compiled, "py_func", None)
        names = ("__wrapped__", "signatures", "types") if function is None or is_made_here(function) else ("__wrapped__",)
        return type(compiled).__name__, [(f".{name}", getattr(compiled, name, None)) for name in names]


class Function(Kind):
    types = ("numba.core.registry.CPUDispatcher",)

    def children(self, function: Any) -> Any:
        return *_attributes(function).values(), *_versions(function)

    def reduce(self, pickler: Any, function: Any) -> Any:
        versions = _versions(function)
        needs_registry = any(_needs_registry(it) for *_, constants in versions for it in constants.values())
        if needs_registry or not OPENED.is_understood or function._compiler.pipeline_class is not numba.core.compiler.Compiler:
            return pickler.pin(function, "only this process can compile it")
        made = function._uuid, function.py_func, function.locals, function.targetoptions, True, ()
        return function._rebuild, made, (_attributes(function), versions, function._can_compile), None, None, compile_again


def _attributes(function: Any) -> dict[str, Any]:
    return {name: it for name, it in vars(function).items() if name[0] != "_" and name not in _OF_COMPILER}


def _needs_registry(it: Any) -> bool:
    """numba knows named tuples, enumerations and exceptions by itself. Other code of the notebook must have been registered."""
    return callable(it) and is_made_here(it) and not (isinstance(it, type) and issubclass(it, (tuple, enum.Enum, BaseException)))


def _present_globals(function: Any) -> dict[str, Any]:
    """The globals that a function reads now. They include the globals of the functions that numba inlines into it."""
    found: dict[str, Any] = {}
    codes = [function.__code__]
    for code in codes:
        for name in {chain.names[0] for part in parts(code) for chain in chains(part) if chain.module is None} - found.keys():
            if name in function.__globals__:
                it = found[name] = function.__globals__[name]
                is_inlined = type(it) is numba.core.registry.CPUDispatcher and it.targetoptions.get("inline", "never") != "never"
                if is_inlined and it.py_func.__globals__ is function.__globals__:
                    codes.append(it.func_code)
    return found


def _is_installed(it: Any) -> bool:
    """Whether the value is a module of a library. A function does not count, because its name may have meant another one before."""
    return type(it) is ModuleType and TRACKED.of_globals(vars(it)) is None


def _versions(function: Any) -> list[tuple[str, Any, dict[str, Any]]]:
    """A name for each compilation, its signature, and its globals. They are noted on its library of machine code, and end with that."""
    for it in function.overloads.values():
        if not hasattr(it.library, "nbos_version"):
            found = _present_globals(function.py_func)
            names = {*found, *names_in(function.func_code)}
            read = _globals_in(getattr(it.type_annotation, "blocks", {}).values())
            found |= {step.name: step.value for step in read if step.name in names}
            found |= {name: value.copy("K") for name, value in found.items() if type(value) is numpy.ndarray and value.nbytes <= _COPIED}
            # The type of a generator is valid only for the compilation that has made it.
            result = None if isinstance(it.signature.return_type, numba.types.Generator) else it.signature.return_type
            it.library.nbos_version = uuid.uuid4().hex, (result, it.signature.args), found
    return [it.library.nbos_version for it in function.overloads.values()]


def _globals_in(blocks: Iterable[Any]) -> Iterator[Any]:
    """The reads of globals in numba's own code of a function. A parallel loop has blocks of its own."""
    for step in (step for block in blocks for step in block.body):
        if type(step) is numba.core.ir.Assign and type(step.value) is numba.core.ir.Global:
            yield step.value
        elif type(step) is numba.parfors.parfor.Parfor:
            yield from _globals_in([step.init_block, *step.loop_body.values()])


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
            function.compile(arguments if result is None else numba.core.typing.signature(result, *arguments))
        finally:
            for name in constants.keys() - before.keys():
                del names[name]
            names.update(before)
        function.overloads[arguments].library.nbos_version = version
    vars(function).update(attributes)
    function._can_compile = can_compile
