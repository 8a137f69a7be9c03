"""Many small frames have a seal, which each change to one of them has to break."""

import pytest
from beside import with_library
from moving import moving

MAKING = """
import numpy as np, pandas as pd
def frame():
    times = pd.date_range('2020', periods=3)
    columns = {'v': 1.0, 'w': 2.0, 's': 'a', 'c': pd.Categorical([*'aba']), 't': times, 'z': times.tz_localize('UTC')}
    return pd.DataFrame(columns | {'n': pd.array([1, None, 3]), 'p': times.to_period(), 'l': [[], [], []]}, times)
x = [frame() for _ in range(80)] + [pd.Series([1, 2]), frame().set_index(['s', 'c'])]
def shown(it):
    labels = [(axis.names, getattr(axis, 'freq', 0), getattr(axis, 'note', 0)) for axis in it.axes]
    return it.to_string(), repr(np.ravel(it.dtypes)), labels, it.attrs, it.flags, getattr(it, 'name', 0)
"""
CHANGES = [
    "x[0].iloc[0, 0] = 5",
    "x[0].iloc[0, 2] = 'b'",
    "x[0].iloc[1, 2] = None",
    "x[0].iloc[0, 3] = 'b'",
    "x[0].iloc[0, 4] = pd.NaT",
    "x[0].iloc[0, 5] = pd.NaT",
    "x[0].iloc[1, 6] = 1",
    "x[0].iloc[0, 7] = pd.NaT",
    "x[0].iloc[0, 8].append(1)",
    "x[0]['s'].array[2] = 'c'",
    "x[0]['c'] = x[0]['c'].cat.as_ordered()",
    "x[0]['z'] = x[0]['z'].dt.tz_convert('CET')",
    "x[0].index.name = 'day'",
    "x[0].index.freq = None",
    "x[0].index.note = 1",
    "x[0].columns = [*'wvsctznpl']",
    "x[0].attrs['unit'] = 'm'",
    "x[0].flags.allows_duplicate_labels = False",
    "x[0].name = 'first'",
    "del x[0]['v']",
    "x[-2].name = 'n'",
    "x[-2].index += 1",
    "x[-1].index.names = 'a', 'b'",
]
SEAL = "get_ipython().kernel._state.groups.by_member['x'].seal"


@pytest.mark.heavy
def test_each_change_reaches_the_standby_with_its_cell():
    with moving() as session:
        session.run(MAKING)
        asking = "print([shown(x[at]) for at in (0, -1, -2)])"
        for change in CHANGES:
            before = session.run(asking)
            assert session.run(f"{SEAL} is None") == "False"
            session.run(change)
            assert session.manifest.follow(session.there) == []
            assert session.there.execute(asking).text.strip() == session.run(asking) != before, change


def test_a_small_group_gets_a_seal_once_it_rests_and_loses_it_with_a_change():
    with moving() as session:
        session.run("import argparse", "x = [argparse.Namespace(sizes=[it]) for it in range(50)]", "len(x)")
        assert session.run(f"{SEAL} is not None") == "True"
        session.run("x[7].sizes[0] = 'changed'")
        session.crash()
        assert session.run("x[7]") == "Namespace(sizes=['changed'])"


def test_a_heap_of_many_blocks_gets_no_seal_that_would_read_all_of_it():
    with moving() as session:
        session.run("x = [[at] for at in range(600_000)]", "len(x)")
        assert session.run(f"{SEAL} is None") == "True"


VALUES = """
date(2020, 1, 1); date(2020, 1, 2); time(1); time(1, fold=1); time(1, tzinfo=timezone.utc); time(1, tzinfo=timezone.max)
datetime(1, 1, 1); datetime(1, 1, 1, fold=1); datetime(1, 1, 1, microsecond=1); datetime(1, 1, 1, tzinfo=timezone.min)
datetime(1, 1, 1, tzinfo=timezone.max); timedelta(1); timedelta(1, 0, 1); Decimal('1.0'); Decimal('1.00')
np.int64(0); np.float64(0); np.float64(-0.0); np.complex128(0); np.complex128(1j); np.True_; np.False_; np.str_('a'); np.str_('b')
np.datetime64(1, 'D'); np.datetime64(1, 's'); slice(1); slice(1, None); np.zeros((2, 1)); np.zeros((1, 2)); np.zeros((1, 2), 'i8')
np.datetime64(2, 's'); np.datetime64(2, '2s'); np.timedelta64(2, '2s'); np.timedelta64(2, '2h')
"""


def test_each_new_value_breaks_a_seal():
    with moving() as session:
        session.run("from datetime import *; from decimal import Decimal; import numpy as np", "x = [bytearray() for _ in range(900)]")
        for value in VALUES.strip().replace("\n", ";").split(";"):
            assert session.run(f"{SEAL} is None") == "False"
            shown = session.run(f"x[0] = None; x[0] = {value}; print(repr(x[0]))")
            assert session.manifest.follow(session.there) == []
            assert session.there.execute("print(repr(x[0]))").text.strip() == shown


def test_a_broken_seal_shows_before_slow_hooks_run(tmp_path):
    library = (
        "import io, os\nclass Slow(io.BytesIO):\n  def __reduce_ex__(self, _):\n"
        f"    with open({str(calls := tmp_path / 'calls')!r}, 'a') as it: it.write('.')\n    return Slow, (self.getvalue(),)"
    )
    with moving() as session:
        session.run(with_library(tmp_path, library), "x = [lib.Slow(), *(bytearray() for _ in range(900))]")
        counts = []
        for change in ("x[0].write(b'a');", "x.append(1)"):
            counts.append(session.run(f"open({str(calls)!r}, 'w').close(); {change}") or len(calls.read_text()))
        assert counts == [3, 2]
