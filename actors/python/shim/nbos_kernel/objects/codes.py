"""Code objects, and how another version of Python gets them.

Byte code is for one minor version of Python. So a code object travels with the mark of its version, and where that is another one, the
code is compiled again from its source: of a cell, which the session's history has; of a file of the notebook; or of the library that had
made the function. The code's name and first line say which part of it is meant. What has no source any more becomes code that raises an
error, and keeps the old byte code for the day on which the old version comes back.
"""

from __future__ import annotations

import ast
import dis
import functools
import importlib.machinery
import importlib.util
import inspect
import itertools
import linecache
import opcode
import os
import re
import sys
import types
import warnings
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from IPython.core.inputtransformer2 import TransformerManager

from nbos_kernel.compat import cloudpickle, stdlib
from nbos_kernel.internal.objects import parsing
from nbos_kernel.objects import bytecode

# The version that byte code is for. Each minor version has another one.
MARK = int.from_bytes(importlib.util.MAGIC_NUMBER[:2], "little")
# State of earlier releases does not say for which version its byte code is.
UNKNOWN = 0
_NAMES = {3439: "3.10", 3495: "3.11", 3531: "3.12", 3571: "3.13", 3627: "3.14", 3666: "3.15"}

_HAS_PLACES = sys.version_info >= (3, 11)
# Functions on one line are told apart by their columns, names and constants.
_FUTURE = functools.reduce(
    int.__or__, (getattr(__import__("__future__"), name).compiler_flag for name in __import__("__future__").all_feature_names)
)
_INSTALLED = re.compile(r".*/(?:(?:site|dist)-packages|python3\.\d+)/(?P<path>.+)\.py\Z", re.DOTALL)
_MAGIC = re.compile(r"get_ipython\(\)\.run_cell_magic\(")
# A text that travels with code, because no history has it (bytes).
_LARGEST_TEXT = 64 << 10
# How much two codes must have in common (`_likeness`) where it is only likely that they come from one source.
_ALIKE = 0.75

Arguments = tuple[Any, ...]
# The file that a cell was compiled as, and its source.
Input = tuple["str | None", str]


@dataclass(frozen=True)
class Form:
    """What a pickle says of a code object."""

    counts: tuple[int, int, int]
    flags: int
    code: bytes
    constants: tuple[Any, ...]
    names: tuple[str, ...]
    variables: tuple[str, ...]
    file: str
    name: str
    qualified: str | None
    line: int
    places: bytes | None
    free: tuple[str, ...]
    cells: tuple[str, ...]

    @staticmethod
    def of(arguments: Arguments) -> Form:
        """Python 3.10 has neither a qualified name nor columns."""
        counts, flags, code, (constants, names, variables, file, name) = arguments[:3], arguments[5], arguments[6], arguments[7:12]
        qualified, line, places = (arguments[12], arguments[13], arguments[14]) if len(arguments) > 16 else (None, arguments[12], None)
        return Form(counts, flags, code, constants, names, variables, file, name, qualified, line, places, *arguments[-2:])

    @property
    def only_raises(self) -> bool:
        """Whether it stands for a frame of a traceback (``kinds/tracebacks``), and nothing but its lines and columns counts."""
        return not (self.flags & ~inspect.CO_NOFREE or self.constants or self.names)


class Sources:
    """Where the source of code is found."""

    def __init__(self) -> None:
        # The files of cells whose source is in the session's history.
        self.logged: set[str] = set()
        # The cells that are known now, the newest last; also those of a state that is being loaded, whose history is not in place yet.
        self.inputs: Callable[[], Iterable[Input]] = tuple
        # Whether code of another version of Python was met, since `begin`.
        self.met_another = False
        self._texts: tuple[list[str], list[str]] | None = None

    def begin(self) -> None:
        """A state is about to be loaded."""
        self.met_another, self._texts = False, None

    def texts(self) -> tuple[list[str], list[str]]:
        """What cells gave to magics (``%%time``, ``%%writefile``), and all texts in cells: ``exec`` may have been given one of them."""
        if self._texts is None:
            bodies, quoted = list[str](), list[str]()
            for _, source in self.inputs():
                found = _quoted(source)
                quoted += found
                if _MAGIC.match(source.lstrip()):
                    bodies += [TransformerManager().transform_cell(text) for text in found[-1:]]
            self._texts = bodies, quoted
        return self._texts

    def text(self, file: str) -> str | None:
        """What was compiled under this name."""
        if file not in linecache.cache:
            self.inputs()  # puts them there
        return "".join(linecache.getlines(file)) or None


