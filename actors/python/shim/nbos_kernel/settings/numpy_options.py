"""How numpy shows arrays and what it does about errors; the generator behind ``np.random`` when it is the notebook's."""

from __future__ import annotations

import sys
from typing import Any

from nbos_kernel.compat import numpy as compat
from nbos_kernel.objects.pins import Placeholder
from nbos_kernel.settings.library import Library
from nbos_kernel.settings.places import PLACE_PREFIX


class Numpy(Library):
    key, module = PLACE_PREFIX + "registry:numpy", "numpy"
    calls = frozenset(
        "set_printoptions printoptions set_string_function seterr seterrcall errstate setbufsize set_default_printstyle set_display".split()
    )
    _SHOWN = {
        "precision": 8,
        "threshold": 1000,
        "edgeitems": 3,
        "linewidth": 75,
        "suppress": False,
        "nanstr": "nan",
        "infstr": "inf",
        "sign": "-",
        "formatter": None,
        "floatmode": "maxprec",
        "legacy": False,
        "override_repr": None,
    }
    _ERRORS = {"divide": "warn", "over": "warn", "under": "ignore", "invalid": "warn"}

    def differences(self, module: Any) -> tuple[Any, ...]:
        shown = module.get_printoptions()
        pairs = [
            ("shown", k, tuple(v.items()) if k == "formatter" else v) for k, v in shown.items() if k in self._SHOWN and self._SHOWN[k] != v
        ]
        pairs += [("errors", k, v) for k, v in module.geterr().items() if self._ERRORS.get(k) != v]
        if (masked := sys.modules.get("numpy.ma")) is not None and (text := masked.masked_print_option.display()) != "--":
            pairs.append(("masked", "", text))
        if (polynomial := sys.modules.get("numpy.polynomial")) is not None and not compat.prints_unicode(polynomial):
            pairs.append(("polynomial", "", "ascii"))
        call, size = module.geterrcall(), module.getbufsize()
        return (*pairs, *((("call", "", call),) if call is not None else ()), *((("buffer", "", size),) if size != 8192 else ()))

    def write(self, value: tuple[Any, ...]) -> None:
        import numpy

        kept = [it for it in value if type(it[2]) is not Placeholder]
        shown = {**self._SHOWN, **{k: dict(v) if k == "formatter" else v for kind, k, v in kept if kind == "shown"}}
        numpy.set_printoptions(**{name: it for name, it in shown.items() if name in numpy.get_printoptions()})
        numpy.seterr(**{**self._ERRORS, **{k: v for kind, k, v in kept if kind == "errors"}})
        found = {kind: v for kind, _, v in kept}
        if "numpy.ma" in sys.modules:
            numpy.ma.masked_print_option.set_display(found.get("masked", "--"))
        if "numpy.polynomial" in sys.modules:
            numpy.polynomial.set_default_printstyle(found.get("polynomial", "unicode"))
        numpy.seterrcall(found.get("call"))
        if numpy.getbufsize() != found.get("buffer", 8192):
            numpy.setbufsize(found.get("buffer", 8192))


class NumpyGenerator(Library):
    """The generator behind ``np.random``, when it is another one than numpy's own."""

    key, module = PLACE_PREFIX + "registry:numpy.random", "numpy.random.mtrand"

    def differences(self, module: Any) -> tuple[Any, ...]:
        generator = module.get_bit_generator()
        return (generator,) if type(generator).__name__ != "MT19937" or generator is not self._own(module) else ()

    def _own(self, module: Any) -> Any:
        if not hasattr(self, "_first"):
            self._first = module.get_bit_generator()
        return self._first if type(self._first).__name__ == "MT19937" else None

    def write(self, value: tuple[Any, ...]) -> None:
        import numpy

        own = self._own(sys.modules[self.module])
        mine = value[0] if value and type(value[0]) is not Placeholder else None
        numpy.random.set_bit_generator(mine or own or numpy.random.MT19937())
