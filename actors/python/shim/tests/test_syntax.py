"""The syntax of Python 3.12 to 3.15 moves without a notice. A look evaluates no annotation before the notebook does."""

import sys

import pytest
from moving import moving

# By minor version: a cell, and a condition that holds once `Later` exists.
CASES = [
    (
        12,
        "type V[T] = list[T]",
        "V.__value__ == list[V.__type_params__[0]] and V.__module__ == '__main__'",
    ),
    (12, "", f"repr(V[int]) == {'__main__.V[int]' if sys.version_info >= (3, 15) else 'V[int]'!r}"),
    (12, "type Tree = list[Tree] | Later", "Tree.__value__ == list[Tree] | Later"),
    (12, "type Seen = list[Seen] | unit; Seen.__value__", "Seen.__value__ == list[Seen] | int"),
    (12, "type Unseen = unit", "Unseen.__value__ is float"),
    (12, "Called = typing.TypeAliasType('Called', int)", "Called.__value__ is int"),
    (12, "def first[T: Later, *Ts, **P](x: T): pass", "first.__annotations__['x'].__bound__ is Later"),
    (12, "def either[T: (int, Later), U](): pass", "either.__type_params__[0].__constraints__ == (int, Later)"),
    (12, "class Box[T]:\n    def get(self) -> T: pass\nbox = Box[int]()", "Box.get.__annotations__['return'] is Box.__type_params__[0]"),
    (12, "class Node[T: Node]: pass", "Node.__type_params__[0].__bound__ is Node and Box.__parameters__[0].__infer_variance__"),
    (12, "class Outer(abc.ABC):\n    Key = str\n    type Table = dict[Key, Later]", "Outer.Table.__value__ == dict[str, Later]"),
    (13, "class Pair[A, B = str]: pass\nD = typing.TypeVar('D', default=int)", "Pair[int].__args__ == (int, str) and D.__default__ is int"),
    (13, "def given[T = Later, **P = [int]](): pass", "[it.__default__ for it in given.__type_params__] == [Later, [int]]"),
    (14, "def g(x: Later) -> Later: return x", "g(1) == 1 and g.__annotations__ == {'x': Later, 'return': Later}"),
    (14, "def late(x: unit): pass", "late.__annotations__ == {'x': float}"),
    (
        14,
        "def early(x: unit): pass\nearly.__annotations__",
        "early.__annotations__ == {'x': int} and early.__annotate__(1) == {'x': float}",
    ),
    (14, "@functools.cache\ndef cached(x: Later): pass", "typing.get_type_hints(cached) == {'x': Later}"),
    (14, "class Plain(abc.ABC):\n    x: Later\n    def f(self) -> Plain: pass", "Plain.__annotations__ == {'x': Later}"),
    (14, "@dataclasses.dataclass\nclass Row:\n    x: Later\nrow = Row(1)", "row == Row(1) and typing.get_type_hints(Row) == {'x': Later}"),
    (14, "", "dataclasses.fields(Row)[0].type.evaluate() is Later and Row.__init__.__annotations__['x'] is Later"),
    (14, "@dataclasses.dataclass(slots=True)\nclass Slim:\n    x: list[Slim]", "Slim.__annotations__ == {'x': list[Slim]}"),
    (14, "class Point(typing.NamedTuple):\n    x: Later", "Point(1).x == 1 and Point.__annotations__ == {'x': Later}"),
    (14, "class Film(typing.TypedDict):\n    x: Later", "Film.__annotations__ == {'x': Later}"),
    (14, "import itertools as i; ids = i.count(4), i.count(0.5, 2); next(ids[0])", "repr(ids) == '(count(5), count(0.5, 2))'"),
    (14, "count: Later = 1; items = [1]; text = t'a{items!r:>4}'", "text.values[0] is items and text.strings == ('a', '')"),
    (
        15,
        "fixed = frozendict(a=items, b=2); pairs = iter(fixed.items()); next(pairs)",
        "fixed['a'] is items and pairs.__length_hint__() == 1",
    ),
    (15, "class Fixed(frozendict): pass\nvalues = Fixed(a=items).values()", "[*values][0] is items and values.mapping == {'a': items}"),
    (15, "NO = sentinel('NO')\ndef asks(x: int | NO = NO): return x is NO", "asks() and asks.__annotations__['x'].__args__[1] is NO"),
    (15, "marks = sentinel('NO', repr='?'), dataclasses.MISSING", "repr(marks[0]) == '?' and marks[1] is dataclasses.MISSING"),
    (15, "Ts = typing.TypeVarTuple('Ts', bound=int, covariant=True)", "Ts.__bound__ is int and Ts.__covariant__"),
    (15, "", "(V.__qualname__, Outer.Table.__qualname__) == ('V', 'Outer.Table')"),
    (15, "class Shut(typing.TypedDict, closed=True):\n    x: Later", "Shut.__closed__ and Shut.__annotations__ == {'x': Later}"),
]


@pytest.mark.skipif(sys.version_info < (3, 12), reason="this Python has none of that syntax")
@pytest.mark.parametrize("change", ["move", "crash"])
def test_new_syntax_moves(change):
    cases = [(cell, check) for minor, cell, check in CASES if sys.version_info >= (3, minor)]
    with moving(NBOS_CHECK="on") as session:
        session.run("import abc, dataclasses, functools, typing; unit = int", *(cell for cell, _ in cases if cell))
        for cell in ("globals(); unit = float", "class Later: pass"):
            getattr(session, change)()
            session.run(cell)
        for _ in range(2):
            assert session.notices == []
            assert [check for _, check in cases if session.run(check) != "True"] == []
            getattr(session, change)()
