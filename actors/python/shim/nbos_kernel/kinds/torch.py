"""torch: tensors that share a storage go on sharing it, with their gradients and hooks.

torch's own pickles copy a storage through a file in memory, drop ``.grad`` and refuse what has a history.
A tensor in the middle of a computation keeps its value everywhere; ``torch_history`` says what becomes of its history.
"""

from __future__ import annotations

import bisect
import ctypes
import gc
import pickle
import sys
from collections import OrderedDict
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import numpy
import torch

from nbos_kernel.compat.torch import without_overrides
from nbos_kernel.internal.kinds import additions, torch_structs
from nbos_kernel.internal.kinds.attributes import Attributes
from nbos_kernel.internal.kinds.twins import TWINS, on_host
from nbos_kernel.kinds import instances, pickle_hooks, torch_compile, torch_small  # noqa: F401 - the third defines kinds
from nbos_kernel.kinds import numpy_memory as arrays
from nbos_kernel.kinds import torch_history as history
from nbos_kernel.kinds import torch_memory as tensors
from nbos_kernel.kinds.tensor_device import HOMES, is_wrapper
from nbos_kernel.objects import rebuild
from nbos_kernel.objects.classify import is_a, is_notebook_class, real_class
from nbos_kernel.objects.digests import Memory, Named, Shown, attributes, hash_of
from nbos_kernel.objects.kind import Child, Found, Kind, full_name, stays
from nbos_kernel.objects.pins import HISTORY, Pin, Placeholder
from nbos_kernel.wire.streams import BUFFER_MIN

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler
    from nbos_kernel.internal.groups.walk import Walker
    from nbos_kernel.internal.reach.reach import Search

_FEW_BYTES = BUFFER_MIN // 4
# What a tensor may be asked for, where it stays.
_LOOKS = frozenset(
    "shape dtype ndim size numel dim nelement element_size nbytes itemsize item tolist numpy T mT H mean sum std var min max argmin "
    "argmax abs sqrt exp log clone detach reshape view flatten squeeze unsqueeze transpose permute round floor ceil any all norm median "
    "mode sort argsort topk cumsum cumprod prod pow clamp clip add sub mul div matmul dot eq ne lt le gt ge isnan isinf isfinite nonzero "
    "unique bincount histc float double half int long short bool char byte bfloat16 contiguous is_contiguous stride is_leaf "
    "requires_grad grad is_floating_point is_complex real imag diff quantile split chunk unbind expand repeat tile flip index_select "
    "masked_select gather count_nonzero allclose equal fill_ zero_ __len__ __iter__ __repr__ __str__ __getitem__ __setitem__ __array__ "
    "__add__ __sub__ __mul__ __eq__ __lt__ __le__ __gt__ __ge__ __contains__ __bool__ __int__ __float__ __abs__ __neg__ __format__ "
    "__class__ __doc__ __module__ __hash__ __init__ __new__ __dict__".split()
)


