"""plotly: figures and their parts, as they are.

Their own pickle hooks describe a figure and make another one from the description: a part that a variable holds would belong
to no figure any more, and a figure widget would open another comm, which the page does not show.
"""

from __future__ import annotations

import copyreg
from typing import TYPE_CHECKING, Any

from traitlets import HasTraits

from nbos_kernel.kinds import instances, traitlets
from nbos_kernel.objects.classify import is_a, is_notebook_class
from nbos_kernel.objects.digests import Named
from nbos_kernel.objects.kind import Kind, Sharing

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler


class Validator(Named):
    """All figures have the same validators. If these joined them, each new figure would send all earlier ones again."""

    types = ("_plotly_utils.basevalidators.BaseValidator",)

    def sharing(self, cls: type) -> Sharing:
        return Sharing.OBJECT if is_notebook_class(cls) else Sharing.NOTHING


class Part(Kind):
    types = ("plotly.basedatatypes.BaseFigure", "plotly.basedatatypes.BasePlotlyType")

    def reduce(self, pickler: StatePickler, obj: Any) -> Any:
        cls = type(obj)
        if is_a(obj, HasTraits):
            described = HasTraits.__getstate__(obj), tuple(traitlets.observers(obj))
            return copyreg.__newobj__, (cls,), described, None, None, traitlets.set_traits  # type: ignore[attr-defined]
        attributes = instances.attributes_of(obj)
        state = attributes, None, None, instances.shares_attributes(obj)
        return instances.instance, (cls, object), state, None, None, instances.set_instance
