"""A generator that has begun, such as that of ``df.iterrows()``, travels as its code, its position and its variables."""

from __future__ import annotations

import gc
import os
import queue
import sys
import threading
from types import CellType, CodeType, GeneratorType
from typing import TYPE_CHECKING, Any

from nbos_kernel.compat import generator_frames
from nbos_kernel.compat.generator_frames import Frame
from nbos_kernel.internal.settings import comparisons
from nbos_kernel.objects import codes, rebuild
from nbos_kernel.objects.bytecode import code_names
from nbos_kernel.objects.classify import defines, is_a
from nbos_kernel.objects.kind import Found, stays
from nbos_kernel.settings.modules import TRACKED
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.groups.walk import Walker

# The globals are those of an installed module, of the notebook, or of one of the user's files, which has an id and a name.
_Home = str | None | tuple[str, str]


def frame_of(generator: Any) -> Frame | None:
    """None if the generator has not begun, has ended, or has to stay."""
    if type(generator) is not GeneratorType or rebuild.Context.has_older_nodes or (running := generator.gi_frame) is None:
        return None
    if not _may_travel(running.f_globals) or _needs_identities(generator.gi_code, running.f_globals):
        return None
    # The end of an outdated copy closes the object after its `yield from`, which must not be a pinned one.
    inner = generator.gi_yieldfrom
    if frame_of(inner) is None and (defines(type(inner), "close") or stays(inner)):
        return None
    frame = generator_frames.read(generator)
    return None if frame is None or _waits_for_threads([it for slot in frame.variables for it in slot]) else frame


def _waits_for_threads(values: list[Any]) -> bool:
    """A copy would wait for ever, because the thread that feeds it stays here."""
    values += gc.get_referents(*(it for it in values if type(it) is CellType))
    return any(is_a(it, queue.Queue, queue.SimpleQueue, threading.Event, threading.Condition, threading.Semaphore) for it in values)


def _may_travel(names: dict[str, Any]) -> bool:
    """Released versions pin the user's generators, with an error that programs can rely on."""
    if isinstance(home := _home(names), str):
        return getattr(sys.modules.get(home), "__dict__", None) is names
    return os.environ.get("NBOS_GENERATORS") == "copy"


def _home(names: dict[str, Any]) -> _Home:
    """The ``__name__`` of an installed module may be that of another one."""
    if (tracked := TRACKED.of_globals(names)) is not None:
        return tracked, str(names.get("__name__"))
    return None if names is rebuild.Context.namespace else str(getattr(names.get("__spec__"), "name", ""))


def _needs_identities(code: CodeType, names: dict[str, Any]) -> bool:
    """Addresses and hashes mean nothing in another process, and the copy of a text or tuple fails a comparison with ``is``."""
    used = set[str]()
    code_names(code, used)
    compared = [comparisons.value_of(it, names) for it in comparisons.operands(code)]
    return "id" in used or "hash" in used or any(map(comparisons.is_copied, compared))


def walk(walker: Walker, generator: Any, frame: Frame) -> None:
    code, names = generator.gi_code, generator.gi_frame.f_globals
    if (home := _home(names)) is None:
        walker.found.codes.append(code)
    elif isinstance(home, str):
        walker.calls(names["__name__"], code.co_name)
    else:
        walker.uses(home[0])
    walker.push(*walker.keep(frame.variables), *frame.stack)


def reduce(generator: Any, frame: Frame) -> Any:
    code, home = generator.gi_code, _home(generator.gi_frame.f_globals)
    return unstarted, (_form(code), code, home, generator.__name__, generator.__qualname__), tuple(frame), None, None, continue_at


def _form(code: CodeType) -> tuple[Any, ...]:
    """Another version of Python compiles the code again, and the frame does not fit the result."""
    return codes.MARK, code.co_code.hex(), " ".join(generator_frames.variable_names(code))


def digest(generator: Any, frame: Frame) -> Found:
    names = generator_frames.variable_names(generator.gi_code)
    below = [(f".{name}", slot[0]) for name, slot in zip(names, frame.variables) if slot]
    return f"generator {generator.__qualname__} at {frame.offset}", below + [(f"<loop {at}>", it) for at, it in enumerate(frame.stack)]


@stored("rebuild.unstarted")
def unstarted(form: tuple[Any, ...], code: CodeType, home: _Home, name: str, qualified: str) -> Any:
    if form != _form(code):
        raise RuntimeError("the generator was begun by another version of Python")
    names = vars(TRACKED.made(*home)) if isinstance(home, tuple) else home
    function = rebuild.function(code, name, tuple(CellType() for _ in code.co_freevars), names)
    made = function(*[()] * code.co_argcount, **dict.fromkeys(code.co_varnames[code.co_argcount :][: code.co_kwonlyargcount]))
    made.__qualname__ = qualified
    return made


@stored("rebuild.continue_at")
def continue_at(generator: Any, state: tuple[Any, ...]) -> None:
    generator_frames.write(generator, Frame(*state))