class Tensor(Kind):
    types = ("torch.Tensor",)

    def walk(self, walker: Walker, tensor: Any) -> None:
        with torch._C.DisableTorchFunctionSubclass():
            try:
                storage = tensor.untyped_storage()
                pointer = _identity(storage)
            except Exception:  # noqa: BLE001 - sparse, meta and functional tensors have no storage
                pointer = 0
            if pointer:
                _share(walker, storage, pointer)
            if not _is_spoiled(tensor) and (received := getattr(tensor.grad_fn, "nbos_pin", None)) is not None:
                walker.found.stand_ins.append(Placeholder(received))
            walker.push(*walker.keep(_below(tensor, walker.passed)))

    def reduce(self, pickler: StatePickler, tensor: Any) -> Any:
        with torch._C.DisableTorchFunctionSubclass():
            if _is_ours(tensor):
                if tensor.is_cuda and _other_owner(tensor.untyped_storage()) is not None:
                    return pickler.pin(tensor, "it lies in the memory of an array of CuPy")
                return self._reduce(pickler, tensor)
        if tensor.is_cuda and _is_dense(tensor) and not is_wrapper(tensor):
            return pickler.ordinary(on_host(tensor, real_class(type(tensor))))
        reduced = pickler.ordinary(tensor)
        learns = tensor.is_cpu and tensor.requires_grad and tensor.is_leaf and not is_wrapper(tensor)
        if learns and len(reduced) == 2 and reduced[0] is not rebuild.pinned:
            # torch's own hook leaves out the gradient, and for a sparse tensor also that it needs one.
            needs = {} if tensor.layout is torch.strided else {"requires_grad": True}
            return *reduced, needs | {"grad": tensor.grad}, None, None, tensors.set_attributes
        return _on_a_gpu(reduced, tensor.device) if tensor.device.type == "cuda" else reduced

    def state(self, tensor: Any, digest: Callable[[Any], bytes]) -> Any:
        with without_overrides():
            if not _is_ours(tensor) or _is_spoiled(tensor) or not (tensor.is_cuda or tensor.is_cpu):
                return None
            storage = tensor.untyped_storage()
            if tensor.is_cuda:
                content: Any = TWINS.version(storage)
            else:
                holders = storage.nbytes() < BUFFER_MIN and torch_small.holders_of(tensor)
                content = storage.data_ptr(), holders, HOMES.of(storage), storage.nbytes() and digest(_content(storage))
            layout = id(tensor.dtype), tensor.storage_offset(), *tensor.size(), *tensor.stride(), tensor.is_conj(), tensor.is_neg()
            if (step := tensor.grad_fn) is not None:
                return content, layout, tensor._version, id(type(step)), history.has_ended(step), _attributes(tensor)
            return content, layout, tensor.requires_grad, tensor.grad, tensor._base, _attributes(tensor)

    def _reduce(self, pickler: StatePickler, tensor: Any) -> Any:
        storage, offset = None, 0
        if tensor.is_cpu and tensor._is_zerotensor():  # autograd makes zeros without memory, and their copy has some
            last = tensor.storage_offset() + sum(max(size - 1, 0) * step for size, step in zip(tensor.size(), tensor.stride()))
            storage = _storage(pickler, torch.zeros(last + 1, dtype=tensor.dtype, device="cpu").untyped_storage())
        elif not tensor.is_meta:
            storage, offset = TWINS.place(tensor.untyped_storage())
            storage = _storage(pickler, storage)
        layout = (
            storage,
            tensor.dtype,
            tensor.storage_offset() + offset // tensor.element_size(),
            tuple(tensor.size()),
            tensor.stride(),
            (tensor.is_conj(), tensor.is_neg(), tensor.is_inference()),
        )
        cls = None if tensor.__class__ is torch.Tensor else real_class(type(tensor))
        spoiled = _is_spoiled(tensor)
        if not spoiled and tensor.grad_fn is not None:
            pin = None if history.is_used_up(tensor.grad_fn) else _graph_pin(pickler, tensor).travelling()
            made = cls, *layout, pin, type(tensor.grad_fn).__name__
            return tensors.in_graph, made, _attributes(tensor), None, None, tensors.set_attributes
        state = _attributes(tensor)
        if not spoiled and tensor.grad is not None:
            state["grad"] = tensor.grad
        if spoiled or _is_plain_view(tensor):
            part = tensor._base, *layout[2:5], tensor.requires_grad, spoiled
            return tensors.view, part, state or None, None, None, tensors.set_attributes
        return tensors.make, (cls, *layout, tensor.requires_grad), state or None, None, None, tensors.set_attributes

    def digest(self, tensor: Any) -> Found:
        below: list[Child] = [(".grad", tensor.grad)] if tensor.is_leaf or tensor.retains_grad else []
        if tensor.is_cuda and _is_dense(tensor) and not is_wrapper(tensor):
            tensor = on_host(tensor, real_class(type(tensor)))  # as the process that loads it has it
        about = f"{full_name(type(tensor))} {tensor.dtype} {tuple(tensor.size())} {tensor.requires_grad} {tensor.device}"
        below += attributes(tensor)
        if tensor.layout is torch.strided and str(tensor.device) == "cpu":
            plain = tensor.detach().contiguous()
            about += f" {tensor.stride()} {tensor.storage_offset()} "
            about += hash_of(plain.reshape(-1).view(torch.uint8).numpy().data if plain.numel() else b"")
            below.append(("<memory>", Memory.at(tensor.untyped_storage().data_ptr())))
        return about, below

    def reach(self, search: Search, tensor: Any) -> None:
        """One in host memory that is not of a GPU may be looked at."""
        if tensor.__class__ is not torch.Tensor:
            search.usual(tensor)
            return
        if tensor.device.type not in ("cpu", "meta"):
            search.doubt(f"is a tensor on {tensor.device}")
        if HOMES.of(tensor.untyped_storage()) is not None:
            search.doubt("is a tensor of a GPU")
        if torch._C._len_torch_function_stack() or tensor._backward_hooks:
            search.doubt("is a tensor that calls functions")
        search.allows(torch.Tensor, _LOOKS, "is a tensor, and .{} may move it")
        search.leads_to(tensor.__dict__.values())
        if _has_gradient(tensor):
            search.leads_to((tensor.grad,))


