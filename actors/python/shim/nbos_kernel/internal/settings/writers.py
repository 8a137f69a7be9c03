"""Reads from a module's byte code how its functions write a place that was seen to change.

A cache and an option look alike from outside. But the code of a cache looks into it, fills it if need be, and goes on with the value.
"""

from __future__ import annotations

import dis
import functools
import inspect
import itertools
import sys
from dataclasses import dataclass, field
from types import CodeType
from typing import Any

from nbos_kernel.objects.classify import is_a
from nbos_kernel.objects.libraries import is_compiled_function, library_of
from nbos_kernel.settings import holders, statements
from nbos_kernel.settings.statements import Steps

STORES = frozenset({"STORE_GLOBAL", "STORE_ATTR", "STORE_DEREF"})
# These methods add to Python's own containers.
ADDS = frozenset("add append appendleft extend insert setdefault update".split())
# The key between a table and its use has so many instructions at most.
_NEAR = 6
# The search for writers reads so many further modules at most.
_MOST_IMPORTERS = 24


@dataclass
class Writers:
    """The names of the functions that use a place."""

    users: set[str] = field(default_factory=set)
    # Fillers write it on demand, or count in it.
    fillers: set[str] = field(default_factory=set)
    # Setters write it in any other way, and takers write an argument.
    setters: set[str] = field(default_factory=set)
    takers: set[str] = field(default_factory=set)
    # Starters are fillers without a result, which are called for their effect.
    starters: set[str] = field(default_factory=set)
    tells_compiled_code: bool = False
    # A user reads the last item, as that of a stack of contexts.
    reads_top: bool = False
    # A user raises an error while the place is false.
    is_required: bool = False
    # One user both counts up and takes the number for something.
    numbers: bool = False
    # The fates of its value in all users, as `_end_of_expression` names them.
    ends: set[str | None] = field(default_factory=set)


@functools.lru_cache(maxsize=4096)
def of(modules: tuple[str, ...], name: str, *, is_table: bool) -> Writers:
    """The writers of a global or an attribute, or of the content of the table that has this name."""
    return _among(users(modules, name), modules, name, is_table=is_table)


@functools.lru_cache(maxsize=4096)
def in_function(code: CodeType, name: str, *, is_table: bool) -> Writers:
    """As `of`, for a parameter or a variable of the closure."""
    return _among([code], (), name, is_table=is_table)


@functools.lru_cache(maxsize=4096)
def elsewhere(homes: tuple[str, ...], root: Any, name: str, count: int, *, is_table: bool) -> tuple[str, ...]:
    """The further modules that write to a place, for a library that keeps its state apart from its functions.

    The place lies in the first of `homes`, or below its global `root`. The `count` of modules tells that an import has outdated the answer.
    """
    found = dict.fromkeys(it for key in (root, None) for it in _importers(homes[0], key, count) if it not in homes and users((it,), name))
    return tuple(it for it in found if (code := of((it,), name, is_table=is_table)).setters or code.fillers)


@functools.lru_cache(maxsize=1024)
def _importers(home: str, key: Any, _count: int) -> tuple[str, ...]:
    """The modules of a package that have this global of `home`, or for None that module itself. In a small package all of them count."""
    package, module = home.partition(".")[0], sys.modules.get(home)
    wanted = id(module if key is None else holders.get(module, holders.ATTRIBUTE, key))
    own = [(name, it) for name, it in list(sys.modules.items()) if type(name) is str and name.partition(".")[0] == package]
    found = tuple(name for name, it in own if len(own) <= _MOST_IMPORTERS or wanted in map(id, list(holders.attributes(it).values())))
    return found if len(found) <= _MOST_IMPORTERS else ()


def _among(codes: list[CodeType], modules: tuple[str, ...], name: str, *, is_table: bool) -> Writers:
    found, guarded = Writers(), set[str]()
    for code in codes:
        found.users.add(code.co_name)
        steps = statements.steps_of(code)
        uses = [at for at, it in enumerate(steps) if type(it.argval) is str and it.argval == name and not (modules and "FAST" in it.opname)]
        loads = [at for at in uses if steps[at].opname.startswith("LOAD_")]
        tests = [at for at in loads if _is_tested(steps, at)]
        ends = {_end_of_expression(steps, at) for at in loads}
        found.numbers |= "use" in ends and ("+=" in ends or any(_is_one(a) and sign_of(b) == "+" for a, b in zip(steps, steps[1:])))
        found.ends |= ends
        if not is_table and code.co_name == "__init__":
            continue
        found.reads_top |= any(steps[at + 1].argrepr == "-1" for at in loads)
        found.is_required |= any(_raises_unless(steps, at) for at in tests)
        has_result = not statements.returns_nothing(code)
        guarded.update(it.argval for at in tests for it in steps[at + 1 : at + _NEAR] if it.opcode in dis.hasname)
        for at in uses:
            if is_table and _use_of_table(steps, at) == "write":
                is_read = steps[at + 1].argval == "setdefault" or any(_use_of_table(steps, it) == "read" for it in loads)
                fills = is_read and has_result
            elif not is_table and steps[at].opname in STORES:
                is_returned = any(it > at and steps[it + 1].opname == "RETURN_VALUE" for it in loads)
                is_guarded = any(it < at for it in tests) and any("CALL" in it.opname for it in steps)
                fills = is_returned or is_guarded or any(_is_counted(steps, it) for it in loads)
            else:
                continue
            takes = _takes_argument(code, steps, at)
            if takes or not fills:
                found.setters.add(code.co_name)
                found.tells_compiled_code |= is_table and _tells_compiled_code(modules, code)
                found.takers.update([code.co_name] if takes else ())
            else:
                found.fillers.add(code.co_name)
                found.starters.update(() if has_result else [code.co_name])
    # A function fills the place, too, if another one calls it after a test of the place.
    found.fillers |= (found.setters - found.takers) & guarded
    found.setters -= found.fillers - found.takers
    return found


