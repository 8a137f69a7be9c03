"""Libraries of today: their options, registries and objects are right after a move, or pinned with a notice."""

from __future__ import annotations

import importlib.util
from pathlib import Path

import pytest
from moving import Moving, moving

pytestmark = pytest.mark.heavy


def needs(*libraries: str) -> None:
    for library in libraries:
        if importlib.util.find_spec(library) is None:
            pytest.skip(f"{library} is not installed")


def stays_the_same(session: Moving, *questions: str) -> list[str]:
    """The answers, which a move must not change."""
    answers = [session.run(code) for code in questions]
    session.move()
    assert [session.run(code) for code in questions] == answers
    return answers


def needs_no_gpu(session: Moving, code: str) -> None:
    session.here.send({"t": "touches", "id": 1, "code": code, "of": []})
    assert session.here.frame()[0]["gpu"] == {"may": False, "why": None}


# The library, the cells that set something, what is asked then, and the answer.
OPTIONS = {
    "plotly": (
        """
import plotly.io as pio, plotly.express as px, plotly.graph_objects as go
pio.templates.default = "plotly_dark"
pio.renderers.default = "json"
px.defaults.width = 333
""",
        'pio.templates["mine"] = go.layout.Template(layout={"font": {"size": 7}}); pio.templates.default += "+mine"',
        "figure = px.line(y=[1, 2]); pio.renderers.default, figure.layout.width, figure.layout.template.layout.font.size, "
        "figure.layout.template.layout.paper_bgcolor",
        "('json', 333, 7, 'rgb(17,17,17)')",
    ),
    "seaborn": (
        "import seaborn as sns, seaborn.objects as so, matplotlib as mpl; sns.set_theme(style='whitegrid', palette='muted')",
        "so.Plot.config.display['format'] = 'svg'; so.Plot.config.theme.update({'font.size': 3}); sns.histplot([1, 2]);",
        "mpl.colors.to_hex('b'), mpl.rcParams['axes.grid'], so.Plot.config.display['format'], so.Plot.config.theme['font.size']",
        "('#4878d0', True, 'svg', 3.0)",
    ),
    "altair": (
        "import altair as alt; alt.data_transformers.disable_max_rows(); alt.renderers.enable('json')",
        """
@alt.theme.register("mine", enable=True)
def mine(): return {"config": {"background": "pink"}}
""",
        "alt.data_transformers.options, alt.renderers.active, alt.theme.active, alt.Chart('u').mark_point().to_dict()['config']",
        "({'max_rows': None}, 'json', 'mine', {'background': 'pink'})",
    ),
    "bokeh": (
        "from bokeh.io import curdoc, output_notebook; from bokeh.settings import settings; output_notebook(hide_banner=True)",
        "curdoc().theme = 'dark_minimal'; settings.minified = False",
        "from bokeh.io.state import curstate; "
        "curstate().notebook, settings.minified(), curdoc().theme._json['attrs']['Plot']['border_fill_color']",
        "(True, False, '#15191C')",
    ),
    "xgboost": (
        "import xgboost as xgb, numpy as np; xgb.set_config(verbosity=0); x = np.arange(40.0).reshape(20, 2)",
        "model = xgb.XGBRegressor(n_estimators=2, n_jobs=1).fit(x, x[:, 0]); expected = model.predict(x)",
        "xgb.get_config()['verbosity'], bool((model.predict(x) == expected).all())",
        "(0, True)",
    ),
    "transformers": (
        "import transformers, datasets; datasets.disable_caching(); transformers.logging.disable_progress_bar()",
        """
class Mine(transformers.PretrainedConfig): model_type = "mine"
transformers.AutoConfig.register("mine", Mine)
""",
        "datasets.is_caching_enabled(), transformers.logging.is_progress_bar_enabled(), "
        "type(transformers.AutoConfig.for_model('mine')) is Mine",
        "(False, False, True)",
    ),
}


