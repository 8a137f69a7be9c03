"""Reads and writes the content of objects that do not show it as references: arrays, frames, streams and iterators.

The content is a value that can be compared and sent. It is written in place, because other modules may have imported the object.
"""

from __future__ import annotations

import array
import collections
import gc
import io
import itertools
import operator
import pickle
import sys
from collections.abc import Callable
from types import GeneratorType
from typing import Any, NamedTuple

from nbos_kernel.objects.classify import ATOMS
from nbos_kernel.objects.originals import MISSING

# Each comparison reads all contents, so larger objects are left out.
_MOST_BYTES, _MOST_ITEMS = 1 << 16, 2000


class Access(NamedTuple):
    is_small: Callable[[Any], bool]
    read: Callable[[Any], Any]
    write: Callable[[Any, Any], object]


def access_to(cls: type) -> Access | None:
    found = _OF_PYTHON.get(id(cls))
    if found is None and cls.__name__ in _OF_LIBRARIES:
        home, access = _OF_LIBRARIES[cls.__name__]
        return access if vars(sys.modules.get(home, sys)).get(cls.__name__) is cls else None
    return found


def read(it: Any) -> Any:
    access = access_to(type(it))
    try:
        return access.read(it) if access is not None and access.is_small(it) else MISSING
    except Exception:  # noqa: BLE001 - a stream may be closed, and a frame may hold objects that have no pickle
        return MISSING


def write(it: Any, content: Any) -> None:
    if (access := access_to(type(it))) is not None and content is not MISSING and read(it) != content:
        access.write(it, content)


def _is_small(it: Any) -> bool:
    return sys.getsizeof(it) <= _MOST_BYTES


def _replace(it: Any, content: bytes) -> None:
    it[:] = content if type(it) is bytearray else array.array(it.typecode, content)


def _write_array(it: Any, content: bytes) -> None:
    it[...] = sys.modules["numpy"].frombuffer(content, it.dtype).reshape(it.shape)


def _write_stream(it: Any, content: tuple[Any, ...]) -> None:
    it.__setstate__((*content, None))


def _advance(it: Any, position: int) -> None:
    """An iterator cannot go back. It need not, because an undo builds a new process."""
    for _ in range(2 * _MOST_ITEMS):
        if read(it) == position:
            return
        next(it, None)
    raise ValueError("its iterator is further on")


def _seen_by(cycle: Any) -> list[Any]:
    return next(it for it in reversed(gc.get_referents(cycle)) if type(it) is list)


def _position_in(cycle: Any) -> int:
    """A cycle drops its source after the first round. A whole further round then shows its position, and leaves that as it was."""
    seen = _seen_by(cycle)
    if any(it is not seen and it is not itertools.cycle for it in gc.get_referents(cycle)):
        return len(seen)
    coming = list(itertools.islice(cycle, len(seen)))
    return -1 - next(at for at in range(len(seen)) if all(map(operator.is_, coming, itertools.chain(seen[at:], seen))))


def _position_of(generator: Any) -> Any:
    """This value only shows a change. It cannot be written."""
    parts = gc.get_referents(generator, generator.gi_frame)  # the frame has the variables in Python 3.10
    values = (repr(it) if type(it) in ATOMS else read(it) if type(it) is not GeneratorType else None for it in parts)
    return generator.gi_frame and (generator.gi_frame.f_lasti, *values)


def _write_decimals(context: Any, content: bytes) -> None:
    other = pickle.loads(content)
    for name in ("prec", "rounding", "Emin", "Emax", "capitals", "clamp", "traps"):
        setattr(context, name, getattr(other, name))


def _options_of_decimals(context: Any) -> bytes:
    """The flags are left out, because every calculation may set them."""
    (copy := context.copy()).clear_flags()
    return pickle.dumps(copy)


_BYTES = Access(_is_small, bytes, _replace)
_STREAM = Access(lambda it: it.tell() <= _MOST_BYTES, lambda it: it.__getstate__()[:-1], _write_stream)
_ITERATOR = Access(lambda it: operator.length_hint(it) <= _MOST_ITEMS, operator.length_hint, _advance)
_FRAME = Access(lambda it: it.size <= _MOST_ITEMS, pickle.dumps, lambda it, data: it.__setstate__(pickle.loads(data).__getstate__()))
_ORDERED: tuple[Any, ...] = [], (), "", "ä", b"", range(0), (_TABLE := {0: 0}), _TABLE.values(), _TABLE.items(), collections.deque()
_OF_PYTHON = {
    **dict.fromkeys(map(id, (bytearray, array.array)), _BYTES),
    **dict.fromkeys(map(id, (io.StringIO, io.BytesIO)), _STREAM),
    **dict.fromkeys(map(id, map(type, (*map(iter, _ORDERED), *map(reversed, _ORDERED)))), _ITERATOR),
    id(GeneratorType): Access(lambda _: True, _position_of, lambda *_: None),
    id(itertools.cycle): Access(lambda it: len(_seen_by(it)) <= _MOST_ITEMS, _position_in, _advance),
}
_ARRAY = Access(
    lambda it: it.nbytes <= _MOST_BYTES and it.flags.writeable and not it.dtype.hasobject, lambda it: it.tobytes(), _write_array
)
_OF_LIBRARIES = {"ndarray": ("numpy", _ARRAY), "DataFrame": ("pandas", _FRAME), "Series": ("pandas", _FRAME)}
_OF_LIBRARIES["Context"] = "decimal", Access(lambda _: True, _options_of_decimals, _write_decimals)
