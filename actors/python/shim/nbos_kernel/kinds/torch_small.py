"""Small tensors as nodes of a heap: a data set may have one for each example, which are too many for the walk and the pickler."""

from __future__ import annotations

import ctypes
import sys
from typing import Any

import torch

from nbos_kernel.compat.torch import without_overrides
from nbos_kernel.internal.objects.layouts import DESCRIBERS, IN_THIS_SCAN
from nbos_kernel.kinds import torch_memory as tensors
from nbos_kernel.kinds.tensor_device import HOMES
from nbos_kernel.wire.streams import BUFFER_MIN

_COUNTS = hasattr(torch._C, "_storage_Use_Count") and hasattr(torch.Tensor, "_use_count")


def describe(tensor: Any) -> tuple[Any, ...]:
    """For a tensor that has its memory to itself, and for a view."""
    if not torch._C._len_torch_function_stack():
        return _describe(tensor)
    with without_overrides():
        return _describe(tensor)


def _describe(tensor: Any) -> tuple[Any, ...]:
    if not _is_bare(tensor):
        return ()
    layout: tuple[int, ...] = (tensor.ndim, tensor.storage_offset(), *tensor.shape, *tensor.stride())
    if (shared := IN_THIS_SCAN.get(id(tensor._base))) and shared == (tensor.dtype, tensor.untyped_storage()._cdata):
        return b"", (tensors.small_view, tensor._base, *layout)
    holders, base, storage = holders_of(tensor), tensor._base, tensor.untyped_storage()
    size = storage.nbytes()
    is_own = holders in _PRIVATE and size < BUFFER_MIN and storage.resizable() and not (HOMES.noted and HOMES.of(storage) is not None)
    if base is not None:
        if not _is_bare(base) or base.dtype is not tensor.dtype or base.untyped_storage()._cdata != storage._cdata:
            return ()
        if not is_own:
            IN_THIS_SCAN[id(base)] = base.dtype, storage._cdata
            return b"", (tensors.small_view, base, *layout)
        layout = base.ndim, base.storage_offset(), *base.shape, *base.stride(), *layout
    return (ctypes.string_at(storage.data_ptr(), size), (tensors.small, tensor.dtype, tensor.is_inference(), *layout)) if is_own else ()


def _is_bare(it: Any) -> bool:
    """Whether it is nothing but numbers in the host's memory."""
    if type(it) is not torch.Tensor or not it.is_cpu or it.requires_grad or it.layout is not torch.strided or it.grad is not None:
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
