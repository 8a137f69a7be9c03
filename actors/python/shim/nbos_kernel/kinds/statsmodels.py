"""statsmodels: its hook evaluates a model's formula again, without the notebook's functions and on a frame that may have changed."""

from __future__ import annotations

from typing import Any

from nbos_kernel.kinds.pickle_hooks import by_attributes
from nbos_kernel.objects.kind import Kind


class Data(Kind):
    types = ("statsmodels.base.data.ModelData",)

    def reduce(self, pickler: Any, data: Any) -> Any:
        return by_attributes(data)
