"""numpy: its global random generator, and how it keeps what to do about floating-point errors."""

from __future__ import annotations

import sys
from typing import Any

from nbos_kernel.compat.library import Library

LIBRARY = Library(
    "numpy",
    checked={"numpy.random.mtrand": "_rand", "numpy._core._ufunc_config": "_extobj_contextvar _make_extobj"},
    unchecked="_bit_generator _seed_seq _use_unicode _mmap",
    files="kinds/numpy_memory.py",
)


def global_generator() -> Any:
    """None as long as ``numpy.random`` is not loaded."""
    return getattr(sys.modules.get("numpy.random.mtrand"), "_rand", None)


def source_of(generator: Any) -> Any:
    """The argument of its constructor: the source of bits for a generator, and the seed for such a source."""
    return generator._bit_generator if hasattr(generator, "_bit_generator") else generator._seed_seq


def error_variable() -> Any:
    """The context variable with the error state, since numpy 2."""
    return sys.modules["numpy._core._ufunc_config"]._extobj_contextvar


def error_state(state: dict[str, Any]) -> Any:
    """A value for that variable."""
    from numpy._core.umath import _make_extobj

    return _make_extobj(**state)


def prints_unicode(polynomial: Any) -> bool:
    return bool(polynomial.Polynomial._use_unicode)
