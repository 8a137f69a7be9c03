"""pandas: the blocks of frames, its options, and its tables of accessors and types."""

from __future__ import annotations

from nbos_kernel.compat.library import Library

LIBRARY = Library(
    "pandas",
    checked={
        "pandas": "DataFrame._accessors DataFrame._metadata _libs.internals.BlockPlacement core.dtypes.base._registry",
        "pandas._config.config": "_global_config _registered_options",
    },
    unchecked="_mgr _ndarray _obj _references",
    files="kinds/pandas.py settings/pandas_options.py",
)
