"""The entry points ``nbos.kinds``. Each names a library, and a module with kinds that is imported at the library's first object.

The node unpacks this package without pip's metadata, so the files of ``kinds/`` count as entry points by their names.
"""

from __future__ import annotations

import functools
import importlib
import os
import sys
from collections.abc import Iterator
from contextlib import suppress

from nbos_kernel.stored import load

# Tests name libraries here, with commas, to see how the general rules treat them.
SWITCHED_OFF = frozenset(os.environ.get("NBOS_WITHOUT_KINDS", "").split(","))

_GROUP, _OWN = "nbos.kinds", "nbos_kernel."
_FOLDER = os.path.normpath(os.path.join(__file__, "../../../kinds"))
# Every kernel meets objects of these at its start, which must not wait for a search.
_OF_KERNEL = sys.stdlib_module_names | {"__main__", "nbos_kernel", "IPython", "ipykernel", "traitlets"}


class Plugins:
    def __init__(self) -> None:
        # The next cell prints these.
        self.notices: list[str] = []
        self._met: set[str] = set()
        self._failed: dict[str, str] = {}
        self._installed = 0

    def meet(self, library: str) -> None:
        """A class of this top-level package has turned up."""
        if library not in self._met and library not in SWITCHED_OFF and library in sys.modules:
            self._import_for(library)
            self._met.add(library)

    def refresh(self, installed: int) -> None:
        """`installed` changes when the project gets a package, which may be a plug-in for a library that is in use."""
        if installed != self._installed:
            importlib.invalidate_caches()
            for library in list(self._met):
                self._import_for(library)
            self._installed = installed

    def _import_for(self, library: str) -> None:
        for module in _modules_for(library):
            try:
                load(module.removeprefix(_OWN)) if module.startswith(_OWN) else importlib.import_module(module)
            except (MemoryError, RecursionError):
                raise
            except (Exception, SystemExit) as error:  # noqa: BLE001 - code of others
                why = f"{type(error).__name__}: {error}"
                if self._failed.get(module) != why:
                    self._failed[module] = why
                    self.notices.append(f"NB0949: the plug-in '{module}' failed to load, so {library} is copied without it ({why})")


PLUGINS = Plugins()


def _modules_for(library: str) -> Iterator[str]:
    if os.path.isfile(os.path.join(_FOLDER, library + ".py")):
        yield f"{_OWN}kinds.{library}"
    for folder in () if library in _OF_KERNEL else list(sys.path):
        with suppress(OSError, TypeError, ValueError):  # the notebook may have put anything there
            yield from (module for name, module in _entry_points(folder, os.stat(folder).st_mtime_ns) if name == library)


@functools.lru_cache(maxsize=64)
def _entry_points(folder: str, _changed: int) -> list[tuple[str, str]]:
    """``importlib.metadata`` would parse all groups of all packages, and fail on one damaged file."""
    found = []
    for name in sorted(it for it in os.listdir(folder) if it.endswith((".dist-info", ".egg-info"))):
        with suppress(OSError, ValueError), open(os.path.join(folder, name, "entry_points.txt"), encoding="utf-8") as file:
            for line in file.read().partition(f"[{_GROUP}]")[2].partition("\n[")[0].splitlines():
                library, _, module = line.partition("=")
                found.append((library.strip(), module.partition(":")[0].strip()))
    return found
