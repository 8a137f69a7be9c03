"""scipy: trees and sparse matrices."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import numpy

from nbos_kernel.internal.kinds import additions
from nbos_kernel.objects import rebuild
from nbos_kernel.objects.kind import Found, Kind
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler


class Tree(Kind):
    types = ("scipy.spatial._ckdtree.cKDTree",)

    def reduce(self, pickler: StatePickler, tree: Any) -> Any:
        """With the array that it was made of, not a copy."""
        reduced = pickler.ordinary(tree)
        if len(reduced) < 3 or type(reduced[2]) is not tuple or len(reduced[2]) < 2:
            return reduced
        if getattr(reduced[2][1], "shape", None) != tree.data.shape:
            return reduced
        return additions.with_them(tree, (*reduced[:2], (reduced[2][0], tree.data, *reduced[2][2:]), None, None, set_tree))

    def digest(self, tree: Any) -> Found:
        """The nodes of the tree are memory with addresses in it."""
        return f"{type(tree).__name__} {tree.leafsize}", [(".data", numpy.asarray(tree.data))]


class Matrix(Kind):
    """A sparse matrix that seems to be a dictionary."""

    types = ("scipy.sparse._dok._dok_base",)

    def reduce(self, pickler: StatePickler, matrix: Any) -> Any:
        """Its attributes are all there is. What the library says of it fills the dictionary that it only seems to be."""
        return rebuild.bare, (type(matrix),), dict(vars(matrix)), None, None, rebuild.set_state


# What payloads call.


@stored("arrays.set_tree")
def set_tree(tree: Any, state: tuple[Any, ...]) -> None:
    tree.__setstate__(state)
