"""Finds the tensors and storages that the process has on GPUs.

The garbage collector knows all tensors of Python code, among some hundred thousand other objects. New ones are nearly always in its young
generations. So the old one is searched only when torch's own counts say that something is missing: the bytes that its allocator has given
out, and the holders of each storage.
"""

from __future__ import annotations

import bisect
import gc
import itertools
import sys
import weakref
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from nbos_kernel.gpu.cuda import Cuda
from nbos_kernel.internal.kinds.twins import TWINS, plainly, weak
from nbos_kernel.kinds.tensor_device import is_wrapper
from nbos_kernel.kinds.torch_history import saved_values


@dataclass
class Found:
    # The tensors of Python code. The storages include those that only histories have.
    tensors: list[Any] = field(default_factory=list)
    storages: dict[int, Any] = field(default_factory=dict)
    # By storage: how many hold it besides the tensors that were found.
    others: dict[int, int] = field(default_factory=dict)
    # By device: the bytes in use that are in none of the storages.
    hidden: list[int] = field(default_factory=list)


class Census:
    def __init__(self, cuda: Cuda) -> None:
        self._cuda = cuda
        self._known: dict[int, weakref.ref[Any]] = {}
        # The counts of the last search of all objects, which no further search would explain.
        self._others: dict[int, int] = {}
        self._hidden: list[int] = []
        # Each recorded graph refers to its class.
        self._graph_references = 0
        self.has_graphs = False

    def forget(self, tensor: Any) -> None:
        self._known.pop(id(tensor), None)

    def note(self, tensor: Any) -> None:
        self._known[id(tensor)] = weakref.ref(tensor)

    def likely(self) -> list[Any]:
        """The known tensors and the young ones."""
        known = {key: tensor for key, reference in list(self._known.items()) if (tensor := reference()) is not None}
        self._known = {key: weakref.ref(tensor) for key, tensor in known.items()}
        return [*known.values(), *instances(sys.modules["torch"].Tensor, 0), *instances(sys.modules["torch"].Tensor, 1)]

    def look_for_graphs(self) -> None:
        cuda = sys.modules["torch"].cuda
        references = sys.getrefcount(cuda.CUDAGraph)
        if references != self._graph_references:
            self.has_graphs = bool(instances(cuda.CUDAGraph))
        self._graph_references = references

    def take(self) -> Found:
        torch = sys.modules["torch"]
        self.look_for_graphs()
        if not self.has_graphs:
            self._cuda.free_workspaces()
        self._cuda.finish_frees()
        is_first = not self._known and not self._hidden
        found = self._count(self.likely())
        is_explained = not is_first and found.hidden == (self._hidden or [0] * len(found.hidden))
        if not is_explained or any(count > self._others.get(key, 0) for key, count in found.others.items()):
            del found
            found = self._count(instances(torch.Tensor))
            if any(found.hidden):
                del found
                gc.collect()  # a cycle that nothing refers to may hold a history
                found = self._count(instances(torch.Tensor))
        self._others, self._hidden = found.others, found.hidden
        self._known = {id(it): weakref.ref(it) for it in found.tensors}
        return found

    def _count(self, alive: list[Any]) -> Found:
        torch, found, holders = sys.modules["torch"], Found(), Counter[int]()
        found.storages = {it._cdata: it for twin in TWINS if (it := twin.storage()) is not None}
        with plainly():
            # The list keeps the tensors that are made on the way, which count as holders.
            every = [(tensor, is_saved) for tensor, is_saved in with_parts(alive) if tensor.is_cuda]
            for tensor, is_saved in every:
                storage = storage_of(tensor)
                if storage is not None and (storage.device.type != "cuda" or storage._cdata in TWINS.scratch):
                    continue  # a fake tensor of the compiler, or one of nbos
                if not is_saved:
                    found.tensors.append(tensor)
                if storage is not None and not is_wrapper(tensor):
                    found.storages[storage._cdata] = storage
                    holders[storage._cdata] += 1
        found.others = {key: torch._C._storage_Use_Count(key) - 1 - holders[key] for key in found.storages}
        _find_lenders(found.storages)
        found.hidden = self._cuda.held()
        for storage in found.storages.values():
            if storage.resizable():
                found.hidden[storage.device.index] -= storage.nbytes()
        found.hidden = [max(size, 0) for size in found.hidden]
        return found


def instances(base: type, generation: int | None = None) -> list[Any]:
    """The objects of a class that the collector knows. No Python code runs for each of the others."""
    classes = [base]
    for cls in classes:
        classes += type.__subclasses__(cls)
    objects = gc.get_objects(generation)
    found = list(itertools.compress(objects, map(set(map(id, classes)).__contains__, map(id, map(type, objects)))))
    objects.clear()  # it may have what has it
    return found


def storage_of(tensor: Any) -> Any:
    try:
        return tensor.untyped_storage()
    except (RuntimeError, NotImplementedError):
        return None  # a sparse tensor has none


def with_parts(alive: list[Any]) -> Iterator[tuple[Any, bool]]:
    """Each of these tensors and those that only they know, once, and whether it is a part that Python code cannot get as it is."""
    torch = sys.modules["torch"]
    inner: list[Any] = []
    seen: dict[int, Any] = {}
    steps = set[Any]()
    for work in (alive, inner):
        while work:
            tensor = work.pop()
            if id(tensor) in seen:
                continue
            seen[id(tensor)] = tensor
            yield tensor, work is inner
            with suppress(RuntimeError):  # see _is_spoiled in kinds/torch.py
                if tensor._base is not None:
                    work.append(tensor._base)
                if (tensor.is_leaf or tensor.retains_grad) and tensor.grad is not None:
                    work.append(tensor.grad)
                if tensor.is_sparse and tensor.is_cuda:
                    inner += [tensor.detach()._indices().data, tensor.detach()._values().data]
                if tensor.grad_fn is not None:
                    inner += [it for it in saved_values(tensor.grad_fn, steps) if isinstance(it, torch.Tensor)]


def _find_lenders(storages: dict[int, Any]) -> None:
    """Notes each storage that lies inside another, which then has to stay at its address."""
    foreign = [it for it in storages.values() if not it.resizable() and it.nbytes()]
    owners = sorted((it.data_ptr(), key) for key, it in storages.items() if it.resizable() and it.nbytes()) if foreign else []
    borrowed = {}
    for storage in foreign:
        if at := bisect.bisect(owners, (storage.data_ptr() + 1, 0)):
            start, key = owners[at - 1]
            if storage.data_ptr() + storage.nbytes() <= start + storages[key].nbytes():
                borrowed[storage._cdata] = weak(storage), key, storage.data_ptr() - start
                TWINS.exported[key] = weak(storages[key])
    TWINS.borrowed = borrowed
