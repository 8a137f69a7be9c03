"""joblib: memories and the functions in them. Their pickle protocol forgets the moment their messages count from."""

from __future__ import annotations

import operator
import sys
from typing import TYPE_CHECKING, Any

from nbos_kernel.objects.digests import attributes
from nbos_kernel.objects.kind import Call, Found, Kind, Type, full_name
from nbos_kernel.objects.originals import original

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler


class Memory(Kind):
    types: tuple[Type, ...] = ("joblib.memory.Memory", "joblib.memory.MemorizedResult")

    def reduce(self, pickler: StatePickler, it: Any) -> Any:
        reduced = pickler.ordinary(it)
        if not isinstance(reduced, tuple) or len(reduced) < 3 or not isinstance(reduced[2], dict) or "timestamp" not in reduced[2]:
            return reduced
        return *reduced[:2], {**reduced[2], "timestamp": it.timestamp}, *reduced[3:]


class Function(Memory):
    types = ("joblib.memory.MemorizedFunc",)

    def digest(self, function: Any) -> Found:
        """It knows its function's code by an address, and looks at it again where that is unknown."""
        return full_name(type(function)), attributes(function, frozenset({"_func_code_id", "_func_code_info"}))


class Default(Kind):
    """joblib knows the default of an option by its identity."""

    types = ("joblib._utils._Sentinel",)

    def reduce(self, pickler: StatePickler, it: Any) -> Any:
        for name, default in sys.modules["joblib.parallel"].default_parallel_config.items():
            if default is it:
                return operator.getitem, (Call(original, "joblib.parallel", "default_parallel_config"), name)
        return pickler.ordinary(it)
