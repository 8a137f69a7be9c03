"""torch: the memory, hooks and history of tensors, its switches, and the state of CUDA before it starts."""

from __future__ import annotations

import sys
from typing import Any

from nbos_kernel.compat.library import Library

LIBRARY = Library(
    "torch",
    checked={
        "torch": """Tensor._backward_hooks Tensor._base Tensor._is_view Tensor._make_subclass Tensor._neg_view UntypedStorage._cdata
            _C._InferenceMode _C._get_cudnn_benchmark _C._get_cudnn_deterministic _C._get_deterministic_algorithms
            _C._get_deterministic_algorithms_warn_only _C._get_deterministic_fill_uninitialized_memory _C._get_float32_matmul_precision
            _C._get_warnAlways _C._len_torch_function_stack _C._set_grad_enabled _C.DisableTorchFunctionSubclass _GLOBAL_DEVICE_CONTEXT
            _C.DisableTorchFunction _tensor_str.PRINT_OPTS Tensor._indices Tensor._values
            UntypedStorage._new_with_weak_ptr _C._DisableTorchDispatch _C._DisableFuncTorch _C._to_dlpack _C._get_tracing_state
            _C._set_tracing_state Tensor._is_zerotensor Tensor._version _C._get_default_device""",
        "torch._dynamo": "optimize eval_frame.innermost_fn external_utils.wrap_inline",
        "torch.cuda": "_initialized _lazy_seed_tracker _queued_calls",
        "torch.distributed.distributed_c10d": "_world",
        "torch.nn.utils.parametrize": "_inject_new_class _inject_property",
    },
    unchecked="""_backward_cls _cuda_clearCublasWorkspaces _get_fp32_precision_getter _get_sequence_nr _modules _opt_called
        _post_accumulate_grad_hooks _set_fp32_precision_setter _storage_Use_Count _untyped_storage _wrapped_by_lr_sched _wrapped_node
        _clear_storage_data_ptr_access_error_msg _set_storage_data_ptr_access_error_msg _construct_storage_from_data_pointer
        _cleanup_owners _dispatch_keys _dynamic _one_graph _orig_mod _raw_saved_other _raw_saved_self _recompile_limit _use_count
        _torchdynamo_orig_backend _show_config""",
    files="""gpu/cuda.py gpu/sums.py gpu/torch_state.py kinds/tensor_device.py kinds/torch.py kinds/torch_history.py
        kinds/torch_memory.py settings/torch_options.py internal/gpu/arrivals.py internal/gpu/census.py internal/gpu/gate.py
        internal/kinds/twins.py kinds/torch_compile.py kinds/torch_small.py internal/kinds/torch_structs.py internal/gpu/peaks.py""",
)


def backends_of_groups() -> list[Any]:
    """Of each group of ``torch.distributed``."""
    groups = sys.modules.get("torch.distributed.distributed_c10d")
    return [] if groups is None else list(groups._world.pg_backend_config.values())


def starts_compiler(function: Any) -> bool:
    """Whether this built-in function hands all later frames of Python to the compiler."""
    return getattr(function, "__name__", None) == "set_eval_frame"


def is_of_compiler(names: dict[str, Any], name: Any) -> bool:
    """Whether ``torch.compile`` has put this name among the globals of a function. Only this process's compiled code reads it."""
    utils = sys.modules.get("torch._dynamo.utils")
    if utils is None or type(name) is not str:
        return False
    # Its register has no imports, and older versions have no register.
    is_listed = (id(names), name) in getattr(utils, "_cleanup_owners", ())
    return is_listed or name.startswith(("__compiled_fn_", "__resume_at_", "__builtins_dict__")) or _is_import(name, names.get(name))


def _is_import(name: str, value: Any) -> bool:
    return name.startswith("__import_") and isinstance(value, type(sys))


def without_overrides() -> Any:
    """A context in which no ``__torch_function__`` is called, neither of a subclass nor of a mode."""
    return sys.modules["torch"]._C.DisableTorchFunction()


def recorded_steps() -> int:
    """How many steps torch has recorded for ``backward()``. The first ``backward()`` has torch count the GPUs for good, without a trace."""
    count = getattr(sys.modules.get("torch.autograd"), "_get_sequence_nr", None)
    return 0 if count is None else int(count())
