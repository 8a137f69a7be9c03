"""scikit-learn: its options."""

from __future__ import annotations

from typing import Any

from nbos_kernel.compat.library import Library

# The functions below are given this module.
CONFIG = "sklearn._config"

LIBRARY = Library("scikit-learn", checked={"sklearn": "_config._get_threadlocal_config _config._global_config"})


def options(config: Any) -> Any:
    return config._get_threadlocal_config()


def defaults(config: Any) -> Any:
    return config._global_config
