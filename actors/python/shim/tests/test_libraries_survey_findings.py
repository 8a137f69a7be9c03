"""Objects that the survey has shown to be wrong or pinned. Each is compared with a plain kernel, after a move and after a crash."""

from __future__ import annotations

import pytest
from moving import DEADLINE, moving
from stock import StockKernel

# Each case has a cell, and an expression.
CASES = {
    "jax": (
        "import jax\nfrom jax.numpy import vdot\n@jax.jit\ndef double(x): return 2 * x\ndouble.note = [1]",
        "vdot is jax.numpy.vdot, double(4), double.__name__, double.__wrapped__(2), double.note, double.lower(1.0).compile()(3.0)",
    ),
    "formula": (
        "import numpy as np, pandas as pd, statsmodels.formula.api as smf\ndef square(it): return it * it\n"
        "rows = pd.DataFrame({'x': np.arange(1.0, 13), 'g': list('abc') * 4, 'y': np.sin(np.arange(12))})\n"
        "fit = smf.ols('y ~ center(x) + C(g) + np.log(x) + square(x)', rows).fit(); rows['x'] += 1",
        "fit.predict(rows[:3]).round(6).tolist(), fit.t_test('square(x) = 0').tvalue.round(6)",
    ),
    "calendar": (
        "import numpy as np, pandas as pd\nfrom pandas.tseries.offsets import CBMonthEnd, CDay, CustomBusinessHour\n"
        "days = np.busdaycalendar('Mon Wed', ['2024-01-03'])\nclass Own(CDay): pass\n"
        "steps = [it(9, calendar=days) for it in (CBMonthEnd, CDay, CustomBusinessHour, Own)] + [CDay(holidays=['2024-01-02'])]\n"
        "index = pd.date_range('2024', periods=2, freq=steps[1])",
        "[pd.Timestamp('2024') + it for it in steps], index.shift(1), np.busday_count('2024', '2025', busdaycal=days)",
    ),
    "curried": (
        "import toolz\n@toolz.curry\ndef scale(by, it, plus=0): return by * it + plus\ndouble = scale(2, plus=1); names = {double: 'x'}",
        "scale(3)(4), toolz.pipe(5, double), double.func is scale.func, scale.__name__, names[scale(2, plus=1)]",
    ),
    "mpmath": (
        "import mpmath\nfrom mpmath import mp, iv, pi, sqrt, quad\ntable, span = mp.matrix([[1, 5], [2, 3]]), iv.mpf([1, 3])",
        "mp is mpmath.mp, pi is mp.pi, sqrt is mpmath.sqrt, quad(sqrt, [1, pi]), mp.eye(2) * table, type(span) is iv.mpf, span / 7",
    ),
    "sympy": (
        "import sympy as sp\nring, a, b = sp.ring('a b', sp.QQ, 'grlex')\nfield, c = sp.field('c', sp.ZZ)\n"
        "names = {a * b / 3: 'product', 1 / (c + 2): 'fraction'}",
        "names[b * a / 3], names[2 / (2 * c + 4)], (a**2 - b**2).factor_list(), a.ring is ring, ring.order",
    ),
    "left out by hooks": (
        "import pandas, shapely\nfrom Bio.Align.substitution_matrices import Array\n"
        "index = pandas.MultiIndex.from_product([[1], [2]]); index.name = 'z'\nscores = Array('AC', dims=2); scores['A', 'C'] = 3\n"
        "point = shapely.set_precision(shapely.Point(0.9, 2), 1); shapely.prepare(point);",
        "index.name, scores['A', 'C'], point, shapely.get_precision(point), shapely.is_prepared(point)",
    ),
    "opened images": (
        "from PIL import Image\nends = 'jpg png bmp gif tif'.split()\nfor it in ends: Image.new('L', (8, 8), 9).save('a.' + it)\n"
        "jpg, png, bmp, gif, tif = [Image.open('a.' + it) for it in ends]\nwith Image.open('a.png') as shut: shut.load()",
        "[(it.format, it.getpixel((1, 1)), it.tell()) for it in (jpg, png, bmp, gif, tif, shut)], jpg.bits, gif.n_frames, tif.tag_v2[256]",
    ),
    "matplotlib": (
        "from matplotlib.figure import Figure\nfigure = Figure(); a, b, c = figure.subplots(3); figure.align_ylabels([a, b])",
        "[len(it) for it in figure._align_label_groups['y']]",
    ),
    "verbosity": ("import huggingface_hub as hub; hub.logging.set_verbosity_debug()", "hub.logging.get_verbosity()"),
    "cachetools": (
        "import cachetools\ncache = cachetools.LRUCache(2)\n@cachetools.cached(cache)\ndef twice(x): return 2 * x\nn = twice(1)",
        "twice(2), twice.cache is cache, len(cache)",
    ),
    "tokenizers": (
        "import tokenizers as T\nmodel = T.models.WordLevel({'a': 0, '?': 1}, '?'); cutter = T.Tokenizer(model)\n"
        "cutter.normalizer = T.normalizers.BertNormalizer(); part = cutter.normalizer; other = T.normalizers.BertNormalizer()",
        "setattr(part, 'lowercase', False), cutter.encode('A').ids, other.lowercase, model.unk_token",
    ),
    "polars": (
        "import polars as pl\ncolumn = pl.Series('n', [1, 2]).append(pl.Series([7])).set_sorted()\n"
        "frame = pl.DataFrame({'t': ['x', None], 'l': [[1], []], 'c': pl.Series(['u', 'v'], dtype=pl.Categorical)})\n"
        "frame = frame.vstack(frame)",
        "column.get_chunks(), column.flags, frame.n_chunks('all'), frame",
    ),
}


def test_the_check_passes_over_the_rules_that_sympy_has_in_each_process():
    with moving(NBOS_CHECK="on") as session:
        session.run("import sympy as sp", "x, n = sp.Symbol('x', positive=True), sp.Symbol('n', odd=True); e = sp.sqrt(x**2) + (-1)**n")
        session.run("sp.Symbol('z', imaginary=True).is_zero, sp.Symbol('t', transcendental=True).is_prime")
        session.move()
        assert (session.run("e"), session.pinned(), session.notices) == ("x - 1", [], [])


@pytest.mark.parametrize("name", CASES)
# After a crash the check has a notice or none, depending on how far it had come.
@pytest.mark.parametrize(("change", "check"), [("move", "on"), ("crash", "off")])
def test_it_is_right_and_not_pinned(name, tmp_path, change, check):
    cell, expression = CASES[name]
    asked, plain = f"print({expression})", StockKernel(str(tmp_path), DEADLINE)
    try:
        right = plain.execute(f"{cell}\n{asked}")
    finally:
        plain.end()
    assert right.status == "ok", right.evalue
    with moving(NBOS_CHECK=check) as session:
        session.run(cell)
        getattr(session, change)()
        assert (session.run(asked), session.pinned(), session.notices) == (right.text.strip(), [], [])


def test_the_check_reads_the_fields_of_a_compiled_object():
    with moving(NBOS_CHECK="on") as session:
        session.run("import tokenizers as T; cutter = T.Tokenizer(T.models.BPE()); cutter.encode_special_tokens = True")
        session.move()
        assert "encode_special_tokens is here True" in session.manifest.pinned["cutter"]["why"]
