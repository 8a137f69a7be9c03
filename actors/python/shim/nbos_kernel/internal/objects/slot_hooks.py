"""Many classes of records have pickle hooks only because they have slots, as those of pydantic and attrs do. A copy can do without them."""

from __future__ import annotations

import builtins
import dataclasses
import dis
from types import FunctionType, WrapperDescriptorType
from typing import Any

from nbos_kernel.internal.objects import by_class
from nbos_kernel.objects.classify import defines

HOOKS = frozenset({"__getstate__", "__setstate__"})
_HARMLESS = (object, tuple, dict, zip, isinstance, dataclasses.fields)


@by_class.cached
def only_pass_slots(cls: Any, slots: tuple[str, ...]) -> bool:
    """Tries the hooks on an instance full of markers. Hooks that compute, drop or add anything fail or give other values."""
    try:
        if not slots or not _touches_only_its_object(cls.__setstate__, cls, slots):
            return False
        original, copy = object.__new__(cls), object.__new__(cls)
        texts = [it for it in (*cls.__getstate__.__code__.co_consts, "marker") if type(it) is str]
        markers = {name: dict.fromkeys(texts, object()) for name in (*slots, *("__dict__",) * bool(cls.__dictoffset__))}
        for name, marker in markers.items():
            object.__setattr__(original, name, dict(marker))
        copy.__setstate__(original.__getstate__())
        return all(object.__getattribute__(copy, name) == marker for name, marker in markers.items())
    except Exception:  # noqa: BLE001 - code of the library
        return False


def _touches_only_its_object(hook: FunctionType, cls: type, slots: tuple[str, ...]) -> bool:
    """A hook that can reach a registry or a counter must not be tried, and has to run in each load."""
    for step in dis.get_instructions(hook):
        name = step.argval
        if step.opname == "LOAD_GLOBAL":
            it = hook.__globals__.get(name, vars(builtins).get(name))
            if type(it) not in (WrapperDescriptorType, str) and not any(it is harmless for harmless in _HARMLESS):
                return False
        elif step.opname in ("LOAD_ATTR", "LOAD_METHOD"):
            if defines(cls, name) and name not in (*slots, "__dict__", "__setattr__"):
                return False
        elif step.opname in ("STORE_GLOBAL", "STORE_DEREF", "IMPORT_NAME", "MAKE_FUNCTION"):
            return False
    return all(type(cell.cell_contents) in (tuple, bool, str) for cell in hook.__closure__ or ())