class Storage(Kind):
    types = ("torch.storage.UntypedStorage",)

    def walk(self, walker: Walker, storage: Any) -> None:
        if pointer := _identity(storage):
            _share(walker, storage, pointer)

    def reduce(self, pickler: StatePickler, storage: Any) -> Any:
        known = _storage(pickler, storage)
        if known is not storage:
            return tensors.same, (known,)
        if (twin := TWINS.of_host(storage)) is not None:
            return tensors.of_device, (pickle.PickleBuffer(twin.content) if twin.size else b"", twin.size, twin.position)
        if storage.device.type == "cpu" and not storage.resizable() and storage.nbytes():
            lender = _shared_array(storage)
            if lender is None or not pickler.walked(lender):
                lender = _lender_of(pickler, storage.data_ptr(), storage.nbytes())
            if lender is not None:
                return tensors.borrow, (lender, storage.data_ptr() - arrays.address(lender), storage.nbytes())
        here = storage if storage.device.type == "cpu" else storage.cpu()
        content = pickle.PickleBuffer(_content(here)) if here.nbytes() else b""
        position = HOMES.of(storage)
        if position is not None:
            return tensors.of_device, (content, storage.nbytes(), position)
        is_shared = bool(here is storage and storage.is_shared())
        if (shift := here.data_ptr() % tensors.ALIGNMENT) and here.nbytes() and not (is_shared or rebuild.Context.has_older_nodes):
            # The allocator of numpy gives an array any such address, so only other memory has one that is worth keeping.
            if torch_structs.lender_of(storage) is None:
                return tensors.shifted, (content, storage.nbytes(), shift)
        return tensors.own, (content, storage.nbytes(), str(storage.device), is_shared)

    def digest(self, storage: Any) -> Found:
        untyped = getattr(storage, "_untyped_storage", storage)
        if str(untyped.device) != "cpu":
            return f"storage {untyped.device} {untyped.nbytes()}", []
        content = torch.empty(0, dtype=torch.uint8).set_(untyped).numpy().data if untyped.nbytes() else b""
        about = f"{type(storage).__name__} {getattr(storage, 'dtype', None)} {hash_of(content)}"
        return about, [("<memory>", Memory.at(untyped.data_ptr()))]


class TypedStorage(Storage):
    types = ("torch.storage.TypedStorage",)
    exact = True

    def walk(self, walker: Walker, storage: Any) -> None:
        super().walk(walker, storage._untyped_storage)

    def reduce(self, pickler: StatePickler, storage: Any) -> Any:
        return tensors.typed, (_storage(pickler, storage._untyped_storage), storage.dtype)


