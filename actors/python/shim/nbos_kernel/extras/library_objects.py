"""Attributes that the notebook set on a function of an installed module, or on an object that a module holds (``reprlib.aRepr``).

They are compared when a cell sets attributes, and only in those. Without this file: they stay behind.
"""

from __future__ import annotations

import functools
import logging
import sys
import types
from typing import Any

from nbos_kernel.objects.classify import is_a, is_notebook_class
from nbos_kernel.objects.libraries import KNOWN
from nbos_kernel.settings.modules import is_made_here
from nbos_kernel.settings.patches import NAMERS, PLAIN, Key


def name(it: Any, way: Key | None) -> Key | None:
    """The name under which every process finds the object. `way`: where the cell found it."""
    # A partial that was asked for its attributes behaves otherwise: one of it is not joined with it.
    if is_a(it, logging.Logger, functools.partial) or type(it) in PLAIN or is_made_here(it) or is_notebook_class(type(it)):
        return None
    key = (_at_home(it) or way) if type(getattr(it, "__dict__", None)) is dict else None
    return key if key is not None and key[0].partition(".")[0] in KNOWN else None  # `library_state` takes care of other libraries


def _at_home(it: Any) -> Key | None:
    """The name of a function of a library, or of an object that its class's module holds."""
    own = {"__module__": it.__module__, "__qualname__": it.__qualname__} if type(it) is types.FunctionType else vars(it)
    places = [(own.get("__module__"), own.get("__qualname__"))]
    home = sys.modules.get(str(type(it).__module__))
    if type(it) is not types.FunctionType and isinstance(home, types.ModuleType):
        places += [(home.__name__, name) for name, value in list(vars(home).items()) if value is it]
    for module, path in places:
        if not isinstance(module, str) or not isinstance(path, str):
            continue
        found: Any = sys.modules.get(module)
        for part in path.split("."):
            found = getattr(found, part, None)
        if found is it:
            return module, path
    return None


NAMERS.append(name)
