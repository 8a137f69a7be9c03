"""Objects whose content is in compiled code are right after a move, and a cell sends only the part that it changes."""

from __future__ import annotations

import pytest
from bed import Notebook
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import Moving, moving
from replica import Store
from test_libraries_state import needs, stays_the_same

pytestmark = pytest.mark.heavy


def sent(session: Moving, code: str) -> int:
    result = session.attempt(code)
    assert result.status == "ok", result.evalue
    return len(result.body) + sum(len(Store.chunks[name]) for name in result.chunks)


JITTED = """
import numba, numpy as np
K, TABLE = 2, np.arange(3)
@numba.njit
def f(x): return x * K + TABLE[1]
@numba.njit
def total(n): return f(0) if n == 0 else f(n) + total(n - 1)
@numba.njit("i4(i4)")
def fixed(x): return x + K
f.note = "mine"
total(3)
K = 10
"""


def test_a_called_numba_function_moves_with_the_globals_that_it_was_compiled_with() -> None:
    needs("numba")
    with moving() as session:
        session.run(JITTED, "TABLE[1] = 100")
        assert sent(session, "print(f(3))") < 10_000
        assert stays_the_same(session, "f(3), total(3), fixed(1.5), f.note, K", "f.signatures")[0] == "(7, 16, 3, 'mine', 10)"
        assert stays_the_same(session, "f(3), f(3.0)") == ["(7, 130.0)"]
        session.crash()
        assert session.run("f(3), f(3.0), total(3)") == "(7, 130.0, 16)"
        session.run("f.recompile()")
        assert stays_the_same(session, "f(3)") == ["130"]
        assert session.notices == session.pinned() == []


FEATURES_OF_NUMBA = {
    "parallel": (
        """
@numba.njit(parallel=True)
def f(u):
    count = 0
    for i in numba.prange(len(u)):
        for j in numba.prange(2): count += K
    return count + (u * K).sum()""",
        "f(np.ones(3))",
    ),
    "inline": ("inner = numba.njit(inline='always')(lambda x: x + K); f = numba.njit(lambda x: inner(x) * 2)", "f(1)"),
    "generator": ("@numba.njit\ndef f(n):\n    for i in range(n): yield i * K", "list(f(3))"),
    "classes": (
        """
import collections, enum
Point, Sign = collections.namedtuple('Point', 'x y'), enum.IntEnum('Sign', 'PLUS MINUS')
class Negative(Exception): pass
@numba.njit
def f(point, sign):
    if point.x < 0: raise Negative('x')
    return Point(point.x + K, sign == Sign.PLUS)""",
        "f(Point(1, 2.0), Sign.PLUS), type(f(Point(1, 2.0), Sign.MINUS)) is Point",
    ),
    "ufuncs": (
        """
import math
f = numba.vectorize(lambda x: np.cos(x) + math.exp(x))
@numba.guvectorize(['(f8[:], f8[:])'], '(n)->(n)')
def g(x, out): out[:] = np.cumsum(x)""",
        "f(np.ones(2)), g(np.ones(2)), f.__name__, f.__wrapped__(0)",
    ),
}


@pytest.mark.parametrize("name", FEATURES_OF_NUMBA)
def test_features_of_numba_move(name: str) -> None:
    needs("numba")
    definition, call = FEATURES_OF_NUMBA[name]
    check_beside_plain(["import numba, numpy as np; K = 3", definition, f"{call}; K = 5", MOVE, call, CRASH, call])


def test_a_numba_ufunc_that_names_an_imported_function_is_pinned() -> None:
    needs("numba")
    with moving() as session:
        session.run("import numba; from math import log as step; f = numba.vectorize(['f8(f8)'])(lambda x: step(x))")
        session.run("from math import sqrt as step; f.note = 1")
        assert session.pinned() == ["f"]


def test_a_stencil_is_pinned_without_numbas_compiler() -> None:
    needs("numba")
    with moving() as session:
        session.run("import numba, numpy as np")
        assert sent(session, "around = numba.stencil(lambda a: a[-1] + a[1]); around(np.ones(3))") < 100_000
        assert session.pinned() == ["around"]


def test_numbas_random_numbers_go_on_after_a_move() -> None:
    needs("numba")
    with moving() as session:
        session.run("import numba, numpy as np; seed, draw = numba.njit(lambda: np.random.seed(1)), numba.njit(lambda: np.random.randn())")
        expected = session.run("seed(); draw(); draw(), draw()")
        session.run("seed(); draw()")
        session.move()
        assert session.run("draw(), draw()") == expected


