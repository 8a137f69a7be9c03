"""torch's switches, and the state in which tensors are captured and loaded whatever they are set to."""

from __future__ import annotations

import contextlib
import re
import sys
import warnings
from collections.abc import Iterable, Iterator
from typing import Any

from nbos_kernel.settings.places import Scope
from nbos_kernel.settings.setting import Ask, Put, Row, Switches, _ask

# Switches of the GPUs, by their names in ``torch._C`` after ``_get_`` and ``_set_``.
_FLAGS = (
    "cudnn_enabled",
    "cudnn_allow_tf32",
    "cublas_allow_fp16_reduced_precision_reduction",
    "cublas_allow_bf16_reduced_precision_reduction",
    "cublas_allow_fp16_accumulation",
)
# The ways to compute attention.
_ATTENTION = ("flash", "mem_efficient", "math", "cudnn")
# Where float32 may be computed with less precision: backend and operator. One without a value of its own follows one before it.
_PRECISIONS = (("generic", "all"), *((backend, it) for backend in ("cuda", "mkldnn") for it in ("all", "matmul", "conv", "rnn")))
# The older way to choose a default device is a class of tensors.
_FLOATS = {"cpu": "torch.FloatTensor", "cuda": "torch.cuda.FloatTensor"}
# The further switches whose compiled setters a cell has led to, by the setters' names, with their values before that.
_MET: dict[str, tuple[Row, Any]] = {}
_ASKED: set[str] = set()
_SETTER = re.compile(r"(_?|_jit_|_cuda_)set_(\w+)")


def meet(name: str) -> None:
    """Code that is about to run may call this function of ``torch._C``. Others are not asked, because some getters look for GPUs."""
    if name in _ASKED or not (words := _SETTER.fullmatch(name)) or not hasattr(core := sys.modules.get("torch._C"), name):
        return
    getters = (getattr(core, words[1] + it + words[2], None) for it in ("get_", "is_", ""))
    get: Any = _flushes_denormals if name == "set_flush_denormal" else next(filter(None, getters), None)
    if get is not None:
        _ASKED.add(name)
        with warnings.catch_warnings():
            warnings.simplefilter("error")  # an outdated getter would warn after each cell
            before, put = _ask(get), getattr(core, name)
        if type(before) is bool or (type(before) is int and words[1] == "_cuda_"):
            _MET[name] = _row(name, get, put), before
        elif choices := getattr(type(before), "__members__", None):
            _MET[name] = _row(name, lambda: get().name, lambda it: put(choices[it])), get().name


def _flushes_denormals() -> bool:
    return sys.float_info.min / 2 == 0


