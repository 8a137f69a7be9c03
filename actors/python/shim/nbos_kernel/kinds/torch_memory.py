"""The memory of torch's tensors: tensors, storages and modules made again over it.

A standby that loads its first tensor loads torch with it: the functions import torch, not the file.
"""

from __future__ import annotations

import functools
import weakref
from typing import Any

import numpy

from nbos_kernel.internal.kinds.twins import on_host
from nbos_kernel.kinds import numpy_memory as arrays
from nbos_kernel.kinds import torch_history as history
from nbos_kernel.kinds.tensor_device import HOMES
from nbos_kernel.objects.pins import BOOK, Pin, Placeholder, pin_of
from nbos_kernel.stored import stored

# The addresses of torch's own memory are multiples of this.
ALIGNMENT = 64

# What payloads call.


@stored("tensors.same")
def same(storage: Any) -> Any:
    return storage


@stored("tensors.own")
def own(content: Any, size: int, device: str, shared: bool) -> Any:
    import torch

    storage = torch.UntypedStorage(size)
    if size:
        arrays.bytes_for_now(storage)[:] = numpy.frombuffer(content, "u1")
    if shared:
        storage.share_memory_()
    return storage if device == "cpu" else torch.empty(0, dtype=torch.uint8).set_(storage, 0, (size,), (1,)).to(device).untyped_storage()


@stored("tensors.shifted")
def shifted(content: Any, size: int, shift: int) -> Any:
    """Weights in a mapped file lie at any address. The sums in a product of matrices depend on it, in their last digits."""
    import torch

    storage = torch.UntypedStorage(shift + size)[shift:]
    arrays.bytes_for_now(storage)[:] = numpy.frombuffer(content, "u1")
    return storage


@stored("tensors.of_device")
def of_device(content: Any, size: int, position: int) -> Any:
    """What was on a GPU: here in host memory, until a cell with GPUs runs."""
    storage = own(content, size, "cpu", False)
    HOMES.note(storage, position)
    return storage


@stored("tensors.made_on_a_gpu")
def made_on_a_gpu(make: Any, arguments: tuple[Any, ...], device: Any) -> Any:
    """An object that cannot be in host memory. Its name is `tensor_device.MARK`. A sparse tensor is put together there, and then moved."""
    made = make(*arguments)
    if device is not None and made.device != device:
        made.data = made.data.to(device)
    return made


@stored("tensors.default_generator")
def default_generator(position: int) -> Any:
    import torch

    torch.cuda.init()
    return torch.cuda.default_generators[position]


@stored("tensors.borrow")
def borrow(array: Any, offset: int, size: int) -> Any:
    """A storage in the memory of an array."""
    import torch

    return torch.from_numpy(arrays.view(array, None, offset, (size,), (1,), numpy.dtype("u1"), True)).untyped_storage()


@stored("tensors.typed")
def typed(storage: Any, dtype: Any) -> Any:
    import torch

    return torch.storage.TypedStorage(wrap_storage=storage, dtype=dtype, _internal=True)


def over_storage(storage: Any, dtype: Any, offset: int, shape: Any, stride: Any, marks: tuple[bool, bool, bool]) -> Any:
    """A tensor without a history in a storage, conjugated, negated or of inference mode as `marks` say."""
    import torch

    conjugated, negated, inference = marks
    with torch.inference_mode(inference), torch.no_grad():
        if storage is None:
            return torch.empty_strided(shape, stride, dtype=dtype, device="meta")
        made = torch.empty(0, dtype=dtype, device=storage.device).set_(storage, offset, shape, stride)
        if conjugated:
            made = made.conj()
        return made._neg_view() if negated else made


@stored("tensors.make")
def make(cls: Any, storage: Any, dtype: Any, offset: int, shape: Any, stride: Any, marks: Any, requires_grad: bool) -> Any:
    import torch

    made = over_storage(storage, dtype, offset, shape, stride, marks)
    if cls is torch.nn.Parameter:
        return torch.nn.Parameter(made, requires_grad)
    if cls is not None:
        made = torch.Tensor._make_subclass(cls, made, requires_grad)
    elif requires_grad:
        made.requires_grad_()
    return made


@stored("tensors.view")
def view(base: Any, offset: int, shape: Any, stride: Any, requires_grad: bool, spoiled: bool) -> Any:
    import torch

    # A view that was made without recording refuses to be changed while recording.
    with torch.set_grad_enabled(not base.requires_grad):
        made = base.as_strided(shape, stride, offset)
        if spoiled:
            made.copy_(made.clone())
        return made if made.requires_grad or not requires_grad else made.requires_grad_()


@stored("tensors.small")
def small(content: bytes, dtype: Any, inference: bool, axes: int, offset: int, *rest: int) -> Any:
    """`rest` has the shape and the strides, and then perhaps the layout of a view."""
    return small_in_storage(b"", own(content, len(content), "cpu", False), dtype, inference, axes, offset, *rest)


@stored("tensors.small_in_array")
def small_in_array(_content: bytes, array: Any, *layout: Any) -> Any:
    import torch

    return small_in_storage(b"", torch.from_numpy(array).untyped_storage(), *layout)


@stored("tensors.array_in_small")
def array_in_small(*description: Any) -> Any:
    return small(*description).numpy()


@stored("tensors.array_in_storage")
def array_in_storage(*description: Any) -> Any:
    return small_in_storage(*description).numpy()


@stored("tensors.small_used_up")
def small_used_up(content: bytes, step: str, *layout: Any) -> Any:
    return history.without(small(content, *layout), step, None)


