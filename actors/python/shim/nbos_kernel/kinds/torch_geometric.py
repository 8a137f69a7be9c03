"""PyTorch Geometric: a data set has thousands of graphs, whose hooks only make a weak reference strong for the pickle."""

from __future__ import annotations

from nbos_kernel.internal.kinds.attributes import AllAttributes

_CLASSES = "data.Data hetero_data.HeteroData storage.BaseStorage storage.GlobalStorage storage.NodeStorage storage.EdgeStorage"


class Graph(AllAttributes):
    types = tuple(f"torch_geometric.data.{it}" for it in _CLASSES.split())
