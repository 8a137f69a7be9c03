"""httpcore, below httpx and many clients of web services: idle connections stay behind, because a copy opens its own."""

from __future__ import annotations

from typing import Any

from nbos_kernel.internal.kinds.attributes import Attributes
from nbos_kernel.objects.kind import Call

_PACKAGES = ("httpcore", "httpcore2")


class Pool(Attributes):
    types = tuple(f"{package}.{name}" for package in _PACKAGES for name in ("ConnectionPool", "AsyncConnectionPool"))

    def stays(self, pool: Any) -> str | None:
        return "a response has not been read" if pool._requests else None

    def attributes(self, pool: Any) -> dict[str, Any]:
        return vars(pool) | {"_connections": Call(list)}
