"""An object of Cython keeps its arrays in *typed views*, and its pickle hook may give copies of them.

Others may hold such an array too, as a state space model holds its matrices. A copy would cut the object off from their writes. So the
array itself takes the place of the copy.
"""

from __future__ import annotations

import ctypes
import struct
import sys
from contextlib import suppress
from typing import Any

from nbos_kernel.internal.kinds import hook_calls
from nbos_kernel.internal.kinds.parts import memory_at, words_of
from nbos_kernel.internal.objects import by_class
from nbos_kernel.objects.classify import ATOMS

_WORD = struct.calcsize("P")
# A typed view has the addresses of its lender and its content, and then eight lengths, strides and offsets. A usual offset is -1.
_VIEW = ctypes.c_ssize_t * 26
_LENGTHS, _STRIDES, _OFFSETS = 2, 10, 18
# A trial follows so many objects with typed views, one inside the other.
_LEVELS = 2

# This says where an answer has a value: in its arguments or in its state, and under which index or key.
Slot = tuple[int, Any]


def reduce_value(obj: Any) -> Any:
    """The answer of its hook, with the arrays that the object really uses."""
    cls, answer = type(obj), hook_calls.reduce_value(obj)
    if cls.__basicsize__ < ctypes.sizeof(_VIEW) or type(answer) is not tuple or "numpy" not in sys.modules:
        return answer
    ndarray, trials = sys.modules["numpy"].ndarray, _trials(cls)
    if not (slots := tuple(slot for slot, it in _given(answer).items() if type(it) is ndarray)):
        return answer
    if slots not in trials:
        trials[slots] = _trial(obj, answer)
    return _replaced(answer, {slot: it for slot, at in trials[slots].items() if (it := _array_at(obj, at)) is not None})


@by_class.cached
def _trials(_cls: type) -> dict[tuple[Slot, ...], dict[Slot, int]]:
    return {}


def _trial(obj: Any, answer: tuple[Any, ...]) -> dict[Slot, int]:
    """Equal arrays cannot be told apart by their content. So a copy of the object shows which of its views gets which array."""
    given, viewed = _given(answer), _arrays_of(obj)
    with suppress(Exception):  # code of the library
        if not set(map(id, viewed.values())) <= set(map(id, given.values())):
            made, copies = _load(answer, _LEVELS)
            places = {id(it): at for at, it in _arrays_of(made).items()}
            # A constructor that changes its argument would do so again to the array of the notebook.
            kept = {slot: places[id(it)] for slot, it in copies.items() if id(it) in places and it.tobytes() == given[slot].tobytes()}
            return {slot: at for slot, at in kept.items() if viewed.get(at) is not given[slot]}
    return {}


def _load(answer: tuple[Any, ...], levels: int) -> tuple[Any, dict[Slot, Any]]:
    """Gives the object, and the copies that it was made from. The library's constructor must reach none of the notebook's objects."""
    copies = {}
    for slot, it in _given(answer).items():
        if type(it) is sys.modules["numpy"].ndarray and not it.dtype.hasobject:
            copies[slot] = it.copy("K")
        elif type(it) not in ATOMS and not isinstance(it, type):
            if not (levels and _arrays_of(it)):
                raise TypeError("the answer has another object")
            copies[slot], _ = _load(hook_calls.reduce_value(it), levels - 1)
    make, arguments, state, *_ = *_replaced(answer, copies), None
    made = make(*arguments)
    if state is not None:
        made.__setstate__(state)
    return made, copies


def _arrays_of(obj: Any) -> dict[int, Any]:
    """Each array comes under the place of its view. A word counts as a lender only if its memory names such a class."""
    words = words_of(obj)
    places = [at for at, (word, offset) in enumerate(zip(words, words[_OFFSETS:-7])) if word and ctypes.c_ssize_t(offset).value == -1]
    # Each module of Cython has its own classes of lenders.
    classes = [it for it in object.__subclasses__() if type.__getattribute__(it, "__name__") == "memoryview"] if places else []
    lenders = {struct.pack("P", id(it)) for cls in classes if cls is not memoryview for it in (cls, *cls.__subclasses__())}
    found = {at: _array_at(obj, at) for at in places if memory_at(words[at] + object.__basicsize__ - _WORD, _WORD) in lenders}
    return {at: it for at, it in found.items() if it is not None}


def _array_at(obj: Any, place: int) -> Any:
    """None unless the view covers one array whole."""
    view = _VIEW.from_address(address := id(obj) + object.__basicsize__ + place * _WORD)
    array = getattr(ctypes.py_object.from_address(address).value, "base", None) if view[0] else None
    if array is None or type(array) is not sys.modules["numpy"].ndarray or tuple(view[_LENGTHS : _LENGTHS + array.ndim]) != array.shape:
        return None
    # With the same lengths and steps it must also begin where the array does.
    steps = view[_STRIDES : _STRIDES + array.ndim]
    return array if tuple(steps) == array.strides or all(a == b or n < 2 for a, b, n in zip(steps, array.strides, array.shape)) else None


def _given(answer: tuple[Any, ...]) -> dict[Slot, Any]:
    return {(at, key): it for at, part in enumerate(answer[1:3], 1) for key, it in _items(part)}


def _items(part: Any) -> list[tuple[Any, Any]]:
    return list(part.items()) if type(part) is dict else list(enumerate(part)) if type(part) in (tuple, list) else [(None, part)]


def _replaced(answer: tuple[Any, ...], values: dict[Slot, Any]) -> tuple[Any, ...]:
    parts = list(answer)
    for at in {at for at, _ in values}:
        items = {key: values.get((at, key), it) for key, it in _items(answer[at])}
        cls = type(answer[at])
        parts[at] = items if cls is dict else cls(items.values()) if cls in (tuple, list) else items[None]
    return tuple(parts)
