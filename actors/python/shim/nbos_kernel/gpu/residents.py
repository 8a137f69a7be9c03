"""The memory that torch's tensors have on GPUs: moved as a whole, storage by storage.

The tensor objects stay: parameters, their gradients, what optimizers hold, views, whatever a closure or a list has. Each is
put over the memory's new place with the layout it had, so that what shared memory goes on sharing it. Tensors are found
through the garbage collector, which knows all that Python code can reach, and through their histories, which hold
values for ``backward``. A value that torch does not show there stays on the device, which is reported.

Both memories of a tensor are kept, as a `Twin`: the one on the device between cells, until another session needs the GPU, and the
one in host memory while a cell with GPUs runs. Content crosses the bus only where it may have changed on the other side. On the device
that is found out by adding it up (see ``sums``). In host memory it is known from who could reach it: the kernel calls `suspect`, and
torch counts what its own functions change.

Host memory that others have too is left to them, with the values that it has: an array that was made from a tensor between cells, or
a computation's history.

A model with its optimizer has thousands of tensors. Those that nothing can have touched between two cells go back to their devices in
`Residents._swap`, which does for each only what cannot be left out. After a cell all objects of the process are looked through for
tensors on devices, unless there can be none but those that the cell began with (`_none_but_known`).
"""

from __future__ import annotations

import functools
import gc
import itertools
import sys
import threading
import weakref
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any, Protocol

from nbos_kernel.gpu.cuda import shown
from nbos_kernel.gpu.offload import Backend, Failed, Left
from nbos_kernel.kinds.tensor_device import HOMES, is_wrapper
from nbos_kernel.kinds.torch_history import saved_values

_HISTORY = "the history of a computation (a loss that was kept, for one) holds values for backward()"
_HIDDEN = "something that is not a tensor of Python code holds it"


class Memory(Protocol):
    """Of the devices that the process sees: `cuda.Cuda`, or another in tests."""

    def started(self) -> bool:
        """False as long as the process has not used a device."""

    def settle(self) -> None:
        """Wait for all that is being computed."""

    def position(self, storage: Any) -> int | None:
        """The device a storage is on; None for host memory."""

    def to_host(self, storage: Any) -> Any:
        """A copy of a storage in host memory."""

    def to_device(self, storage: Any, position: int) -> Any:
        """A copy of a storage on a device."""

    def write(self, target: Any, source: Any) -> None:
        """Copy the content of a storage into another one of the same size."""

    def sums_of(self, storages: list[Any]) -> list[bytes | None]:
        """What differs when the content of a storage on a device does. None where copying it is as good."""

    def release(self) -> None:
        """Give caches back to the devices. On any thread, while no cell uses them."""

    def held(self) -> list[int]:
        """Bytes in use, by device."""

    def fixing(self) -> tuple[tuple[type, str], ...]:
        """Classes of which no object may exist for anything to move, and why."""

    def begin(self, devices: int) -> None:
        """Raises `Failed` when the process cannot use the devices of this cell."""


@dataclass(slots=True)
class Twin:
    """A memory on a device and one on the host that had the same content when the tensors moved from one to the other."""

    position: int
    # Weak references to both: one is gone when no tensor lies in it any more and it is not the spare one.
    device: Any
    host: Any
    # The one in which no tensor lies: between cells the device's, None when it was given away; while a cell with GPUs runs the host's.
    spare: Any
    # Of the content that both had.
    sums: bytes | None
    # Of the GPU on this host.
    index: int = 0
    # Somebody else has the host's memory too, or may have written to it.
    suspect: bool = False
    # Those that lie in the host's between cells, weakly, and how often torch had changed each.
    tensors: list[weakref.ref[Any]] = field(default_factory=list)
    versions: list[int | None] = field(default_factory=list)
    # Where each lay in the device's memory: type, offset, size and strides. None where that does not tell all.
    layouts: list[tuple[Any, ...]] | None = None

    def known(self) -> list[Any]:
        """The tensors that were put over the host's memory and lie there still."""
        found = []
        for reference, version in zip(self.tensors, self.versions):
            tensor = reference()
            if tensor is not None and tensor.untyped_storage()._cdata == self.host.cdata:
                self.suspect = self.suspect or _version(tensor) != version
                found.append(tensor)
        return found


