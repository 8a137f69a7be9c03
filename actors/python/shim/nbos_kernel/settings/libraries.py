"""The libraries whose settings travel as members."""

from __future__ import annotations

from nbos_kernel.compat import sklearn
from nbos_kernel.settings.library import Options
from nbos_kernel.settings.matplotlib_options import Matplotlib, MatplotlibNames
from nbos_kernel.settings.numpy_options import Numpy, NumpyGenerator
from nbos_kernel.settings.pandas_options import Pandas, PandasAccessors, PandasProgress, PandasTypes
from nbos_kernel.settings.setting import Setting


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
            defaults=lambda it: {**dict.fromkeys(it.geterr(), "ignore"), "memory": "raise"},
        ),
    ]
