"""TensorFlow: the handles of variables, the graphs of functions and datasets, and the global seed."""

from __future__ import annotations

import importlib
import sys
from typing import Any

from nbos_kernel.compat.library import Library

_CONTEXT = "tensorflow.python.eager.context"

LIBRARY = Library(
    "tensorflow",
    checked={
        "tensorflow": "Tensor",
        "tensorflow.python.data.ops.dataset_ops": "_VariantDataset DatasetV2._as_serialized_graph DatasetV2._functions DatasetV2._inputs",
        "tensorflow.python.eager.polymorphic_function.polymorphic_function": """Function._generate_scoped_tracing_options
            Function._get_key_for_call_stats function_cache.FunctionCache._primary tracing_compilation._set_arg_keywords""",
    },
    unchecked="""_attrs _created_variables _default_value _function_cache _handle_data _id _key_for_call_stats _numpy _ref _rng _seed
        _tape _tensors _unique_id _weak_variables _physical_devices _server_def _virtual_device_map _visible_device_list""",
    files="kinds/tensorflow.py kinds/tensorflow_data.py kinds/tensorflow_functions.py",
)


def seed() -> tuple[Any, Any] | None:
    """The global seed, and the generator from which operations draw their own seeds. None before the import."""
    find = getattr(sys.modules.get(_CONTEXT), "context_safe", None)
    if find is None:
        return None
    context = find()
    return (None, None) if context is None or context._seed is None else (context._seed, context._rng)


def set_seed(value: Any) -> None:
    importlib.import_module(_CONTEXT).set_global_seed(value)
