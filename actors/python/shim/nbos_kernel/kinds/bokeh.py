"""bokeh: a model that has been shown belongs to the document that the library keeps in this process."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from nbos_kernel.objects.kind import Kind

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler


class Model(Kind):
    types = ("bokeh.model.model.Model",)

    def stays(self, model: Any) -> str | None:
        return None if vars(model).get("_document") is None else "it is part of a document of bokeh, which only this process has"

    def reduce(self, pickler: StatePickler, model: Any) -> Any:
        return pickler.whole(model)
