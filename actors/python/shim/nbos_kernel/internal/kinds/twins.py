"""The host's copy of each storage that torch has on a GPU.

A twin is brought up to date before a lease ends, chunk by chunk, and captures read it in place of the device. When another session needs
the GPU, the storage itself shrinks to nothing, and the next lease fills it again. So all that lies in it stays as it is: tensors, views,
and the values that autograd holds. Only its address changes.
"""

from __future__ import annotations

import functools
import itertools
import sys
import threading
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

from nbos_kernel.internal.kinds.ring import Pair, Ring
from nbos_kernel.wire.chunks import CHUNK, Hashed

if TYPE_CHECKING:
    from nbos_kernel.gpu.sums import Adder

_SEALED = "NB0910: this call reads a tensor of the GPU before nbos could lend the GPU to it. Call torch.cuda.synchronize() first"
_VERSIONS = itertools.count()


class Twin:
    def __init__(self, storage: Any, host: Any = None) -> None:
        from nbos_kernel.kinds import numpy_memory, torch_memory

        self.position: int = storage.device.index
        self.size: int = storage.nbytes()
        self._storage = weak(storage)
        self.host = sys.modules["torch"].UntypedStorage(self.size, device="cpu") if host is None else host
        self.chunks = torch_memory.over(self.host).split(CHUNK) if self.size else ()
        self.content = numpy_memory.bytes_for_now(self.host).view(_content_class())
        self.content.hashes = {}
        # The sums of the chunks as the host has them; None where they are not known.
        self.sums: list[bytes | None] = [None] * len(self.chunks)
        # The chunks that were read while a thread may have written to them.
        self.raced: set[int] = set()
        # Each change of the content replaces this object.
        self.version = next(_VERSIONS)
        # Only the host has the content.
        self.is_away = host is not None and self.size > 0

    def storage(self) -> Any:
        """None when it is gone."""
        return sys.modules["torch"].UntypedStorage._new_with_weak_ptr(self._storage.cdata)


# A twin, the number of one of its chunks, and that chunk on the device.
Piece = tuple[Twin, int, Any]


