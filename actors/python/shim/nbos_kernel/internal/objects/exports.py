"""Objects that a package makes for itself when it is imported, such as mpmath's ``mp = MPContext()``.

Every process has its own, so they travel by name. So do the classes that such an object has made, and those of its attributes and methods
that the package shows. An object that a function puts into the package later is not among them: another process may not have it.

A library's function also travels by name if a decorator has made an object of it, as ``jax.jit`` does.
"""

from __future__ import annotations

import functools
import re
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from types import MethodType, ModuleType
from typing import Any

from nbos_kernel.compat import cloudpickle
from nbos_kernel.objects.originals import ORIGINALS

_MADE = re.compile(r"^(\w+)(?::.*?)? = (?:\w+\.)*([A-Z_]\w*)\(", re.MULTILINE)
_REBOUND = re.compile(r"^\s+global (.*)", re.MULTILINE)


def find(obj: Any, module: Any) -> tuple[str, str] | None:
    """The package and the path of an object whose code is in this module."""
    if (path := of(module).get(id(obj))) is not None:
        package = module.partition(".")[0]
        with suppress(AttributeError):
            if ORIGINALS.get(package, path) is obj:
                return package, path
    return None


def below_parent(cls: type, module: Any) -> tuple[str, str] | None:
    """The module and the path of a class of a submodule that no import finds. Compiled libraries often make theirs in this way."""
    parent = module if _package(module) else ""
    while parent and parent not in sys.modules:
        parent = parent.rpartition(".")[0]
    if not parent:
        return None
    path = f"{module[len(parent) + 1 :]}.{cls.__qualname__}"
    found: Any = sys.modules[parent]
    for name in path.split("."):
        found = getattr(found, "__dict__", {}).get(name)
    return (parent, path) if found is cls else None


def has_name(obj: Any) -> bool:
    """Whether it may be a function that a decorator has wrapped. Most objects that can be called, such as layers, have no name."""
    try:
        return callable(obj) and not is_bare_partial(obj) and "__name__" in object.__getattribute__(obj, "__dict__")
    except (AttributeError, TypeError):
        return False


def is_bare_partial(obj: Any) -> bool:
    """Such an object must not be asked for its ``__dict__``. It would get one, and a further partial would not be joined with it."""
    return type(obj) is functools.partial and obj.__reduce__()[2][3] is None


def instance(obj: Any) -> tuple[str, str] | None:
    cls: Any = type(obj)
    home = getattr(cls, "__module__", None)
    if has_name(obj) and _package(home):
        with suppress(AttributeError, KeyError, TypeError):
            own = object.__getattribute__(obj, "__dict__")
            module, name = own["__module__"], own["__name__"]
            if _package(module) and vars(sys.modules[module])[name] is obj and not ORIGINALS.known(module, name):
                return module, name
    return find(obj, home)


def of(module: Any) -> dict[int, str]:
    """The paths in the package of this module, by identity. `find` tells whether one still holds."""
    package = _package(module)
    return _paths(package, len(getattr(sys.modules.get(package), "__dict__", ()))) if package else {}


def _package(module: Any) -> str | None:
    """None for the modules of Python and of the notebook."""
    if type(module) is not str or module == "__main__" or module in cloudpickle.PICKLE_BY_VALUE_MODULES:
        return None
    package = module.partition(".")[0]
    return None if package in sys.stdlib_module_names else package


@functools.lru_cache(maxsize=256)
def _paths(package: str, _size: int) -> dict[int, str]:
    names = dict(getattr(sys.modules.get(package), "__dict__", {}))
    names = {name: it for name, it in names.items() if not ORIGINALS.known(package, name)}
    found: dict[int, str] = {}
    for name, owner in _made(names):
        parts = dict(object.__getattribute__(owner, "__dict__"))
        held = set(map(id, parts.values()))
        found |= {id(it): f"{name}.{key}" for key, it in parts.items() if type(it) is type}
        found |= {id(it): key for key, it in names.items() if id(it) in held or (type(it) is MethodType and it.__self__ is owner)}
        found[id(owner)] = name
    return found


def _made(names: dict[str, Any]) -> Iterator[tuple[str, Any]]:
    file = names.get("__file__")
    with suppress(OSError):
        source = Path(file).read_text(errors="replace") if type(file) is str and file.endswith("__init__.py") else ""
        rebound = re.findall(r"\w+", " ".join(_REBOUND.findall(source)))
        for name, cls in _MADE.findall(source):
            it = type(names.get(name))
            if it.__name__ == cls and "__dict__" in dir(it) and not issubclass(it, (type, ModuleType)) and name not in rebound:
                yield name, names[name]
