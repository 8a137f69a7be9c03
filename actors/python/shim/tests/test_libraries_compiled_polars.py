"""Large frames of polars and the queries over them are right after a move, and are not serialised while they stay as they are."""

from __future__ import annotations

import random

import pytest
from beside import CRASH, MOVE, check_beside_plain
from moving import moving
from test_libraries_compiled import sent
from test_libraries_state import needs

pytestmark = pytest.mark.heavy

FRAME = """import polars as pl, polars.selectors as cs, datetime as dt
a = pl.col.a
frame = pl.select(a=pl.int_range(100_000)).with_columns(k=a % 7, x=a / 3)
query = frame.lazy()"""

QUERIES = [
    "query.filter(a > 5, k=3).group_by('k').agg(pl.len(), top=pl.col.x.max())",
    "query.with_columns(pl.col(it) * 2 for it in 'ax').drop(cs.float()).rename({'a': 'b'}).sum()",
    "query.select(pl.when(a > 3).then(1), day=dt.date(2020, 1, 2)).fill_null(0).cast({'literal': pl.Int8}).reverse().head(9)",
    "pl.LazyFrame({'k': [1, 2], 'name': ['p', 'q']}).join(query, on='k', maintain_order='right').unique('k', keep='first').sort('k')",
    "pl.concat([query, query.tail(2)]).pipe(lambda it: it.with_row_index())[3:]",
    "pl.LazyFrame(frame.to_dict()).group_by_dynamic('a', every='9999i').agg(cs.float().min())",
]


@pytest.mark.parametrize("making", QUERIES, ids=range(len(QUERIES)))
def test_a_query_does_not_send_its_frame_again(making) -> None:
    needs("polars", "pyarrow")
    with moving() as session:
        session.run(FRAME)
        assert sent(session, f"made = {making}") < 50_000
        before = session.run(question := "print(made.explain(optimized=False), made.collect())")
        session.crash()
        assert session.run(question) == before
        assert sent(session, "made = made.head(1)") < 50_000


def test_a_query_keeps_what_it_was_given() -> None:
    needs("polars")
    making = """names, more, k = ['a', 'c'], pl.Series('m', range(100_000)), 2
frame = frame.with_columns(c=pl.col.k.cast(str).cast(pl.Categorical))
made = [frame.lazy().select(names).with_columns(more), query.head(2).select(a.map_elements(lambda it: it * k, pl.Int64))]
made += query.rename(str.upper).head(2), query.sql('select max(a) from self'), query
for _ in range(98): query = query.with_columns(a + 1)
names.pop(); more[0] = frame[0, 'a'] = -1"""
    question = "print([it.collect() for it in (*made, query)])"
    patching = "usual = pl.LazyFrame.with_columns; pl.LazyFrame.with_columns = lambda *args: usual(*args).head(1)"
    check_beside_plain([FRAME, making, MOVE, "k = 3; del frame", question, patching, CRASH, question])


def test_a_query_keeps_no_frame_alive_and_warnings_name_the_cell() -> None:
    needs("polars")
    making = """import polars as pl, numpy as np, weakref, warnings
def count():
    data = np.ones(30_000); made = pl.LazyFrame({'a': data}).group_by('a').len(); return weakref.ref(data)
def warned():
    with warnings.catch_warnings(record=True) as seen:
        pl.LazyFrame({'a': [1]}).filter(a=None)
    return [it.lineno for it in seen]"""
    check_beside_plain([making, "assert count()() is None", "assert warned() == [6]"])


COLUMNS = """dict(
    number=a, odd=a % 2 == 1, gaps=pl.when(a % 2 == 1).then(0), text=(text := pl.format('a rather long text {}', a % 50)),
    kind=text.cast(pl.Categorical), choice=(a % 2).cast(str).cast(pl.Enum(['0', '1'])), price=a.cast(pl.Decimal(12, 2)),
    row=pl.when(a != 3).then(pl.struct(text, zero=0)), rows=pl.concat_list(pl.struct(a), pl.struct(a)), fixed=pl.concat_arr(a * 0, a),
    day=a.cast(pl.Date), at=a.cast(pl.Datetime('ms', 'UTC')), time=a.cast(pl.Time), wide=a.cast(pl.Int128), data=text.cast(pl.Binary),
    kinds=pl.concat_list(text.cast(pl.Categorical)), half=a.cast(pl.Float32), small=(a % 2).cast(pl.Int8))"""


