"""Options, registries and runs of libraries that nbos has no rules for."""

from __future__ import annotations

import pytest
from moving import moving

pytestmark = pytest.mark.heavy

# The cells, the question after a move, and its answer.
CASES = {
    "altair": (
        "import altair as alt; alt.theme.enable('dark')",
        "alt.theme.active",
        "'dark'",
    ),
    "joblib": ("import joblib; joblib.parallel_config(backend='threading', n_jobs=3);", "joblib.effective_n_jobs(None)", "3"),
    "spacy": (
        "import spacy; from spacy.tokens import Doc",
        "Doc.set_extension('n',default=0)",
        "nlp=spacy.blank('en'); doc=nlp('a b')",
        "doc._.n",
        "0",
    ),
    "networkx": (
        "import networkx as nx",
        "nx.config.cache_converted_graphs=False; nx.config.warnings_to_ignore.add('cache')",
        "G=nx.path_graph(5); nx.shortest_path(G,0,3); nx.pagerank(G)",
        "nx.config.cache_converted_graphs, nx.config.warnings_to_ignore",
        "(False, {'cache'})",
    ),
    "yaml": (
        "import yaml, re",
        "yaml.add_constructor('!twice', lambda loader, node: 2 * int(node.value), yaml.SafeLoader)\n"
        "yaml.add_implicit_resolver('!twice', re.compile('^0009$'), ['0'], yaml.SafeLoader)",
        "yaml.safe_load('[!twice 4, 0009]')",
        "[8, 18]",
    ),
    "mpmath": (
        "import mpmath",
        "mpmath.mp.dps = 30; mpmath.mp.pretty = True",
        "mpmath.zeta(3); mpmath.quad(mpmath.sin, [0, 1])",
        "mpmath.mpf(1) / 3",
        "0.333333333333333333333333333333",
    ),
    "pyparsing": (
        "import pyparsing as pp",
        "pp.ParserElement.set_default_whitespace_chars(' -'); pp.ParserElement.inline_literals_using(pp.Suppress)",
        "(pp.Word('a') + ',' + pp.Word('b')).parse_string('a-,-b').as_list()",
        "['a', 'b']",
    ),
    "fsspec": (
        "import fsspec",
        "with fsspec.open('memory://a', 'w') as file: file.write('abc')\ndel file",
        "class Mine(fsspec.AbstractFileSystem): pass\nfsspec.register_implementation('mine', Mine)",
        "fsspec.filesystem('memory').cat('a'), fsspec.get_filesystem_class('mine') is Mine",
        "(b'abc', True)",
    ),
    "rich": (
        "import rich",
        "rich.reconfigure(width=33)",
        "rich.get_console().width",
        "33",
    ),
    "humanize": (
        "import humanize",
        "humanize.i18n.activate('de_DE');",
        "humanize.naturaldelta(7200)",
        "'2 Stunden'",
    ),
    "PIL": (
        "from PIL import Image, ImageFile",
        "Image.register_extension('PNG', '.mine'); Image.new('L', (2, 2)).save('a.png')",
        "Image.new('L', (2, 2)).save('a.mine'); Image.open('a.mine').format",
        "'PNG'",
    ),
    "jsonschema": (
        "import jsonschema",
        "checker = jsonschema.Draft7Validator.FORMAT_CHECKER\n@checker.checks('even')\ndef even(x): return x % 2 == 0",
        "jsonschema.Draft7Validator.FORMAT_CHECKER.conforms(3, 'even')",
        "False",
    ),
    "attrs": (
        "import attrs",
        "attrs.validators.set_disabled(True)",
        "attrs.validators.get_disabled()",
        "True",
    ),
    "sqlalchemy": (
        "import sqlalchemy as sa; from sqlalchemy.ext.compiler import compiles",
        "@compiles(sa.String)\ndef text(*_, **__): return 'MINE'",
        "str(sa.String())",
        "'MINE'",
    ),
    "h5py": (
        "import h5py",
        "h5py.get_config().track_order = True",
        "h5py.get_config().track_order",
        "True",
    ),
    "polars": (
        "import polars as pl",
        "pl.Config.set_float_precision(1);",
        "@pl.api.register_series_namespace('my')\nclass My:\n    def __init__(self, s): self.n = len(s)",
        "pl.Series([1.234]).my.n, '1.23' in str(pl.Series([1.234]))",
        "(1, False)",
    ),
    "sympy": (
        "import sympy as sp; x = sp.Symbol('x')",
        "sp.init_printing(use_latex='mathjax')",
        "[x / 2, 1]",
        "⎡x   ⎤\n⎢─, 1⎥\n⎣2   ⎦",
    ),
}


@pytest.mark.parametrize("library", CASES)
def test_options_and_registries_travel(library: str) -> None:
    *cells, question, answer = CASES[library]
    with moving() as session:
        session.run(*cells)
        for leave in (session.crash, session.move):
            leave()
            assert session.run(question) == answer
        assert session.notices == [] and session.pinned() == []


@pytest.mark.parametrize("start", ["run = mlflow.start_run()", "mlflow.start_run();"])
def test_mlflow_logs_into_the_same_run(start: str) -> None:
    with moving(MLFLOW_DISABLE_TELEMETRY="true") as session:
        session.run("import mlflow; mlflow.set_tracking_uri('sqlite:///runs.db')", start)
        for step, leave in enumerate((session.crash, session.move)):
            leave()
            session.run(f"mlflow.log_metric('loss', {step}, step={step})")
        runs = session.run("mlflow.end_run()", "mlflow.search_runs()[['status', 'metrics.loss']].values.tolist()")
        assert runs == "[['FINISHED', 1.0]]" and session.notices == []


def test_a_run_of_wandb_keeps_its_cells() -> None:
    log = "wandb.log({'loss': 0.5})"
    with moving(WANDB_MODE="offline", WANDB_ERROR_REPORTING="false") as session:
        session.run("import wandb", "wandb.init(mode='offline');")
        assert session.pinned() == ["wandb.*"] and len(session.notices) == 1
        session.move()
        assert session.touches(log) == ["wandb.*"]
        session.move()
        session.run(log)
        session.crash()
        assert "ran without the state of wandb, which has ended" in session.attempt(log).stderr
