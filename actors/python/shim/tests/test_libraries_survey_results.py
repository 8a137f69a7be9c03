"""Models, readers and results that their libraries pickle badly or not at all are right in another process."""

from __future__ import annotations

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import moving

pytestmark = pytest.mark.heavy

FRAME = """
import numpy as np, pandas as pd
rng = np.random.default_rng(0); frame = pd.DataFrame(rng.normal(size=(90, 2)), columns=['a', 'b']).assign(k=list('uvw') * 30)
def error_of(call, *arguments):
    try: call(*arguments)
    except Exception as error: return repr(error)
"""
PARQUET = FRAME + "import os, pyarrow as pa, pyarrow.parquet as pq; frame.to_parquet('f.parquet', row_group_size=40)"


@pytest.mark.parametrize("cls, target", [("CatBoostClassifier", "frame.a > 0"), ("CatBoostRegressor", "frame.a")])
def test_a_model_of_catboost_keeps_what_its_training_has_told(cls, target):
    made = f"import catboost; y = {target}; model, later = (catboost.{cls}(iterations=it, verbose=0, thread_count=1) for it in (9, 2))"
    fit = "model.fit(frame, y, cat_features=['k'], eval_set=(frame[:4], y[:4]), use_best_model=False);"
    told = "it.n_features_in_, it.get_n_features_in(), it.evals_result_, it.best_score_, error_of(it.get_test_evals) or it.get_test_evals()"
    ask = f"for it in (model, later): print({told}, it.predict(frame[:3], 'RawFormulaVal'), it.feature_importances_, it.best_iteration_)"
    go_on = "later.fit(frame, y, cat_features=['k'], init_model=model); model.shrink(5)"
    replace = "later.save_model('later'); model.load_model('later'); later.fit(frame[:50], y[:50], cat_features=['k']);"
    check_beside_plain([FRAME, made, MOVE, fit, CRASH, go_on, ask, MOVE, ask, replace, ask, MOVE, ask])


def test_key_points_and_matches_of_opencv_move():
    made = "import cv2; points, found = cv2.ORB_create().detectAndCompute(rng.integers(255, size=(150, 150), dtype='uint8'), None)"
    matched = "matches = cv2.BFMatcher().knnMatch(found, found[::-1], 2); first = points[0]"
    fields = "[field for name in dir(it) if name[0] != '_' and not callable(field := getattr(it, name))]"
    ask = f"for it in (*points, *matches[3]): print({fields})"
    check_beside_plain([FRAME, made, matched, MOVE, "first.size = 0.1; matches[3][1].distance = 7", CRASH, ask])


@pytest.mark.parametrize("options", ["", "read_dictionary=['k'], memory_map=True"])
def test_a_parquet_file_is_read_on_in_another_process(options):
    parts = "group = file.metadata.row_group(1); column = group.column(2); statistics = column.statistics; os.chdir('..')"
    ask = "print(file.closed, file.schema_arrow, group.to_dict(), column.path_in_schema, statistics.to_dict())"
    read = "print(file.read_row_group(2, ['k']), [len(it) for it in file.iter_batches(50)])"
    opened = f"file = pq.ParquetFile('f.parquet', {options})"
    check_beside_plain([PARQUET, opened, parts, MOVE, ask, read, CRASH, read, "file.close()", CRASH, ask, "bool(error_of(file.read))"])


@pytest.mark.parametrize(
    "cell, why",
    [
        ("file = pq.ParquetFile(pa.OSFile('f.parquet'))", "not opened by a local path"),
        ("file = pq.ParquetFile('f.parquet'); os.remove('f.parquet')", "removed or replaced"),
        ("file = pq.ParquetWriter('g.parquet', pq.read_schema('f.parquet'))", "not closed yet"),
    ],
)
def test_other_parquet_files_stay(cell, why):
    with moving() as session:
        session.run(PARQUET, cell)
        assert session.pinned() == ["file"] and why in session.notices[0]


def test_a_closed_parquet_writer_moves():
    written = "table = pa.table(frame); writer = pq.ParquetWriter('g.parquet', table.schema); writer.write(table); writer.close()"
    ask = "writer.close(); writer.is_open, writer.writer.metadata.num_rows, error_of(writer.write, table), len(pq.read_table('g.parquet'))"
    check_beside_plain([PARQUET, written, MOVE, ask, CRASH, ask])


def test_results_of_sqlalchemy_that_were_read_move():
    stored = "import sqlalchemy as sa; engine = sa.create_engine('sqlite:///rows.db'); frame.to_sql('t', engine)"
    read = """with engine.connect() as connection:
    result = connection.execute(sa.text('select a, k from t')); rows = result.fetchall()
    letters = connection.execute(sa.text('select k from t')).scalars().unique(); found = list(letters)"""
    ask = "rows[0].k, found, list(result.keys()), result.fetchall(), letters.all(), result.returns_rows"
    check_beside_plain([FRAME, stored, read, MOVE, ask, CRASH, ask])


def test_alignments_of_biopython_go_on_where_they_were():
    made = "from Bio import Align; alignments = Align.PairwiseAligner().align('AAAACT', 'AAT')"
    step = "print(next(alignments, None), len(alignments), alignments.score)"
    check_beside_plain([made, step, MOVE, step, CRASH, step, "print(*alignments)", MOVE, step, "print(alignments[1], alignments[-1])"])


def test_countless_alignments_stay_and_keep_their_place():
    with moving() as session:
        session.run("from Bio import Align; many = lambda: Align.PairwiseAligner().align('A' * 200, 'A' * 100)")
        session.run("alignments = many(); next(alignments);")
        assert session.pinned() == ["alignments"] and session.run("next(alignments) == many()[1]") == "True"


def test_a_function_that_a_library_has_compiled_is_not_pinned(tmp_path):
    library = with_library(tmp_path, "import numba\n@numba.njit\ndef link(x): return x + 1")
    check_beside_plain([library, "holder = {'link': lib.link}; holder['link'](1)", MOVE, "holder['link'](2)"])
