"""Finds the constants that code compares with ``is``, as in ``cell is EMPTY`` or ``action.default is not SUPPRESS``."""

from __future__ import annotations

import dis
import functools
import re
import sys
from collections.abc import Iterable, Iterator, Mapping
from inspect import CO_NEWLOCALS
from types import CodeType, FunctionType, ModuleType
from typing import Any

from nbos_kernel.internal.objects import by_class
from nbos_kernel.objects.classify import is_a
from nbos_kernel.settings import statements
from nbos_kernel.settings.modules import is_made_here

_IS, _GLOBAL = dis.opmap["IS_OP"], dis.opmap["LOAD_GLOBAL"]
# The zeros are the caches of the instruction that loads the right operand.
_COMPARISON = re.compile(rb"[\x%02x\x%02x]\0*\x%02x" % (_GLOBAL, dis.opmap["LOAD_ATTR"], _IS))
# An operand is a variable with its attributes, or a text of the source. The variable is empty if it is local, as ``self`` is.
Operand = tuple[str, ...] | str
# This in place of an attribute says that only a tuple counts, as in ``point is not nearest``.
_IF_TUPLE = "()"
# This operand is a parameter, as in ``token is pad``. A caller may pass any of the notebook's constants.
PARAMETER = "", "__parameter__"


class Attribute(str):
    """Code compares the attributes with this name, as in ``a.kind is b.kind``. That works for words, which Python interns."""


_attribute = functools.cache(Attribute)


def operands(code: CodeType) -> Iterator[Operand]:
    """The operands of inner code count too."""
    yield from _own_operands(code) if _IS in code.co_code[::2] else ()
    for inner in code.co_consts:
        if type(inner) is CodeType:
            yield from operands(inner)


@functools.lru_cache(maxsize=4096)
def _own_operands(code: CodeType) -> list[Operand]:
    """A cell's own ``a is b`` asks about two variables, so there only a name in capitals, an attribute or a tuple counts."""
    steps, found = statements.steps_of(code), list[Operand]()
    for at in [at for at, it in enumerate(steps) if it.opname == "IS_OP" and steps[at - 1].argval not in (None, True, False)]:
        for is_right in True, False:
            names: tuple[str, ...] = ()
            while (step := steps[at := at - 1]).opname == "LOAD_ATTR":
                names = (step.argval, *names)
            if step.opname == "LOAD_CONST":
                found += [step.argval] if type(step.argval) is str and step.argval.isidentifier() else []
            elif step.opname in ("LOAD_NAME", "LOAD_GLOBAL"):
                is_function = code.co_flags & CO_NEWLOCALS and code.co_name[0] != "<"
                found.append((step.argval, *names) if names or is_function or step.argval.isupper() else (step.argval, _IF_TUPLE))
            elif step.opname.startswith("LOAD_"):
                is_given = step.argval in (*code.co_varnames[: code.co_argcount + code.co_kwonlyargcount], *code.co_freevars)
                found += [("", *names)] if names else [PARAMETER] if is_given and is_right else []
            else:
                break
    return found


def value_of(operand: Operand, variables: Mapping[str, Any], owner: type | None = None) -> Any:
    """None unless it is an `Attribute` or a value that a pickle copies. Only modules and classes are asked, so no code runs."""
    if isinstance(operand, str):
        return sys.intern(operand)
    if not operand[0] and not operand[-1].isupper():
        return None if operand[-1].startswith("__") else _attribute(operand[-1])
    it = variables.get(operand[0]) if operand[0] else owner
    if operand[-1] == _IF_TUPLE:
        return it if is_a(it, tuple) and is_copied(it) else None
    for name in operand[1:]:
        homes = it.__mro__ if is_a(it, type) else [it] if type(it) is ModuleType else []  # type: ignore[union-attr]
        it = next((vars(home)[name] for home in homes if name in vars(home)), None)
    return it if is_copied(it) else None


def is_copied(it: Any) -> bool:
    """Python has only one of each small integer and of each letter. Not-a-number keeps its identity in a pickle of nbos."""
    cls = type(it)
    if cls is str or cls is bytes:
        return len(it) > 1 or not it.isascii()
    return not -5 <= it <= 256 if cls is int else (cls is float and it == it) or (is_a(it, tuple) and tuple.__len__(it) > 0)


def of_functions(members: Iterable[Any], owner: type | None = None) -> list[Any]:
    """The constants that the functions among the members of a module or class compare."""
    found = []
    for member in list(members):
        it = member.fget if type(member) is property else member.__func__ if type(member) in (staticmethod, classmethod) else member
        if type(it) is FunctionType:
            values = [value_of(operand, it.__globals__, owner) for operand in operands(it.__code__)]
            found += [value for value in values if type(value) is not Attribute or is_made_here(it)]
    return [it for it in found if it is not None]


@by_class.cached
def of_library(cls: type) -> list[Any]:
    """A library has too many methods to take them all apart, so their bytes are searched first."""
    return of_functions([it for it in list(vars(cls).values()) if type(it) is FunctionType and _may_compare(it, cls)], cls)


def _may_compare(method: FunctionType, cls: type) -> bool:
    code, names = method.__code__.co_code, method.__code__.co_names
    for found in _COMPARISON.finditer(code[::2]):
        operation, argument = code[found.start() * 2 : found.start() * 2 + 2]
        # Newer versions keep a flag in the lowest bit.
        name = names[argument >> (sys.version_info >= ((3, 11) if operation == _GLOBAL else (3, 12)))]
        if is_copied((method.__globals__ if operation == _GLOBAL else vars(cls)).get(name)):
            return True
    return False
