"""Small tensors as nodes of a heap: a data set may have one for each example, which are too many for the walk and the pickler."""

from __future__ import annotations

import ctypes
import functools
import sys
from typing import Any

import numpy
import torch

from nbos_kernel.compat.torch import without_overrides
from nbos_kernel.internal.kinds import torch_structs as structs
from nbos_kernel.internal.objects.layouts import DESCRIBERS, IN_THIS_SCAN
from nbos_kernel.kinds import numpy_memory as arrays
from nbos_kernel.kinds import numpy_small
from nbos_kernel.kinds import torch_history as history
from nbos_kernel.kinds import torch_memory as tensors
from nbos_kernel.kinds.tensor_device import HOMES
from nbos_kernel.wire.streams import BUFFER_MIN

_COUNTS = hasattr(torch._C, "_storage_Use_Count") and hasattr(torch.Tensor, "_use_count")
# The count of a base has the array's reference, and the argument of the question.
_HOLDERS_OF_BASE = 2
_OF_ARRAYS = {tensors.small: tensors.array_in_small, tensors.small_in_storage: tensors.array_in_storage}


def describe(tensor: Any) -> tuple[Any, ...]:
    """For a tensor that has its memory to itself, and for a view."""
    if not torch._C._len_torch_function_stack():
        return _describe(tensor)
    with without_overrides():
        return _describe(tensor)


def _describe(tensor: Any) -> tuple[Any, ...]:
    step = _used_up_step(tensor) if tensor.requires_grad else None
    if not _is_bare(tensor, step is not None):
        return ()
    layout: tuple[int, ...] = (tensor.ndim, tensor.storage_offset(), *tensor.shape, *tensor.stride())
    if (shared := IN_THIS_SCAN.get(id(tensor._base))) and shared[:2] == (tensor.dtype, tensor.untyped_storage()._cdata):
        return _view(tensor, layout, shared[2])
    holders, base, storage = holders_of(tensor), tensor._base, tensor.untyped_storage()
    size, lender = storage.nbytes(), None
    if size and not storage.data_ptr():
        return ()  # autograd has zeros without memory
    is_of_host = not HOMES.noted or HOMES.of(storage) is None
    is_own = holders in _PRIVATE and size < BUFFER_MIN and is_of_host and not storage.is_shared()
    has_witnesses = structs.IS_KNOWN and tensor.ndim <= structs.MOST_AXES and (base is None or base.ndim <= structs.MOST_AXES)
    if is_own and not structs.has_own_memory(storage):
        lender = structs.lender_of(storage)
        is_own = has_witnesses and _is_all_of(lender, storage)
    if base is not None:
        if not _is_bare(base) or base.dtype is not tensor.dtype or base.untyped_storage()._cdata != storage._cdata:
            return ()
        if not is_own:
            shared = IN_THIS_SCAN[id(base)] = base.dtype, storage._cdata, structs.of_base(base, False) if structs.IS_KNOWN else ()
            return _view(tensor, layout, shared[2])
        layout = base.ndim, base.storage_offset(), *base.shape, *base.stride(), *layout
    arguments = tensor.dtype, tensor.is_inference(), *layout
    if step is not None and not (is_own and lender is None):
        return ()
    if not is_own:
        # The rows of a batch have no base in inference mode, or after `detach`.
        is_part = has_witnesses and is_of_host and tensor.nbytes < min(size, BUFFER_MIN)
        return (_one_tuple(tensors.small_in_storage, *arguments), id(storage), 0, 0, *structs.of_part(tensor, storage)) if is_part else ()
    make = (tensors.small_used_up, step) if step else (tensors.small if lender is None else tensors.small_in_array,)
    call = _one_tuple(*make, *arguments)
    if not has_witnesses:
        return ctypes.string_at(storage.data_ptr(), size), call
    witnesses = structs.of_tensor(tensor, base is not None) + structs.of_storage(storage, lender is not None)
    witnesses += structs.of_step(tensor) if step else () if base is None else structs.of_base(base, True)
    if lender is not None:
        return call, id(lender), 0, 0, *witnesses, *numpy_small.witnesses(lender)
    return call, 0, storage.data_ptr(), size, *witnesses


