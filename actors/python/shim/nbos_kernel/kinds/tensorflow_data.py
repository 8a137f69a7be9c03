"""``tf.data``: a dataset travels as its graph, which has the data and the traced functions. One with state outside its graph is pinned."""

from __future__ import annotations

import pickle
from typing import TYPE_CHECKING, Any

import tensorflow as tf
from tensorflow.python.data.ops import dataset_ops

from nbos_kernel.internal.kinds.attributes import Recent
from nbos_kernel.kinds.tensorflow_functions import SEEDED, why_graph_stays
from nbos_kernel.objects.digests import hash_of
from nbos_kernel.objects.kind import Found
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

# Bytes of tensors in a dataset that travels. Each variable with a dataset keeps a copy of them.
_LARGEST = 256 << 20
# A dataset never changes, so it keeps its graph, or the reason why it stays, under this name.
_KEPT = "_nbos_graph"
_USES_RESOURCE = "it uses a variable or a lookup table"


class Dataset(Recent):
    types = (tf.data.Dataset,)

    def children(self, dataset: Any) -> Any:
        return *_added(dataset).values(), *(it for it in _tensors(dataset) if it.dtype == tf.resource)

    def reduce(self, pickler: StatePickler, dataset: Any) -> Any:
        graph = _graph(dataset)
        if isinstance(graph, str):
            return pickler.pin(dataset, graph)
        return Loaded, (pickle.PickleBuffer(graph), dataset.element_spec, repr(dataset)), _added(dataset) or None

    def digest(self, dataset: Any) -> Found:
        graph = _graph(dataset)
        return f"{dataset!r} {int(dataset.cardinality())} {isinstance(graph, str) or hash_of(graph)}", sorted(_added(dataset).items())


@stored("tensorflow.Dataset")
class Loaded(dataset_ops._VariantDataset):
    def __init__(self, graph: Any, element_spec: Any, shown: str) -> None:
        self._nbos_graph, self._shown = bytes(graph), shown
        with tf.device("CPU"):
            super().__init__(tf.raw_ops.DatasetFromGraph(graph_def=self._nbos_graph), element_spec)
        self._options_attr = self.options()

    def __repr__(self) -> str:
        return self._shown


def _added(dataset: Any) -> dict[str, Any]:
    """Keras adds `class_names`, for example."""
    return {name: it for name, it in vars(dataset).items() if not name.startswith("_")}


def _tensors(dataset: Any) -> list[Any]:
    """The data of a pipeline's sources, and the tensors that its functions use."""
    found, steps = [], [dataset]
    for step in steps:
        found += [*getattr(step, "_tensors", ()), *(it for wrapper in step._functions() for it in wrapper.function.captured_inputs)]
        steps += [it for it in step._inputs() if it not in steps]
    return found


def _graph(dataset: Any) -> bytes | str:
    if _KEPT not in vars(dataset):
        with tf.init_scope():
            vars(dataset)[_KEPT] = _serialized(dataset)
    return vars(dataset)[_KEPT]


def _serialized(dataset: Any) -> bytes | str:
    tensors = _tensors(dataset)
    if type(dataset).__module__.partition(".")[0] != "tensorflow":
        return "its class is not TensorFlow's own"
    if any(it.dtype == tf.resource for it in tensors):
        return _USES_RESOURCE
    if sum(it.shape.num_elements() * it.dtype.size for it in tensors if it.dtype.is_numeric) > _LARGEST:
        return f"it holds more than {_LARGEST >> 20} MiB"
    try:
        text = dataset._as_serialized_graph(external_state_policy=tf.data.experimental.ExternalStatePolicy.IGNORE)
    except tf.errors.OpError as error:
        return str(error.message).rpartition("}} ")[2]
    graph = tf.compat.v1.GraphDef.FromString(text.numpy())
    for node in graph.node:
        if node.op == "Const" and node.attr["dtype"].type == tf.resource:
            for handle in node.attr["value"].tensor.resource_handle_val:
                handle.name = ""  # another process may have another cache of this name
    return why_graph_stays(graph) or _why_order_stays(graph) or graph.SerializeToString()


def _why_order_stays(graph: Any) -> str | None:
    """A copy begins with the first epoch and with empty caches. The nodes come after their inputs."""
    nodes = {it.name: it for it in graph.node}
    inner = [node for function in graph.library.function for node in function.node_def]
    drawing = {it.signature.name for it in graph.library.function if it.signature.is_stateful} if any(map(_draws, inner)) else set()
    has_drawn = False
    for node in graph.node:
        if _draws(node):
            numbers = [it.attr["value"].tensor for name in node.input if (it := nodes.get(name)) and it.attr["dtype"].type == tf.int64]
            is_seeded = any(tf.make_ndarray(it) for it in numbers[-2:])
            is_new_each_time = any(it.b for name, it in node.attr.items() if name.endswith("_each_iteration"))
            if is_seeded == is_new_each_time:
                return SEEDED if is_seeded else "only this process knows its random order"
            has_drawn |= is_new_each_time
        has_drawn |= any(it.func.name in drawing for it in node.attr.values())
        if has_drawn and node.op.startswith("CacheDataset"):
            return "its cache may hold random values"
    return None


def _draws(node: Any) -> bool:
    return "seed2" in node.attr or node.op.startswith(("Shuffle", "GlobalShuffle", "RandomDataset"))
