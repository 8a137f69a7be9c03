"""xgboost: a `DMatrix` travels in the library's binary format.

Its first training cuts the features into bins, by the weights of that moment, and later ones use these bins. The format lacks them, so a
copy makes its own. They are equal unless the weights have changed in between, and in doubt the matrix stays.
"""

from __future__ import annotations

import ctypes
import os
import weakref
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NamedTuple

import xgboost
from xxhash import xxh3_128_digest

from nbos_kernel.internal.kinds import binary_files
from nbos_kernel.internal.kinds.attributes import Recent
from nbos_kernel.internal.objects.layouts import WORTH_A_SEAL
from nbos_kernel.kinds.pickle_hooks import OWNS_NATIVE
from nbos_kernel.objects import rebuild
from nbos_kernel.objects.digests import hash_of
from nbos_kernel.objects.kind import Found
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

_FIELDS = ("label", "weight", "base_margin", "label_lower_bound", "label_upper_bound", "feature_weights")
_NO_WEIGHTS = xxh3_128_digest(b"")


class _Bins(NamedTuple):
    """The hash of the weights by which a matrix has been cut, in any process, or by which it would be now."""

    weights: bytes
    are_cut: bool


_BINS: weakref.WeakKeyDictionary[Any, _Bins] = weakref.WeakKeyDictionary()


class Matrix(Recent):
    types, exact = (xgboost.DMatrix,), True

    def children(self, matrix: Any) -> Any:
        return _attributes(matrix).values()

    def stays(self, matrix: Any) -> str | None:
        if not _can_be_read(matrix):
            return OWNS_NATIVE
        is_doubtful = _bins(matrix).weights != _weights(matrix)
        return "its weights may have changed since its first training, which has made its bins" if is_doubtful else None

    def reduce(self, pickler: StatePickler, matrix: Any) -> Any:
        try:
            content = binary_files.written_by(matrix.save_binary)
        except xgboost.core.XGBoostError:
            return pickler.pin(matrix, OWNS_NATIVE)  # it lies in external memory
        return matrix_of, (content,), _attributes(matrix), None, None, rebuild.set_state

    def state(self, matrix: Any, digest: Callable[[Any], bytes]) -> Any:
        """The features of a matrix cannot change."""
        if type(matrix) is not xgboost.DMatrix or not _can_be_read(matrix):
            return None
        return binary_files.serial_of(matrix.handle), _information(matrix), self.stays(matrix), _attributes(matrix)

    def digest(self, matrix: Any) -> Found:
        return f"DMatrix {_information(matrix) if _can_be_read(matrix) else ''}", [(".__dict__", _attributes(matrix))]


WORTH_A_SEAL.add(xgboost.DMatrix)


def _can_be_read(matrix: Any) -> bool:
    """A matrix does not tell whether it lies on a GPU, where no read may go without a lease."""
    if xgboost.build_info().get("USE_CUDA"):
        try:
            ctypes.CDLL("libcuda.so.1", mode=os.RTLD_NOLOAD)
            return False
        except OSError:
            pass
    return bool(vars(matrix).get("handle"))


def _attributes(matrix: Any) -> dict[str, Any]:
    return {name: it for name, it in vars(matrix).items() if name != "handle"}


def _information(matrix: Any) -> str:
    fields = [*map(matrix.get_float_info, _FIELDS), matrix.get_uint_info("group_ptr")]
    sizes = matrix.num_row(), matrix.num_col(), matrix.num_nonmissing(), [it.shape for it in fields]
    return f"{sizes} {matrix.feature_names} {matrix.feature_types} {[hash_of(it.tobytes()) for it in fields]}"


def _weights(matrix: Any) -> bytes:
    """The weights of a ranking are those of its groups."""
    weights = matrix.get_weight().tobytes()
    return xxh3_128_digest(weights and weights + matrix.get_uint_info("group_ptr").tobytes())


def _bins(matrix: Any) -> _Bins:
    known = _BINS.get(matrix, _Bins(_NO_WEIGHTS, are_cut=False))
    if not known.are_cut:
        known = _BINS[matrix] = _Bins(known.weights, are_cut=True) if _is_cut(matrix) else _Bins(_weights(matrix), are_cut=False)
    return known


def _is_cut(matrix: Any) -> bool:
    """A version that cannot tell counts as cut."""
    try:
        getattr(matrix, "get_quantile_cut", bool)()
    except xgboost.core.XGBoostError:
        return False
    return True


@stored("xgboost.matrix_of")
def matrix_of(content: Any) -> Any:
    """The copy counts as cut, so that the first training of the original changes nothing that has to be sent."""
    matrix = binary_files.read_by(lambda path: xgboost.DMatrix(path, silent=True), content)
    _BINS[matrix] = _Bins(_weights(matrix), are_cut=True)
    return matrix
