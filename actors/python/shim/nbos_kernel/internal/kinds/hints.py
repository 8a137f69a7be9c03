"""Annotations, aliases and type parameters that Python 3.12 and later evaluate only on demand.

A look must not evaluate them: their names may not exist yet, or may still change. So the function that computes one travels in its place.
"""

from __future__ import annotations

import dis
import gc
import sys
import typing
from collections.abc import Iterable
from types import CellType, CodeType, FunctionType
from typing import TYPE_CHECKING, Any

from nbos_kernel.compat import cloudpickle
from nbos_kernel.objects import rebuild
from nbos_kernel.objects.bytecode import code_names, instructions
from nbos_kernel.objects.kind import Call, Found, Kind
from nbos_kernel.objects.libraries import library_of
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

# Through this cell, code in an annotation sees the names of its class.
_CLASS_SCOPE = "__classdict__"
# The file name of the statements that make a copy. Their functions look into `parts`, which is filled afterwards.
_MADE_HERE = "<nbos types>"
_SYNTAX = {"__bound__": ": {}", "__constraints__": ": (*{},)", "__default__": " = {}"}
_STARS = {"TypeVar": "", "TypeVarTuple": "*", "ParamSpec": "**"}

# By attribute: the function that computes it, or None and the value.
Parts = dict[str, tuple[Any, Any]]


def of_function(func: Any) -> dict[str, Any]:
    """The attributes that give a copy the function's annotations."""
    annotate = getattr(func, "__annotate__", None) if sys.version_info >= (3, 14) else None
    if annotate is None:
        return {"__annotations__": func.__annotations__}
    others = set(map(id, (func.__globals__, func.__builtins__, func.__dict__, func.__kwdefaults__)))
    evaluated = [it for it in gc.get_referents(func) if type(it) is dict and id(it) not in others]
    return {"__annotate__": annotate} | ({"__annotations__": evaluated[0]} if evaluated else {})


def class_scope(func: FunctionType) -> dict[str, Any]:
    """The attributes of its class that the function of an annotation names."""
    if _CLASS_SCOPE not in func.__code__.co_freevars:
        return {}
    names = set(func.__code__.co_freevars)
    code_names(func.__code__, names)
    scope = (func.__closure__ or ())[func.__code__.co_freevars.index(_CLASS_SCOPE)].cell_contents
    return {name: scope[name] for name in sorted(names) if name in scope}


def closure_of(func: FunctionType) -> tuple[CellType, ...] | None:
    """Its cells, with `class_scope` in place of the whole dictionary of its class."""
    if _CLASS_SCOPE not in func.__code__.co_freevars:
        return func.__closure__
    cells = zip(func.__code__.co_freevars, func.__closure__ or ())
    return tuple(CellType(class_scope(func)) if name == _CLASS_SCOPE else cell for name, cell in cells)


def below(func: FunctionType) -> Iterable[Any]:
    """For the walk: its annotations, type parameters and cells."""
    cells = (cell for name, cell in zip(func.__code__.co_freevars, func.__closure__ or ()) if name != _CLASS_SCOPE)
    own = of_function(func)
    # All wrappers of a library's method have its very annotations, which would join all objects that wrap it, as Keras' layers do.
    if "__wrapped__" in func.__dict__ and own.get("__annotations__") == {} and library_of(func):
        del own["__annotations__"]
    return *cells, *class_scope(func).values(), *own.values(), *getattr(func, "__type_params__", ())


def scope_of(reference: Any) -> dict[str, Any]:
    """The slots in which a forward reference of Python 3.14 looks up its names. Its owner has the globals and the names of the class."""
    found = {name: it for name in ("__owner__", "__extra_names__", "__cell__") if (it := getattr(reference, name, None)) is not None}
    if type(found.get("__cell__")) is dict:
        found["__cell__"] = {name: cell for name, cell in found["__cell__"].items() if name != _CLASS_SCOPE}
    return found


class Alias(Kind):
    types = ("typing.TypeAliasType",)

    def children(self, alias: Any) -> Iterable[Any]:
        return () if _is_of_a_library(alias) else (*alias.__type_params__, *_value_of(alias))

    def reduce(self, pickler: StatePickler, alias: Any) -> Any:
        if _is_of_a_library(alias) or rebuild.Context.has_older_nodes:
            return pickler.ordinary(alias)
        arguments = alias.__name__, alias.__module__, alias.__type_params__, *[it for it in _names(alias) if it != alias.__name__]
        return _later(type_alias, arguments, {"__value__": _value_of(alias)})

    def digest(self, alias: Any) -> Found:
        return f"alias {alias.__name__} {alias.__type_params__}", []


