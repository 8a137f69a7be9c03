"""Reads torch's structures in C++, which say whose memory a storage has, and are the witnesses of a tensor's description.

Their layout is no part of any interface, so it is measured and checked first. With an unknown one tensors only take longer.
"""

from __future__ import annotations

import ctypes
import functools
import sys
from contextlib import suppress
from typing import Any, NamedTuple

import numpy
import torch

from nbos_kernel.compat.torch import without_overrides

# The bytes of a `THPVariable`, a `StorageImpl` and a deleter's context.
_OBJECT, _STORAGE, _CONTEXT = torch.Tensor.__base__.__basicsize__, 88, 40
# A field is looked for among so many words.
_MOST_WORDS = 32
# A step of a history has its serial number within so many bytes.
_STEP = 32
# Objects of Python and of torch begin with so many bytes, among them their count of references.
_HEAD = 16
# A `TensorImpl` has room for the sizes of so many axes.
MOST_AXES = 5


def _words(address: int, size: int) -> list[int]:
    return (ctypes.c_size_t * (size // 8)).from_address(address)[:]


def of_tensor(tensor: Any, is_view: bool) -> tuple[int, ...]:
    return id(tensor) + _HEAD, _OBJECT - _HEAD, id(tensor), 0, *_of_structure(tensor._cdata, _HEAD, _VIEW_META if is_view else _META)


def of_base(base: Any, is_private: bool) -> tuple[int, ...]:
    """These follow the witnesses of its view. The counts of a shared base change with each other view."""
    start = 0 if is_private else _HEAD
    return *_of_structure(base._cdata, start, _META), id(base) + start, _OBJECT - start, id(base), 0


def _of_structure(address: int, start: int, meta_size: int) -> tuple[int, ...]:
    meta = ctypes.c_size_t.from_address(address + 24).value
    return (address + start, _TENSOR - start, meta, meta_size) if meta else (address + start, _TENSOR - start)


def of_storage(storage: Any, has_lender: bool) -> tuple[int, ...]:
    own = storage._cdata, _STORAGE, id(storage), _HEAD
    return (*own, _words(storage._cdata, _STORAGE)[4], _CONTEXT) if has_lender else own


def of_part(tensor: Any, storage: Any) -> tuple[int, ...]:
    """For a tensor without a base in a shared storage."""
    return *of_tensor(tensor, False), storage._cdata + _HEAD, _STORAGE - _HEAD


def of_step(tensor: Any) -> tuple[int, ...]:
    """The last step of a history begins with its class and its serial number. Its hooks lie in a dictionary of the tensor."""
    hooks = tensor._backward_hooks
    step = _words(_words(tensor._cdata, _TENSOR)[3], _META)[_GRAD_AT + 1]
    return (step, _STEP) if hooks is None else (step, _STEP, id(hooks) + _HEAD, 8)


def has_own_memory(storage: Any) -> bool:
    """A storage that `numpy()` has lent is as fixed in size as one that borrows."""
    return bool(storage.resizable()) or (_DELETERS is not None and _words(storage._cdata, _STORAGE)[_DELETERS.at] == _DELETERS.of_own)


def lender_of(storage: Any) -> Any:
    """The array that `from_numpy` has made this storage of, or None."""
    if (known := _DELETERS) is None or (words := _words(storage._cdata, _STORAGE))[known.at] != known.of_borrowed:
        return None
    address, _, *functions = _words(words[known.at + 1], _CONTEXT)[known.array_at :][:4]
    lender = ctypes.cast(address, ctypes.py_object).value if functions == known.of_array else None
    return lender if issubclass(type(lender), numpy.ndarray) else None


def is_without_tensor(saved: Any) -> bool:
    """Whether a saved value of a step was freed, was given to a hook, or was never needed. An older torch does not say so itself."""
    return _tensor_in(saved) == _no_tensor()


def _tensor_in(saved: Any) -> int:
    return _words(_words(id(saved) + _HEAD, 8)[0], 8)[0]


@functools.cache
def _no_tensor() -> int | None:
    """A product saves only the factor that needs no gradient."""
    with without_overrides(), torch._C._DisableTorchDispatch(), torch.inference_mode(False), torch.enable_grad():
        factor = torch.ones(1, device="cpu")
        step = (factor.clone().requires_grad_() * factor).grad_fn
    return _tensor_in(step._raw_saved_self) if _tensor_in(step._raw_saved_other) == factor._cdata else None


class _Deleters(NamedTuple):
    """A storage has the address of its memory, a deleter and its context, in a place that depends on the version."""

    at: int
    of_own: int
    of_borrowed: int
    # The place of the array in the context, and the functions that release it.
    array_at: int
    of_array: list[int]


def _find_deleters() -> _Deleters | None:
    array = numpy.ones(3)
    storages = torch.ones(1, device="cpu").untyped_storage(), torch.from_numpy(array).untyped_storage()
    own, borrowed = (_words(it._cdata, _STORAGE) for it in storages)
    at = borrowed.index(array.ctypes.data) + 1
    if sys.platform != "linux" or own[at + 1] != storages[0].data_ptr():  # own memory is its own context
        return None
    context = _words(borrowed[at + 1], _CONTEXT)
    array_at = context.index(id(array), 0, 2)
    return _Deleters(at, own[at], borrowed[at], array_at, context[array_at + 2 :][:2])


def _up_to(address: int, word: int) -> list[int]:
    """The words of a structure that end with this one. Nothing behind it is read."""
    found = (at for at in range(_MOST_WORDS if address else 0) if _words(address + 8 * at, 8) == [word])
    return _words(address, 8 * (next(found, -1) + 1))


def _measure() -> tuple[int, int, int, int] | None:
    """The bytes of a `TensorImpl`, an `AutogradMeta` and that of a view up to its base, and the place of the gradient in the latter two."""
    view = torch.from_numpy(array := numpy.ones((3, 7)))[1:]
    # The objects of the base and of the storage have to live on without a reference from Python. An older torch marks them by a bit.
    base, storage = ((id(it) | 1, it._cdata) for it in (view._base, view.untyped_storage()))
    own, of_memory = _up_to(view._cdata, torch._C._dispatch_keys(view).raw_repr()), _words(storage[1], _STORAGE)
    of_base, at = _words(base[1], 8 * len(own)), own.index(id(view))
    found = (
        own[2],
        of_base[3],
        of_base[at] | 1,
        own[at + 1 :][:3],
        own[at + 7 :][:2],
        own[at + 12 :][:2],
        of_memory[2:7:4],
        of_memory[10] | 1,
    )
    wanted = storage[1], 0, base[0], [2, 2, 7], [7, 1], [7, 14], [array.ctypes.data, array.nbytes], storage[0]
    if found != wanted or view._cdata not in _words(id(view), _OBJECT):
        return None
    before = _up_to(own[3], base[1])
    view.grad, view.requires_grad = view.clone(), True
    after = _words(own[3], 8 * len(before))
    grad, *_, flags = (at for at, it in enumerate(after) if it != before[at])
    return (8 * len(own), 8 * (flags + 1), 8 * len(after), grad) if after[grad:][:2] == [view.grad._cdata, 0] else None


_DELETERS: _Deleters | None = None
_MEASURED: tuple[int, int, int, int] | None = None
with without_overrides(), torch._C._DisableTorchDispatch(), torch.inference_mode(False):
    with suppress(AttributeError, RuntimeError, ValueError):  # a torch may not know this numpy
        _DELETERS = _find_deleters()
        _MEASURED = _DELETERS and _measure()
IS_KNOWN = _MEASURED is not None
_TENSOR, _META, _VIEW_META, _GRAD_AT = _MEASURED or (0, 0, 0, 0)
