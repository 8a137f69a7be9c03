"""Objects that share only a library's constants are no group. Otherwise each new one would send all earlier ones again."""

import pytest
from beside import CRASH, MOVE, check_beside_plain

FRAME = "import numpy as np, pandas as pd; frame = lambda: pd.DataFrame({'x': np.arange(6.0), 'y': [0, 1] * 3, 's': list('abc') * 2})"
PLOTS = "import matplotlib.pyplot as plt, seaborn as sns"
# Each has imports, an expression that makes the object, and a cell that uses two of them.
CASES = {
    "plotly": (
        "import plotly.express as px",
        "px.scatter(frame(), 'x', 'y', color='s')",
        "a.add_bar(y=[1]).update_layout(title='t').layout.title.text, len(a.data), len(b.data), b.data[1].marker.color",
    ),
    "keras": (
        "import keras",
        "keras.Sequential([keras.Input((2,)), keras.layers.Dense(2, kernel_initializer='ones')])",
        "a(np.ones((1, 2))).numpy(), b.count_params()",
    ),
    "datasets": ("import datasets", "datasets.Dataset.from_pandas(frame())", "datasets.concatenate_datasets([a, b])[7], a.features"),
    "heat map": (PLOTS, "sns.clustermap(frame()[['x', 'y']])", "[it.ax_heatmap.collections[0].cmap is sns.cm.rocket for it in (a, b)]"),
    "changed map": (
        PLOTS,
        "plt.cm.Blues.set_gamma(2) or plt.figure().gca().imshow([[1, 2]], plt.cm.Blues)",
        "a.cmap is b.cmap, a.cmap(0.3)",
    ),
    "markers": (PLOTS, "sns.relplot(frame(), x='x', y='y', style='s')", "a.ax.collections[0].get_paths()[1].vertices"),
}


def are_apart(session):
    assert not any({"a", "b"} <= set(it["names"]) for _, it, _ in session.manifest.groups.values())


@pytest.mark.parametrize("name", CASES)
def test_two_objects_of_a_library_travel_apart(name):
    imports, make, use = CASES[name]
    check_beside_plain([FRAME, imports, f"a = {make}", f"b = {make}", are_apart, MOVE, use, CRASH, use])
