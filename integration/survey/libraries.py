"""The libraries of the survey. Each has a notebook in ``workflows/``."""

from __future__ import annotations

# Each library has the submodules that its import does not load and whose docstrings are read too.
TUNED = {
    "altair": "",
    "arrow": "",
    "babel": "dates lists numbers support units messages.pofile",
    "einops": "",
    "flax": "linen nnx",
    "h5py": "",
    "jax": "scipy.linalg scipy.signal",
    "jinja2": "meta sandbox",
    "joblib": "",
    "keras": "",
    "matplotlib": "pyplot",
    "mlflow": "",
    "more_itertools": "",
    "mpmath": "",
    "networkx": "",
    "numpy": "fft ma polynomial random strings",
    "optax": "",
    "packaging": "markers requirements specifiers utils",
    "pandas": "",
    "plotly": "express subplots",
    "polars": "",
    "pyarrow": "compute csv dataset parquet",
    "scipy": "cluster fft integrate interpolate linalg ndimage optimize signal sparse spatial special stats",
    "sklearn": "cluster compose decomposition ensemble feature_extraction feature_selection impute mixture neural_network pipeline",
    "sortedcontainers": "",
    "spacy": "",
    "sympy": "codegen combinatorics stats",
    "tensorflow": "",
    "torch": "",
}
# These libraries did not run on nbos before the run that ``survey-first.csv`` records.
ASIDE = {
    "astropy": "coordinates modeling stats table time units",
    "Bio": "Align Phylo SeqFeature SeqRecord SeqUtils motifs",
    "dask": "array bag",
    "nltk": "",
    "shapely": "ops",
    "skimage": "color.colorconv draw.draw exposure.exposure filters.thresholding measure.fit morphology segmentation util",
    "statsmodels": "api",
    "toolz": "",
    "torchmetrics": "",
    "xarray": "",
}
LIBRARIES = TUNED | ASIDE
# The number of examples follows their cost.
_SIZES = dict.fromkeys("networkx numpy pandas polars".split(), 300)
_SIZES |= dict.fromkeys("jax keras sklearn tensorflow torch torchmetrics".split(), 40)
_SIZES |= dict.fromkeys("flax mpmath optax".split(), 15)


def size(library: str) -> int:
    return _SIZES.get(library, 120)


def modules(library: str) -> list[str]:
    return [library, *(f"{library}.{name}" for name in LIBRARIES.get(library, "").split())]