def test_a_numba_function_that_needs_a_registration_is_pinned() -> None:
    needs("numba")
    with moving() as session:
        session.run("import numba; half = numba.extending.register_jitable(lambda x: x / 2); f = numba.njit(lambda x: half(x)); f(1)")
        assert "f" in session.pinned()


def test_a_numba_ufunc_moves_unless_it_was_compiled_with_a_global() -> None:
    needs("numba")
    with moving() as session:
        session.run("import numba; K = 1; free, bound = numba.vectorize(lambda x: x + 1), numba.vectorize(lambda x: x + K); bound(1)")
        assert stays_the_same(session, "int(free(2))") == ["3"]
        assert session.pinned() == ["bound"]


def test_an_array_from_numba_moves_unless_it_hides_a_view_of_another() -> None:
    needs("numba")
    with moving() as session:
        session.run("import numba, numpy as np; a = np.ones(4); new, view = numba.njit(lambda it: (it * 2, it[1:]))(a); end = new[2:]")
        session.move()
        assert session.run("end += 1; new") == "array([2., 2., 3., 3.])"
        assert session.pinned() == ["view"]


FRAME = """
import polars as pl
from polars.testing import assert_frame_equal
def make():
    a = pl.col("a")
    return pl.select(a=pl.int_range(200_000)).with_columns(
        text=pl.format("a rather long text {}", a), odd=a % 2 == 1, gaps=pl.when(a > 5).then(a / 3), pair=pl.concat_list(a, a),
        at=a.cast(pl.Datetime("ms", "Europe/Paris")), day=a.cast(pl.Date), span=a.cast(pl.Duration("ns")), time=a.cast(pl.Time),
        kind=(a % 3).cast(str).cast(pl.Enum(["2", "1", "0"])), row=pl.struct(a), wide=a.cast(pl.Int128), down=a.sort(descending=True),
        fixed=pl.concat_arr(a, a), **{"": a})
frame = make()
alias, part, twice = frame, frame[50_003:], pl.concat([frame, frame])
"""


def test_a_polars_frame_sends_only_its_changed_columns() -> None:
    needs("polars", "pyarrow")
    with moving() as session:
        session.run(FRAME)
        assert sent(session, "more = frame.select(pl.col('a').neg().alias('b'), 'text', 'at')") < 2_000_000
        session.run("frame[7, 'gaps'] = -1")
        stays_the_same(session, "frame.schema", "[(it['SORTED_ASC'], it['SORTED_DESC']) for it in frame.flags.values()]")
        session.run("fresh = make(); assert_frame_equal(part, fresh[50_003:]); assert_frame_equal(twice, pl.concat([fresh, fresh]))")
        session.run("fresh[7, 'gaps'] = -1; assert_frame_equal(frame, fresh); frame[8, 'a'] = 0")
        assert stays_the_same(session, "alias is frame, alias[8, 'a'], twice[8, 'a']") == ["(True, 0, 8)"]
        assert session.notices == []


def test_a_lazy_frame_moves_with_a_later_write_into_the_array_below_it() -> None:
    needs("polars")
    with moving() as session:
        session.run("import polars as pl, numpy as np; a = np.ones(200_000); query = pl.DataFrame({'a': a}).lazy().sum()")
        session.run("a[0] = 2")
        assert stays_the_same(session, "query.collect().item()") == ["200001.0"]


def test_arrow_columns_of_pandas_move_and_a_small_slice_leaves_its_column_behind() -> None:
    needs("pandas", "pyarrow")
    with moving() as session:
        session.run("import pandas as pd; texts = pd.Series([f'text {i}' for i in range(200_000)] + [None])")
        assert sent(session, "few = texts.str.upper()[5:9]") < 100_000
        session.run("twice = pd.concat([texts, texts[9:]]); numbers = texts.str.len().astype('int32[pyarrow]'); texts[1] = 'new'")
        stays_the_same(session, "texts", "few", "twice", "numbers", "twice.str.len().sum()")
        assert session.notices == []


def test_a_write_into_the_memory_of_a_decision_tree_moves() -> None:
    needs("sklearn")
    with moving() as session:
        session.run("import numpy as np, sklearn.tree; X = np.random.rand(5000, 2)")
        session.run("tree = sklearn.tree.DecisionTreeRegressor().fit(X, X[:, 0])", "tree.tree_.value[:] += 1")
        assert stays_the_same(session, "np.allclose(tree.predict(X), X[:, 0] + 1), tree.tree_.node_count > 9000") == ["(True, True)"]


