"""Attributes that the user adds to objects whose pickle hooks leave them out."""

import pytest
from beside import CRASH, MOVE, check_beside_plain

STANDARD = [
    "collections.Counter('ab')",
    "collections.Counter(range(5000))",
    "random.Random(1)",
    "ipaddress.ip_network('127.0.0.0/8')",
    "weakref.WeakSet([int])",
    "weakref.WeakValueDictionary(a=int)",
]
OTHERS = [
    "pd.Index([1, 2])",
    "pd.MultiIndex.from_tuples([(1, 2)])",
    "pd.date_range('2020', periods=2)",
    "pd.Timestamp('2020')",
    "pd.CategoricalDtype([1])",
    "scipy.spatial.KDTree([[1, 2]])",
]


@pytest.mark.parametrize(
    ("modules", "objects"),
    [("collections, ipaddress, random, weakref", STANDARD), pytest.param("pandas as pd, scipy.spatial", OTHERS, marks=pytest.mark.heavy)],
)
def test_they_are_added_changed_shared_and_deleted(modules, objects):
    def each(line):
        return "\n".join(line.format(f"x{n}", made) for n, made in enumerate(objects))

    asking = each("print(vars({0}).get('total'), {0}.notes is {0}_notes, {0}.notes)")
    added = each("{0}.total = 3; {0}.notes = {0}_notes = []")
    changed = [each("{0}_notes.append(1)"), CRASH, asking, each("del {0}.total"), CRASH, asking]
    check_beside_plain([f"import {modules}", each("{} = {}"), MOVE, added, CRASH, asking, *changed])


def test_the_own_state_stays_beside_them():
    made = "import random; from collections import Counter; r, c = random.Random(1), Counter('aab'); r.random(); r.of, c.of = c, r"
    check_beside_plain([made, CRASH, "r.random(), c, r.of.of is r"])


def test_loading_does_not_write_into_a_logger():
    made = "import logging; log = logging.getLogger('a.b')"
    check_beside_plain([made, CRASH, "log.manager is logging.root.manager, log.getChild('c') is logging.getLogger('a.b.c')"])
