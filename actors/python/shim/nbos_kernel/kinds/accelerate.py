"""accelerate: the ``forward`` of a model that was prepared for mixed precision."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from nbos_kernel.objects.kind import Kind
from nbos_kernel.objects.rebuild import bare, set_state

if TYPE_CHECKING:
    from nbos_kernel.graph.pickler import StatePickler


class ToFullPrecision(Kind):
    types = ("accelerate.utils.operations.ConvertOutputsToFp32",)

    def reduce(self, pickler: StatePickler, wrapper: Any) -> Any:
        """Its class refuses to be pickled because pickle cannot write the function inside. Here that function travels."""
        return bare, (type(wrapper),), vars(wrapper), None, None, set_state
