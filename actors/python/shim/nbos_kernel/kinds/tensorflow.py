"""TensorFlow: tensors, variables and lookup tables.

The content of a variable or a table travels with its *handle*, a tensor that graphs and the results of ``assign`` share with it.
"""

from __future__ import annotations

import gc
import pickle
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import numpy
import tensorflow as tf
from tensorflow.python.eager import context
from tensorflow.python.framework import ops

from nbos_kernel.internal.kinds.attributes import Attributes, Recent
from nbos_kernel.kinds import tensorflow_data, tensorflow_functions  # noqa: F401 - they define kinds
from nbos_kernel.kinds.unpicklable import WORKS_HERE, Apart
from nbos_kernel.objects.digests import Named, Shown, hash_of
from nbos_kernel.objects.kind import Call, Found, Sharing
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

# A table notes under this name on its handle how such a handle is made.
_TABLE = "nbos_table"
# Counting so far takes half a second. Above it, two variables hardly get the same name and number.
_MOST_NUMBERS = 2_000_000
_OPTIONS = """_inter_op_parallelism_threads _intra_op_parallelism_threads _log_device_placement _optimizer_experimental_options
    _optimizer_jit _soft_device_placement""".split()


class Tensor(Recent):
    types = (ops.EagerTensor,)

    def children(self, tensor: Any) -> Any:
        return _added(tensor).values()

    def reduce(self, pickler: StatePickler, tensor: Any) -> Any:
        found = _content(tensor)
        if found is None:
            return pickler.pin(tensor, WORKS_HERE)
        make, how, arrays = found
        parts = [(it.dtype, it.shape, it.ravel().tolist() if it.dtype == object else pickle.PickleBuffer(_bytes(it))) for it in arrays]
        return on_device, (tensor.device, make, how, *parts), _added(tensor) or None

    def state(self, tensor: Any, digest: Callable[[Any], bytes]) -> Any:
        """Only the memory of the processor can be shared with other libraries, and so change."""
        if vars(tensor) or tensor._handle_data is not None or not (dtype := tensor.dtype).is_numpy_compatible or dtype is tf.string:
            return None
        return tensor._id, "CPU" in tensor.backing_device and digest(_bytes(_array(tensor)).data)

    def digest(self, tensor: Any) -> Found:
        arrays = (_content(tensor) or ([],))[-1]
        parts = [(it.shape, hash_of(repr(it.tolist()).encode() if it.dtype == object else _bytes(it))) for it in arrays]
        return f"tensor {tensor.dtype.name} {parts}", sorted(_added(tensor).items())


class Leaked(Recent):
    """A traced function has left a tensor of its graph in an attribute, as ``add_loss`` does. Any use of it is an error here too."""

    types = ("tensorflow.python.framework.ops.SymbolicTensor",)

    def children(self, tensor: Any) -> Any:
        return ()

    def stays(self, tensor: Any) -> str | None:
        return None if tensor.graph.building_function else WORKS_HERE

    def reduce(self, pickler: StatePickler, tensor: Any) -> Any:
        return leaked, (tensor.dtype, tensor.shape, tensor.op.name)

    def digest(self, tensor: Any) -> Found:
        return f"tensor of a graph {tensor.dtype.name} {tensor.shape}", []


class Variable(Attributes):
    """Its own hook gives the copy another `_unique_id`, by which optimizers find its slots."""

    types = ("tensorflow.python.ops.resource_variable_ops.BaseResourceVariable",)

    def attributes(self, variable: Any) -> dict[str, Any]:
        return {**vars(variable), "_unique_id": Call(reserve, variable._unique_id)}


class Table(Attributes):
    types = (tf.lookup.StaticHashTable, tf.lookup.experimental.MutableHashTable)

    def attributes(self, table: Any) -> dict[str, Any]:
        is_static = isinstance(table, tf.lookup.StaticHashTable)
        if table._default_value.shape.rank == 0:
            setattr(table.resource_handle, _TABLE, (is_static, table.key_dtype, table.value_dtype))
        return dict(vars(table))