def users(modules: tuple[str, ...], name: str) -> list[CodeType]:
    return [code for module in modules for code in codes_of(module) if name in code.co_names or name in code.co_freevars]


@functools.lru_cache(maxsize=256)
def codes_of(module: str) -> list[CodeType]:
    names = getattr(sys.modules.get(module), "__dict__", {})
    values = list(names.values())
    # A module may delete the name of a class once it has made its instance.
    values += {id(type(it)): type(it) for it in values if names.get(type(it).__name__) is not type(it)}.values()
    values += [it for cls in values if is_a(cls, type) and vars(cls).get("__module__") == module for it in list(vars(cls).values())]
    found = [it.__code__ for value in values for it in holders.functions_of(value) if it.__globals__ is names]
    for code in found:
        found += [it for it in code.co_consts if type(it) is CodeType]
    return found


def _tells_compiled_code(modules: tuple[str, ...], code: CodeType) -> bool:
    """Whether the function passes its variables to a compiled function of a library, and does not use the result."""
    for chain in [it for it in statements.chains(code) if it.use is statements.Use.PASSED]:
        for it in map(sys.modules.get, modules):
            for name in chain.names:
                it = holders.get(it, holders.ATTRIBUTE, name)
            if is_compiled_function(it) and library_of(it) is not None:
                return True
    return False


def _is_tested(steps: Steps, at: int) -> bool:
    for step in steps[at + 1 : at + 5]:
        if "JUMP" in step.opname or step.opname.startswith("STORE_") or step.opname == "RETURN_VALUE":
            return "_IF_" in step.opname or step.opname == "RETURN_VALUE"
    return False


def _raises_unless(steps: Steps, at: int) -> bool:
    jump, *after = itertools.dropwhile(lambda it: it.opname == "TO_BOOL", steps[at + 1 :])
    ends = (it.opname for it in after if it.opname.startswith(("RAISE_", "STORE_", "POP_", "RETURN_")))
    return jump.opname.endswith("_IF_TRUE") and next(ends, "") == "RAISE_VARARGS"


def _is_one(step: dis.Instruction) -> bool:
    return step.opname == "LOAD_CONST" and step.argval == 1


def sign_of(step: dis.Instruction) -> str | None:
    """Python 3.10 has an instruction for each operator."""
    return (
        step.argrepr if step.opname == "BINARY_OP" else {"BINARY_ADD": "+", "INPLACE_ADD": "+=", "INPLACE_SUBTRACT": "-="}.get(step.opname)
    )


def _end_of_expression(steps: Steps, at: int) -> str | None:
    """The fate of the value that this step loads: "+=", "-=", "use", or None for a test."""
    for step in steps[at + 1 :]:
        if sign_of(step) in ("+=", "-="):
            return sign_of(step)
        if step.opname.startswith(("STORE_", "POP_", "RETURN_")):
            return None if "JUMP" in step.opname else "use"
    return None


def _is_counted(steps: Steps, at: int) -> bool:
    amount, step = steps[at + 1 : at + 3]
    return step.argrepr in ("+=", "-=") or step.opname.startswith("INPLACE_") or _is_one(amount) and "BINARY" in step.opname


def _use_of_table(steps: Steps, at: int) -> str | None:
    if steps[at + 1].opname in ("LOAD_ATTR", "LOAD_METHOD"):
        return "write" if steps[at + 1].argval in ADDS else "read" if steps[at + 1].argval == "get" else None
    for step in steps[at + 1 : at + _NEAR]:
        if step.opname == "BINARY_SUBSCR" or step.argrepr == "[]":
            return "read"
        if step.opname.startswith(("STORE_", "POP_", "RETURN_")):
            return "write" if step.opname == "STORE_SUBSCR" else None
    return None


def _takes_argument(code: CodeType, steps: Steps, at: int) -> bool:
    """Whether the value that is written at this step is an argument of the function."""
    if steps[at].opname not in STORES and steps[at + 1].opname in ("LOAD_ATTR", "LOAD_METHOD"):
        value = next((before for before, it in zip(steps[at:], steps[at + 1 :]) if "CALL" in it.opname), steps[at])
    else:
        while steps[at].opname.endswith("_ATTR"):
            at -= 1
        value = steps[at - 1]
    return value.opname.startswith(("LOAD_FAST", "LOAD_DEREF")) and value.argval in parameters(code)


def parameters(code: CodeType) -> tuple[str, ...]:
    count = code.co_argcount + code.co_kwonlyargcount + (code.co_flags & (inspect.CO_VARARGS | inspect.CO_VARKEYWORDS)).bit_count()
    return code.co_varnames[:count]
