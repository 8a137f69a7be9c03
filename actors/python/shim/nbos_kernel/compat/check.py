"""When the libraries are checked: those of the kernel itself at its start, all others after the cell that imports them."""

from __future__ import annotations

import sys

from nbos_kernel.compat import (
    IPython,
    cloudpickle,
    ipykernel,
    jax,
    matplotlib,
    numpy,
    pandas,
    sklearn,
    stdlib,
    tensorflow,
    torch,
    traitlets,
)
from nbos_kernel.compat.library import Library

REQUIRED = (
    stdlib.LIBRARY,
    cloudpickle.LIBRARY,
    ipykernel.LIBRARY,
    IPython.LIBRARY,
    traitlets.LIBRARY,
    Library("jupyter_client", checked={"jupyter_client.connect": "ConnectionFileMixin._ip_default"}, files="run/app.py"),
    Library("pyzmq", checked={"zmq.eventloop.zmqstream": "ZMQStream._rebuild_io_state"}, files="run/lean.py"),
)
OPTIONAL = (
    jax.LIBRARY,
    matplotlib.LIBRARY,
    numpy.LIBRARY,
    pandas.LIBRARY,
    sklearn.LIBRARY,
    tensorflow.LIBRARY,
    torch.LIBRARY,
    # One file uses each of these.
    Library(
        "numba",
        checked={"numba.core.dispatcher": "Dispatcher._rebuild Dispatcher._reduce_states Dispatcher._uuid Dispatcher._reset_overloads"},
        unchecked="_can_compile _compiler _make_finalizer",
        files="kinds/numba.py",
    ),
    Library("keras", checked={"keras.src.ops.function": "make_node_key"}, unchecked="_inbound_nodes", files="kinds/keras.py"),
    Library("joblib", checked={"joblib.parallel": "_backend"}, files="settings/libraries.py"),
    Library(
        "polars",
        checked={},
        unchecked="_df _from_pydf _from_pyexpr _from_pyseries _ldf _pyexpr _s",
        files="kinds/polars.py internal/settings/polars_steps.py",
    ),
    Library("spacy", checked={}, unchecked="_context _doc_ref _sync_unset _vector _vector_norm _vectors", files="kinds/spacy.py"),
    Library("accelerate", checked={"accelerate.state": "PartialState._shared_state"}, files="kinds/accelerate.py"),
    Library("httpcore", checked={}, unchecked="_connections _requests", files="kinds/httpcore.py"),
    Library("httpx", checked={}, unchecked="_content _decoder _elapsed", files="kinds/httpx.py"),
    Library(
        "tensorboard",
        checked={},
        unchecked="_async_writer _closed _file_name _general_file_writer _logdir _worker",
        files="kinds/tensorboard.py",
    ),
    Library("traits", checked={"traits.ctrait": "CTrait._notifiers CTrait._set_property"}, files="kinds/traits.py"),
    Library(
        "catboost",
        checked={"catboost.core": "_CatBoostBase _CatBoost._get_n_features_in _CatBoost._serialize_model _CatBoost._deserialize_model"},
        unchecked="_get_leaf_values _get_metadata_wrapper _get_tree_count",
        files="kinds/catboost.py",
    ),
    Library("biopython", checked={}, unchecked="_index _paths", files="kinds/Bio.py"),
    Library("comm", checked={}, unchecked="_closed _msg_callback", files="settings/comms.py"),
    Library("flax", checked={"flax.serialization": "_STATE_DICT_REGISTRY"}, files="settings/jax_options.py"),
    Library("transformers", checked={"transformers.trainer": "Trainer._save_checkpoint"}, files="callbacks/transformers.py"),
)

_modules = 0


def at_start() -> None:
    for library in REQUIRED:
        library.require()


def after_cell() -> list[str]:
    """The complaints about libraries that were imported since the last call. A cell without imports costs one comparison."""
    global _modules
    if len(sys.modules) == _modules:
        return []
    _modules = len(sys.modules)
    return [complaint for library in REQUIRED + OPTIONAL if (complaint := library.complaint()) is not None]
