"""A ``json.JSONDecoder`` has a compiled scanner, which shows all that it was made from. Without this file: pinned."""

from __future__ import annotations

from collections.abc import Iterable
from types import SimpleNamespace
from typing import Any

from nbos_kernel.objects.kind import Found, Kind

_PARTS = ("strict", "object_hook", "object_pairs_hook", "parse_float", "parse_int", "parse_constant", "array_hook")


class Scanner(Kind):
    types = ("_json.Scanner",)
    exact = True

    def children(self, scanner: Any) -> Iterable[Any]:
        return _parts(scanner).values()

    def reduce(self, pickler: Any, scanner: Any) -> Any:
        return type(scanner), (SimpleNamespace(**_parts(scanner)),)

    def digest(self, scanner: Any) -> Found:
        return "scanner of JSON", [(f".{name}", it) for name, it in _parts(scanner).items()]


def _parts(scanner: Any) -> dict[str, Any]:
    """The last part is new in Python 3.15, which asks for it."""
    return {name: getattr(scanner, name, None) for name in _PARTS}