class Residents(Backend):
    def __init__(self, memory: Memory) -> None:
        self.memory = memory
        # Held to read or change the two below, and while caches are given back: `vacate` comes on another thread.
        self._lock = threading.Lock()
        self._copies: list[Twin] = []
        # From before the tensors move to the devices until they are back. Nothing on the devices is a copy then.
        self._in_use = False
        # While a cell with GPUs runs, by the address of the device's storage. A weak reference keeps others from getting the address.
        self._away: dict[int, Twin] = {}
        # How many refer to the classes that matter here, as of the end of the last cell with GPUs. Each of their objects does.
        self._counts: list[int] = []

    # Before a cell with GPUs.

    def bring_back(self, devices: int) -> None:
        self.memory.begin(devices)
        if "torch" not in sys.modules:
            return
        with self._lock:
            copies, self._copies, self._in_use = self._copies, [], True
        # Those beyond the devices of this cell are let go of: nobody uses them, and they may need the room.
        twins = {twin.host.cdata: twin for twin in copies if twin.position < devices}
        copies.clear()
        why = self._bring_back(devices, twins)
        twins.clear()
        if why is not None:
            raise Failed(f"NB0910: the session's tensors do not go back to {why}")  # from here: a traceback keeps all that its frames have

    def _bring_back(self, devices: int, twins: dict[int, Twin]) -> str | None:
        def is_awaited(storage: Any) -> bool:
            position = HOMES.of(storage)
            return position is not None and position < devices

        written: list[Any] = []
        with _plainly():
            self._swap(twins)
            for twin in twins.values():
                sharing = twin.known()
                if sharing and _have_it_alone(sharing) and (why := self._to_device(sharing, twin.position, twin, True, written)):
                    return why
            if any(position < devices for position in HOMES):
                # What came from another host, and memory in which more lies than was known.
                for sharing in _by_storage(_tensors(), is_awaited):
                    storage = sharing[0].untyped_storage()
                    position, twin_of_it = HOMES.of(storage), twins.get(storage._cdata)
                    assert position is not None
                    if not storage.resizable():
                        sharing = _without_bases_of_arrays(sharing)
                    HOMES.forget(storage)
                    del storage
                    if sharing and (why := self._to_device(sharing, position, twin_of_it, _have_it_alone(sharing), written)):
                        return why
            for storage, sums in zip(written, self.memory.sums_of(written)):
                self._away[storage._cdata].sums = sums
        return None

    def _swap(self, twins: dict[int, Twin]) -> None:
        """Put tensors back over their copies on the devices, where nothing can have changed either memory. Takes those twins out."""
        torch = sys.modules["torch"]
        if not hasattr(torch._C, "_storage_Use_Count"):
            return
        use_count, (usual, in_python), swapped = torch._C._storage_Use_Count, _usual_holders()[0], []
        # A tensor takes the layout of another one and its memory, not the other one itself: one of each type and device serves for all.
        blanks: dict[Any, Any] = {}
        for address, twin in twins.items():
            device = twin.spare
            if twin.suspect or twin.layouts is None or device is None:
                continue
            tensors: list[Any] = [reference() for reference in twin.tensors]
            if twin.versions != [None if tensor is None else tensor._version for tensor in tensors]:
                continue
            host = tensors[0].untyped_storage()
            # As in `_have_it_alone`.
            if (
                host._cdata != address
                or use_count(address) != usual + len(tensors) - 1
                or sys.getrefcount(host) != in_python
                or not host.resizable()
                or host.is_shared()
            ):
                continue
            for tensor, (dtype, *layout) in zip(tensors, twin.layouts):
                blank = blanks.get((dtype, twin.position))
                if blank is None:
                    blank = blanks[dtype, twin.position] = torch.empty(0, dtype=dtype, device=device.device)
                tensor.data = blank.set_(device, *layout)
            twin.spare = host
            self._away[twin.device.cdata] = twin
            swapped.append(address)
        for address in swapped:
            del twins[address]
        HOMES.forget_all(swapped)

    def _to_device(self, sharing: list[Any], position: int, twin: Twin | None, alone: bool, written: list[Any]) -> str | None:
        """Move the tensors of one host memory, which nobody else has if they have it `alone`. Returns why they stay, if they do. A device's
        storage of which the sums are not known is added to `written`."""
        is_same = twin is not None and alone and not twin.suspect
        host = sharing[0].untyped_storage()
        device = None if twin is None else twin.spare
        if device is not None and device.nbytes() != host.nbytes():
            device, is_same = None, False
        try:
            if device is None:
                device = self.memory.to_device(host, position)
            elif not is_same:
                self.memory.write(device, host)
            _move(sharing, device)
        except Exception as error:  # noqa: BLE001 - most often it is out of memory
            HOMES.note(host, position)
            return f"GPU {position}: {error}"
        HOMES.forget(host)
        sums = twin.sums if twin is not None and is_same else None
        if not is_same:
            written.append(device)
        tensors = list(map(weakref.ref, sharing))
        self._away[device._cdata] = Twin(position, _weak(device), _weak(host), host if alone else None, sums, tensors=tensors)
        return None

    # After it.

    def give_back(self) -> list[Left]:
        if "torch" not in sys.modules:
            return []
        with self._lock:
            self._in_use = True
        try:
            return self._give_back() if self.memory.started() else []
        except Exception as error:  # noqa: BLE001 - a device that failed refuses everything
            return self._left(f"{type(error).__name__}: {error}")
        finally:
            with self._lock:
                self._in_use = False

    def _give_back(self) -> list[Left]:
        memory = self.memory
        memory.settle()
        failed: list[str] = []
        if any(self._beside(self._copies)):
            fixing = memory.fixing()
            groups = self._none_but_known()
            if groups is None:
                *fixed, alive = _instances(*(cls for cls, _ in fixing), sys.modules["torch"].Tensor)
                failed += [why for (_, why), found in zip(fixing, fixed) if found]
                fixed.clear()
                groups = [] if failed else self._on_devices(alive)
                alive.clear()
            if not failed:
                copies = self._copies + self._all_to_host(groups, failed)
                memory.release()  # cuBLAS keeps some for its next call
                shared = [twin for twin in copies if not _is_only_spare(twin)]
                if not failed and (shared or any(self._beside(copies))):
                    gc.collect()  # a cycle of objects that nothing refers to any more may hold a history
                for twin in shared:
                    if not _is_only_spare(twin):
                        twin.spare = None  # it would stay on the device in any case
                self._copies = copies
        self._away = {address: twin for address, twin in self._away.items() if not _is_gone(twin.device)}
        memory.release()
        self._counts = [] if failed else self._count()
        return self._left(failed[0] if failed else None)

    def _count(self) -> list[int]:
        torch = sys.modules["torch"]
        return [sys.getrefcount(cls) for cls in (torch.Tensor, torch.nn.Parameter, *(cls for cls, _ in self.memory.fixing()))]

    def _none_but_known(self) -> list[list[Any]] | None:
        """The tensors on devices, by their memory, if nothing else is there: the cell has left no new ones and none has another holder."""
        if self._counts != self._count() or not hasattr(sys.modules["torch"]._C, "_storage_Use_Count"):
            return None
        self.memory.release()
        held, (usual, in_python) = self.memory.held(), _usual_holders()[0]
        known = [reference() for twin in self._away.values() for reference in twin.tensors]
        groups = self._on_devices([tensor for tensor in known if tensor is not None])
        known.clear()
        for sharing in groups:
            if _holders(sharing[0]) != (usual + len(sharing) - 1, in_python):
                return None
            storage = sharing[0].untyped_storage()
            held[self.memory.position(storage) or 0] -= storage.nbytes()
        return None if any(held) else groups

    def _on_devices(self, alive: list[Any]) -> list[list[Any]]:
        with _plainly():
            return list(_by_storage(alive, lambda storage: self.memory.position(storage) is not None))

    def _all_to_host(self, groups: list[list[Any]], failed: list[str]) -> list[Twin]:
        with _plainly():
            sums = self.memory.sums_of([sharing[0].untyped_storage() for sharing in groups])
            return [twin for sharing, sums_now in zip(groups, sums) if (twin := self._to_host(sharing, sums_now, failed)) is not None]

    def _to_host(self, sharing: list[Any], sums: bytes | None, failed: list[str]) -> Twin | None:
        """`failed` gets the reason if they stay: host memory is full, a kind of tensor that cannot be moved."""
        device = sharing[0].untyped_storage()
        position = self.memory.position(device)
        assert position is not None
        twin = self._away.pop(device._cdata, None)
        host = None if twin is None else twin.spare
        try:
            if twin is None or host is None or host.nbytes() != device.nbytes():
                host = self.memory.to_host(device)
                twin = Twin(position, _weak(device) if twin is None else twin.device, _weak(host), None, None)
            elif sums is None or sums != twin.sums:
                self.memory.write(host, device)
            layouts = _move(sharing, host)
        except Exception as error:  # noqa: BLE001
            failed.append(f"{type(error).__name__}: {error}")
            return None
        HOMES.note(host, position, twin.host)
        lent = shown()
        twin.index = lent[position].index if position < len(lent) else position
        twin.spare, twin.sums, twin.suspect = device, sums, False
        twin.tensors, twin.versions = list(map(weakref.ref, sharing)), list(map(_version, sharing))
        twin.layouts = None if None in layouts else layouts
        return twin

    def _beside(self, copies: list[Twin]) -> list[int]:
        """Bytes in use on each device, without these copies."""
        held = self.memory.held()
        for twin in copies:
            if twin.spare is not None:
                held[twin.position] -= twin.spare.nbytes()
        return [max(size, 0) for size in held]

    def _left(self, why: str | None) -> list[Left]:
        try:
            held = self._beside(self._copies)
        except Exception:  # noqa: BLE001 - a device that failed does not even say that
            return [Left(0, 0, why or _HIDDEN)]
        if not any(held):
            return []
        if why is None:
            why = _HISTORY if any(map(_has_history, _tensors())) else _HIDDEN
        return [Left(position, size, why) for position, size in enumerate(held) if size]

    # Between cells.

    def kept(self) -> dict[int, int]:
        kept: dict[int, int] = {}
        with self._lock:
            for twin in self._copies:
                if twin.spare is not None and twin.spare.nbytes():
                    kept[twin.index] = kept.get(twin.index, 0) + twin.spare.nbytes()
        return kept

    def trusts(self) -> bool:
        with self._lock:
            return any(not twin.suspect for twin in self._copies)

    def suspect(self) -> None:
        with self._lock:
            for twin in self._copies:
                twin.suspect = True

    def tidy(self) -> None:
        with self._lock:
            count = len(self._copies)
            self._copies = [twin for twin in self._copies if not _is_gone(twin.host)]
            if len(self._copies) < count:
                with suppress(Exception):  # a device that failed; the next cell with GPUs says so
                    self.memory.release()

    def vacate(self, indices: Collection[int]) -> None:
        with self._lock:
            if self._in_use or "torch" not in sys.modules or not self.memory.started():
                return
            for twin in self._copies:
                if twin.index in indices:
                    twin.spare = None
            self.memory.release()