class Module(Kind):
    types: tuple[str, ...] = ("torch.nn.modules.module.Module",)

    def reduce(self, pickler: StatePickler, module: Any) -> Any:
        cls = type(module)
        if cls.__module__ != "torch.nn.utils.parametrize" or "parametrizations" not in module._modules:
            reduced = pickler.whole(module)
            compiled = vars(module).get("_compiled_call_impl")  # the hook leaves out the result of `module.compile()`
            if compiled is not None and len(reduced) > 2 and type(reduced[2]) is dict:
                return *reduced[:2], {**reduced[2], "_compiled_call_impl": compiled}, *reduced[3:]
            return reduced
        # Its class was made for this module, and refuses to be pickled.
        made = cls.__bases__[0], list(module.parametrizations)
        return tensors.parametrized, made, dict(module.__dict__), None, None, tensors.set_parametrized


class Live(Kind):
    types = ("torch.utils.data.dataloader._BaseDataLoaderIter", "torch.jit._script.ScriptModule", "torch.jit._script.ScriptFunction")

    def stays(self, x: Any) -> str | None:
        return "it works only in the process that made it"


class Script(Kind):
    types = ("torch.jit._script.ScriptModule",)

    def children(self, module: Any) -> Any:
        """Compiled code holds its tensors, which are also those of the module that it was made from."""
        return vars(module), *module.parameters(), *module.buffers()


class Graph(Module):
    types = ("torch.fx.graph_module.GraphModule",)

    def stays(self, module: Any) -> str | None:
        """Its hook traces the code again, and a program of ``torch.export`` needs the example values of the old nodes."""
        return "the shapes in its graph cannot be copied" if any("val" in it.meta for it in module.graph.nodes) else None


class Batches(Attributes):
    """The position in an epoch lies in the generator of the sampler."""

    types = ("torch.utils.data.dataloader._SingleProcessDataLoaderIter",)

    def stays(self, batches: Any) -> str | None:
        return "it works only in the process that made it" if stays(vars(batches).get("_sampler_iter")) else None


class Operator(Shown):
    types = ("torch._ops.OpOverloadPacket", "torch._ops.OpOverload")

    def reduce(self, pickler: StatePickler, operator: Any) -> Any:
        return tensors.find_operator, (str(operator),)


class Setting(Shown):
    types = ("torch.dtype", "torch.device", "torch.Size", "torch.layout")


class Limits(Shown):
    types = (torch.finfo, torch.iinfo)

    def reduce(self, pickler: StatePickler, limits: Any) -> Any:
        return type(limits), (getattr(torch, limits.dtype),)


class Node(Named):
    """A step of a computation, through which gradients flow."""

    types = ("torch.autograd.graph.Node",)


class Generator(Kind):
    types, exact = ("torch.Generator", "torch._C.Generator"), True

    def reduce(self, pickler: StatePickler, generator: Any) -> Any:
        if generator.device.type != "cuda":
            return pickler.singleton(generator) or self._copy(pickler, generator)
        is_default = any(generator is it for it in torch.cuda.default_generators)
        return _on_a_gpu((tensors.default_generator, (generator.device.index,)) if is_default else self._copy(pickler, generator), None)

    def _copy(self, pickler: StatePickler, generator: Any) -> Any:
        """An older torch has no hook for it."""
        if hasattr(generator, "__setstate__"):
            return pickler.ordinary(generator)
        return torch.Generator, (generator.device,), generator.get_state(), None, None, torch.Generator.set_state

    def state(self, generator: Any, digest: Callable[[Any], bytes]) -> Any:
        """Its reduce value has a new tensor each time, whose address would break the seal."""
        return digest(arrays.bytes_for_now(generator.get_state().untyped_storage())) if generator.device.type == "cpu" else None

    def digest(self, generator: Any) -> Found:
        return "generator", [("<state>", generator.get_state())]


# Hooks.


