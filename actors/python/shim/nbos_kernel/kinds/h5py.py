"""h5py: a file that was closed, and the groups and datasets in it, travel as closed objects."""

from __future__ import annotations

from typing import Any

from nbos_kernel.internal.kinds.attributes import Attributes
from nbos_kernel.objects.kind import Call


class Node(Attributes):
    types = ("h5py._hl.base.HLObject",)

    def stays(self, node: Any) -> str | None:
        return "its file is open" if node.id.valid else None

    def attributes(self, node: Any) -> dict[str, Any]:
        """No object of HDF5 has the number 0."""
        own: dict[str, Any] = {name: Call(type(it), 0) if hasattr(type(it), "valid") else it for name, it in vars(node).items()}
        if "_cache_props" in own:
            own["_cache_props"] = Call(dict, tuple(it for it in own["_cache_props"].items() if not it[0].startswith("_")))
        return own