def parts_of(variable: Any) -> Parts:
    """The bound, the constraints and the default of a type variable. Python shows which function computes which only by calling it."""
    parts: Parts = {}
    for name, nothing in zip(_SYNTAX, (None, (), getattr(typing, "NoDefault", None))):
        try:
            if (value := getattr(variable, name, nothing)) is not nothing:
                parts[name] = None, value
        except NameError as error:
            inner: Any = error.__traceback__ and error.__traceback__.tb_next
            parts[name] = _source(next(it for it in _functions(variable) if it.__code__ is inner.tb_frame.f_code), name)
    return parts


def reduce_parameter(variable: Any) -> Any:
    """None unless the syntax of Python 3.12 has given the variable a part, which may lead back to it."""
    if sys.version_info < (3, 12) or not _functions(variable) or rebuild.Context.has_older_nodes:
        return None
    parts = {name: it for name, it in parts_of(variable).items() if name == "__default__" or type(variable) is typing.TypeVar}
    return _later(type_parameter, (_STARS[type(variable).__name__] + variable.__name__, list(parts)), parts)


def _is_of_a_library(alias: Any) -> bool:
    return cloudpickle.lookup_module_and_qualname(alias, name=alias.__name__) is not None


def _functions(it: Any) -> list[FunctionType]:
    return [part for part in gc.get_referents(it) if type(part) is FunctionType]


def _names(alias: Any) -> tuple[str, str]:
    """An alias has a qualified name since Python 3.15."""
    return alias.__name__, getattr(alias, "__qualname__", alias.__name__)


def _value_of(alias: Any) -> tuple[Any, Any]:
    own = [it for it in gc.get_referents(alias) if id(it) not in map(id, (*_names(alias), alias.__type_params__))]
    return _source(own[0], "__value__") if len(own) == 1 and type(own[0]) is FunctionType else (None, alias.__value__)


def _source(compute: FunctionType, name: str) -> tuple[Any, Any]:
    return compute.__globals__["parts"][name] if compute.__code__.co_filename == _MADE_HERE else (compute, None)


def _later(make: Any, arguments: tuple[Any, ...], parts: Parts) -> Any:
    shared = Call(dict)
    return make, (shared, *arguments), (shared, parts), None, None, set_parts


def _scope(parts: Parts, module: str) -> dict[str, Any]:
    return {"__name__": module, "parts": parts, "_part_": lambda name: parts[name][1] if parts[name][0] is None else parts[name][0]()}


# Payloads call these functions. Only a statement can make an object that is evaluated later.


@stored("rebuild.type_alias")
def type_alias(parts: Parts, name: str, module: str, parameters: tuple[Any, ...], qualified: str = "") -> Any:
    """The statement's first None stands for its parameters. The alias takes its qualified name from the function for its value."""
    code, scope = compile("type made = _part_('__value__')", _MADE_HERE, "exec"), _scope(parts, module)
    names: dict[str, Any] = {"co_qualname": qualified or name}
    constants = [it.replace(**names) if type(it) is CodeType else name if it == "made" else it for it in code.co_consts]
    steps, at = bytearray(code.co_code), next(it.offset for it in instructions(code) if it.opname == "LOAD_CONST" and it.argval is None)
    steps[at : at + 2] = dis.opmap["LOAD_CONST"], len(constants)
    exec(code.replace(co_code=bytes(steps), co_consts=(*constants, parameters or None)), scope)
    return scope.pop("made")


@stored("rebuild.type_parameter")
def type_parameter(parts: Parts, name: str, attributes: list[str]) -> Any:
    rest, scope = "".join(_SYNTAX[it].format(f"_part_({it!r})") for it in attributes), _scope(parts, "typing")
    exec(compile(f"def made[{name}{rest}](): pass", _MADE_HERE, "exec"), scope)
    return scope.pop("made").__type_params__[0]


@stored("rebuild.set_type_parts")
def set_parts(_made: Any, state: tuple[Parts, Parts]) -> None:
    state[0].update(state[1])