class Twins:
    """For any thread. Storages are known by the address of torch's object, which a weak reference keeps from being used again."""

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._by_device: dict[int, Twin] = {}
        self._by_host: dict[int, Twin] = {}
        self._adders: dict[int, Adder] = {}
        self.new_adder: Callable[[int], Adder]
        self._ring = Ring()
        self._are_sealed = False
        # Code of the session may use the devices, so the twins may be behind.
        self.is_in_use = False
        self.are_distrusted = False
        self.has_threads: Callable[[], bool] = lambda: False
        # Storages whose address another library or process has got, weakly.
        self.exported: dict[int, Any] = {}
        # The storages of adders, weakly. Garbage may keep one after its memory is freed.
        self.scratch: dict[int, Any] = {}
        # Storages that lie in another one, as that of `from_dlpack` does: a weak reference to each, its lender, and its offset in bytes.
        self.borrowed: dict[int, tuple[Any, int, int]] = {}
        # The file of CuPy replaces this. It finds the memory of that library which has a given address.
        self.other_owner: Callable[[int], Any] = lambda _: None

    def __iter__(self) -> Iterator[Twin]:
        return iter(list(self._by_device.values()))

    def count(self, storages: set[int]) -> int:
        return len(self._by_device.keys() & storages)

    def of_host(self, storage: Any) -> Twin | None:
        return self._by_host.get(storage._cdata)

    def place(self, storage: Any) -> tuple[Any, int]:
        """The storage that owns the memory of this one, and the offset there in bytes."""
        _, lender, offset = self.borrowed.get(storage._cdata, (None, 0, 0))
        owner = twin.storage() if (twin := self._by_device.get(lender)) is not None else None
        return (storage, 0) if owner is None else (owner, offset)

    def version(self, storage: Any) -> int:
        """A number that is the same for as long as the content of a device's storage is known to be."""
        twin = self._by_device.get(storage._cdata)
        return next(_VERSIONS) if twin is None or self.is_in_use else twin.version

    def read(self, storage: Any) -> Twin:
        """The twin of a device's storage, with its present content."""
        with self._lock:
            if self.are_distrusted and not self.is_in_use and storage._cdata not in self._by_device:
                raise MemoryError("the tensor could not be copied from its GPU")
            if self.is_in_use or storage._cdata not in self._by_device:
                self.refresh([storage], is_raced=self.has_threads())
            return self._by_device[storage._cdata]

    def refresh(self, storages: Iterable[Any], *, is_raced: bool = False) -> None:
        """Copies the changed chunks of these storages to the host."""
        with self._lock, plainly(), _may_wait():
            pieces: list[Piece] = []
            for storage in storages:
                twin = self._by_device.get(storage._cdata)
                if twin is None or (twin.size != storage.nbytes() and not twin.is_away):
                    twin = self.add(storage)
                pieces += [] if twin.is_away else _pieces(twin, storage)
            changed = [
                (twin, number, device, sums)
                for (twin, number, device), sums in zip(pieces, self._sums(pieces))
                if sums is None or sums != twin.sums[number] or (number in twin.raced and not is_raced)
            ]
            for twin, number, _, _ in changed:
                twin.sums[number], twin.version = None, next(_VERSIONS)
                twin.content.hashes.pop(number, None)
            self._ring.download([Pair(device, twin.chunks[number]) for twin, number, device, _ in changed])
            for twin, number, _, sums in changed:
                twin.sums[number] = sums
                (twin.raced.add if is_raced else twin.raced.discard)(number)

    def add(self, storage: Any, host: Any = None) -> Twin:
        """With a `host`, the storage gets its content from there at the next `restore`."""
        with self._lock:
            twin = Twin(storage, host)
            self._drop(storage._cdata)
            self._by_device[storage._cdata] = self._by_host[twin.host._cdata] = twin
            return twin

    def restore(self) -> bool:
        """Uploads all that is away; False if nothing was. After an error or an interrupt all of it is still away."""
        with self._lock, plainly(), _may_wait():
            away = [(twin, storage) for twin in self if twin.is_away and (storage := twin.storage()) is not None]
            for twin, storage in away:
                _resize(storage, twin.size)
            if not away:
                return False
            pieces = [piece for twin, storage in away for piece in _pieces(twin, storage)]
            self._ring.upload([Pair(device, twin.chunks[number]) for twin, number, device in pieces])
            unknown = [(twin, number, device) for twin, number, device in pieces if twin.sums[number] is None]
            for (twin, number, _), sums in zip(unknown, self._sums(unknown)):
                twin.sums[number] = sums
            for twin, _ in away:
                twin.is_away = False
            return True

    def seal(self, *, is_sealed: bool) -> None:
        """torch refuses the address of a sealed storage. So native code that gets past the gate fails, and no write of it is lost."""
        with self._lock:
            for twin in self if is_sealed or self._are_sealed else ():
                if not twin.is_away and (storage := twin.storage()) is not None:
                    _seal(storage, is_sealed=is_sealed and not self.is_fixed(storage))
            self._are_sealed = is_sealed

    def is_fixed(self, storage: Any) -> bool:
        return storage._cdata in self.exported or not storage.resizable()

    def vacate(self, positions: Collection[int]) -> None:
        with self._lock:
            for twin in self:
                if twin.position in positions and twin.size and (storage := twin.storage()) is not None and not self.is_fixed(storage):
                    twin.is_away = True
                    _resize(storage, 0)

    def free_adders(self) -> None:
        with self._lock:
            while self._adders:
                self._adders.popitem()[1].free()

    def tidy(self) -> None:
        """Forgets the storages that are gone."""
        with self._lock:
            for key, twin in list(self._by_device.items()):
                if twin.storage() is None:
                    self._drop(key)
            for table in (self.exported, self.scratch):
                for key, reference in list(table.items()):
                    if reference.expired():
                        del table[key]

    def distrust(self) -> None:
        """A refresh has failed. The twins of all that is still on a device go, so that nobody takes them for its content."""
        with self._lock:
            self.are_distrusted = True
            for key, twin in list(self._by_device.items()):
                if not twin.is_away:
                    self._drop(key)

    def _drop(self, key: int) -> None:
        if (twin := self._by_device.pop(key, None)) is not None:
            del self._by_host[twin.host._cdata]

    def _sums(self, pieces: list[Piece]) -> list[bytes | None]:
        found: dict[int, bytes] = {}
        for position in {twin.position for twin, _, _ in pieces}:
            numbers = [number for number, piece in enumerate(pieces) if piece[0].position == position]
            # A device that is full to its last megabytes is copied as a whole.
            with suppress(MemoryError, sys.modules["torch"].cuda.OutOfMemoryError):
                if position not in self._adders:
                    adder = self._adders[position] = self.new_adder(position)
                    self.scratch[adder.storage._cdata] = weak(adder.storage)
                found.update(zip(numbers, self._adders[position].sums([pieces[it][2] for it in numbers])))
        return list(map(found.get, range(len(pieces))))


