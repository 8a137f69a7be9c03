"""Indexes of pandas keep their values, and cost a cell little."""

import pandas
import pytest
from beside import CRASH, MOVE, check_beside_plain
from moving import moving
from test_reading import session  # noqa: F401

# ruff: noqa: F811 - the fixture is imported

copies_on_write = pytest.mark.skipif(pandas.__version__ < "3", reason="older versions write through to the index")

COLUMNS = """import pandas as pd
def frames():
    times = pd.date_range('2020', periods=3)
    columns = [3, 1, 2], list('cab'), pd.Categorical(list('cab')), pd.array([3, 1, 2]), times, times.tz_localize('UTC'), times.to_period()
    return [pd.DataFrame({'a': it}).copy() for it in (*columns, pd.interval_range(0, 3))]"""


@copies_on_write
@pytest.mark.parametrize("change", [MOVE, CRASH])
def test_a_write_leaves_the_index_alone(change):
    making = """
own, apart, header = frames(), frames(), pd.DataFrame([['x', 'y'], [1, 2]])
for it in own: it.index = it['a']
pairs = [(it, pd.Index(it['a'])) for it in apart]
header.columns = header.iloc[0]
numbers = pd.Series([1, 2, 3]); classes = [numbers, pd.Categorical([1], categories=numbers)]
days = pd.date_range('2020', periods=3); both = pd.Series(days, index=days)"""
    writing = "for it in (*own, *apart, header): it.iloc[0, 0] = it.iloc[-1, 0]\nnumbers[0] = 9; both.iloc[0] = days[2]"
    check_beside_plain([COLUMNS, making, change, writing, "print(own, pairs, header, classes, both)"])


@copies_on_write
def test_it_holds_for_many_frames():
    making = "many = [pd.DataFrame({'a': [n, 5, 1]}) for n in range(1200)]\nfor it in many: it.index = it['a']"
    check_beside_plain([COLUMNS, making, CRASH, "many[700].iloc[0, 0] = -1; print(many[700])"])


def test_a_result_does_not_send_its_index_of_objects_again(session):
    session.run("import pandas as pd; one = pd.Series(False, pd.Index([f'key {n}' for n in range(100_000)], object))")
    session.reads("other = ~one", most=200_000)
    assert session.after_a_crash("bool(other['key 99999'])") == "True"


def test_the_cached_groups_of_a_frame_are_made_again(session):
    session.run("import pandas as pd; df = pd.DataFrame({'k': range(3000)}); by = df.groupby('k'); by.size();")
    session.reads("print(len(by.groups))", most=150_000)
    session.reads("df['v'] = True", most=150_000)
    assert session.after_a_crash("by.groups[7].tolist(), len(by.v.sum())") == "([7], 3000)"


def test_a_selection_does_not_join_its_frame():
    with moving() as session:
        session.run("import numpy as np, pandas as pd; df = pd.DataFrame(np.eye(300))")
        assert [it["names"] for it in session.attempt("some = df[df[0] > 0]").delta["groups"] if it["names"]] == [["some"]]


def test_parts_of_a_frame_see_its_writes_as_in_a_plain_kernel():
    making = "a = frames(); columns, heads, shallow = zip(*[(it.a, it[:2], it.copy(deep=False)) for it in a])"
    shown = "print([it.squeeze().tolist() for it in (*a, *columns, *heads, *shallow)])"
    check_beside_plain([COLUMNS, making, CRASH, "for it in a: it.iloc[0, 0] = it.iloc[2, 0]", CRASH, shown])
