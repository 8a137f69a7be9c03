"""A library's list of private names, and the look whether the installed version has them. Nothing here imports a library."""

from __future__ import annotations

import inspect
import sys

# The name of the standard library in messages.
PYTHON = "Python"

_ABSENT = object()


class Library:
    """`checked` has, by module, paths that every supported version has there. `unchecked` has the names that only instances have, or only
    some versions. `files` deal with this library alone, and may use the names directly; all other files go through the library's file here.
    """

    def __init__(self, name: str, *, checked: dict[str, str], unchecked: str = "", files: str = "") -> None:
        self.name = name
        self.checked = checked
        self.unchecked = unchecked.split()
        self.files = files.split()
        self._waiting = list(checked)

    def require(self) -> None:
        """Ends the process with one line if a module that is loaded lacks a name."""
        if (complaint := self.complaint()) is not None:
            raise SystemExit(f"nbos_kernel: {complaint}")

    def complaint(self) -> str | None:
        """Looks at the modules that were loaded since the last call."""
        loaded = [name for name in self._waiting if _is_loaded(name)]
        self._waiting = [name for name in self._waiting if name not in loaded]
        missing = [f"{name}.{path}" for name in loaded for path in self.checked[name].split() if not _has(sys.modules.get(name), path)]
        if not missing:
            return None
        version = sys.version.split()[0] if self.name == PYTHON else getattr(sys.modules.get(loaded[0].split(".")[0]), "__version__", None)
        if not isinstance(version, str):
            return None  # a mock, or a module of the notebook that has the library's name
        return f"NB0937: {self.name} {version} has no {', '.join(missing)}, which nbos relies on; use another version of {self.name}"


def is_being_imported(module: object) -> bool:
    return bool(getattr(getattr(module, "__spec__", None), "_initializing", False))


def _is_loaded(name: str) -> bool:
    """Another thread may be in the middle of the import, and a module of ``LazyLoader`` begins its own at the first question."""
    modules = sys.modules.get(name), sys.modules.get(name.split(".")[0])
    return not any(it is None or type(it).__module__ == "importlib.util" or is_being_imported(it) for it in modules)


def _has(it: object, path: str) -> bool:
    """Runs no code of the library: the ``__getattr__`` of a lazy module would import."""
    for name in path.split("."):
        it = inspect.getattr_static(it, name, _ABSENT)
    return it is not _ABSENT