class TrackedList(Attributes):
    types = ("tensorflow.python.trackable.data_structures.ListWrapper",)


class TrackedDict(Attributes):
    """This proxy shows the class and the ``__dict__`` of its dictionary, and its own hook gives only that dictionary."""

    types = ("tensorflow.python.trackable.data_structures._DictWrapper",)

    def attributes(self, proxy: Any) -> dict[str, Any]:
        tables = (it for it in gc.get_referents(proxy) if type(it) is dict and it is not proxy.__wrapped__)
        return {"__wrapped__": proxy.__wrapped__, **{name: it[name] for it in tables for name in it if name.startswith("_self_")}}

    def reduce(self, pickler: StatePickler, proxy: Any) -> Any:
        return type(proxy), (), (None, self.attributes(proxy))


class TrackedTuple(Attributes):
    types = ("tensorflow.python.trackable.data_structures._TupleWrapper",)

    def attributes(self, proxy: Any) -> dict[str, Any]:
        return {"__wrapped__": proxy.__wrapped__}

    def reduce(self, pickler: StatePickler, proxy: Any) -> Any:
        return type(proxy), (proxy.__wrapped__,)


class Description(Shown):
    types = (tf.DType, tf.TensorShape, tf.TensorSpec)
    exact = True

    def sharing(self, cls: type) -> Sharing:
        return Sharing.NOTHING

    def reduce(self, pickler: StatePickler, x: Any) -> Any:
        return pickler.ordinary(x)


class DefaultStrategy(Named):
    types = ("tensorflow.python.distribute.distribute_lib._DefaultDistributionStrategy",)

    def sharing(self, cls: type) -> Sharing:
        return Sharing.NOTHING

    def reduce(self, pickler: StatePickler, strategy: Any) -> Any:
        return tf.distribute.get_strategy, ()


class Context(Recent):
    """Each process has its own, which gets the notebook's options. The seeds travel among the generators."""

    types = (context.Context,)

    def children(self, it: Any) -> Any:
        return ()

    def stays(self, it: Any) -> str | None:
        is_usual = not it._virtual_device_map and not it._server_def and set(it._visible_device_list) == set(it._physical_devices or ())
        return None if is_usual else "the notebook has chosen TensorFlow's devices"

    def reduce(self, pickler: StatePickler, it: Any) -> Any:
        return context.context, (), _options(it), None, None, set_options

    def digest(self, it: Any) -> Found:
        return f"context {_options(it)}", []


class Checkpoint(Attributes):
    """Its constructor starts a clock in its module, which `save` needs."""

    types = (tf.train.Checkpoint,)
    exact = True

    def reduce(self, pickler: StatePickler, checkpoint: Any) -> Any:
        return tf.train.Checkpoint, (), *super().reduce(pickler, checkpoint)[2:]


class Tape(Attributes):
    """A tape records in compiled code, until it has given its gradients."""

    types = (tf.GradientTape,)

    def children(self, tape: Any) -> Any:
        """A record knows its variables by identity, and would give no gradients for their copies."""
        return [*Attributes.children(self, tape), *(() if tape._tape is None else tape._tape.watched_variables())]

    def stays(self, tape: Any) -> str | None:
        return None if tape._tape is None else WORKS_HERE


class Live(Apart):
    types = (
        tf.Graph,
        tf.Operation,
        tf.distribute.Strategy,
        "tensorflow.python.data.ops.iterator_ops.OwnedIterator",
    )


class Traced(Apart):
    types = ("tensorflow.python.eager.polymorphic_function.concrete_function.ConcreteFunction",)

    def walk(self, walker: Any, function: Any) -> None:
        """A traced function would go on with the old handles of variables that another host has changed."""
        if walker.meet(function):
            walker.push(*vars(function).get("_captured_inputs", ()))