@pytest.mark.parametrize("library", OPTIONS)
def test_options_travel(library: str) -> None:
    needs(library)
    *cells, question, answer = OPTIONS[library]
    with moving() as session:
        session.run(*cells)
        session.move()
        assert session.run(question) == answer
        session.run("import pandas as pd, matplotlib.pyplot as plt")
        if library != "bokeh":  # its import replaces the function that formats warnings, which any cell may call
            needs_no_gpu(session, "plt.plot(pd.Series([1, 2]))")
        session.crash()
        assert session.run(question) == answer
        assert session.notices == [] and session.pinned() == []


def test_a_plot_of_bokeh_travels_until_it_is_part_of_the_document() -> None:
    needs("bokeh")
    lines = "print([it.data_source.data['x'] for it in p.renderers])"
    with moving() as session:
        session.run("from bokeh.plotting import figure, output_notebook, show; output_notebook(); p = figure(); p.line([1], [2])")
        session.move()
        assert session.run(f"p.line([3], [4]); {lines}") == "[[1], [3]]" and session.notices == []
        session.run("show(p)")
        assert session.pinned() == ["p"] and len(session.notices) == 1
        session.move()
        assert session.touches("show(p)") == ["p"]
        session.move()
        assert session.run(f"p.line([5], [6]); show(p); {lines}") == "[[1], [3], [5]]"


JAX = """
import dataclasses, jax, jax.numpy as jnp, optax, flax.linen as nn
from flax import nnx, serialization, struct
from flax.training import train_state
jax.config.update("jax_enable_x64", True); jax.config.update("jax_numpy_rank_promotion", "warn")
a = jnp.array([1 + 1e-12])
@jax.tree_util.register_pytree_node_class
class Pair:
    def __init__(self, x, y): self.x, self.y = x, y
    def tree_flatten(self): return (self.x, self.y), None
    @classmethod
    def tree_unflatten(cls, _, parts): return cls(*parts)
@jax.tree_util.register_dataclass
@dataclasses.dataclass
class Point: x: float
@struct.dataclass
class Counter:
    count: int
    name: str = struct.field(pytree_node=False, default="c")
class State(train_state.TrainState):
    extra: int = 1
class Net(nn.Module):
    @nn.compact
    def __call__(self, x): return nn.Dense(1, use_bias=False)(x)
class New(nnx.Module):
    def __init__(self): self.layer = nnx.Linear(2, 1, use_bias=False, rngs=nnx.Rngs(0))
key, x, new = jax.random.key(0), jnp.ones((3, 2)), New()
state = State.create(apply_fn=Net().apply, params=Net().init(key, x), tx=optax.adam(0.1))
@jax.jit
def step(state): return state.apply_gradients(grads=jax.grad(lambda it: (state.apply_fn(it, x) ** 2).sum())(state.params))
state = step(state)
"""


def test_jax_computes_the_same() -> None:
    needs("jax", "flax", "optax")
    with moving(JAX_PLATFORMS="cpu") as session:
        session.run(JAX)
        answers = stays_the_same(
            session,
            "a.dtype.name, bool(a - 1 > 0), jnp.ones(1).dtype.name, jax.config.jax_numpy_rank_promotion",
            "jax.tree.leaves([Pair(1, 2), Point(3), Counter(4)]), serialization.to_state_dict(Counter(5))",
            "jax.tree.leaves(step(state)), jax.random.normal(key), new.layer(x)",
            "len(jax.tree.leaves(new)), list(serialization.to_state_dict(state))",
        )
        assert answers[:2] == ["('float64', True, 'float64', 'warn')", "([1, 2, 3, 4], {'count': 5})"]
        session.run("jax.config.update('jax_enable_x64', False)")
        session.crash()
        assert session.run("a.dtype.name, jnp.ones(1).dtype.name, jax.tree.leaves(Pair(1, 2))") == "('float64', 'float32', [1, 2])"
        assert session.notices == [] and session.pinned() == []
        session.run(
            "class Keyed: pass", "jax.tree_util.register_pytree_with_keys(Keyed, lambda _: ((), 0), lambda *_: Keyed(), lambda _: ((), 0))"
        )
        assert session.pinned() == ["jax.*"] and len(session.notices) == 1


