"""Since Python 3.15, ``lazy import`` binds a *proxy*, whose first use runs the import. Only the collector tells what it stands for."""

from __future__ import annotations

import gc
import sys
import types
from collections.abc import Iterable
from typing import Any, NamedTuple

PROXY: Any = getattr(types, "LazyImportType", None)
_ABSENT = object()


class Import(NamedTuple):
    module: str
    is_from: bool
    # These attributes lead on from the module after ``from``, and else from its top package.
    path: tuple[str, ...]

    def statement(self) -> str:
        if self.is_from:
            return f"from {self.module} import {self.path[0]}"
        return f"import {self.module} as _" if self.path else f"import {self.module}"


def import_of(proxy: Any) -> Import:
    source, *rest = (it for it in gc.get_referents(proxy) if type(it) in (PROXY, str, tuple))
    if type(source) is str:
        return Import(source, bool(rest), ())
    base = import_of(source)
    return base._replace(path=(*base.path, rest[0]))


def proxy_for(wanted: Import) -> Any:
    """Python gives no proxy for an attribute that a loaded module has already, so it is shown a stand-in for that module."""
    names: dict[str, Any] = {"__name__": "__main__"}
    module: Any = sys.modules.get(wanted.module) if wanted.is_from else None
    try:
        if module is not None:
            sys.modules[wanted.module] = types.SimpleNamespace(**getattr(module, "__dict__", {}))  # type: ignore[assignment]
        exec(compile(f"lazy {wanted.statement()}", "<lazy import>", "exec"), names)
    finally:
        if module is not None:
            sys.modules[wanted.module] = module
    return names.popitem()[1]


def _result(proxy: Any) -> Any:
    """The object that its use would give without running any code, or `_ABSENT`."""
    module, is_from, path = import_of(proxy)
    found: Any = sys.modules.get(module)
    if found is not None and not is_from:
        found = sys.modules.get(module.partition(".")[0])
    if found is None:
        return _ABSENT
    for name in path:
        found = vars(found).get(name, _ABSENT) if type(found) is types.ModuleType else _ABSENT
    return _ABSENT if type(found) is PROXY else found


def has_become(before: Any, now: Any) -> bool:
    """Whether a use has put the result in the place of its proxy, which every process does by itself."""
    return type(before) is PROXY and _result(before) is now


def resolve_loaded(namespace: dict[str, Any], names: Iterable[str]) -> None:
    """Replaces the proxies that need no import any more. Their use would raise no event, so nothing would observe their library."""
    for name in names if PROXY else ():
        if type(proxy := namespace.get(name)) is PROXY and (result := _result(proxy)) is not _ABSENT:
            namespace[name] = result
