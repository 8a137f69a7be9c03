"""What does a statement do with the names that it has? Read from its byte code, before it runs.

A *chain* is a name with the attributes behind it, such as ``pio.templates.default``, and with what the code does at its end.
"""

from __future__ import annotations

import dis
import enum
import functools
import re
from collections.abc import Iterator
from types import CodeType
from typing import Any, NamedTuple

from nbos_kernel.objects.bytecode import code_names, instructions


class Use(enum.Enum):
    READ = "The code reads or calls it."
    SET = "The code sets or deletes the last attribute."
    DROPPED = "The code calls it with constants and variables, and does not use the result."
    SHOWN = "The same in the last statement of a cell, which shows the result."
    PASSED = "The code calls it with other arguments, and does not use the result."


class Chain(NamedTuple):
    # The module that the code imports for it, or None when it begins at a variable.
    module: str | None
    names: tuple[str, ...]
    use: Use
    # The variables that a call with an unused result is given.
    arguments: tuple[str, ...] = ()


# This name in a chain stands for a call without arguments.
CALLED = "()"

_NOISE = frozenset("EXTENDED_ARG PUSH_NULL PRECALL KW_NAMES RESUME NOP NOT_TAKEN".split())
_GLOBALS = frozenset({"LOAD_NAME", "LOAD_GLOBAL"})
_BINDS = frozenset({"STORE_NAME", "STORE_GLOBAL"})
_ATTRIBUTES = frozenset({"LOAD_ATTR", "LOAD_METHOD"})
_SETS = frozenset({"STORE_ATTR", "DELETE_ATTR"})
_CALLS = frozenset("CALL CALL_KW CALL_METHOD CALL_FUNCTION CALL_FUNCTION_KW".split())
_IMPORT = dis.opmap["IMPORT_NAME"]
_RETURNS = re.compile(b"[%s]" % re.escape(bytes(it for name, it in dis.opmap.items() if name.startswith("RETURN_"))))
_WITH_CONSTANT = frozenset(map(dis.opmap.get, ("LOAD_CONST", "RETURN_CONST")))
# Since Python 3.15, these two bytes load None in any code.
_NONE = compile("None", "<nbos>", "eval").co_code[-4:-2]
_NEW_LOCALS = 2  # CO_NEWLOCALS: the code of a function, and not that of a class

Steps = list[dis.Instruction]
_END = dis.Instruction._make(["END", *[None] * (len(dis.Instruction._fields) - 1)])


def parts(code: CodeType) -> Iterator[CodeType]:
    """The code, and the code inside that runs with it: classes, comprehensions and lambdas, but no functions that it only defines."""
    yield code
    for inner in code.co_consts:
        if type(inner) is CodeType and (inner.co_name[0] == "<" or not inner.co_flags & _NEW_LOCALS):
            yield from parts(inner)


@functools.lru_cache(maxsize=256)
def steps_of(code: CodeType) -> Steps:
    """The instructions that matter. Python 3.13 joins two with local variables into one, which is taken apart."""
    steps: Steps = []
    for it in instructions(code):
        if type(it.argval) is tuple and "_FAST" in it.opname:
            steps += [it._replace(opname=op, argval=name) for op, name in zip(re.findall("[A-Z]+_FAST", it.opname), it.argval)]
        elif it.opname not in _NOISE:
            steps.append(it)
    return steps + [_END] * 3


@functools.lru_cache(maxsize=1024)
def chains(code: CodeType) -> tuple[Chain, ...]:
    """Those of this code alone, each once."""
    steps = steps_of(code)
    found: list[Chain] = []
    imported: dict[str, Chain] = {}
    for at, step in enumerate(steps):
        name = step.argval
        if step.opname == "IMPORT_NAME":
            imported.update(_imports(steps, at))
        elif step.opname in _GLOBALS or step.opname == "LOAD_DEREF" or "LOAD_FAST" in step.opname:
            if name in imported:
                found.append(_chain(imported[name].module, imported[name].names, steps, at + 1))
            elif step.opname in _GLOBALS:
                found.append(_chain(None, (name,), steps, at + 1))
    return tuple(dict.fromkeys(found))