def _options(it: Any) -> dict[str, Any]:
    return {name: vars(it)[name] for name in _OPTIONS if vars(it).get(name) not in (None, {})}


def _added(tensor: Any) -> dict[str, Any]:
    return {name: it for name, it in vars(tensor).items() if name != _TABLE}


def _content(tensor: Any) -> tuple[Any, tuple[Any, ...], list[Any]] | None:
    """The function that makes such a tensor, its first arguments, and the arrays. A save point may lie inside a traced function."""
    if tensor.dtype == tf.variant:
        return None
    if tensor.dtype != tf.resource:
        return constant, (tensor.dtype,), [_array(tensor)]
    with tf.init_scope():
        if (how := getattr(tensor, _TABLE, None)) is not None:
            _, of_keys, of_values = how
            keys, values = map(_array, tf.raw_ops.LookupTableExportV2(table_handle=tensor, Tkeys=of_keys, Tvalues=of_values))
            order = keys.argsort()
            return table_handle, how, [keys[order], values[order]]
        held: Any = getattr(tensor._handle_data, "shape_and_type", ())
        if len(held) != 1:
            return None
        value = tf.raw_ops.ReadVariableOp(resource=tensor, dtype=held[0].dtype)
    return variable_handle, (value.dtype, tf.TensorShape(held[0].shape)), [_array(value)]


def _array(tensor: Any) -> Any:
    """``numpy()`` would make a copy."""
    return numpy.asarray(tensor._numpy(), object if tensor.dtype == tf.string else None)


def _bytes(array: Any) -> Any:
    return array.ravel().view("u1")


# Payloads call these functions.


@stored("tensorflow.on_device")
def on_device(device: str, make: Any, how: tuple[Any, ...], *parts: Any) -> Any:
    arrays = [
        numpy.array(data if type(data) is list else numpy.frombuffer(data, dtype), dtype).reshape(shape) for dtype, shape, data in parts
    ]
    with tf.device(device if any(device.endswith(it.name) for it in tf.config.list_logical_devices()) else None):
        return make(*how, *arrays)


@stored("tensorflow.constant")
def constant(dtype: Any, array: Any) -> Any:
    return tf.constant(array, dtype)


@stored("tensorflow.variable_handle")
def variable_handle(dtype: Any, shape: Any, array: Any) -> Any:
    return tf.Variable(array, dtype=dtype, shape=shape).handle


@stored("tensorflow.table_handle")
def table_handle(is_static: bool, of_keys: Any, of_values: Any, keys: Any, values: Any) -> Any:
    handle = (tf.raw_ops.AnonymousHashTable if is_static else tf.raw_ops.AnonymousMutableHashTable)(
        key_dtype=of_keys, value_dtype=of_values
    )
    tf.raw_ops.LookupTableImportV2(table_handle=handle, keys=tf.constant(keys, of_keys), values=tf.constant(values, of_values))
    setattr(handle, _TABLE, (is_static, of_keys, of_values))
    return handle


@stored("tensorflow.set_options")
def set_options(it: Any, options: dict[str, Any]) -> None:
    """The setters of placement also tell a runtime that has started."""
    for name, value in options.items():
        setattr(it, name[1:] if name.endswith("placement") else name, value)


@stored("tensorflow.reserve")
def reserve(unique_id: str | None) -> str | None:
    """Advances the process's counter, so that no later variable gets this id."""
    number = str(unique_id).rpartition("_")[2]
    for _ in range(min(int(number), _MOST_NUMBERS) - ops.uid() if number.isdigit() else 0):
        ops.uid()
    return unique_id


@stored("tensorflow.leaked")
def leaked(dtype: Any, shape: Any, name: str) -> Any:
    with tf.__internal__.FuncGraph("ended").as_default():
        return tf.compat.v1.placeholder(dtype, shape, name)