class Torch(Switches):
    """torch's switches for this thread and process."""

    def __init__(self) -> None:
        super().__init__("@torch", ())
        self._started = False
        # The cell that imports torch names the function that sets the number of threads: what it was before is not known then.
        self._sets_threads = False
        self._seen: Any = None
        self._inference: Any = None
        # Their defaults depend on the version of torch, so they are always sent.
        self._of_gpus: list[Row] = []

    def read(self) -> Any:
        torch = sys.modules.get("torch")
        if torch is None or not hasattr(torch, "set_default_dtype") or not hasattr(torch, "set_printoptions"):
            return None
        if not self._started:
            self._begin(torch)
        self._add_met()
        return super().read()

    def unchanged(self, scope: Scope) -> bool:
        torch = sys.modules.get("torch")
        if torch is None or not self._started:
            self._sets_threads = "set_num_threads" in scope.names
            return torch is None
        try:
            seen: Any = self._quickly(torch), [_ask(get) for _, get, _ in (*self._of_gpus, *(row for row, _ in _MET.values()))]
        except AttributeError:  # another version
            return False
        same, self._seen = seen == self._seen, seen
        return same

    @staticmethod
    def _quickly(torch: Any) -> Any:
        """All that the other rows ask for, as torch has it."""
        core, device = torch._C, getattr(torch._GLOBAL_DEVICE_CONTEXT, "device_context", None)
        return (
            torch.get_default_dtype(),
            core._get_default_device(),
            None if device is None else device.device,
            torch.get_num_threads(),
            torch.is_grad_enabled(),
            core._get_deterministic_algorithms(),
            core._get_deterministic_algorithms_warn_only(),
            core._get_deterministic_fill_uninitialized_memory(),
            torch.is_anomaly_enabled(),
            torch.is_anomaly_check_nan_enabled(),
            _ask(core._get_float32_matmul_precision),
            core._get_cudnn_benchmark(),
            core._get_cudnn_deterministic(),
            core._get_warnAlways(),
            _autocast(torch, "is_autocast{}_enabled", "cpu"),
            _autocast(torch, "get_autocast{}_dtype", "cpu"),
            torch.is_inference_mode_enabled(),
            list(vars(torch._tensor_str.PRINT_OPTS).values()),
        )

    def write(self, value: Any) -> None:
        import torch

        if not self._started:
            self._begin(torch)
        for name in value:
            meet(name)
        self._add_met()
        super().write(value)

    def _add_met(self) -> None:
        """These come first, so that a fixed row for the same switch has the last word."""
        for name, (row, before) in _MET.items():
            if name not in self._start:
                self.table, self._start[name] = (row, *self.table), before

    def _begin(self, torch: Any) -> None:
        """Its defaults, which are the same everywhere but for the number of threads."""
        self._started = True
        shown = torch._tensor_str.PRINT_OPTS
        fields = ("precision", "threshold", "edgeitems", "linewidth", "sci_mode")
        self._of_gpus, of_cpu = _of_gpus(torch), _of_autocast(torch, "cpu")
        self.table = (
            ("default type", torch._C._get_default_device, lambda it: torch.set_default_tensor_type(_FLOATS[it])),
            ("default dtype", lambda: str(torch.get_default_dtype()), lambda it: torch.set_default_dtype(_named(torch, it))),
            ("default device", lambda: _default_device(torch), lambda it: torch.set_default_device(it if it != "cpu" else None)),
            ("threads", torch.get_num_threads, torch.set_num_threads),
            ("gradients", torch.is_grad_enabled, torch._C._set_grad_enabled),
            (
                "deterministic",
                lambda: (torch.are_deterministic_algorithms_enabled(), torch.is_deterministic_algorithms_warn_only_enabled()),
                lambda it: torch.use_deterministic_algorithms(it[0], warn_only=it[1]),
            ),
            (
                "fill memory",
                lambda: torch.utils.deterministic.fill_uninitialized_memory,
                lambda it: setattr(torch.utils.deterministic, "fill_uninitialized_memory", it),
            ),
            (
                "anomalies",
                lambda: (torch.is_anomaly_enabled(), torch.is_anomaly_check_nan_enabled()),
                lambda it: torch.autograd.set_detect_anomaly(*it),
            ),
            _row("matmul", torch.get_float32_matmul_precision, torch.set_float32_matmul_precision),
            (
                "cudnn",
                lambda: (torch.backends.cudnn.benchmark, torch.backends.cudnn.deterministic),
                lambda it: _set_all(torch.backends.cudnn, ("benchmark", "deterministic"), it),
            ),
            ("warn always", torch.is_warn_always_enabled, torch.set_warn_always),
            (
                "autocast",
                lambda: tuple(get() for _, get, _ in of_cpu),
                lambda it: [put(value) for (*_, put), value in zip(of_cpu, it)],
            ),
            ("inference", torch.is_inference_mode_enabled, self._infer),
            ("shown", lambda: tuple(getattr(shown, name) for name in fields), lambda it: _set_all(shown, fields, it)),
            *self._of_gpus,
        )
        self._start = {
            **{name: None for name, _, _ in self._of_gpus},
            "default type": "cpu",
            "default dtype": "torch.float32",
            "default device": "cpu",
            "threads": None if self._sets_threads else torch.get_num_threads(),
            "gradients": True,
            "deterministic": (False, False),
            "fill memory": True,
            "anomalies": (False, True),
            "matmul": "highest",
            "cudnn": (False, False),
            "warn always": False,
            "inference": False,
            "autocast": (False, "torch.bfloat16"),
            "shown": (4, 1000, 3, 80, None),
        }

    def _infer(self, on: bool) -> None:
        import torch

        if on:
            self._inference = torch._C._InferenceMode(True)
            self._inference.__enter__()
        elif self._inference is not None:
            self._inference.__exit__(None, None, None)
            self._inference = None


