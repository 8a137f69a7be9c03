"""``tf.function`` travels with its graphs. Tracing again would repeat Python's side effects, and read variables that have changed since.

A process imports the graphs when the function is first used there, so a standby pays nothing for them.
"""

from __future__ import annotations

import logging
import sys
import weakref
from typing import TYPE_CHECKING, Any

import numpy
import tensorflow as tf
from tensorflow.core.function.polymorphism import function_cache, function_type
from tensorflow.python.eager import record
from tensorflow.python.eager.polymorphic_function import concrete_function, tracing_compilation
from tensorflow.python.saved_model import function_deserialization

from nbos_kernel.internal.kinds.attributes import Attributes
from nbos_kernel.objects.kind import Call, Found, Kind
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

SEEDED = "TensorFlow does not show how far its seeded random numbers have come"

_CREATING, _NOT_CREATING = tracing_compilation.ScopeType.VARIABLE_CREATION, tracing_compilation.ScopeType.NO_VARIABLE_CREATION
_CONFIGS = ("_variable_creation_config", "_no_variable_creation_config")
_MADE_AGAIN = (*_CONFIGS, "_concrete_variable_creation_fn", "_created_variables", "_function_captures", "_key_for_call_stats", "_lock")


@stored("tensorflow.Trace")
class Trace:
    """One graph of a function. Stored state has these attributes."""

    def __init__(self, concrete: Any, context: Any) -> None:
        graph, whole = concrete.graph, tf.compat.v1.GraphDef()
        work, found = [concrete.inference_fn], {}
        for it in work:
            if it.name not in found:
                found[it.name] = it.definition
                work += it.children
        whole.library.function.extend(found.values())
        self.name, self.context = concrete.name.decode(), context
        self.definition = numpy.frombuffer(whole.SerializeToString(), "u1").copy()
        self.why = "it reads values of Python at each call" if graph.deferred_external_captures else why_graph_stays(whole)
        nodes = (node for it in found.values() for node in it.node_def if "_gradient_op_type" in node.attr)
        self.has_custom_gradient = any(it.attr["_gradient_op_type"].s.startswith(b"CustomGradient") for it in nodes)
        self.parameters, self.output = list(concrete.function_type.parameters.values()), concrete.function_type.output
        self.signature, self.captures = graph.structured_input_signature, list(graph.external_captures)
        self.variables = list(graph._weak_variables)

    def restored(self) -> Any:
        library = tf.compat.v1.GraphDef.FromString(self.definition.tobytes()).library
        logger = logging.getLogger("absl")  # it warns of custom gradients, for which `Traces.lookup` cares
        was_disabled, logger.disabled = logger.disabled, True
        try:
            loaded = function_deserialization.load_function_def_library(library)[self.name]
        finally:
            logger.disabled = was_disabled
        graph = loaded.graph
        for outer, inner in zip(self.captures, graph.inputs[len(graph.inputs) - len(self.captures) :]):
            graph.replace_capture(outer, inner)
        graph._weak_variables, graph.structured_input_signature = self.variables, self.signature
        with graph.as_default():
            graph.structured_outputs = self.output.from_tensors(iter(graph.outputs))
        signature = function_type.FunctionType(self.parameters, graph.function_captures.capture_types, return_annotation=self.output)
        made = concrete_function.ConcreteFunction.from_func_graph(graph, signature, loaded._attrs, shared_func_graph=False)
        tracing_compilation._set_arg_keywords(made)
        made.nbos_trace, made.nbos_lacks_gradient = self, self.has_custom_gradient
        return made


