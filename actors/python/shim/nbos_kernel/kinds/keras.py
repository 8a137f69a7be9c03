"""Keras: layers, optimizers and metrics travel as they are.

Their own hook saves a model to an archive and builds another one from it. Shared layers, the optimizer that a variable holds, the state
of dropout and attributes outside the configuration would be lost. Keras keeps some objects by their addresses, which are looked up anew.
"""

from __future__ import annotations

from typing import Any

from nbos_kernel.internal.kinds.attributes import Attributes
from nbos_kernel.objects.digests import Shown
from nbos_kernel.objects.kind import Call, Sharing
from nbos_kernel.stored import stored


class Saveable(Attributes):
    types = ("keras.src.saving.keras_saveable.KerasSaveable",)


class Operation(Attributes):
    # With torch as the backend, a layer has torch's module among its first bases.
    types = ("keras.src.layers.layer.Layer", "keras.src.ops.operation.Operation")

    def attributes(self, layer: Any) -> dict[str, Any]:
        own = dict(vars(layer))
        if "_loss_ids" in own:
            own["_loss_ids"] = Call(addresses, *(it for it in own["_losses"] if id(it) in own["_loss_ids"]))
        if "_nodes_by_depth" in own:
            nodes = [(it, at) for it in own["_operations"] for at in range(len(it._inbound_nodes)) if node_keys((it, at)) <= own["_nodes"]]
            own["_nodes"] = Call(node_keys, *nodes)
        return own


class Tracker(Attributes):
    types = ("keras.src.utils.tracking.Tracker",)

    def attributes(self, tracker: Any) -> dict[str, Any]:
        stores = [(name, *(it for it in tracker.config[name][1] if id(it) in ids)) for name, ids in tracker.stored_ids.items()]
        return {**vars(tracker), "stored_ids": Call(stores_by_address, *stores)}


class Optimizer(Attributes):
    """With another backend than TensorFlow, its tables have the addresses of variables as their keys."""

    types = ("keras.src.optimizers.base_optimizer.BaseOptimizer",)

    def stays(self, optimizer: Any) -> str | None:
        excluded = {it for it in vars(optimizer).get("_exclude_from_weight_decay", ()) if type(it) is int}
        return "it knows variables only by their addresses until its first step" if excluded and not optimizer.built else None

    def attributes(self, optimizer: Any) -> dict[str, Any]:
        own = dict(vars(optimizer))
        variables = own.get("_trainable_variables") or ()
        for name, table in own.items():
            if isinstance(table, (dict, set)) and (listed := [it for it in variables if id(it) in table]):
                own[name] = (
                    Call(addresses, *listed) if isinstance(table, set) else Call(by_address, *((it, table[id(it)]) for it in listed))
                )
        return own


class Policy(Shown):
    """All layers have the global policy, which must not join all models in one group."""

    types = ("keras.src.dtype_policies.dtype_policy.DTypePolicy",)
    exact = True

    def sharing(self, cls: type) -> Sharing:
        return Sharing.NOTHING if cls.__name__ == "DTypePolicy" else Sharing.OBJECT


# Payloads call these functions.


@stored("keras.addresses")
def addresses(*objects: Any) -> set[int]:
    return set(map(id, objects))


@stored("keras.by_address")
def by_address(*pairs: Any) -> dict[int, Any]:
    return {id(key): value for key, value in pairs}


@stored("keras.stores_by_address")
def stores_by_address(*stores: Any) -> dict[str, set[int]]:
    return {name: addresses(*objects) for name, *objects in stores}


@stored("keras.node_keys")
def node_keys(*nodes: Any) -> set[str]:
    from keras.src.ops.function import make_node_key

    return {make_node_key(*it) for it in nodes}