# Who else has a memory.


def _weak(storage: Any) -> Any:
    from torch.multiprocessing.reductions import StorageWeakRef

    return StorageWeakRef(storage)


def _is_gone(reference: Any) -> bool:
    """What the reference itself says, in a tenth of the time."""
    return bool(sys.modules["torch"].UntypedStorage._expired(reference.cdata))


def _holders(tensor: Any) -> tuple[int, int]:
    """How many refer to the memory of a tensor, in C++ and in Python. This function is one of them."""
    storage = tensor.untyped_storage()
    return sys.modules["torch"]._C._storage_Use_Count(storage._cdata), sys.getrefcount(storage)


def _spare_holders(twin: Twin) -> tuple[int, int]:
    return sys.modules["torch"]._C._storage_Use_Count(twin.spare._cdata), sys.getrefcount(twin.spare)


@functools.cache
def _usual_holders() -> tuple[tuple[int, int], tuple[int, int]]:
    """What the two say where nobody else has the memory. It depends on the versions of torch and Python."""
    torch = sys.modules["torch"]
    return _holders(torch.empty(1, device="cpu")), _spare_holders(Twin(0, None, None, torch.UntypedStorage(1, device="cpu"), None))


def _have_it_alone(sharing: list[Any]) -> bool:
    """Whether nobody but these tensors has their host memory: no array, no history, no storage object of the notebook, no process."""
    if not hasattr(sys.modules["torch"]._C, "_storage_Use_Count"):
        return False  # a torch older than 2.1: everything is copied in both directions
    storage = sharing[0].untyped_storage()
    if not storage.resizable() or storage.is_shared():  # `Tensor.numpy` makes it so for ever
        return False
    del storage
    usual, in_python = _usual_holders()[0]
    return _holders(sharing[0]) == (usual + len(sharing) - 1, in_python)