def test_a_frame_that_is_only_read_is_not_serialised() -> None:
    needs("polars")
    counting = """import sys
kind, seen = sys.modules['nbos_kernel.kinds.polars'], []
kind._as_arrow = lambda column, note=seen.append: note(column.name)"""
    with moving() as session:
        session.run(FRAME, f"del query; frame = frame.select(**{COLUMNS}); part = frame[70_001:]", counting)
        assert session.run("frame.height, part.height", "seen") == "[]"
        assert session.run("part[0, 'number'] = 0", "'number' in seen") == "True"


def test_each_change_of_a_frame_in_place_is_safe() -> None:
    needs("polars")
    question = "print(frame.schema, frame.shape, frame.flags['number'], frame[:9].rows(), frame[-1].rows())"
    changes = ["frame[4, 'text'] = 'a rather long text 9'", "frame.columns = [*frame.columns[:-1], 'last']", "frame.extend(frame[5]);"]
    steps = [step for change in changes for step in (question, change, CRASH)]
    check_beside_plain([FRAME, f"frame = frame[:30_003].select(**{COLUMNS})[3:]", *steps, question])


def test_the_state_of_a_slice_shows_a_change_of_any_row() -> None:
    needs("polars")
    import polars as pl
    from xxhash import xxh3_128_digest

    from nbos_kernel.internal.objects.layouts import IN_THIS_SCAN
    from nbos_kernel.kinds.polars import Content

    def state(column):
        IN_THIS_SCAN.clear()
        return Content().state(column._s, xxh3_128_digest)

    def make(numbers):
        return pl.DataFrame({"a": numbers}).select(**eval(COLUMNS, {"pl": pl, "a": pl.col.a}))

    chance, numbers = random.Random(1), list(range(3000))
    for _ in range(40):
        start, end = chance.randrange(900), chance.randrange(2000, 3001)
        row = chance.choice([start, end - 1, chance.randrange(start, end)])
        for old, new in zip(make(numbers)[start:end], make([it + (it == row) for it in numbers])[start:end]):
            assert state(old) == state(old) != state(new), (old.name, start, end, row)
    del old, new
    assert len({state(pl.Series([text] * 2000, dtype=pl.Categorical(pl.Categories("own")))) for text in "ab"}) == 2


def test_a_large_frame_keeps_its_chunks() -> None:
    needs("polars", "pyarrow")
    making = f"frame = pl.concat([frame[it * 999 :].select(pl.col.x.sqrt(), **{COLUMNS}) for it in range(3)]); del query"
    check_beside_plain([FRAME, making, MOVE, "frame.n_chunks('all'), frame['x'].sum(), frame.schema, frame.row(100_001)"])


@pytest.mark.parametrize("column", ["pl.Series([1] * 100_000, dtype=pl.Object)", "a.map_batches(lambda x, line=socket.socket(): x)"])
def test_a_query_with_a_part_that_cannot_be_copied_is_pinned(column) -> None:
    needs("polars")
    with moving() as session:
        session.run(FRAME, f"import socket; made = query.with_columns(more={column})")
        session.move()
        assert (session.run("frame.height"), session.pinned()) == ("100000", ["made"])
        session.move()
        assert session.run("made.collect().shape") == "(100000, 4)"


@pytest.mark.parametrize("column", ["words", "pl.when(a % 5 > 0).then(words)", "words.list.to_array(9)", "pl.struct(a, w=words)"])
def test_many_short_texts_in_a_row_travel_as_their_memory(column) -> None:
    needs("polars", "pyarrow")
    making = f"words = (a.cast(str) + ' b c d e f g h i').str.split(' '); frame = frame.with_columns(w={column})"
    from nbos_kernel.kinds.polars import _as_arrow

    exec(f"{FRAME}\n{making}", made := {})
    assert _as_arrow(made["frame"]["w"]) is not None
    question = "print(frame, frame.schema, frame['w'][77_777], part)"
    check_beside_plain([FRAME, making, "part = frame[30_001:]", CRASH, question, "frame = frame.with_columns(z=1)", MOVE, question])