FIGURE = """
import matplotlib.pyplot as plt, numpy as np
def draw():
    figure, (left, right) = plt.subplots(2)
    left.plot([1, 2], "o--", label="$x$"), left.scatter([1], [2]), left.hist([1, 2]), left.legend()
    figure.colorbar(right.imshow(np.eye(2)))
    figure.canvas.draw(), plt.close(figure)
    return figure
first = draw()
line = first.axes[0].lines[0]
"""


def test_a_new_figure_is_sent_without_the_earlier_ones() -> None:
    needs("matplotlib")
    with moving() as session:
        session.run(FIGURE)
        assert ["second"] in [group["names"] for group in session.attempt("second = draw()").delta["groups"]]
        session.move()
        is_same = "first.savefig('1.raw'), second.savefig('2.raw'); open('1.raw', 'rb').read() == open('2.raw', 'rb').read()"
        assert session.run(is_same) == "True"
        assert session.run("line.set_color('red')", is_same) == "False"


IMAGES = "from PIL import Image; many = [Image.new(mode, (9, 9)) for mode in ['RGB', 'P', '1', 'F'] * 400]"
ENCODINGS = "import tokenizers as t; many = t.Tokenizer(t.models.WordLevel({'a': 1}, 'a')).encode_batch(['a'] * 1500)"


@pytest.mark.parametrize(
    ("library", "making", "change", "question", "answer"),
    [
        ("PIL", IMAGES, "many[4].im.putpixel((8, 8), (0, 0, 1))", "many[4].getpixel((8, 8))", "(0, 0, 1)"),
        ("tokenizers", ENCODINGS, "many[4].pad(2)", "many[4].ids", "[1, 0]"),
    ],
    ids=["image", "encoding"],
)
def test_a_write_into_one_of_many_compiled_objects_is_safe(library: str, making: str, change: str, question: str, answer: str) -> None:
    needs(library)
    with moving() as session:
        session.run(making, "len(many)", "len(many)", change)
        session.crash()
        assert session.run(question) == answer


TOKENIZER = """
import random, tokenizers as T
def texts(seed):
    draw = random.Random(seed)
    return [" ".join("".join(draw.choices("abcdef", k=5)) for _ in range(9)) for _ in range(200)]
def train(seed): cutter.train_from_iterator(texts(seed), T.trainers.{0}Trainer(vocab_size=150, show_progress=False))
cutter = T.Tokenizer(T.models.{0}()); cutter.pre_tokenizer = T.pre_tokenizers.Whitespace(); cutter.normalizer = T.normalizers.Strip()
train(0)
"""
RETUNINGS = [
    "train(1)",
    "train(2); train(3)",
    "cutter.enable_truncation(5)",
    "cutter.enable_padding(length=9)",
    "cutter.normalizer.left = False",
    "cutter.decoder = T.decoders.ByteLevel()",
    "cutter.post_processor = T.processors.BertProcessing(('s', 1), ('c', 2))",
    "cutter.model = T.models.BPE({'a': 0, 'aa': 1}, [('a', 'a')])",
    "for merges in [('a', 'a')], []: cutter.model = T.models.BPE({'a': 0, 'aa': 1}, merges)",
    "cutter.model.dropout = 0.5",
    "cutter.add_tokens(['new'])",
    "cutter.add_special_tokens(['new'])",
]


@pytest.mark.parametrize("model", ["BPE", "WordPiece", "WordLevel", "Unigram"])
def test_a_tokenizer_is_written_out_only_after_a_change_and_each_change_is_safe(model: str) -> None:
    needs("tokenizers")
    answer = "__import__('sys').modules['nbos_kernel.internal.kinds.hook_calls'].reduce_value(cutter)"
    with moving(TOKENIZERS_PARALLELISM="false") as session:
        session.run(TOKENIZER.format(model).replace("BPETrainer", "BpeTrainer"), "cutter.get_vocab_size()")
        assert session.run(f"{answer} is (cutter.encode(cutter.id_to_token(0)), {answer})[1]") == "True"
        # The library's own pickle rounds the last digit of some Unigram scores, so a copy by it is what a standby must have.
        copying = "import pickle; print(pickle.loads(pickle.dumps(cutter)).to_str())"
        for change in RETUNINGS:
            before = session.run(copying)
            session.run(change)
            assert session.manifest.follow(session.there) == []
            assert session.there.execute("print(cutter.to_str())").text.strip() == session.run(copying) != before, change


def test_a_library_is_not_pinned_because_numba_compiles_its_function(tmp_path):
    source = "import numba\n@numba.njit\ndef _twice(x): return x * 2\ndef twice(x): return _twice(x)"
    check_beside_plain(
        [
            with_library(tmp_path, source),
            "import numpy as np; x = np.ones(2)",
            "lib.twice(x.astype('float64', order='C'))",
            MOVE,
            "lib.twice(x), lib.twice(3)",
        ]
    )


