"""Holds back any code of the session that would use torch's GPU without a lease, on whichever thread, until there is one.

While the gate is closed, each tensor of a GPU has a subclass of its own class, whose ``__torch_function__`` asks for the lease. A new
tensor gets onto a GPU only through torch's lazy start of CUDA, which is made to run again. While the gate is open the tensors have their
own classes, and operators cost nothing more.

nbos's own looks at the session ask for no lease. Pickle hooks that they call get the host's copies.
"""

from __future__ import annotations

import ctypes
import functools
import os
import sys
import weakref
from collections.abc import Callable, Iterable
from contextlib import suppress
from types import FrameType
from typing import Any

from nbos_kernel.internal.kinds.twins import TWINS, on_host, plainly, weak
from nbos_kernel.objects.classify import STANDS_FOR, is_notebook_class, real_class

# Attributes of a tensor that do not depend on its memory.
LOOKS = frozenset(
    "shape dtype ndim size dim ndimension numel nelement element_size itemsize nbytes stride storage_offset layout requires_grad is_leaf "
    "grad is_floating_point is_complex is_contiguous is_sparse is_meta __len__ __hash__ __dir__".split()
)
# These are true only once the tensor has been on a GPU of this process.
PLACES = frozenset({"device", "is_cuda", "is_cpu", "get_device"})
_OWN_LOOKS = frozenset(
    "__set__ grad_fn retains_grad untyped_storage _base _is_view _version _backward_hooks _post_accumulate_grad_hooks".split()
)
_OWN_CODE = (
    *(f"nbos_kernel.{it}" for it in ("audit.", "gpu.", "wire.side")),
    *(f"nbos_kernel.internal.{it}." for it in "gpu kinds analyse groups encode session reach parts detect apply".split()),
)
# `torch::utils::set_requires_device_init`, and the number of `c10::DeviceType::CUDA`.
_START_AGAIN, _CUDA = "_ZN5torch5utils24set_requires_device_initEN3c1010DeviceTypeEb", 1


class Gate:
    def __init__(self) -> None:
        # Returns when the session has a lease and the gate is open, or has no GPUs at all.
        self.ask: Callable[[], object] = lambda: None
        self.is_closed = True
        self._guarded: dict[int, weakref.ref[Any]] = {}
        self._classes: dict[int, type | None] = {}
        self._start_again: Any = None

    def install(self, torch: Any, forget: Callable[[Any], None]) -> None:
        """Called when torch has been imported. `forget` drops all weak references to a tensor, with which torch would not swap it."""
        with suppress(OSError, AttributeError):  # an older torch
            self._start_again = ctypes.PyDLL("libtorch_python.so", mode=os.RTLD_NOLOAD)[_START_AGAIN]
        cuda, native = torch.cuda, torch._C
        _precede([cuda, cuda.memory, cuda.random], "_lazy_init", self.enter)
        # These take tensors without a look at their classes, or find them in a history.
        _precede([native.ScriptMethod], "__call__", self._enter_if_guarding)
        _precede([native.ScriptFunction], "__call__", self._enter_if_guarding)
        _precede([torch.autograd], "_engine_run_backward", self._enter_if_guarding)
        _precede([torch.utils], "swap_tensors", lambda *tensors: list(map(forget, tensors)))
        _precede([torch.utils], "swap_tensors", self._enter_if_guarding)
        torch.nn.Parameter.__new__ = staticmethod(_preceded(torch.nn.Parameter.__new__, lambda *args: _mapped(args, self.enter)))
        # These give an address away.
        _precede([native], "_to_dlpack", self._export)
        _precede([native], "_to_dlpack_versioned", self._export)
        torch.to_dlpack = torch.utils.dlpack.to_dlpack = native._to_dlpack
        _precede([torch.UntypedStorage], "_share_cuda_", self._export)
        torch.Tensor.__cuda_array_interface__ = property(_preceded(torch.Tensor.__cuda_array_interface__.fget, self._export))

    def enter(self, *_: Any) -> None:
        if self.is_closed and not is_own_look():
            self.ask()

    def _enter_if_guarding(self, *_: Any) -> None:
        if self._guarded:
            self.enter()

    def _export(self, memory: Any = None, *_: Any) -> None:
        if getattr(getattr(memory, "device", None), "type", None) == "cuda" and not is_own_look():
            self.enter()
            with suppress(RuntimeError, NotImplementedError), plainly():
                storage = memory.untyped_storage() if hasattr(memory, "untyped_storage") else memory
                TWINS.exported[storage._cdata] = weak(storage)

    def close(self) -> bool:
        """Closes it for new tensors. False where this torch cannot do that."""
        self.is_closed = True
        self.rearm()
        return self._start_again is not None

    def rearm(self) -> None:
        """Follows nbos's own calls of ``torch.cuda``, after which torch takes its lazy start for done."""
        if self._start_again is not None:
            self._start_again(_CUDA, True)

    def guard(self, tensors: Iterable[Any]) -> tuple[int, str | None]:
        """Closes it for these tensors. Gives the number of those that were open, and a kind of tensor that cannot be guarded."""
        count, open_kind, strided = 0, None, sys.modules["torch"].strided
        with plainly():
            for tensor in tensors:
                if id(cls := type(tensor)) not in STANDS_FOR:
                    if id(cls) not in self._classes and not is_notebook_class(cls):
                        self._classes[id(cls)] = _guarded_class(cls)
                    guarded = self._classes.get(id(cls))
                    if guarded is None or tensor.layout is not strided or tensor.is_nested or tensor.is_quantized:
                        open_kind = f"a tensor of the class {cls.__name__}" if guarded is None else "a tensor that is not dense"
                        continue
                    _set_class(tensor, guarded)
                    count += 1
                self._guarded[id(tensor)] = weakref.ref(tensor)
        return count, open_kind

    def unguard(self) -> None:
        for reference in list(self._guarded.values()):
            _unguard(reference())
        self._guarded.clear()

    def leave(self) -> None:
        """The process ends and gets no lease any more. Its tensors go into host memory, so that ``atexit`` can still save a model."""
        for tensor in [it for reference in self._guarded.values() if (it := reference()) is not None]:
            with suppress(Exception), plainly():  # such a tensor stays guarded
                tensor.data = on_host(tensor, sys.modules["torch"].Tensor)
                _unguard(tensor)
        self._guarded.clear()

    def open(self) -> None:
        self.unguard()
        self.is_closed = False


