"""Tensors of a GPU that have come from another process or from an earlier version. They lie in host memory until the first lease.

The tensor objects stay. Each is put over the device's storage with the layout that it had, and the host's memory becomes the twin.
"""

from __future__ import annotations

import gc
import sys
from contextlib import suppress
from typing import Any

from nbos_kernel.internal.gpu.census import Census, instances, storage_of, with_parts
from nbos_kernel.internal.kinds.twins import TWINS, plainly
from nbos_kernel.kinds.tensor_device import HOMES, is_wrapper


def find(census: Census) -> list[list[Any]]:
    """For each such storage all tensors that lie in it. All objects are searched only if torch counts more than the census knows."""
    with plainly():
        found = _by_storage(census.likely(), census)
        if len(found) < len(list(HOMES)) or any(_other_holders(sharing)[0] > 1 for sharing in found):
            del found
            found = _by_storage(instances(sys.modules["torch"].Tensor), census)
    return found


def _by_storage(alive: list[Any], census: Census) -> list[list[Any]]:
    found: dict[int, list[Any]] = {}
    for tensor, is_saved in with_parts(alive):
        if (storage := storage_of(tensor)) is not None and not is_wrapper(tensor):
            if HOMES.of(storage) is None:
                continue
            found.setdefault(storage._cdata, []).append(tensor)
        if not is_saved:
            census.note(tensor)
    return list(found.values())


def move_to(devices: int, census: Census) -> None:
    """Those of further devices stay. After an error or an interrupt, the tensors of a storage are all here or all there."""
    if all(position >= devices for position in HOMES):
        return
    torch, moves = sys.modules["torch"], []
    with plainly():
        usual = _other_holders([torch.empty(1, device="cpu")])
        for sharing in find(census):
            is_alone = _other_holders(sharing) == usual
            host = sharing[0].untyped_storage()
            position = HOMES.of(host)
            if position is None or position >= devices:
                continue
            if not host.resizable():  # `Tensor.numpy` makes it so for ever
                sharing = _without_bases_of_arrays(sharing)
            device = torch.empty(host.nbytes(), dtype=torch.uint8, device=f"cuda:{position}").untyped_storage()
            # Memory that an array or a history has too is left to them, with its values.
            TWINS.add(device, host if is_alone and host.resizable() and not host.is_shared() else host.clone())
            moves.append((sharing, host, device))
        TWINS.restore()
        for sharing, host, device in moves:
            _move(sharing, device)
            HOMES.forget(host)


def _other_holders(sharing: list[Any]) -> tuple[int, int]:
    """How many refer to the memory of these tensors besides them, in C++ and in Python. The versions of both add their own."""
    storage = sharing[0].untyped_storage()
    return sys.modules["torch"]._C._storage_Use_Count(storage._cdata) - len(sharing), sys.getrefcount(storage)


def _without_bases_of_arrays(sharing: list[Any]) -> list[Any]:
    """`Tensor.numpy` makes a tensor that only the array refers to, whose memory it keeps alive. It must stay where it is. The collector
    does not know arrays, so it is a tensor that nothing refers to as far as it knows."""
    known = {id(it) for holder in gc.get_referrers(*sharing) if holder is not sharing for it in gc.get_referents(holder)}
    with suppress(RuntimeError):  # see _is_spoiled in kinds/torch.py
        known |= {id(part) for it in sharing for part in (it._base, it.grad if it.is_leaf or it.retains_grad else None)}
    return [it for it in sharing if id(it) in known or it.requires_grad or it.__class__ is not sys.modules["torch"].Tensor]


def _move(sharing: list[Any], storage: Any) -> None:
    before = sharing and sharing[0].untyped_storage()
    try:
        for tensor in sharing:
            _put(tensor, storage)
    except BaseException:
        for tensor in sharing:
            _put(tensor, before)
        raise


def _put(tensor: Any, storage: Any) -> None:
    from nbos_kernel.kinds import torch_memory  # a file that is loaded only where torch is

    marks = (tensor.is_conj(), tensor.is_neg(), tensor.is_inference())
    made = torch_memory.over_storage(storage, tensor.dtype, tensor.storage_offset(), tensor.size(), tensor.stride(), marks)
    with sys.modules["torch"].inference_mode(marks[2]):
        tensor.data = made
    if tensor.is_leaf and tensor.grad is not None and tensor.grad.is_sparse:
        tensor.grad.data = tensor.grad.data.to(storage.device)