def test_categories_of_polars_keep_their_numbers() -> None:
    needs("polars")
    making = "import polars as pl; z = pl.Series(list('qprq'), dtype=pl.Categorical).sort(); a = pl.Series(['r', 's'], dtype=z.dtype)"
    numbers = "[it.to_physical().to_list() for it in (a, z, pl.Series(['q', 'new'], dtype=z.dtype))]"
    anew = "a = z = pl.Series(list('srq'), dtype=pl.Categorical)[1:]"
    check_beside_plain([making, MOVE, numbers, CRASH, numbers, "del a, z", MOVE, anew, MOVE, numbers])


def test_a_function_in_a_query_of_polars_sees_the_variables_as_they_are() -> None:
    needs("polars")
    making = """import polars as pl
k, seen = 1, []
def scaled(x): seen.append(k); return x * k
expression = pl.col.a.map_elements(lambda x: scaled(x), pl.Int64)
choice = pl.when(True).then(expression)
frame = pl.LazyFrame({'a': [1]}); queries = [frame.select(expression), frame.map_batches(scaled)]"""
    using = "[it.collect().item() for it in (*queries, frame.select(expression), frame.select(choice))]"
    check_beside_plain([making, MOVE, "k = 5", using, CRASH, "seen", "def scaled(x): return x * -1", MOVE, using])


def test_a_query_of_polars_leaves_the_class_of_its_function_as_it_is() -> None:
    needs("polars")
    making = """import polars as pl
class Scale:
    k = 2
    def __call__(self, x): return x * self.k
frame = pl.LazyFrame({'a': [1]}); queries = [frame.select(pl.col.a.map_elements(Scale(), pl.Int64)), frame.map_batches(Scale())]"""
    using = "[it.collect().item() for it in queries]"
    check_beside_plain([making, CRASH, "Scale.k = 7", using, "Scale.k", making, "del Scale", CRASH, using])


def test_options_of_polars_travel_and_its_seed_is_told_of() -> None:
    needs("polars")
    setting = "import polars as pl; pl.Config.set_thousands_separator(','); pl.Config.set_tbl_rows(2);"
    check_beside_plain([setting, CRASH, "print(pl.Series([1000.5] * 9))"])
    with moving() as session:
        session.run("import polars as pl", "pl.set_random_seed(1)")
        assert session.pinned() == ["polars.*"]


def test_a_donated_array_and_the_limits_of_a_type_pin_nothing() -> None:
    needs("jax")
    making = "import jax, torch; x = jax.numpy.ones(3); y = jax.jit(lambda it: it + 1, donate_argnums=0)(x); i = torch.finfo(torch.half)"
    check_beside_plain([making, MOVE, "x.is_deleted(), x.shape, x.dtype, y, i"])


def test_a_write_below_a_table_of_many_batches_is_safe() -> None:
    needs("pyarrow")
    making = """import pyarrow as pa, numpy as np
a, labels = np.arange(60_000), np.arange(2.0)
table = pa.table({'pairs': pa.FixedSizeListArray.from_arrays(a, 2), 'label': pa.DictionaryArray.from_arrays(a[:30_000] % 2, labels)})
batches = table.to_batches(100); table = pa.Table.from_batches(batches)"""
    question = "table[-1:].to_pylist(), batches[-1][-1:].to_pylist(), batches[0].schema.metadata"
    for change in ("a[-1] = 7", "labels[0] = 5", "batches[0] = batches[0].replace_schema_metadata({'k': 'v'})"):
        check_beside_plain([making, question, f"{change}\n{question}", CRASH, question])


def test_a_few_rows_leave_their_table_behind() -> None:
    needs("pyarrow")
    making = """import pyarrow as pa
a = pa.array([None, *range(400_000)]); text = a.cast('string')
few = pa.table({'a': a, 'text': text, 'row': pa.StructArray.from_arrays([a, text], 'xy'), 'list': pa.array([[1]] * len(a))})[3:8]"""
    with moving(NBOS_CHECK="on") as session:
        session.run(making)
        stays_the_same(session, "few.to_pylist(), few.schema")
        assert int(session.run("few.get_total_buffer_size()")) < 1000 and session.notices == []


def test_nvml_stays_started(notebook: Notebook) -> None:
    needs("pynvml")
    notebook.show("from pynvml import *; nvmlInit()")
    notebook.move()
    assert notebook.show("nvmlDeviceGetMemoryInfo(nvmlDeviceGetHandleByIndex(0)).total") == str(81559 << 20)
