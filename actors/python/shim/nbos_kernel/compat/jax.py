"""jax: its devices, and the classes that are registered as trees."""

from __future__ import annotations

import sys

from nbos_kernel.compat.library import Library

LIBRARY = Library(
    "jax",
    checked={"jax": "_src.config.enable_x64 _src.tree_util._registry _src.xla_bridge._backends"},
    files="kinds/jaxlib.py settings/jax_options.py",
)


def has_jax_started() -> bool:
    """Jax looks for its devices once."""
    return bool(getattr(sys.modules.get("jax._src.xla_bridge"), "_backends", None))