class Hook(Kind):
    types = ("torch.nn.modules.module._WrappedHook",)

    def digest(self, hook: Any) -> Found:
        return "hook", [(".hook", hook.hook), (".with_module", hook.with_module)]


class Handle(Kind):
    types = ("torch.utils.hooks.RemovableHandle",)

    def reduce(self, pickler: StatePickler, handle: Any) -> Any:
        """Its own hook cannot load a handle whose module has ended."""
        match reduced := pickler.whole(handle):
            case make, arguments, (table, number, tuple(others)), *rest if None in others:
                return make, arguments, (table, number, tuple(OrderedDict() if it is None else it for it in others)), *rest
        return reduced

    def digest(self, handle: Any) -> Found:
        """A table without hooks need not be there."""
        own = attributes(handle, frozenset({"hooks_dict_ref", "extra_dict_ref"}))
        own += [(f".extra_dict_ref[{at}]()", it() or None) for at, it in enumerate(getattr(handle, "extra_dict_ref", None) or ())]
        return "handle of a hook", [(".hooks_dict_ref()", handle.hooks_dict_ref() or None), *own]


# Optimizers and scalers of gradients: their pickle protocol forgets hooks, caches and what was added to them.


class _Transform(Kind):
    types = ("torch.distributions.transforms.Transform",)

    def reduce(self, pickler: StatePickler, transform: Any) -> Any:
        """Its hook drops the inverse as a cache, but an inverse has nothing else."""
        reduced, inverse = pickler.whole(transform), vars(transform).get("_inv")
        is_left_out = inverse is not None and type(reduced) is tuple and reduced[0] is not rebuild.pinned
        return additions.with_these(reduced, {"_inv": inverse}) if is_left_out else reduced


class Optimizer(Kind):
    types = ("torch.optim.optimizer.Optimizer", "torch.optim.Optimizer")

    def reduce(self, pickler: StatePickler, optimizer: Any) -> Any:
        reduced = pickler.ordinary(optimizer)
        if not isinstance(reduced, tuple) or len(reduced) < 3 or not isinstance(reduced[2], dict) or any(reduced[3:]):
            return reduced
        more = {name: value for name, value in vars(optimizer).items() if name not in reduced[2] and name not in _MADE_AGAIN}
        # The step that a scheduler wrapped, to see that it is called: made again there.
        followed = hasattr(more.get("step"), "_wrapped_by_lr_sched") and more.pop("step") is not None
        return *reduced[:2], (reduced[2], more, followed), None, None, tensors.set_optimizer

    def digest(self, optimizer: Any) -> Found:
        return f"optimizer {type(optimizer).__name__}", attributes(optimizer, _MADE_AGAIN | {"step"})


# What torch puts there again.
_MADE_AGAIN = frozenset({"_zero_grad_profile_name", "_patch_step_function", "_warned_capturable_if_run_uncaptured"})


class Scaler(Kind):
    """In the middle of a step, where most interrupts of a training arrive, it has a table by the `id` of each optimizer. Its hook
    refuses then."""

    types = ("torch.amp.grad_scaler.GradScaler",)

    def children(self, scaler: Any) -> Any:
        return vars(scaler), *_stepping(scaler).values()

    def reduce(self, pickler: StatePickler, scaler: Any) -> Any:
        """Its protocol gives numbers in place of its tensors, from which the next step makes others."""
        is_own_hook = type(scaler).__getstate__ is torch.amp.GradScaler.__getstate__
        if is_own_hook and not rebuild.Context.has_older_nodes and (optimizers := _stepping(scaler)):
            return instances.instance, (type(scaler), object), (dict(vars(scaler)), optimizers), None, None, tensors.set_scaler
        reduced = pickler.ordinary(scaler)
        if not isinstance(reduced, tuple) or len(reduced) < 3 or type(reduced[2]) is not dict or reduced[2].keys() != vars(scaler).keys():
            return reduced
        return *reduced[:2], dict(vars(scaler)), *reduced[3:]


