"""Some compiled hooks pickle the notebook's functions by themselves. The copies would have the globals of that moment for ever."""

from __future__ import annotations

import pickle
import threading
from typing import TYPE_CHECKING, Any

from nbos_kernel.objects.rebuild import Context

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler


def whole(pickler: StatePickler, obj: Any) -> Any:
    """As `pickler.whole`, and the hook's calls of `pickle.dumps` follow the notebook's rules."""
    usual, threads = pickle.dumps, {threading.get_ident()}

    def dumps(obj: Any, *arguments: Any, **keywords: Any) -> bytes:
        if threading.get_ident() not in threads or Context.has_older_nodes:
            return usual(obj, *arguments, **keywords)
        threads.clear()  # the pickler's own calls are no calls of the hook
        try:
            return pickler.apart(obj)
        finally:
            threads.add(threading.get_ident())

    pickle.dumps = dumps
    try:
        return pickler.whole(obj)
    finally:
        pickle.dumps = usual
        threads.clear()
