"""The names in compiled code: what it reads, calls and sets."""

from __future__ import annotations

import dis
import re
import sys
from types import CodeType

# Built-in functions that reach variables by a name that is data. As attributes (``model.eval()``) they mean nothing.
BY_DATA = frozenset("globals locals vars eval exec __import__".split())
_STORES = (dis.opmap["STORE_ATTR"], dis.opmap["DELETE_ATTR"])
_STORE = re.compile(b"[%s]" % re.escape(bytes(_STORES)))
# The operations on variables, each with the number of flags in its argument.
_ON_VARIABLES = {it: 0 for it in dis.hasname if "NAME" in dis.opname[it] or "GLOBAL" in dis.opname[it]}
_ON_VARIABLES[dis.opmap["LOAD_GLOBAL"]] = int(sys.version_info >= (3, 11))


def code_names(code: CodeType, into: set[str]) -> None:
    """Every global or attribute name that a code object uses, nested functions included."""
    if BY_DATA.isdisjoint(code.co_names):
        into.update(code.co_names)
    else:
        into |= set(code.co_names) - (BY_DATA - _loaded_as_globals(code))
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