def _is_only_spare(twin: Twin) -> bool:
    if twin.spare is None:
        return True
    return hasattr(sys.modules["torch"]._C, "_storage_Use_Count") and _spare_holders(twin) == _usual_holders()[1]


def _without_bases_of_arrays(sharing: list[Any]) -> list[Any]:
    """`Tensor.numpy` makes a tensor that only the array refers to, whose memory it keeps alive. It must stay where it is. The collector
    does not know arrays, so it is a tensor that nothing refers to as far as it knows."""
    known = {id(it) for holder in gc.get_referrers(*sharing) if holder is not sharing for it in gc.get_referents(holder)}
    with suppress(RuntimeError):  # see _is_spoiled in kinds/torch.py
        known |= {id(part) for it in sharing for part in (it._base, it.grad if it.is_leaf else None)}
    return [it for it in sharing if id(it) in known or it.requires_grad or type(it) is not sys.modules["torch"].Tensor]


def _version(tensor: Any) -> int | None:
    """How often torch's own functions have changed it, or what shares its memory."""
    return None if tensor.is_inference() else tensor._version


# Finding tensors, and moving them.


def _tensors() -> list[Any]:
    return _instances(sys.modules["torch"].Tensor)[0]


def _instances(*bases: type) -> list[list[Any]]:
    """For each class the objects of it that the collector knows. Some hundred thousand others exist: no Python code runs for each."""
    objects = gc.get_objects()
    types = list(map(type, objects))
    wanted = {cls for cls in set(types) if issubclass(cls, bases)}
    found = list(itertools.compress(objects, map(wanted.__contains__, types))) if wanted else []
    objects.clear()  # it may have what has it
    return [[it for it in found if issubclass(type(it), base)] for base in bases]