def _of_gpus(torch: Any) -> list[Row]:
    """In the order in which they are set: the older switches for TF32 change the newer ones."""
    core = torch._C

    def flag(getter: str, setter: str) -> Row:
        return _row(getter, lambda: getattr(core, getter)(), lambda it: getattr(core, setter)(*(it if type(it) is tuple else (it,))))

    def precision(*of: str) -> Row:
        return _row(" ".join(of), lambda: core._get_fp32_precision_getter(*of), lambda it: core._set_fp32_precision_setter(*of, it))

    return [
        *(flag(f"_get_{name}", f"_set_{name}") for name in _FLAGS),
        *(flag(f"_get_{name}_sdp_enabled", f"_set_sdp_use_{name}") for name in _ATTENTION),
        *(precision(*it) for it in _PRECISIONS),
        *_of_autocast(torch, "cuda"),
    ]


def _of_autocast(torch: Any, device: str) -> list[Row]:
    def call(name: str, *arguments: Any) -> Any:
        return _autocast(torch, name, device, *arguments)

    return [
        _row("autocast on GPUs", lambda: call("is_autocast{}_enabled"), lambda it: call("set_autocast{}_enabled", it)),
        _row("its type", lambda: str(call("get_autocast{}_dtype")), lambda it: call("set_autocast{}_dtype", _named(torch, it))),
    ]


def _autocast(torch: Any, name: str, device: str, *arguments: Any) -> Any:
    """Before torch 2.4 the device is a part of the function's name."""
    if hasattr(torch, "get_autocast_dtype"):
        return getattr(torch, name.format(""))(device, *arguments)
    return getattr(torch, name.format("_cpu" if device == "cpu" else "_gpu" * name.endswith("dtype")))(*arguments)


def _row(name: str, get: Ask, put: Put) -> Row:
    """A switch that stays as it is where the other process could not tell it: torch refuses the older getters for TF32 once the newer
    switches say something else."""
    return name, get, lambda it: it is None or put(it)


def _default_device(torch: Any) -> str:
    """Torch's own function starts CUDA to find the number of the device."""
    context = getattr(getattr(torch, "_GLOBAL_DEVICE_CONTEXT", None), "device_context", None)
    return "cpu" if context is None else str(context.device)


@contextlib.contextmanager
def neutral() -> Iterator[None]:
    """Captured and loaded is what there is, whatever the notebook has set for what it makes."""
    torch = sys.modules.get("torch")
    if torch is None or not hasattr(torch, "inference_mode"):
        yield
        return
    moved = _default_device(torch) != "cpu" or torch._C._get_default_device() != "cpu"
    if not moved and torch.is_grad_enabled() and not torch.is_inference_mode_enabled():
        yield
        return
    with torch.inference_mode(False), torch.enable_grad(), torch.device("cpu") if moved else contextlib.nullcontext():
        yield


def _set_all(owner: Any, names: Iterable[str], values: Iterable[Any]) -> None:
    for name, value in zip(names, values):
        setattr(owner, name, value)


def _named(torch: Any, name: str) -> Any:
    return getattr(torch, name.removeprefix("torch."))
