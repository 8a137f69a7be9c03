"""IPython: the methods that the shell overrides, and the last inputs of the history."""

from __future__ import annotations

import IPython

from nbos_kernel.compat.library import Library

_OF_MAGICS = "InteractiveShell._find_with_lazy_load" if IPython.version_info >= (8, 1) else ""

LIBRARY = Library(
    "IPython",
    checked={
        "IPython.core.history": "HistoryManager._i HistoryManager._ii HistoryManager._iii HistoryManager._i00",
        "IPython.core.interactiveshell": f"InteractiveShell._get_exc_info {_OF_MAGICS}",
    },
    unchecked="_filename_map _reloader",
    files="run/shell.py settings/extensions.py settings/history.py",
)
