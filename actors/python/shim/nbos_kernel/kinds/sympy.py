"""sympy: rings and fields of polynomials. Their hooks fail, or give generated functions and the hashes of this process."""

from __future__ import annotations

from typing import Any

from nbos_kernel.objects.kind import Found, Kind


class Element(Kind):
    types = ("sympy.polys.rings.PolyElement", "sympy.polys.fields.FracElement")
    exact = True

    def reduce(self, pickler: Any, x: Any) -> Any:
        return type(x), x.__getnewargs__()

    def digest(self, x: Any) -> Found:
        return type(x).__name__, [(".arguments", x.__getnewargs__())]


class Ring(Element):
    types = ("sympy.polys.rings.PolyRing", "sympy.polys.fields.FracField")

    def children(self, x: Any) -> Any:
        return x.__getnewargs__()
