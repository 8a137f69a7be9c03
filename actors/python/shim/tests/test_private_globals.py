"""Methods that a library has written with a copy of all variables as their globals, as those of attrs."""

from beside import CRASH, MOVE, check_beside_plain
from moving import moving

WRITTEN = """
import typing
rows, other, count, Size = [], [1], 0, int
def written(source):
    exec(source, dict(globals()), methods := {})
    return type('Written', (), methods)
x = written('def add(s, n: list["Size"]):\\n  global count; count += 1; rows.append(n)\\ndef total(s): return count')()
"""


def test_they_keep_what_they_name():
    show = "x.add(1); print(rows, x.total(), count, typing.get_type_hints(x.add))"
    check_beside_plain([WRITTEN, CRASH, show, MOVE, show])


def test_other_variables_do_not_join_their_class():
    with moving() as session:
        session.run("import hashlib; digest = hashlib.md5()", WRITTEN)
        assert session.pinned() == ["digest"]


def test_all_globals_travel_for_a_variable_that_holds_them_or_for_computed_names():
    computing = "y = written('def get(s, name): return eval(name)')()"
    show = "names is x.total.__globals__, names['other'] is other, y.get('other') is other"
    check_beside_plain([WRITTEN, "names = x.add.__globals__", computing, CRASH, show])