def _stepping(scaler: Any) -> dict[int, Any]:
    """The optimizers in a scaler's table, by their places there."""
    places = {key: place for place, key in enumerate(vars(scaler).get("_per_optimizer_states", ()))}
    return {places[id(it)]: it for it in gc.get_objects() if id(it) in places and is_a(it, torch.optim.Optimizer)} if places else {}


# What hangs from a tensor, and where it lies.


def _identity(storage: Any) -> int:
    """A number that storages with the same memory have. The address of a GPU's memory changes when it has been away."""
    device = storage.device.type
    return int(TWINS.place(storage)[0]._cdata if device == "cuda" else device != "meta" and storage.data_ptr())


def _content(storage: Any) -> Any:
    """A copy of a few bytes is made ten times as fast as an array over them."""
    if storage.nbytes() < _FEW_BYTES and storage.device.type == "cpu" and storage.data_ptr():
        return bytearray(ctypes.string_at(storage.data_ptr(), storage.nbytes()))
    return arrays.bytes_for_now(storage)


def _share(walker: Walker, storage: Any, pointer: int) -> None:
    """Tensors of one storage travel together, and with the array whose memory it is."""
    if walker.lies_at(pointer):
        walker.weighs(storage.nbytes())
    if not storage.resizable() and storage.device.type == "cpu":
        lender = _shared_array(storage)
        walker.push(_lender_of(walker, pointer, storage.nbytes()) if lender is None else lender)
    elif storage.device.type == "cuda":
        walker.push(_other_owner(storage))


def _other_owner(storage: Any) -> Any:
    return None if storage.resizable() or not storage.nbytes() else TWINS.other_owner(storage.data_ptr())


def _shared_array(storage: Any) -> Any:
    """The root of the array that `from_numpy` has made the storage of, if more than the storage can write into it."""
    array = torch_structs.lender_of(storage)
    if array is None or not arrays.is_writeable(array) or HOMES.of(storage) is not None or TWINS.of_host(storage) is not None:
        return None
    box, array = [array], None
    # Each count has the argument of the question, and the references of the storage and the box, or that of the view.
    is_shared = sys.getrefcount(box[0]) > 3 or (box[0].base is not None and sys.getrefcount(box[0].base) > 2)
    root, lender = arrays.root_of(box[0])
    if type(lender) is torch.Tensor and (root.flags.forc or not rebuild.Context.has_older_nodes) and arrays.is_writeable(root):
        return root
    return root if is_shared and (type(lender) is bytearray or (lender is None and arrays.owns(root))) else None


def _below(tensor: Any, passed: set[Any]) -> list[Any]:
    """The objects below a tensor, for the walk. The outputs of a model have most steps of their histories in common."""
    below = [tensor.__dict__]
    hooks = tensor._backward_hooks
    if hooks:
        below.append(hooks)
    if _is_spoiled(tensor):
        return below
    after = getattr(tensor, "_post_accumulate_grad_hooks", None) if tensor.is_leaf else None
    if after:
        below.append(after)
    if tensor.grad_fn is not None:
        below += [] if tensor.grad_fn in passed or history.is_used_up(tensor.grad_fn) else history.leaves(tensor.grad_fn, passed)
    if _has_gradient(tensor):
        below.append(tensor.grad)
    return below


def _has_gradient(tensor: Any) -> bool:
    """torch warns if a computed tensor that retains none is asked for it."""
    return (tensor.is_leaf or tensor.retains_grad) and tensor.grad is not None


def _lender_of(asker: Walker | StatePickler, pointer: int, size: int) -> Any:
    """The array whose memory a storage borrows in any way, if a variable leads to it."""
    if "lenders" not in asker.made:
        values = list(asker.namespace.values())
        for holder in [it for it in values if type(it) in (dict, list, tuple) and len(it) < 1000]:
            values += holder.values() if type(holder) is dict else holder
        roots = [arrays.root_of(it) for it in values if issubclass(type(it), numpy.ndarray)]
        by_address = {arrays.address(root): root for root, lender in roots if lender is None}
        asker.made["lenders"] = sorted(by_address), by_address
    starts, by_address = asker.made["lenders"]
    at = bisect.bisect(starts, pointer) - 1
    return by_address[starts[at]] if at >= 0 and pointer + size <= starts[at] + by_address[starts[at]].nbytes else None


