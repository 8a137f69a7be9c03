"""The libraries whose settings travel as members."""

from __future__ import annotations

import importlib
from typing import Any

from nbos_kernel.compat import sklearn
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.settings.library import Library, Options
from nbos_kernel.settings.matplotlib_options import Matplotlib, MatplotlibNames
from nbos_kernel.settings.numpy_options import Numpy, NumpyGenerator
from nbos_kernel.settings.pandas_options import Pandas, PandasAccessors, PandasProgress, PandasTypes
from nbos_kernel.settings.places import PLACE_PREFIX
from nbos_kernel.settings.setting import Setting


class Joblib(Library):
    """The options of a ``parallel_config`` that lasts beyond its cell."""

    key, module = PLACE_PREFIX + "registry:joblib", "joblib.parallel"

    def differences(self, module: Any) -> tuple[Any, ...]:
        config = {} if Context.has_older_nodes else getattr(module._backend, "config", {})
        return tuple((name, it) for name, it in config.items() if type(it) is not type(module.default_parallel_config.get(name)))

    def write(self, value: tuple[Any, ...]) -> None:
        module = importlib.import_module(self.module)
        module._backend.config = module.default_parallel_config | dict(value)


def libraries() -> list[Setting]:
    return [
        Numpy(),
        NumpyGenerator(),
        Pandas(),
        PandasAccessors(),
        PandasProgress(),
        PandasTypes(),
        Matplotlib(),
        MatplotlibNames(),
        Joblib(),
        Options(
            "sklearn",
            sklearn.CONFIG,
            get=sklearn.options,
            put=lambda it, options: it.set_config(**options),
            defaults=sklearn.defaults,
        ),
        Options(
            "scipy.special",
            "scipy.special",
            get=lambda it: it.geterr(),
            put=lambda it, options: it.seterr(**options),
            defaults=lambda it: {name: "raise" if name == "memory" else "ignore" for name in it.geterr()},
        ),
    ]
