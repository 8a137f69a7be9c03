"""Tracebacks of exceptions that the notebook keeps: where each frame was, not what was in it.

A frame cannot be made, but code can be run that raises at the very instruction the frame had come to: the original
code object, with its instructions replaced and its table of positions kept. What prints a traceback sees no difference.
"""

from __future__ import annotations

import dis
import functools
import sys
import types
import weakref
from collections.abc import Generator, Iterable
from itertools import chain
from typing import TYPE_CHECKING, Any

from nbos_kernel.internal.objects.layouts import Described
from nbos_kernel.objects import bytecode, rebuild
from nbos_kernel.objects.filling import FILLING
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

_DEEPEST = 200  # a recursion error has a thousand frames of no interest; these are the outermost
# The code that raises, the name of its module, the instruction and the line.
Step = tuple[types.CodeType, str, int, int]
# A loop may collect thousands of errors from the same few places. Each step lives as long as the code that it stands for.
_STEPS: dict[tuple[Any, ...], tuple[Step, Any]] = {}
# These generators of `_caller` are not in use.
_CALLERS: list[Generator[types.TracebackType | None, Any, None]] = []


class Traceback(Described):
    types = (types.TracebackType,)

    def children(self, traceback: Any) -> Iterable[Any]:
        """Its frames hold the whole namespace; nothing of them is pickled."""
        return ()

    def reduce(self, pickler: StatePickler, traceback: Any) -> Any:
        return raised_again, (_steps(traceback),)

    def describe(self, traceback: Any) -> tuple[Any, ...]:
        return b"", (described_traceback, *chain.from_iterable(_steps(traceback)))


def _steps(traceback: Any) -> list[Step]:
    steps: list[Step] = []
    while traceback is not None and len(steps) < _DEEPEST:
        code = traceback.tb_frame.f_code
        place = str(traceback.tb_frame.f_globals.get("__name__")), traceback.tb_lasti, traceback.tb_lineno
        if (known := _STEPS.get(key := (id(code), place))) is None:
            known = _STEPS[key] = (_stub(code, traceback.tb_lasti), *place), weakref.ref(code, functools.partial(_STEPS.pop, key))
        steps.append(known[0])
        traceback = traceback.tb_next
    return steps


def _stub(code: types.CodeType, at: int) -> types.CodeType:
    """Code that raises at instruction `at` and does nothing else."""
    raising = bytes((dis.opmap["RAISE_VARARGS"], 0))
    nothing = bytes((dis.opmap["NOP"], 0))
    tables: dict[str, Any] = {"co_exceptiontable": b""} if sys.version_info >= (3, 11) else {}
    start = bytecode.START or nothing
    before = start + nothing * ((at - len(start)) // 2)
    after = nothing * ((len(code.co_code) - len(before)) // 2 - 1)
    return code.replace(
        co_code=before + raising + after,
        co_consts=(),
        co_names=(),
        co_argcount=0,
        co_posonlyargcount=0,
        co_kwonlyargcount=0,
        co_flags=0,
        co_freevars=(),
        co_cellvars=(),
        co_varnames=(),
        co_nlocals=0,
        co_stacksize=1,
        **tables,
    )


# What payloads call.


@stored("tracebacks.raised_again")
def raised_again(steps: list[Step]) -> types.TracebackType | None:
    made: types.TracebackType | None = None
    for step in reversed(steps):
        if (key := (_frame, id(step[0]), *step[1:])) not in FILLING.made:
            FILLING.made[key] = _frame(*step), step
        if (frame := FILLING.made[key][0]) is not None:
            made = types.TracebackType(made, frame, *step[2:])
    return made


@stored("tracebacks.described_traceback")
def described_traceback(_memory: bytes, *parts: Any) -> types.TracebackType | None:
    return raised_again(list(zip(parts[::4], parts[1::4], parts[2::4], parts[3::4])))


def _frame(code: types.CodeType, module: str, at: int, line: int) -> types.FrameType | None:
    home = sys.modules.get(module)
    names = rebuild.Context.namespace if module == "__main__" or home is None else vars(home)
    if line and all(it[2] == code.co_firstlineno for it in code.co_lines()):
        code = code.replace(co_firstlineno=max(line, 1))  # code loses its lines on the way to or from Python 3.10
    caller = _CALLERS.pop() if _CALLERS else _caller()
    next(caller)
    found = caller.send((_stub(code, at), names))  # another version of Python may have made the code
    _CALLERS.append(caller)
    return None if found is None or found.tb_next is None else found.tb_next.tb_frame


def _caller() -> Generator[types.TracebackType | None, Any, None]:
    """A frame keeps its callers, and with them all that was loaded. That chain ends at a generator as long as it is suspended."""
    found = []
    while True:
        try:
            eval(*(yield None))  # it only raises
        except RuntimeError as error:
            found.append(error.__traceback__)
        yield found.pop()
