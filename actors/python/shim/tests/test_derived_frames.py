"""Frames that share only constants are no group, so that a cell on one of them costs nothing for the others."""

import pytest
from beside import CRASH, MOVE, check_beside_plain
from moving import moving

FRAME = """import enum, numpy as np, pandas as pd
df = pd.DataFrame({'v': [3.0, 1, 2]}, pd.date_range('2020', periods=3))
df['cat'], df['cut'], df['int'] = pd.Categorical(list('aba')), pd.cut(df.v, 2), pd.array([1, None, 3])
df['gaps'], df['month'] = np.array([pd.NA, pd.NaT, 'a'], object), df.index.to_period('M')"""
DERIVED = "copy, ordered, counts = df.copy(), df.sort_values('v'), df['cat'].copy().value_counts()"


def test_a_change_of_a_frame_sends_none_of_its_copies():
    with moving() as session:
        session.run(FRAME, DERIVED)
        report = session.run("df['w'] = 1", "%nbos why")
        assert [it.partition("sent  ")[2].split(" (")[0] for it in report.splitlines() if "kB sent" in it] == ["df"]


@pytest.mark.heavy
@pytest.mark.parametrize("change", [MOVE, CRASH])
def test_the_copies_still_fit_together(change):
    own = "Size = enum.Enum('Size', 'S M'); df['size'] = pd.Categorical([Size.S, Size.M, Size.S], list(Size))"
    many = "ids = pd.Series(range(5000), dtype='category'); few = ids[::2].copy()"
    fits = "pd.concat([df, ordered]).dtypes, df.equals(copy), copy.gaps.iloc[0] is pd.NA, copy.index.freq == df.index.freq, counts"
    check_beside_plain([FRAME, own, many, DERIVED, change, fits, "copy['size'].iloc[0] is Size.S, few.dtype is ids.dtype"])