@stored("tensors.small_in_storage")
def small_in_storage(_content: bytes, storage: Any, dtype: Any, inference: bool, axes: int, offset: int, *rest: int) -> Any:
    made = over_storage(storage, dtype, offset, rest[:axes], rest[axes : 2 * axes], (False, False, inference))
    return small_view(b"", made, *rest[2 * axes :]) if rest[2 * axes :] else made


@stored("tensors.small_view")
def small_view(_content: bytes, base: Any, axes: int, offset: int, *rest: int) -> Any:
    return base.as_strided(rest[:axes], rest[axes:], offset)


@stored("tensors.set_attributes")
def set_attributes(tensor: Any, state: dict[str, Any] | None) -> None:
    if not state:
        return
    if "dict" in state:
        tensor.__dict__.update(state["dict"])
    if "hooks" in state:
        tensor._backward_hooks = state["hooks"]
    if "after" in state:
        tensor._post_accumulate_grad_hooks = state["after"]
    if (grad := state.get("grad")) is not None and grad.is_cuda and not tensor.is_cuda:
        grad.data = grad.data.cpu()  # a sparse one is made on its GPU, and returns there with its tensor
    for name in ("requires_grad", "grad_dtype", "grad"):
        if name in state:
            setattr(tensor, name, state[name])
    if "retained" in state:
        tensor.retain_grad()
        # The original may be here, and still on its GPU.
        if state["retained"] is None or state["retained"].device == tensor.device:
            tensor.grad = state["retained"]


@stored("tensors.in_graph")
def in_graph(
    cls: Any, storage: Any, dtype: Any, offset: int, shape: Any, stride: Any, marks: Any, pin: Any, step: str = "ElsewhereBackward"
) -> Any:
    """A value in the middle of a computation: here the tensor itself, if the computation ran here. `pin`: None when its history is used
    up; `step`: the name of the last step of that."""
    made = over_storage(storage, dtype, offset, shape, stride, marks)
    if cls is not None:
        made = made.as_subclass(cls)
    if pin is None:
        return history.without(made, step, None)
    known = BOOK.owned(pin[0])
    if known is not None and not _is_same(known, made):
        BOOK.let_go(pin[0])  # a cell on another host has changed its value
    graph = Pin(*pin)
    graph.kind = "autograd"
    found = BOOK.resolve(graph)
    return history.without(made, step, pin_of(found)) if isinstance(found, Placeholder) else found


def _is_same(here: Any, received: Any) -> bool:
    if here.shape != received.shape or here.dtype != received.dtype:
        return False
    if here.is_cuda:
        here = on_host(here, type(received))
    if here.device.type != "cpu" or received.device.type != "cpu":
        return True  # it has no values
    return bool(here.detach().isclose(received, rtol=0, atol=0, equal_nan=True).all())


@stored("tensors.find_operator")
def find_operator(name: str) -> Any:
    import torch

    found: Any = torch.ops
    for part in name.replace("::", ".").split("."):
        found = getattr(found, part)
    return found


@stored("tensors.parametrized")
def parametrized(cls: Any, names: list[str]) -> Any:
    """A module of a class that torch makes for each module with parametrizations."""
    from torch.nn.utils import parametrize

    module = cls.__new__(cls)
    parametrize._inject_new_class(module)
    return module


@stored("tensors.set_parametrized")
def set_parametrized(module: Any, state: dict[str, Any]) -> None:
    from torch.nn.utils import parametrize

    module.__dict__.update(state)
    for name in module.parametrizations:
        parametrize._inject_property(module, name)


def over(storage: Any) -> Any:
    """A tensor in a storage."""
    import torch

    untyped = getattr(storage, "_untyped_storage", storage)
    return torch.empty(0, dtype=torch.uint8, device=untyped.device).set_(untyped, 0, (untyped.nbytes(),), (1,))


# Optimizers and compiled modules.


@stored("optimizers.compile_again")
def compile_again(module: Any, context: Any) -> Any:
    return context(module)


@stored("optimizers.set_optimizer")
def set_optimizer(it: Any, state: tuple[dict[str, Any], dict[str, Any], bool]) -> None:
    own, more, followed = state
    of_weights = list(own["state"].values()) if isinstance(own.get("state"), dict) else []
    tables = [(table, dict(table)) for table in (own.get("defaults"), *own.get("param_groups", ()), *of_weights) if type(table) is dict]
    it.__dict__.update(more)  # the properties of a wrapper need its inner optimizer
    it.__setstate__(own)
    for table, content in tables:  # torch adds what optimizers of older versions lack, and makes tensors of counts
        if table.keys() != content.keys() or any(table[key] is not it for key, it in content.items()):
            table.clear()
            table.update(content)
    it.__dict__.update(more)
    if followed:
        _follow(it)


@stored("optimizers.set_scaler")
def set_scaler(it: Any, state: tuple[dict[str, Any], dict[int, Any]]) -> None:
    own, optimizers = state
    vars(it).update(own)
    table = own["_per_optimizer_states"]
    entries = [(id(optimizers[place]) if place in optimizers else key, value) for place, (key, value) in enumerate(table.items())]
    table.clear()
    table.update(entries)


def _follow(it: Any) -> None:
    """As schedulers do: they warn about an optimizer whose first step came after theirs."""
    step, known = type(it).step, weakref.ref(it)

    @functools.wraps(step)
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        optimizer: Any = known()
        optimizer._opt_called = True
        return step.__get__(optimizer, type(optimizer))(*args, **kwargs)

    wrapper._wrapped_by_lr_sched = True  # type: ignore[attr-defined]
    it.step = wrapper
