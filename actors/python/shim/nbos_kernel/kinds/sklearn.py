"""scikit-learn: trees in compiled code, and its dictionaries with attributes."""

from __future__ import annotations

import pickle
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

import numpy

from nbos_kernel.kinds import numpy_memory as arrays
from nbos_kernel.objects.kind import Call, Found, Kind

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler


class DecisionTree(Kind):
    types = ("sklearn.tree._tree.Tree",)

    def reduce(self, pickler: StatePickler, tree: Any) -> Any:
        """The arrays of its state lie in its memory, and would travel as views of the tree. So the tree gives only their bytes."""
        reduced = pickler.ordinary(tree)
        if len(reduced) != 3 or type(reduced[2]) is not dict:
            return reduced
        for name, it in reduced[2].items():
            if type(it) is numpy.ndarray:
                reduced[2][name] = Call(arrays.own, pickle.PickleBuffer(arrays.bytes_of(it)), None, it.dtype, it.shape, "C", True)
        return reduced


class SearchTree(Kind):
    types = tuple(f"sklearn.neighbors._{kind}_tree.BinaryTree{bits}" for kind in ("kd", "ball") for bits in (32, 64))

    def children(self, tree: Any) -> Iterable[Any]:
        """The array that it was made of is hidden from the collector."""
        return (tree.__getstate__()[0],)

    def digest(self, tree: Any) -> Found:
        """The nodes of the tree are memory with addresses in it."""
        return f"{type(tree).__name__} {getattr(tree, 'leafsize', None)}", [(".data", numpy.asarray(tree.data))]


class Bunch(Kind):
    types = ("sklearn.utils._bunch.Bunch", "sklearn.utils.Bunch")

    def digest(self, bunch: Any) -> Found:
        return f"Bunch {len(bunch)}", [(f".{name}", value) for name, value in dict.items(bunch)]
