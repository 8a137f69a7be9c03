"""Objects that exist once in every process and therefore travel by name, not by value.

``env = os.environ`` must be the standby's own environment, ``from random import randint`` must draw
from its own generator. The rule: an object that a module holds as an attribute, when the object's
class is defined in that same module (``random._inst``, ``numpy.ma.masked``, ``os.environ``), plus a
few that fall outside it, the ``exports`` of packages, and their ``markers``.
"""

from __future__ import annotations

import datetime
import functools
import sys
from types import ModuleType
from typing import Any

from nbos_kernel.compat import cloudpickle, tables
from nbos_kernel.internal.objects import exports, markers
from nbos_kernel.objects.originals import ORIGINALS

# Singletons whose class lives in another module than they do.
_ELSEWHERE = (
    ("sys", "modules"),
    ("sys", "path"),
    ("sys", "stdout"),
    ("sys", "stderr"),
    ("sys", "stdin"),
    ("sys", "argv"),
    ("sys", "meta_path"),
    ("sys", "path_hooks"),
    ("sys", "path_importer_cache"),
    ("warnings", "filters"),
    ("linecache", "cache"),
    ("builtins", "__dict__"),
    ("matplotlib", "rcParams"),
    ("matplotlib", "rcParamsDefault"),
    ("logging", "root"),
    ("sympy.core.assumptions", "_assume_rules"),
)
# What a module holds for a while: another process holds none, or another one.
_NOT_ONE = frozenset({("fileinput", "_state")})
# What a module holds because of a cell (``library_state``). It travels by value: another process may hold none there.
REPLACED: set[tuple[str, str]] = set()


class Singletons:
    """A look-up by identity, made anew for each capture: modules come and go."""

    def __init__(self) -> None:
        # Reducers keep here what they find out about libraries, for all pickles of the capture.
        self.of_libraries: dict[Any, Any] = {}
        self._by_module: dict[str, dict[int, str]] = {}
        self._by_class: dict[type, frozenset[int]] = {}
        self._by_home: dict[str, list[int]] = {}
        self._named: dict[int, tuple[str, str]] = {}
        if sys.version_info < (3, 11):  # later versions have it as an attribute of the module
            self._named[id(datetime.timezone.utc)] = ("datetime", "timezone.utc")
        for module, attribute in _ELSEWHERE:
            value = getattr(sys.modules.get(module), attribute, None)
            if ORIGINALS.known(module, attribute):
                value = ORIGINALS.get(module, attribute)
            if value is not None:
                self._named[id(value)] = (module, attribute)

    def find(self, obj: Any) -> tuple[str, ...] | None:
        """Module and attribute that hold exactly this object, and the name of its class where that tells it from
        another one that a module may hold there; or None."""
        named = self._named.get(id(obj))
        if named is not None:
            return named
        if (cls := type(obj)) not in self._by_class:
            self._by_class[cls] = frozenset(self.of_class(cls))
        if id(obj) not in self._by_class[cls] and cls not in markers.CLASSES and not (callable(obj) and exports.has_name(obj)):
            return None
        home: Any = getattr(cls, "__module__", None)
        name = self._of_module(home).get(id(obj))
        if name is None:
            exported = markers.find(obj) if cls in markers.CLASSES else exports.instance(obj)
            return None if exported in REPLACED else exported
        return (home, name, type(obj).__qualname__) if _is_of_library(home, name) else None

    def of_class(self, cls: type) -> list[int]:
        """The identities of those that the module of this class holds."""
        if cls in markers.CLASSES:
            return list(markers.places())
        if not isinstance(home := getattr(cls, "__module__", None), str):
            return []
        if home not in self._by_home:
            self._by_home[home] = [*(key for key, name in self._of_module(home).items() if _is_of_library(home, name)), *exports.of(home)]
        return self._by_home[home]

    def of_any_class(self) -> list[int]:
        """The identities of the others, and of the objects that patches have replaced."""
        return [*self._named, *ORIGINALS.names, *ORIGINALS.back]

    def _of_module(self, home: Any) -> dict[int, str]:
        if not isinstance(home, str) or home in ("__main__", "builtins") or home in cloudpickle.PICKLE_BY_VALUE_MODULES:
            return {}
        if home not in self._by_module:
            module = sys.modules.get(home)
            self._by_module[home] = _instances(home, tables.version(vars(module))) if isinstance(module, ModuleType) else {}
        return self._by_module[home]


def _is_of_library(home: str, name: str) -> bool:
    """An object that the notebook itself put there is no library's."""
    return not ORIGINALS.known(home, name) and (home, name) not in REPLACED


@functools.lru_cache(maxsize=1024)
def _instances(module_name: str, _version: int) -> dict[int, str]:
    return {
        id(value): name
        for name, value in list(vars(sys.modules[module_name]).items())
        if getattr(type(value), "__module__", None) == module_name and (module_name, name) not in _NOT_ONE
    }
