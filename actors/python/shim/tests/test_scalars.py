"""Thousands of dates, and of scalars of numpy and pandas, travel as columns, and rows of a structured array as nodes."""

from __future__ import annotations

import datetime
import pickle
import zoneinfo

import numpy as np
import pandas as pd
import pytest
from beside import CRASH, MOVE, check_beside_plain
from test_reading import Watched, session  # noqa: F401

from nbos_kernel.internal.objects.values import at_once

# ruff: noqa: F811 - the fixture is imported

ALIKE = {
    "days": lambda n: np.datetime64(n or "NaT", "D"),
    "steps of a clock": lambda n: np.datetime64(-n, "25ms"),
    "durations": lambda n: np.timedelta64(n or "NaT", "ns"),
    "bytes": lambda n: np.bytes_(b"\0a" + bytes(n % 3)),
    "weeks": lambda n: pd.Period(ordinal=n, freq="2W-TUE"),
    "bins": lambda n: pd.Interval(np.float64(n), n + 0.5, "left" if n % 2 else "both"),
    "times of day": lambda n: datetime.time(n % 24, n % 60, n % 59, n, datetime.timezone.utc if n % 2 else None),
    "moments": lambda n: datetime.datetime(n + 1, 2, 28, 23, 59, 58, 999999 - n, zoneinfo.ZoneInfo("Europe/Paris") if n % 3 else None),
    "spans": lambda n: datetime.timedelta.min + datetime.timedelta(n * 999999, n, n),
}
UNLIKE = {
    "an hour that comes twice": lambda n: datetime.datetime(2020, 10, 25, 2, 30, fold=int(n == 700)),
    "equal dtypes": lambda n: np.datetime64(n, "s" if n % 2 else "1000ms"),
    "units": lambda n: np.timedelta64(n, "Y" if n == 700 else "D"),
    "frequencies": lambda n: pd.Period(ordinal=n, freq="Q-MAR" if n == 700 else "Q-DEC"),
    "ends": lambda n: pd.Interval(*pd.to_datetime([n, n + 1], utc=True)) if n % 2 else pd.Interval(n, n + 1),
}


def shown(value: object) -> tuple:
    ends = (shown(value.left), shown(value.right)) if isinstance(value, pd.Interval) else ()
    return type(value), repr(value), str(getattr(value, "dtype", "")), isinstance(value, bytes) and len(value), ends


@pytest.mark.parametrize("name", [*ALIKE, *UNLIKE])
def test_a_column_loads_as_its_values(name: str) -> None:
    values = list(map({**ALIKE, **UNLIKE}[name], range(1000)))
    pickled = at_once(values)
    assert list(map(shown, pickle.loads(pickled))) == list(map(shown, values))
    if name in ALIKE:
        assert pickled.count(pickle.REDUCE + pickle.MEMOIZE) < 50


def test_many_uuids_keep_their_numbers_and_their_safety() -> None:
    making = "from uuid import *; ids = [UUID(int=n << 110, is_safe=SafeUUID(0 if n == 700 else None)) for n in range(30_000)]"
    check_beside_plain([making, CRASH, "print(sum(it.int for it in ids), [(it, it.is_safe) for it in ids[700::9000]])"])


TABLES = [
    "np.rec.fromarrays([np.arange(9000), np.ones(9000)], names='a,b')",
    "np.zeros(3000, [('a', 'i1'), ('b', 'f4', 2)])[::-1]",
    "pd.DataFrame({'a': range(3000), 'b': [[] for _ in range(3000)]}).to_records()",
]


@pytest.mark.parametrize("env", [{}, {"NBOS_SCANNER": "off"}], ids=["scanner", "python"])
@pytest.mark.parametrize("table", TABLES)
def test_rows_stay_views_of_their_table(table: str, env: dict[str, str]) -> None:
    show = "print(rows[7], rows[2000], table[7], table[2000], type(rows[7]), rows[7].base is table, kept[0] is rows[7])"
    making = f"import numpy as np, pandas as pd; table = {table}; rows = list(table); kept = rows[7:9]"
    steps = [making, MOVE, "rows[7]['a'] = 5", CRASH, show, "table['a'][2000] = 6", MOVE, show, "rows.reverse()", CRASH, show]
    check_beside_plain(steps, **env)


@pytest.mark.heavy
@pytest.mark.parametrize(
    "rows",
    [
        "list(np.zeros(9000, 'i8,f8'))",
        "list(np.zeros((60, 60), 'i8,f8').flat)",
        "[it['f0'] for it in np.zeros(2000, [('f0', 'i8,f8'), ('f1', 'i1')])]",
        "[it.copy() for it in np.zeros(2000, 'i8,f8')]",
        "list(np.frombuffer(bytearray(32_000), 'i8,f8'))",
        "[np.zeros(1, 'i8,f8')[0] for _ in range(2000)]",
    ],
)
def test_rows_need_no_variable_for_their_table(rows: str) -> None:
    show = "print(rows[5], rows[6], rows[1500], len(rows))"
    check_beside_plain([f"import numpy as np; rows = {rows}", "rows[5][0] = 1", CRASH, show, "rows[1500][1] = 2", MOVE, show])


@pytest.mark.parametrize("row", ["table[1]", "table[1].copy()", "table.view(np.recarray)[1]"])
def test_a_field_of_a_row_stays_a_view(row: str) -> None:
    making = f"import numpy as np; table = np.zeros(3, [('p', 'i8,f8'), ('v', 'f4', 2)]); row = {row}"
    parts = "pair, vector, whole, some = row['p'], row['v'], np.asarray(row), row[['v']]"
    show = "print(table, row, pair, vector, whole, some)"
    check_beside_plain([making, parts, CRASH, "pair[0] = 4; vector[0] = 5", show, MOVE, "whole['p'][()][1] = 6; some['v'][1] = 7", show])


def test_a_row_is_as_writeable_as_its_table_was() -> None:
    making = "import numpy as np; a = np.zeros(3, 'i8,f8'); early = a[0]; a.flags.writeable = False; late = a[1]"
    check_beside_plain([making, CRASH, "early[0] = 1; print(a, late.flags.writeable, len({late}))"])


def test_a_shuffle_of_rows_costs_their_references(session: Watched) -> None:
    session.run("import numpy as np, random; table = np.zeros(9000, 'i8,f8'); rows = list(table)")
    session.reads("random.shuffle(rows)", 8 * 9000)
