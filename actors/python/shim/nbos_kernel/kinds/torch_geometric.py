"""PyTorch Geometric: a data set has thousands of graphs, whose hooks only make a weak reference strong for the pickle."""

from __future__ import annotations

from typing import Any

from nbos_kernel.internal.objects.layouts import WithoutHooks
from nbos_kernel.kinds.pickle_hooks import by_attributes

_CLASSES = "data.Data hetero_data.HeteroData storage.BaseStorage storage.GlobalStorage storage.NodeStorage storage.EdgeStorage"


class Graph(WithoutHooks):
    types, exact = tuple(f"torch_geometric.data.{it}" for it in _CLASSES.split()), True

    def reduce(self, pickler: Any, graph: Any) -> Any:
        return by_attributes(graph)