def is_own_look() -> bool:
    """Whether the caller runs for nbos, or for the editor's completion and help."""
    frame: FrameType | None = sys._getframe(1)
    while frame is not None:
        module = str(frame.f_globals.get("__name__"))
        if module.startswith(_OWN_CODE) and module != __name__:
            return True
        if module == "ipykernel.ipkernel" and frame.f_code.co_name in ("do_complete", "do_inspect"):
            return True
        frame = frame.f_back
    return False


def _call(_cls: type, function: Any, _types: Any, args: Any = (), kwargs: Any = None) -> Any:
    """The ``__torch_function__`` of guarded tensors."""
    torch, kwargs, name = sys.modules["torch"], kwargs or {}, getattr(function, "__name__", "")
    if name == "__get__":
        name = getattr(function.__self__, "__name__", "")
    with torch._C.DisableTorchFunctionSubclass():
        # `torch.autograd.grad` has the name of an attribute, and takes tuples.
        is_attribute = bool(args) and id(type(args[0])) in STANDS_FOR
        if is_attribute and (name in LOOKS or (name in PLACES and args[0].is_cuda)):
            return function(*args, **kwargs)
        if is_own_look():
            if name in _OWN_LOOKS or name in PLACES or (name.startswith("is_") and name != "is_nonzero"):
                return function(*args, **kwargs)
            result = function(*_mapped(args, _copy_on_host), **_mapped(kwargs, _copy_on_host))
            return result.clone() if name in ("cpu", "to") else result
    GATE.ask()
    _mapped((args, kwargs), _unguard)
    return function(*args, **kwargs)


def _copy_on_host(tensor: Any) -> Any:
    return on_host(tensor, real_class(type(tensor)))


def _mapped(value: Any, change: Callable[[Any], Any]) -> Any:
    """The arguments of a call, with each guarded tensor changed."""
    if id(type(value)) in STANDS_FOR:
        return change(value)
    if type(value) is dict:
        return {key: _mapped(it, change) for key, it in value.items()}
    if isinstance(value, list | tuple):
        return (list if isinstance(value, list) else tuple)(_mapped(it, change) for it in value)
    return value


def _unguard(tensor: Any) -> None:
    if (cls := STANDS_FOR.get(id(type(tensor)))) is not None:
        _set_class(tensor, cls)


_set_class = vars(object)["__class__"].__set__


def _guarded_class(real: Any) -> type | None:
    """A subclass that passes for the class in all but ``is``. None for a class whose operators torch leaves to Python code."""
    if real.__torch_dispatch__ is not sys.modules["torch"].Tensor.__torch_dispatch__:
        return None

    def hashed(_: type) -> int:
        """Code that chooses by class, as ``torch.func`` and the compiler do, may never call ``__torch_function__``."""
        if not str(sys._getframe(1).f_globals.get("__name__")).startswith(("torch.overrides", "nbos_kernel.")):
            GATE._enter_if_guarding()
        return hash(real)

    def equals(_: type, other: Any) -> bool:
        return real_class(other) is real

    def set_class(tensor: Any, cls: type) -> None:
        GATE.enter()
        _set_class(tensor, cls)

    meta = type(type(real).__name__, (type(real),), {"__hash__": hashed, "__eq__": equals})
    body = {name: getattr(real, name) for name in ("__module__", "__qualname__", "__doc__")}
    body |= {name: _preceded(getattr(real, name), GATE.enter) for name in ("as_subclass", "set_")}
    body |= {"__slots__": (), "__torch_function__": classmethod(_call), "__class__": property(lambda _: real, set_class)}
    try:
        made: type = meta(real.__name__, (real,), body)
    except Exception:  # noqa: BLE001 - a library's class may refuse subclasses
        return None
    STANDS_FOR[id(made)] = real
    return made


def _precede(owners: list[Any], name: str, first: Callable[..., object]) -> None:
    if hasattr(owners[0], name):
        function = _preceded(getattr(owners[0], name), first)
        for owner in owners:
            setattr(owner, name, function)


def _preceded(function: Any, first: Callable[..., object]) -> Any:
    @functools.wraps(function)
    def preceded(*args: Any, **kwargs: Any) -> Any:
        first(*args)
        return function(*args, **kwargs)

    return preceded


# One for the process, as torch is.
GATE = Gate()
