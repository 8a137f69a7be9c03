"""All that the shim assumes about a library because of its name. A library that is not listed gets the general rules."""

from __future__ import annotations

import enum


class Trait(enum.Flag):
    # The corpus checks its pickle hooks and options.
    KNOWN = enum.auto()
    # The corpus compares the copies of its objects, so they need no trial in a further process.
    AUDITED = enum.auto()
    # Its code uses a GPU only if it is given something that lives on one.
    ON_CPU = enum.auto()
    # Its import asks for no GPU, and imports nothing that does.
    QUIET_IMPORT = enum.auto()
    # Its objects are made on a GPU, also from a pickle.
    ON_GPUS = enum.auto()
    # Its import or its first object asks CUDA for GPUs, and the answer is kept.
    ASKS_CUDA = enum.auto()
    # The library makes pandas or scikit-learn compute on a GPU, or takes their place.
    REPLACES = enum.auto()


_LIBRARIES = {
    "numpy pandas": Trait.KNOWN | Trait.AUDITED | Trait.ON_CPU | Trait.QUIET_IMPORT,
    "IPython comm ipywidgets traitlets": Trait.KNOWN | Trait.AUDITED | Trait.QUIET_IMPORT,
    "ipykernel nbos_kernel": Trait.KNOWN | Trait.AUDITED,
    "joblib matplotlib matplotlib_inline mpl_toolkits scipy sklearn": Trait.KNOWN | Trait.ON_CPU | Trait.QUIET_IMPORT,
    "torch": Trait.KNOWN | Trait.QUIET_IMPORT,
    "jax jaxlib": Trait.KNOWN | Trait.ON_GPUS | Trait.ASKS_CUDA,
    "__main__ debugpy tornado zmq": Trait.KNOWN,
    "PIL pyarrow requests seaborn statsmodels tqdm": Trait.ON_CPU | Trait.QUIET_IMPORT,
    "contourpy cycler dateutil kiwisolver packaging pyparsing pytz urllib3": Trait.ON_CPU | Trait.QUIET_IMPORT,
    "certifi charset_normalizer idna patsy six tabulate threadpoolctl tzdata": Trait.ON_CPU,
    "cloudpickle fontTools mpmath sympy": Trait.QUIET_IMPORT,
    "cudf cuml cupy": Trait.ON_GPUS | Trait.ASKS_CUDA | Trait.REPLACES,
    "mxnet paddle pycuda rmm taichi tensorflow warp": Trait.ON_GPUS | Trait.ASKS_CUDA,
    "bitsandbytes deepspeed vllm": Trait.ASKS_CUDA,
    "daal4py fireducks modin sklearnex": Trait.REPLACES,
}


def libraries_with(trait: Trait) -> frozenset[str]:
    return frozenset(name for names, traits in _LIBRARIES.items() if trait in traits for name in names.split())
