"""How often the objects of a class need a trial."""

from __future__ import annotations

import copyreg
import enum
import sys
from typing import Any

from nbos_kernel.internal.objects import by_class
from nbos_kernel.internal.objects.catalog import Trait, libraries_with
from nbos_kernel.kinds.instances import Shape, is_compiled
from nbos_kernel.objects import libraries
from nbos_kernel.objects.classify import is_notebook_class
from nbos_kernel.objects.kind import known

_AUDITED = sys.stdlib_module_names | libraries_with(Trait.AUDITED)
_HOOKS = ("__reduce_ex__", "__reduce__", "__getstate__", "__setstate__", "__getnewargs__", "__getnewargs_ex__", "__new__")


class Trust(enum.IntEnum):
    """The least of its classes counts for a group."""

    # Code that is not ours decides what travels, so it may be right for one value and wrong for the next.
    VALUE = 0
    # All objects travel alike, so one good copy speaks for the class.
    CLASS = 1
    ALWAYS = 2


@by_class.cached
def of(cls: Any) -> Trust:
    reduce = known(cls).reduce
    teacher = "" if reduce is None else type(getattr(reduce, "__self__", None)).__module__
    if teacher and not teacher.startswith("nbos_kernel."):
        return Trust.VALUE
    if teacher != f"nbos_kernel.kinds.{package_of(cls)}" and not issubclass(cls, type) and _has_foreign_hooks(cls):
        return Trust.VALUE
    foreign = [base for base in cls.__mro__ if not is_notebook_class(base)]
    packages = set(map(package_of, foreign))
    # The kind of one base knows nothing of the fields that a second, compiled one has.
    compiled = (it for it in foreign if is_compiled(it) and package_of(it) != "builtins")
    is_mixed = teacher and is_notebook_class(cls) and any(not issubclass(foreign[-2], it) for it in compiled)
    return Trust.ALWAYS if packages <= _AUDITED and packages <= libraries.KNOWN and not is_mixed else Trust.CLASS


def package_of(cls: type) -> str:
    return str(getattr(cls, "__module__", "")).partition(".")[0]


def _has_foreign_hooks(cls: type) -> bool:
    if is_notebook_class(cls) and Shape(cls).raw:
        return False  # its hooks are not called
    for base in cls.__mro__:
        hooks = [it for it in (*map(vars(base).get, _HOOKS), copyreg.dispatch_table.get(base)) if it is not None]
        if is_notebook_class(base):
            if any(getattr(it, "__module__", None) == base.__module__ and it is not vars(base).get("__new__") for it in hooks):
                return True
        elif hooks and package_of(base) not in libraries.KNOWN:
            return True
    return False