def test_lightgbm_goes_on_training_at_home() -> None:
    needs("lightgbm", "xgboost")
    with moving() as session:
        session.run(
            "import lightgbm as lgb, xgboost as xgb, numpy as np; x = np.random.default_rng(0).random((100, 3)); p = {'verbose': -1}",
            "train = lgb.Dataset(x, x[:, 0]); bst = lgb.train(p, train, 2, keep_training_booster=True); done = lgb.train(p, train, 2)",
            "model = lgb.LGBMRegressor(n_estimators=2, verbose=-1).fit(x, x[:, 0]); matrix = xgb.DMatrix(x, x[:, 0])",
        )
        assert session.pinned() == ["bst"] and len(session.notices) == 1
        stays_the_same(session, "done.predict(x[:2]), model.predict(x[:2])")
        assert "bst" in session.touches("bst.update()") and session.attempt("bst.update()").ename == "PinnedError"
        session.move()
        assert session.run("bst.update(); bst.current_iteration(), lgb.train(p, train, 1).num_trees(), matrix.num_row()") == "(3, 1, 100)"


@pytest.mark.parametrize(
    "code",
    [
        "import duckdb; duckdb.sql('create table t as select 1 a')",
        "import duckdb; rows = duckdb.execute('create table t as select 1 a').fetchall()",
        "import duckdb; from duckdb import sql\ndef make(): return sql('create table t as select 1 a')\nmake()",
    ],
)
def test_the_default_connection_of_duckdb_is_pinned(code: str) -> None:
    needs("duckdb")
    tables = "duckdb.sql('show tables').fetchall()"
    with moving() as session:
        session.run(code)
        assert session.pinned() == ["duckdb.*"] and len(session.notices) == 1
        session.move()
        assert session.touches(tables) == ["duckdb.*"] and session.touches("1 + 1") == []
        session.move()
        assert session.run(tables) == "[('t',)]" and len(session.notices) == 1
        session.crash()
        assert session.run(tables) == "[]"
        assert any("ran without the state of duckdb, which has ended" in notice for notice in session.notices)


def test_a_dataset_does_not_need_the_cache_of_another_host(tmp_path: Path) -> None:
    needs("datasets")
    cache = tmp_path / "cache"
    with moving(NBOS_SEPARATE_HOSTS="1", HF_HOME=str(cache), HF_HUB_OFFLINE="1") as session:
        session.run(
            "import datasets, numpy as np; datasets.disable_progress_bars()",
            "ds = datasets.Dataset.from_generator(lambda: ({'n': n} for n in range(9))).map(lambda row: {'twice': 2 * row['n']})",
            "parts = ds.train_test_split(3, shuffle=False); both = datasets.concatenate_datasets([ds, ds]); args = [ds.shuffle(seed=1)]",
        )
        question = "len(ds), ds[4], list(parts['test']['n']), len(both), args[0][0]"
        answer = session.run(question)
        assert session.notices == [] and session.pinned() == []
        cache.rename(tmp_path / "hidden")
        session.move()
        assert session.run(question) == answer
        session.run("part = ds.select(range(2, 4)).map(lambda row: {'n': -row['n']})")
        session.move()
        assert session.run("list(part['n'])") == "[-2, -3]" and session.notices == []
        session.run(
            "import os; place = os.path.join(os.environ['HF_HOME'], 'large')",
            "datasets.Dataset.from_dict({'text': ['a' * (1 << 20)] * 130}).save_to_disk(place); large = datasets.load_from_disk(place)",
        )
        assert session.pinned() == ["large"] and str(cache) in session.notices[0]


def test_an_optimizer_of_bitsandbytes_goes_on() -> None:
    needs("bitsandbytes")
    with moving() as session:
        session.run(
            "import copy, torch, bitsandbytes as bnb; torch.manual_seed(0); net = torch.nn.Linear(64, 128); x = torch.randn(2, 64)",
            "optimizer = bnb.optim.Adam8bit(net.parameters()); other = copy.deepcopy(net); second = bnb.optim.Adam8bit(other.parameters())",
            "def step(net, optimizer):\n"
            "    optimizer.zero_grad(); loss = net(x).pow(2).mean(); loss.backward(); optimizer.step(); return loss.item()",
            "expected = [step(other, second) for _ in range(3)]; losses = [step(net, optimizer)]",
        )
        session.move()
        assert session.run("losses + [step(net, optimizer) for _ in range(2)] == expected") == "True"
        assert session.notices == []
