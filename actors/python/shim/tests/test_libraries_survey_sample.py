"""A seeded sample of the survey, and the workflows of the libraries that were not kept aside."""

from __future__ import annotations

import pytest
from test_survey import SECONDS, Job, jobs, sandboxed

pytestmark = sandboxed
# These workflows have an open file, or an object whose copy would fail or differ.
PINNED = "astropy h5py packaging".split()
MOVING = (
    "altair arrow babel einops flax jax jinja2 joblib keras matplotlib mlflow more_itertools mpmath networkx numpy optax pandas plotly "
    "polars pyarrow scipy sklearn sortedcontainers spacy sympy tensorflow torch Bio dask nltk shapely skimage "
    "statsmodels toolz torchmetrics xarray"
).split()


@pytest.mark.parametrize("library", "babel networkx packaging polars scipy sklearn sortedcontainers sympy".split())
def test_the_first_examples_move(library):
    outcomes = jobs.run(Job(library, size=12, seconds=SECONDS))
    assert [it.verdict for it in outcomes if it.verdict in jobs.COUNTED] == ["moves"] * 12, outcomes


@pytest.mark.parametrize("library", sorted(MOVING + PINNED))
def test_the_workflow_is_right(library):
    (outcome,) = jobs.run(Job(library, jobs.workflow_of(library)))
    assert outcome.verdict == "moves" or (outcome.verdict == "pinned" and library in PINNED), outcome.detail
