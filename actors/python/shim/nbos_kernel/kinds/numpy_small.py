"""Describes the small arrays that the scanner cannot read: those of dates or objects, with shuffled axes, or in borrowed memory.

A row of a structured array is described too, by its place in that array.
"""

from __future__ import annotations

import ctypes
from collections.abc import Callable
from typing import Any

import numpy

from nbos_kernel.internal.objects.layouts import DESCRIBERS, of_referents
from nbos_kernel.kinds import numpy_memory as arrays
from nbos_kernel.objects.kind import known
from nbos_kernel.objects.survey import MANY
from nbos_kernel.stored import stored
from nbos_kernel.wire.streams import BUFFER_MIN

# Kinds enter a function here that describes an array in the memory of an instance of their class.
BY_LENDER: dict[type, Callable[[Any], tuple[Any, ...]]] = {}
# numpy's ABI fixes the bytes of an array's fields up to its flags, and the place of the pointer to its shape and strides.
_FIELDS, _AXES_AT = 52, 16
# The same holds for a row's fields up to its base, and for the place of the pointer to its content.
_ROW_FIELDS, _CONTENT_AT = 40, 8


def describe(array: Any) -> tuple[Any, ...]:
    lender: Any = type(array.base)
    if array.nbytes >= BUFFER_MIN or not array.itemsize or (array.dtype.hasobject and array.dtype is not numpy.dtype(object)):
        return ()
    layout = array.dtype, arrays.is_writeable(array), *array.shape, *array.strides
    if array.flags.owndata and array.dtype.hasobject:
        return (b"", (of_objects, *array.tolist())) if array.flags.carray and array.ndim == 1 and array.size < MANY else ()
    if arrays.owns(array):
        is_dense = lender in (type(None), bytes) and arrays.is_dense(array)
        return ((own, *layout), 0, arrays.address(array), array.nbytes, *witnesses(array)) if is_dense else ()
    if lender is bytes or (lender is numpy.ndarray and _keeps_its_layout(array.base, array)):
        start = arrays.address(array.base if lender is numpy.ndarray else numpy.frombuffer(array.base, "u1"))
        return (part, array.size and arrays.address(array) - start, *layout), id(array.base), 0, 0, *witnesses(array)
    known(lender)  # this loads its kind
    return BY_LENDER[lender](array) if lender in BY_LENDER else ()


def _keeps_its_layout(base: Any, view: Any) -> bool:
    """Whether the view can be made over a copy of its base."""
    if not base.size or (base.dtype.hasobject and base.dtype is not view.dtype):
        return False
    return bool(base.flags.owndata or (base.flags.forc and arrays.is_writeable(base) >= arrays.is_writeable(view)))


def witnesses(array: Any) -> tuple[int, ...]:
    fields = id(array) + object.__basicsize__
    return (fields, _FIELDS, ctypes.c_size_t.from_address(fields + _AXES_AT).value, 16 * array.ndim) if array.ndim else (fields, _FIELDS)


def describe_row(row: Any) -> tuple[Any, ...]:
    base, fields = row.base, id(row) + object.__basicsize__
    if not isinstance(base, numpy.ndarray) or base.ndim != 1 or row.dtype is not base.dtype:
        return ()
    offset = ctypes.c_size_t.from_address(fields + _CONTENT_AT).value - arrays.address(base)
    index, rest = divmod(offset, base.strides[0] or 1)
    if rest or not 0 <= index < base.size or arrays.is_writeable(row) != arrays.is_writeable(base):
        return ()
    return (row_at, index), id(base), 0, 0, fields, _ROW_FIELDS, *witnesses(base)


def _describe_dtype(dtype: Any) -> tuple[Any, ...]:
    return (b"", (of_referents, numpy.dtype, dtype.str)) if dtype.metadata is None and dtype.fields is None else ()


DESCRIBERS[numpy.ndarray] = describe
DESCRIBERS[numpy.void] = DESCRIBERS[numpy.record] = describe_row
# Each array of texts has a dtype of its own, which says their length.
DESCRIBERS.update(dict.fromkeys((type(numpy.dtype(it)) for it in "US"), _describe_dtype))


@stored("arrays.small_own")
def own(content: bytes, dtype: Any, writeable: bool, *axes: int) -> Any:
    return arrays.own(content, None, dtype, axes[: len(axes) // 2], axes[len(axes) // 2 :] or "C", writeable)


@stored("arrays.small_part")
def part(_content: bytes, base: Any, offset: int, dtype: Any, writeable: bool, *axes: int) -> Any:
    layout = None, offset, axes[: len(axes) // 2], axes[len(axes) // 2 :], dtype, writeable
    return arrays.borrow(base, *layout, False) if type(base) is bytes else arrays.view(base, *layout)


@stored("arrays.small_row")
def row_at(_content: bytes, base: Any, index: int) -> Any:
    return numpy.ndarray.__getitem__(base, index)


@stored("arrays.small_of_objects")
def of_objects(_content: bytes, *items: Any) -> Any:
    return numpy.fromiter(items, object, len(items))
