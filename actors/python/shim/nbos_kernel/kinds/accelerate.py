"""accelerate: the ``forward`` of a model that was prepared for mixed precision, and the state that its classes share."""

from __future__ import annotations

import gc
import sys
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from nbos_kernel.kinds import pickle_hooks
from nbos_kernel.objects.kind import Kind
from nbos_kernel.objects.rebuild import bare, set_state

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler


class ToFullPrecision(Kind):
    types = ("accelerate.utils.operations.ConvertOutputsToFp32",)

    def reduce(self, pickler: StatePickler, wrapper: Any) -> Any:
        """Its class refuses to be pickled because pickle cannot write the function inside. Here that function travels."""
        return bare, (type(wrapper),), vars(wrapper), None, None, set_state


class State(Kind):
    """Each new one copies the state that the class ``PartialState`` keeps, so that travels with it."""

    types = ("accelerate.state.AcceleratorState",)

    def children(self, state: Any) -> Iterable[Any]:
        return *gc.get_referents(state), _partial()._shared_state

    def reduce(self, pickler: StatePickler, state: Any) -> Any:
        partial = pickler.made.setdefault(_partial(), object.__new__(_partial()))
        partial.__dict__ = _partial()._shared_state
        return pickle_hooks.shared_with_class(state, partial) or pickler.ordinary(state)


def _partial() -> Any:
    return sys.modules["accelerate.state"].PartialState