def _used_up_step(tensor: Any) -> str | None:
    """The name of the last step, for such a loss as a training loop collects."""
    last = tensor.grad_fn if tensor._base is None else None
    return type(last).__name__ if last is not None and history.is_used_up(last) else None


def _view(tensor: Any, layout: tuple[int, ...], of_base: tuple[int, ...]) -> tuple[Any, ...]:
    if not of_base or tensor.ndim > structs.MOST_AXES:
        return b"", (tensors.small_view, tensor._base, *layout)
    return _one_tuple(tensors.small_view, *layout), id(tensor._base), 0, 0, *structs.of_tensor(tensor, True), *of_base


@functools.lru_cache(maxsize=1024)
def _one_tuple(*call: Any) -> tuple[Any, ...]:
    """The scanner keeps the call of each tensor, and most are equal."""
    return call


def _is_all_of(array: Any, storage: Any) -> bool:
    """Whether `from_numpy` would make such a storage of the array again."""
    if type(array) is not numpy.ndarray or array.dtype.kind not in "biufc" or not (array.flags.behaved and array.dtype.isnative):
        return False
    return (arrays.address(array), array.nbytes) == (storage.data_ptr(), storage.nbytes()) and _has_plain_memory(array)


def _has_plain_memory(array: Any) -> bool:
    """The tensor of a mapped file, or of another library's memory, travels as a copy."""
    return arrays.in_memory_order(array).flags.c_contiguous and arrays.root_of(array)[1] is None


def _describe_array(array: Any) -> tuple[Any, ...]:
    """For the result of `numpy()`, whose tensor nothing else holds."""
    if sys.getrefcount(array.base) > _HOLDERS_OF_BASE or len(found := describe(tensor := array.base)) <= 2:
        return ()
    make = _OF_ARRAYS.get(found[0][0])
    if make is None:
        return ()
    with without_overrides():
        again = tensor.numpy()
    if again.dtype is not array.dtype or _layout_of(again) != _layout_of(array):
        return ()
    call = _one_tuple(make, *found[0][1:])
    return call, *found[1:4], *numpy_small.witnesses(array), id(tensor), object.__basicsize__, *found[4:]


def _layout_of(array: Any) -> tuple[Any, ...]:
    return arrays.address(array), array.shape, array.strides, arrays.is_writeable(array)


def _is_bare(it: Any, has_history: bool = False) -> bool:
    """Whether it is nothing but numbers in the host's memory."""
    if type(it) is not torch.Tensor or not it.is_cpu or it.layout is not torch.strided:
        return False
    if it.retains_grad if has_history else it.requires_grad or it.grad is not None:
        return False
    return not (it.is_quantized or it.is_nested or it.is_conj() or it.is_neg() or it.__dict__ or it._backward_hooks)


def holders_of(tensor: Any) -> tuple[int, ...]:
    """The references of torch and of Python to its memory and to its base. A node has no token for these, so a seal has to count them."""
    if not _COUNTS:
        return ()
    storage, base = tensor.untyped_storage(), tensor._base
    counts = torch._C._storage_Use_Count(storage._cdata), sys.getrefcount(storage)
    return counts if base is None else (*counts, base._use_count(), sys.getrefcount(base))


with without_overrides(), torch._C._DisableTorchDispatch(), torch.inference_mode(False):
    # Versions of torch count differently.
    _PRIVATE = holders_of(torch.empty(1, device="cpu")), holders_of(torch.empty(1, device="cpu")[0])
if _COUNTS:
    DESCRIBERS[torch.Tensor] = describe
    numpy_small.BY_LENDER[torch.Tensor] = _describe_array