SOURCES = Sources()
# Code that stands for what could not be made here, with the mark, the text and the arguments of the original.
_LOST: dict[types.CodeType, tuple[int, str | None, Arguments]] = {}
_numbers = itertools.count()


def reduced(code: types.CodeType) -> tuple[int, str | None, Arguments]:
    """What a pickle says of a code object. cloudpickle 3.1.3 writes another file name."""
    if _LOST and code in _LOST:
        return _LOST[code]
    _, arguments = cloudpickle.code_reduce(code)
    if sys.version_info >= (3, 13):
        # Python interns the qualified name. A pickle would refer back to the function's name here, and not in a loaded copy.
        arguments = (*arguments[:12], "".join(code.co_qualname), *arguments[13:])
    return MARK, _travelling_text(code.co_filename), (*arguments[:10], code.co_filename, *arguments[11:])


def made(mark: int, text: str | None, arguments: Arguments) -> types.CodeType:
    """The code object of a pickle."""
    if text is not None and arguments[10] not in linecache.cache:
        linecache.cache[arguments[10]] = (len(text), None, text.splitlines(keepends=True), arguments[10])
    if mark == MARK or mark == UNKNOWN and _fits(arguments):
        return types.CodeType(*arguments)
    SOURCES.met_another = True
    form = Form.of(arguments)
    if form.only_raises:
        return _bare(form)
    return _compiled(form, text) or _lost(form, (mark, text, arguments))


class Unmarked:
    """What state of earlier releases calls to make a code object, in place of ``CodeType`` itself."""

    def __new__(cls, *arguments: Any) -> Any:
        return made(UNKNOWN, None, arguments)


def builtin_type(name: str) -> Any:
    """As cloudpickle's function of this name."""
    return Unmarked if name == "CodeType" else cloudpickle.builtin_type(name)


def why_lost(function: Any) -> str:
    """Why a function cannot run here: it or what it wraps has no source for this version of Python. Empty if it can."""
    seen: list[Any] = [function]
    for it in seen:
        it = getattr(it, "__func__", it)
        if type(it) is not types.FunctionType or len(seen) > 100:
            continue
        if it.__code__ in _LOST:
            return str(next(constant for constant in it.__code__.co_consts if isinstance(constant, str)))
        for cell in it.__closure__ or ():
            with suppress(ValueError):  # empty
                if not any(cell.cell_contents is known for known in seen):
                    seen.append(cell.cell_contents)
    return ""


def any_lost() -> bool:
    return bool(_LOST)


def _travelling_text(file: str) -> str | None:
    """The source of a cell that is in no history, such as a cell that a page ran silently."""
    if "ipykernel_" not in file or file in SOURCES.logged:
        return None
    lines = linecache.cache.get(file, ())
    return _joined(tuple(lines[2])) if len(lines) == 4 and lines[0] <= _LARGEST_TEXT else None


@functools.lru_cache(maxsize=16)
def _joined(lines: tuple[str, ...]) -> str:
    return "".join(lines)


def _fits(arguments: Arguments) -> bool:
    """Whether this version of Python can have written byte code that has no mark: each instruction exists and has the room that this
    version leaves behind it."""
    if len(arguments) != (18 if _HAS_PLACES else 16):
        return False
    room = stdlib.INLINE_CACHE_ENTRIES
    code, at = arguments[6], 0
    if room is None:
        return all(operation in _OPERATIONS for operation in code[::2])
    while at < len(code):
        operation = code[at]
        after = room[operation] if isinstance(room, list) else room.get(opcode.opname[operation], 0)
        at += 2 + 2 * after
        if operation not in _OPERATIONS or any(code[at - 2 * after : at]) or at > len(code):
            return False
    return _RESUME in code[::2]


_OPERATIONS = frozenset(opcode.opmap.values()) - {opcode.opmap.get("CACHE")}
_RESUME = opcode.opmap.get("RESUME", opcode.opmap["RETURN_VALUE"])


# From source.


def _compiled(form: Form, text: str | None) -> types.CodeType | None:
    """The code as this version of Python compiles it."""
    installed = _INSTALLED.match(form.file)
    if installed is not None:
        return _nearest(form, _of_library(installed["path"]))
    if form.file.startswith("<"):
        text = _of_named_tuple(form) or SOURCES.text(form.file)
    else:
        text = text or SOURCES.text(form.file)
    is_certain = text is not None and (form.file.startswith("<") or "ipykernel_" in form.file)
    others = [] if is_certain or _is_generated(form) else _likely(form.name)
    found = [it for it in (_of_text(form, each) for each in filter(None, [text, *others])) if it is not None]
    best = max(found, key=lambda it: _common_places(form, it) + _likeness(form, it), default=None)
    # A file may have changed since it was imported. What it was then may be in a cell that wrote it.
    return best if best is not None and (not others or _likeness(form, best) > _ALIKE) else None