def on_host(tensor: Any, cls: type) -> Any:
    """A tensor of this class over the twin of a dense one, for code that must not use the device."""
    from nbos_kernel.kinds import torch_memory

    torch = sys.modules["torch"]
    with plainly():
        storage, marks = tensor.untyped_storage(), (tensor.is_conj(), tensor.is_neg(), tensor.is_inference())
        host = TWINS.read(storage).host if tensor.is_cuda else storage
        made = torch_memory.over_storage(host, tensor.dtype, tensor.storage_offset(), tensor.size(), tensor.stride(), marks)
        made = torch.Tensor._make_subclass(cls, made, tensor.requires_grad)
    vars(made).update(vars(tensor))
    return made


def weak(storage: Any) -> Any:
    from torch.multiprocessing.reductions import StorageWeakRef

    return StorageWeakRef(storage)


@contextmanager
def plainly() -> Iterator[None]:
    """The work on tensors in here is none of the session's computations, whatever mode the notebook has left on."""
    torch = sys.modules["torch"]
    with torch._C.DisableTorchFunction(), torch._C._DisableTorchDispatch(), torch._C._DisableFuncTorch():
        with torch.inference_mode(False), torch.no_grad():
            tracing = torch._C._get_tracing_state()
            torch._C._set_tracing_state(None)
            try:
                yield
            finally:
                torch._C._set_tracing_state(tracing)


@contextmanager
def _may_wait() -> Iterator[None]:
    """The notebook may have told torch to warn of each wait for a device, or to refuse it."""
    cuda = sys.modules["torch"].cuda
    if mode := cuda.get_sync_debug_mode():
        cuda.set_sync_debug_mode(0)
    try:
        yield
    finally:
        if mode:
            cuda.set_sync_debug_mode(mode)


def _pieces(twin: Twin, storage: Any) -> list[Piece]:
    from nbos_kernel.kinds import torch_memory

    whole = torch_memory.over(storage)
    return [(twin, number, it) for number, it in enumerate(whole.split(CHUNK) if twin.size > CHUNK else [whole][: twin.size])]


def _resize(storage: Any, size: int) -> None:
    """An empty storage is sealed, because a kernel on it would break CUDA for the process."""
    _seal(storage, is_sealed=False)
    try:
        if storage.nbytes() != size:
            storage.resize_(size)
    finally:
        _seal(storage, is_sealed=storage.nbytes() < size or not size)


def _seal(storage: Any, *, is_sealed: bool) -> None:
    native = sys.modules["torch"]._C
    if not hasattr(native, "_clear_storage_data_ptr_access_error_msg"):
        return  # an older torch
    if is_sealed:
        native._set_storage_data_ptr_access_error_msg(storage._cdata, _SEALED)
    else:
        native._clear_storage_data_ptr_access_error_msg(storage._cdata)


@functools.cache
def _content_class() -> type:
    return type("Content", (sys.modules["numpy"].ndarray, Hashed), {})


# One for the process, as CUDA is.
TWINS = Twins()