def _imports(steps: Steps, at: int) -> Iterator[tuple[str, Chain]]:
    """The names that the import at this step binds, with what each stands for."""
    module, wanted = steps[at].argval, steps[at - 1].argval
    names: tuple[str, ...] = ()
    for step in steps[at + 1 :]:
        if step.opname == "IMPORT_FROM":
            names = (step.argval,)
        elif step.opname.startswith("STORE_") and type(step.argval) is str:
            if not wanted:
                yield step.argval, Chain(module if names else module.partition(".")[0], (), Use.READ)
                return
            yield step.argval, Chain(module, names, Use.READ)
        elif wanted or step.opname not in ("SWAP", "ROT_TWO", "POP_TOP"):
            return


def _chain(module: str | None, names: tuple[str, ...], steps: Steps, at: int) -> Chain:
    while steps[at].opname in _ATTRIBUTES:
        names, at = (*names, steps[at].argval), at + 1
    step = steps[at]
    if step.opname in _SETS:
        return Chain(module, (*names, step.argval), Use.SET)
    if step.opname in _CALLS and not step.arg and steps[at + 1].opname in _SETS:
        return Chain(module, (*names, CALLED, steps[at + 1].argval), Use.SET)
    if _copies(step) and steps[at + 1].opname == "LOAD_ATTR":  # a.b += 1
        return Chain(module, (*names, steps[at + 1].argval), Use.SET)
    end = at
    while steps[end].opname == "LOAD_CONST" or steps[end].opname in _GLOBALS or steps[end].opname.startswith("LOAD_FAST"):
        end += 1
    if steps[end].opname in _CALLS and steps[end].arg == end - at - steps[end].opname.endswith("_KW"):
        arguments = tuple(it.argval for it in steps[at:end] if it.opname in _GLOBALS)
        after = steps[end + 1]
        if after.opname == "PRINT_EXPR" or after.argrepr == "INTRINSIC_PRINT":
            return Chain(module, names, Use.SHOWN, arguments)
        if after.opname == "POP_TOP":
            return Chain(module, names, Use.PASSED if any("FAST" in it.opname for it in steps[at:end]) else Use.DROPPED, arguments)
    if at == len(names) and steps[0].opname == "LOAD_NAME" and not any(it.opname.startswith("STORE_") for it in steps):
        return Chain(module, names, Use.PASSED, tuple(it.argval for it in steps[at:] if it.opname in _GLOBALS))
    return Chain(module, names, Use.READ)


def _copies(step: dis.Instruction) -> bool:
    return step.opname == "DUP_TOP" or step.opname == "COPY" and step.arg == 1


@functools.lru_cache(maxsize=4096)
def returns_nothing(code: CodeType) -> bool:
    """Whether each way out of a function gives None: such a function is called for its effect."""
    # This reads the bytes, because `dis` takes milliseconds for a long function.
    operations, arguments = code.co_code[::2], code.co_code[1::2]
    for end in _RETURNS.finditer(operations):
        at = end.start() - (operations[end.start()] not in _WITH_CONSTANT)
        if operations[at] not in _WITH_CONSTANT and (operations[at], arguments[at]) == tuple(_NONE):
            continue
        index = arguments[at] + (arguments[at - 1] << 8 if operations[at - 1] == dis.EXTENDED_ARG else 0)
        if operations[at] not in _WITH_CONSTANT or code.co_consts[index] is not None:
            return False
    return True


def only_imports(code: CodeType) -> set[str]:
    """The packages that a statement imports, if it does nothing else."""
    if _IMPORT not in code.co_code[::2]:
        return set()
    steps = steps_of(code)
    is_more = any(it.opname in _GLOBALS or it.opname in _CALLS for it in steps)
    return set() if is_more else {it.argval.partition(".")[0] for it in steps if it.opname == "IMPORT_NAME"}


@functools.lru_cache(maxsize=4096)
def names_in(code: CodeType) -> tuple[str, ...]:
    """The globals and attributes that it has, in order, without Python's own."""
    found: set[str] = set()
    code_names(code, found)
    return tuple(sorted(name for name in found if not name.startswith("__")))


def bound(code: CodeType) -> set[str]:
    """The variables that it sets."""
    return {it.argval for it in dis.get_instructions(code) if it.opname in _BINDS}


def constants(code: CodeType) -> Iterator[Any]:
    for it in code.co_consts:
        yield from it if type(it) in (tuple, frozenset) else (it,)