def _of_text(form: Form, text: str) -> types.CodeType | None:
    """The one code in a source that a pickle can mean."""
    how = "eval" if form.name == "<module>" and None not in form.constants else "exec"
    # Statements that Python 3.15 has compiled have no None among their constants either.
    found = _codes(text, form.file, how, form.flags & _FUTURE) or _codes(text, form.file, "exec", form.flags & _FUTURE)
    there = [it for it in found if it.co_firstlineno == form.line and _is_like(form, it)]
    if len(there) < 2:
        return there[0] if there else None
    ranks = [
        (
            (form.qualified or _qualified(it)) == _qualified(it),
            _common_places(form, it),
            _likeness(form, it),
            form.places is None and _operators(it) == _operators_of_310(form.code),
        )
        for it in there
    ]
    best = [it for it, rank in zip(there, ranks) if rank == max(ranks)]
    # Two that do different things cannot be told apart: a wrong one would be worse than none.
    return best[0] if all(it == best[0] for it in best) else None


def _nearest(form: Form, codes: Iterable[types.CodeType]) -> types.CodeType | None:
    """A function that a library makes, in the library as it is now: under its name, and where it was or near."""
    there = [it for it in codes if _is_like(form, it) and (form.qualified or _qualified(it)) == _qualified(it)]
    return min(there, key=lambda it: abs(it.co_firstlineno - form.line), default=None)


def _is_like(form: Form, code: types.CodeType) -> bool:
    """Whether a function of this code takes the same arguments and closure."""
    counts = code.co_argcount, code.co_posonlyargcount, code.co_kwonlyargcount
    count = sum(counts) - counts[1]
    return (code.co_name, counts, code.co_freevars, code.co_varnames[:count]) == (form.name, form.counts, form.free, form.variables[:count])