class Traces(function_cache.FunctionCache):
    """The cache of a function that was loaded."""

    def __init__(self, name: str, waiting: tuple[Any, ...]) -> None:
        super().__init__()
        self.name, self.waiting = name, list(waiting)

    def lookup(self, signature: Any, context: Any = None) -> Any:
        self._restore()
        found = super().lookup(signature, context)
        if getattr(found, "nbos_lacks_gradient", False) and (record.could_possibly_record() or not tf.executing_eagerly()):
            self._tell("its custom gradient cannot be replicated")
            self.delete(found.function_type, context)
            return None
        return found

    def values(self) -> Any:
        self._restore()
        return super().values()

    def __len__(self) -> int:
        return super().__len__() + len(self.waiting)

    def _restore(self) -> None:
        while self.waiting:
            trace = self.waiting[0]
            try:
                if type(trace) is not Trace or trace.why is not None:
                    self._tell("its graph was pinned")
                else:
                    with tf.init_scope():
                        self.add(trace.restored(), function_cache.FunctionContext(trace.context, _CREATING))
            except Exception as error:  # noqa: BLE001 - another version of TensorFlow, or a pinned tensor among its inputs
                self._tell(f"{type(error).__name__}: {error}")
            del self.waiting[0]

    def _tell(self, why: str) -> None:
        print(f"nbos: NB0901: the tf.function '{self.name}' is traced again in this process ({why})", file=sys.stderr)


class Function(Attributes):
    types = ("tensorflow.python.eager.polymorphic_function.polymorphic_function.Function",)

    def attributes(self, function: Any) -> dict[str, Any]:
        """A function that has created variables has a first graph that is never used again. Graphs for an export are left out too."""
        cache, traces = function._function_cache, []
        for ((context, scope), _), concrete in list(cache._primary.items()):
            if scope == (_NOT_CREATING if function._created_variables else _CREATING) and not any(context):
                if not hasattr(concrete, "nbos_trace"):
                    concrete.nbos_trace = Trace(concrete, context)
                traces.append(concrete.nbos_trace)
        own = {name: it for name, it in vars(function).items() if name not in _MADE_AGAIN}
        return {**own, "_function_cache": (*traces, *getattr(cache, "waiting", ()))}

    def reduce(self, pickler: StatePickler, function: Any) -> Any:
        return *super().reduce(pickler, function)[:5], set_function


class Cache(Kind):
    """``functools.wraps`` copies a function's cache to a wrapper, where nothing reads it."""

    types = (function_cache.FunctionCache,)

    def children(self, cache: Any) -> Any:
        return ()

    def reduce(self, pickler: StatePickler, cache: Any) -> Any:
        return function_cache.FunctionCache, ()

    def digest(self, cache: Any) -> Found:
        return "cache of graphs", []


class OfTrace(Attributes):
    types = (Trace,)

    def stays(self, trace: Any) -> str | None:
        return trace.why


class Argument(Attributes):
    """The type of an argument that is no tensor keeps a hash, which may be an address."""

    types = tuple(f"tensorflow.core.function.trace_type.default_types.{it}" for it in ("Literal", "Weakref"))

    def attributes(self, it: Any) -> dict[str, Any]:
        if "value" in vars(it):
            return {**vars(it), "_value_hash": Call(hash, it.value)}
        # A dead reference has no hash, and matches no argument.
        target = Trace if it._ref() is None else it._ref()
        return {"_ref": Call(weakref.ref, target), "_ref_hash": Call(hash, target)}


class Signature(Kind):
    types = (function_type.FunctionType,)

    def reduce(self, pickler: StatePickler, it: Any) -> Any:
        return type(it), (list(it.parameters.values()), it.captures), {"_return_annotation": it.return_annotation}


def why_graph_stays(graph: Any) -> str | None:
    for node in (node for function in graph.library.function for node in function.node_def):
        if "PyFunc" in node.op:
            return "its graph calls Python"
        if "seed2" in node.attr and (node.attr["seed"].i or node.attr["seed2"].i):
            return SEEDED
    return None


# Payloads call these functions.


@stored("tensorflow.set_function")
def set_function(function: Any, own: dict[str, Any]) -> None:
    traces = own["_function_cache"]
    blank = vars(tf.function(lambda: None))
    vars(function).update({name: blank[name] for name in _MADE_AGAIN if name in blank}, **own)
    function._function_cache, function._key_for_call_stats = Traces(own["_name"], traces), function._get_key_for_call_stats()
    if traces:
        function._created_variables = []
        for name, scope in zip(_CONFIGS, (_CREATING, _NOT_CREATING)):
            setattr(function, name, function._generate_scoped_tracing_options(_refuse_variable, scope))


def _refuse_variable(*_args: Any, **_kwargs: Any) -> None:
    raise ValueError("a tf.function can create variables only in its first call")