def _by_storage(alive: list[Any], wanted: Callable[[Any], bool]) -> Iterator[list[Any]]:
    """For each storage that is wanted all tensors that lie in it."""
    found: dict[int, list[Any]] = {}
    for tensor in _with_parts(alive):
        try:
            storage = tensor.untyped_storage()
            if wanted(storage) and not is_wrapper(tensor):
                found.setdefault(storage._cdata, []).append(tensor)
        except (RuntimeError, NotImplementedError):
            continue  # sparse tensors and fake ones have no storage
    alive.clear()
    tensor = storage = None
    while found:
        yield found.popitem()[1]


def _with_parts(alive: list[Any]) -> Iterator[Any]:
    """Each of these tensors, and those that only they know, once."""
    torch = sys.modules["torch"]
    work, seen, steps = list(alive), set(), set[Any]()
    with torch._C.DisableTorchFunctionSubclass():
        while work:
            tensor = work.pop()
            if id(tensor) in seen:
                continue
            seen.add(id(tensor))
            yield tensor
            try:
                # They may have no other object in Python.
                work += [it for it in (tensor._base, tensor.grad if tensor.is_leaf or tensor.retains_grad else None) if it is not None]
                if tensor.grad_fn is not None:
                    work += [it for it in saved_values(tensor.grad_fn, steps) if isinstance(it, torch.Tensor)]
            except RuntimeError:
                continue  # see _is_spoiled in kinds/torch.py


def _has_history(tensor: Any) -> bool:
    try:
        return tensor.grad_fn is not None
    except RuntimeError:
        return True


@contextmanager
def _plainly() -> Iterator[None]:
    """What is done to tensors here is none of the session's computations, whatever mode the notebook has left on."""
    torch = sys.modules["torch"]
    with torch._C.DisableTorchFunctionSubclass(), torch.inference_mode(False), torch.no_grad():
        yield


def _move(sharing: list[Any], storage: Any) -> list[Any]:
    """Put tensors over another memory, with the layouts they have: all of them or none. Gives the layouts."""
    moved: list[tuple[Any, Any]] = []
    layouts = []
    try:
        for tensor in sharing:
            before = tensor.untyped_storage()
            layouts.append(_put(tensor, storage))
            moved.append((tensor, before))
    except BaseException:
        for tensor, before in moved:
            _put(tensor, before)
        raise
    return layouts


def _put(tensor: Any, storage: Any) -> tuple[Any, ...] | None:
    """Gives the type and the layout, where they tell all."""
    torch = sys.modules["torch"]
    layout = tensor.storage_offset(), tensor.size(), tensor.stride()
    marks = (tensor.is_conj(), tensor.is_neg(), tensor.is_inference())
    if not any(marks):
        tensor.data = torch.empty(0, dtype=tensor.dtype, device=storage.device).set_(storage, *layout)
        return tensor.dtype, *layout
    from nbos_kernel.kinds import torch_memory  # a file that is loaded only where torch is

    made = torch_memory.over_storage(storage, tensor.dtype, *layout, marks)
    with torch.inference_mode(marks[2]):
        tensor.data = made
    return None