def _is_dense(tensor: Any) -> bool:
    return tensor.layout is torch.strided and not tensor.is_quantized and not tensor.is_nested


def _is_ours(tensor: Any) -> bool:
    if not _is_dense(tensor):
        return False
    cls: Any = real_class(type(tensor))
    if cls in (torch.Tensor, torch.nn.Parameter, getattr(torch.nn, "Buffer", None)):
        return True
    if cls.__torch_dispatch__ is not torch.Tensor.__torch_dispatch__:
        return False
    # Torch's protocol makes a plain parameter of a library's class of parameters, such as those for quantized weights. It forgets the
    # device and the type of the weights that a lazy module is going to make.
    if is_notebook_class(cls) or torch.nn.parameter.is_lazy(tensor) or cls.__reduce_ex__ is torch.nn.Parameter.__reduce_ex__:
        return True
    # That of a tensor makes a computed one of a leaf.
    return additions.of_base(cls) is not None and pickle_hooks.of(cls) is None and cls.__setstate__ is torch.Tensor.__setstate__


def _on_a_gpu(reduced: Any, device: Any) -> Any:
    """A reduce value that starts CUDA where it is loaded, marked so that it waits for a cell with GPUs."""
    if not isinstance(reduced, tuple) or reduced[0] is rebuild.pinned:
        return reduced
    return tensors.made_on_a_gpu, (*reduced[:2], device), *reduced[2:]


def _is_spoiled(tensor: Any) -> bool:
    """A part of a parameter, taken without recording and changed since: torch refuses to say what its history is."""
    try:
        return bool(tensor.grad_fn is False)
    except RuntimeError:
        return True


def _is_plain_view(tensor: Any) -> bool:
    """A tensor that knows of which other one it is a part."""
    if tensor.__class__ is not torch.Tensor or tensor.is_inference() or not tensor._is_view() or tensor.device.type == "meta":
        return False
    base = tensor._base
    if not _is_ours(base):
        return False
    marks = (tensor.is_conj(), tensor.is_neg(), base.is_conj(), base.is_neg())
    is_alike = base.dtype == tensor.dtype and not any(marks) and base.grad_fn is None
    return is_alike and base.untyped_storage()._cdata == tensor.untyped_storage()._cdata


def _storage(pickler: StatePickler, storage: Any) -> Any:
    """The one object that stands for a storage: torch makes a new one whenever it is asked. For that of a GPU it is the host's copy."""
    if storage.device.type == "cuda":
        key = "twin", storage._cdata
        if key not in pickler.made:
            pickler.made[key] = TWINS.read(storage)
        storage = pickler.made[key].host
    return pickler.made.setdefault(("storage", storage._cdata), storage)


def _attributes(tensor: Any) -> dict[str, Any]:
    state: dict[str, Any] = {}
    if tensor.__dict__:
        state["dict"] = tensor.__dict__
    if tensor._backward_hooks:
        state["hooks"] = tensor._backward_hooks
    if _is_spoiled(tensor):
        return state
    if tensor.is_leaf:
        if after := getattr(tensor, "_post_accumulate_grad_hooks", None):
            state["after"] = after
        if tensor.requires_grad and getattr(tensor, "grad_dtype", tensor.dtype) is not tensor.dtype:
            state["grad_dtype"] = tensor.grad_dtype
    elif tensor.retains_grad:
        state["retained"] = tensor.grad
    return state


def _graph_pin(pickler: StatePickler, tensor: Any) -> Pin:
    received = getattr(tensor.grad_fn, "nbos_pin", None)
    return pickler.received(received) if received is not None else pickler.pinned(tensor, HISTORY, "autograd")
