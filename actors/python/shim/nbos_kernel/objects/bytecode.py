"""The names in compiled code: what it reads, calls and sets."""

from __future__ import annotations

import dis
import re
import sys
from types import CodeType

# Built-in functions that reach variables by a name that is data. As attributes (``model.eval()``) they mean nothing.
BY_DATA = frozenset("globals locals vars eval exec __import__".split())
GIVE_MODULES = frozenset({"modules", "import_module", "getmodule"})
_STORES = (dis.opmap["STORE_ATTR"], dis.opmap["DELETE_ATTR"])
_STORE = re.compile(b"[%s]" % re.escape(bytes(_STORES)))
# The operations on variables, each with the number of flags in its argument.
_ON_VARIABLES = {it: 0 for it in dis.hasname if "NAME" in dis.opname[it] or "GLOBAL" in dis.opname[it]}
_ON_VARIABLES[dis.opmap["LOAD_GLOBAL"]] = int(sys.version_info >= (3, 11))
_ON_VARIABLES[dis.opmap["IMPORT_NAME"]] = 2 * (sys.version_info >= (3, 15))
# Python 3.14 keeps small numbers outside a code's constants, and 3.15 also None, the truth values and the empty text.
_OUTSIDE = ("LOAD_SMALL_INT", "LOAD_COMMON_CONSTANT") if sys.version_info >= (3, 15) else ("LOAD_SMALL_INT",)
# Code begins with these bytes: a ``RESUME``, which has a counter since Python 3.15. Python 3.10 has none.
_EMPTY = compile("", "<nbos>", "exec")
START = _EMPTY.co_code[: next(it.offset for it in dis.get_instructions(_EMPTY) if it.opname != "RESUME")]


def instructions(code: CodeType) -> list[dis.Instruction]:
    """Each step that loads a constant is named ``LOAD_CONST``."""
    return [it._replace(opname="LOAD_CONST") if it.opname in _OUTSIDE else it for it in dis.get_instructions(code)]


def code_names(code: CodeType, into: set[str]) -> None:
    """Every global or attribute name that a code object uses, nested functions included."""
    if BY_DATA.isdisjoint(code.co_names):
        into.update(code.co_names)
    else:
        into |= set(code.co_names) - (BY_DATA - _loaded_as_globals(code))
    if not GIVE_MODULES.isdisjoint(code.co_names) and _may_find_notebook(code):
        into.add("__main__")
    for const in code.co_consts:
        if isinstance(const, CodeType):
            code_names(const, into)


def code_variables(code: CodeType, into: set[str]) -> None:
    """As `code_names`, without most names that are only attributes: ``model.train()`` does not use the variable ``train``."""
    names, steps = code.co_names, code.co_code
    if len(names) > 128:  # an argument takes more than one byte
        into.update(names)
    elif names:
        into.update(names[at >> _ON_VARIABLES[it]] for it, at in zip(steps[::2], steps[1::2]) if it in _ON_VARIABLES)
    for const in code.co_consts:
        if isinstance(const, CodeType):
            code_variables(const, into)


def _may_find_notebook(code: CodeType) -> bool:
    """The variables are the attributes of the module ``__main__``. A model of torch has `modules` too, but no `sys` beside them."""
    names = set(code.co_names)
    if GIVE_MODULES & names == {"modules"} and "sys" not in names and "modules" not in _loaded_as_globals(code):
        return False
    return "__main__" in code.co_consts or not names.isdisjoint(("__module__", "getmodule")) or "__name__" in _loaded_as_globals(code)


def _loaded_as_globals(code: CodeType) -> set[str]:
    return {i.argval for i in dis.get_instructions(code) if i.opname in ("LOAD_NAME", "LOAD_GLOBAL")}


def code_stores(code: CodeType, into: set[str]) -> None:
    """The names of attributes that a code object sets or deletes."""
    names, steps = code.co_names, code.co_code
    if len(names) > 256:  # an argument takes more than one byte
        into.update(i.argval for i in dis.get_instructions(code) if i.opcode in _STORES)
    else:
        into.update(names[steps[2 * it.start() + 1]] for it in _STORE.finditer(steps[::2]))
    for const in code.co_consts:
        if isinstance(const, CodeType):
            code_stores(const, into)
