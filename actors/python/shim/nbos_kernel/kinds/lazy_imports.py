"""A lazy import stays lazy in its copy."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any

from nbos_kernel.compat.lazy_imports import Import, import_of, proxy_for
from nbos_kernel.objects.kind import Found, Kind, Sharing
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler
    from nbos_kernel.internal.groups.walk import Walker
    from nbos_kernel.internal.reach.reach import Search


class Proxy(Kind):
    types = ("builtins.lazy_import",)
    is_value = True

    def sharing(self, cls: type) -> Sharing:
        return Sharing.PARTS

    def walk(self, walker: Walker, proxy: Any) -> None:
        walker.push(sys.modules.get(import_of(proxy).module))

    def reduce(self, pickler: StatePickler, proxy: Any) -> Any:
        return lazy_import, tuple(import_of(proxy))

    def digest(self, proxy: Any) -> Found:
        return f"lazy {import_of(proxy).statement()}", []

    def reach(self, search: Search, proxy: Any) -> None:
        search.runs(compile(import_of(proxy).statement(), "<lazy import>", "exec"), {})


@stored("rebuild.lazy_import")
def lazy_import(module: str, is_from: bool, path: tuple[str, ...]) -> Any:
    return proxy_for(Import(module, is_from, path))