@functools.lru_cache(maxsize=256)
def _codes(text: str, file: str, how: str, flags: int) -> tuple[types.CodeType, ...]:
    """All code objects of a source. Cells may await."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        try:
            return tuple(_below(compile(text, file, how, flags | ast.PyCF_ALLOW_TOP_LEVEL_AWAIT, dont_inherit=True)))
        except (SyntaxError, ValueError, RecursionError, MemoryError):  # this version has another grammar
            return ()


def _below(code: types.CodeType, within: str = "") -> Iterator[types.CodeType]:
    if not _HAS_PLACES:
        _QUALIFIED[code, code.co_firstlineno] = within + code.co_name
        within = (
            within
            if code.co_name == "<module>"
            else f"{within}{code.co_name}.{'<locals>.' if code.co_flags & inspect.CO_NEWLOCALS else ''}"
        )
    yield code
    for constant in code.co_consts:
        if isinstance(constant, types.CodeType):
            yield from _below(constant, within)


# Python 3.10 does not keep them.
_QUALIFIED: dict[tuple[types.CodeType, int], str] = {}


def _qualified(code: types.CodeType) -> str:
    return getattr(code, "co_qualname", None) or _QUALIFIED.get((code, code.co_firstlineno), code.co_name)


@functools.lru_cache(maxsize=32)
def _of_library(path: str) -> tuple[types.CodeType, ...]:
    """The code of an installed module, by its file below ``site-packages`` or the standard library."""
    for place in list(sys.path):
        file = os.path.join(str(place), path + ".py")
        if os.path.exists(file):
            loader = importlib.machinery.SourceFileLoader(path.removesuffix("/__init__").replace("/", "."), file)
            with suppress(ImportError, OSError, SyntaxError):
                code = loader.get_code(loader.name)
                return tuple(_below(code)) if code is not None else ()
    return ()


def _of_named_tuple(form: Form) -> str | None:
    """``collections.namedtuple`` evaluates a text for the constructor, and does not keep it."""
    if form.names != ("_tuple_new",) or form.variables[:1] != ("_cls",):
        return None
    return f"lambda {', '.join(form.variables)}: _tuple_new(_cls, ({''.join(name + ', ' for name in form.variables[1:])}))"


def _is_generated(form: Form) -> bool:
    """Whether ``dataclasses`` made it, which makes it again (``kinds/generated``). Python 3.10 does not tell by the qualified name."""
    return (
        (form.qualified or "").startswith("__create_fn__") or form.qualified is None and form.file == "<string>" and form.name[:2] == "__"
    )


def _likely(name: str) -> list[str]:
    """Texts in cells that may define a function."""
    bodies, quoted = SOURCES.texts()
    how = {"<module>": "", "<lambda>": "lambda"}.get(name, f"def {name}")
    return [text for text in (*bodies, *quoted) if how in text]


def _quoted(source: str) -> list[str]:
    try:
        return [it.value for it in ast.walk(parsing.parsed(source)) if isinstance(it, ast.Constant) and isinstance(it.value, str)]
    except (SyntaxError, ValueError, RecursionError, MemoryError):
        return []


def _likeness(form: Form, code: types.CodeType) -> float:
    """How much of what two codes name they have in common, from 0 to 1. Versions of Python differ in what they leave to nested code."""
    before, now = _words(form.names + form.variables, form.constants), _words(code.co_names + code.co_varnames, code.co_consts)
    return len(before & now) / max(len(before | now), 1)


def _words(names: tuple[str, ...], constants: tuple[Any, ...]) -> set[str]:
    found = {name for name in names if not name.startswith(("__", "."))}
    for it in constants:
        if isinstance(it, types.CodeType):
            original = _LOST.get(it)
            below = Form.of(original[2]) if original is not None else None
            found |= (
                _words(it.co_names + it.co_varnames, it.co_consts)
                if below is None
                else _words(below.names + below.variables, below.constants)
            )
        elif it is not None and not (isinstance(it, str) and "<locals>" in it):
            found.add(repr(it))
    return found


def _common_places(form: Form, code: types.CodeType) -> int:
    """How many pieces of source both come from: lambdas of one line differ in their columns."""
    if not _HAS_PLACES or form.places is None:
        return 0
    return len({*_bare(form).co_positions()} & {*code.co_positions()})  # type: ignore[attr-defined]


def _operators(code: types.CodeType) -> list[str]:
    """What the code computes and compares with, in order."""
    found = [it.argrepr for it in dis.get_instructions(code) if it.opname in ("BINARY_OP", "COMPARE_OP")]
    return [it.removeprefix("bool(").removesuffix(")") for it in found]


def _operators_of_310(code: bytes) -> list[str]:
    """The same of byte code of Python 3.10, which keeps no columns."""
    return [_BINARY_310.get(it) or opcode.cmp_op[argument] for it, argument in zip(code[::2], code[1::2]) if it in _BINARY_310]


_BINARY_310 = {
    16: "@",
    19: "**",
    20: "*",
    22: "%",
    23: "+",
    24: "-",
    26: "//",
    27: "/",
    62: "<<",
    63: ">>",
    64: "&",
    65: "^",
    66: "|",
    107: "",
}


def _bare(form: Form) -> types.CodeType:
    """Code that does nothing and has the lines and columns of the original. Their table has been the same since Python 3.11."""
    nothing = compile("", form.file, "exec").replace(co_name=form.name, co_firstlineno=form.line)
    if not _HAS_PLACES:
        return nothing
    # The table has to cover all instructions. Those of Python 3.10 each get the first line, without columns.
    places = b"\xe8\0" * (len(form.code) // 2) if form.places is None else form.places
    instructions = bytecode.START + bytes((opcode.opmap["NOP"], 0)) * ((len(form.code) - len(bytecode.START)) // 2)
    return nothing.replace(co_code=instructions, co_linetable=places, co_qualname=form.qualified or form.name)  # type: ignore[call-arg]


def _lost(form: Form, original: tuple[int, str | None, Arguments]) -> types.CodeType:
    """Code that says why the original is not here."""
    before = f"Python {_NAMES[original[0]]}" if original[0] in _NAMES else "another version of Python"
    why = (
        f"NB0930: '{form.qualified or form.name}' was compiled by {before}, and Python {sys.version_info[0]}.{sys.version_info[1]} "
        "cannot have it: its source is not in the session's history. Define it again; with the earlier Python it works as before"
    )
    whole = compile(f"def refuse(*_, **__): raise RuntimeError({why!r})", form.file, "exec")
    code = next(it for it in whole.co_consts if isinstance(it, types.CodeType))
    # The number makes it another one than all others, which are compared by what they do.
    code = code.replace(co_name=form.name, co_firstlineno=form.line, co_freevars=form.free, co_consts=(*code.co_consts, next(_numbers)))
    if _HAS_PLACES:
        code = code.replace(co_qualname=form.qualified or form.name)  # type: ignore[call-arg]
    _LOST[code] = original
    return code
