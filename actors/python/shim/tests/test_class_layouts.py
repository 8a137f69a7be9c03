"""Classes that give their own meaning to `__dict__`, `__slots__` or their items."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import moving

CASES = {
    "property": """
class P:
    def __init__(s): s._x = [1]; s.secret = 2
    @property
    def __dict__(s): return {'x': s._x}
p = P()
# %%
p._x.append(2); p.secret = 5
# %%
print(vars(p), p.secret, vars(P()))
""",
    "method": """
class P:
    def __init__(s): s.x = [1]
    def __dict__(s): return {'y': s.x}
p = P()
# %%
p.x.append(2)
# %%
print(p.__dict__(), p.x)
""",
    "beside slots": """
class P:
    __slots__ = ('a',)
    @property
    def __dict__(s): return {'b': s.a}
p = P(); p.a = 1
# %%
p.a += 1
# %%
print(vars(p))
""",
    "many records": """
import dataclasses
@dataclasses.dataclass
class P:
    a: list
    @property
    def __dict__(s): return dataclasses.asdict(s)
l = [1]; p = [P(l) for _ in range(2000)]
# %%
l.append(2); p[5].a = 3
# %%
print(vars(p[0]), p[5], p[1].a is l)
""",
    "table": """
class P:
    __dict__ = {'a': 1}
    def __init__(s): s.x = [1]
p = P()
# %%
print(p.x, p.__dict__)
""",
    "error": """
class P(Exception):
    def __init__(s): s.x = [1]
    def __dict__(s): return {'y': s.x}
p = P()
# %%
print(p.x, p.__dict__())
""",
    "subclasses": """
class B:
    def __init__(s): s.x = [1]; s._h = 3
class P(B):
    @property
    def __dict__(s): return {k: v for k, v in super().__dict__.items() if k[0] != '_'}
class Q(P, dict): pass
p = P(); q = Q(); q[1] = p
# %%
p._h += 1
# %%
print(vars(p), q[1]._h, q.x)
""",
    "slots in a table": """
class P:
    __slots__ = {'a': 'the a'}
    @property
    def __doc__(s): return f'doc {s.a} {L}'
L = [1]; p = P(); p.a = 1
# %%
print(p.__doc__, P.__slots__)
""",
    "slots in a list": """
class P:
    __slots__ = ['a', 'b']
# %%
class Q(P): __slots__ = P.__slots__ + ['c']
print(Q.__slots__)
""",
    "other items": """
import collections
class Last:
    def __iter__(s): return iter(sorted(s.keys()))
    def __getitem__(s, key): return super().__getitem__(key)[-1]
tables = [type('P', (Last, base), {})(b=[[1], [2]], a=[[3]]) for base in (dict, collections.defaultdict, collections.OrderedDict)]
# %%
print([(it['b'], list(dict.items(it))) for it in tables])
""",
    "late slots": """
class P:
    __slots__ = ['a']
P.__slots__.append('z')
class Q: pass
Q.__slots__ = ('a',); q = Q(); q.b = 1
# %%
print(q.b, hasattr(P, 'z'))
""",
}


@pytest.mark.parametrize("change", [MOVE, pytest.param(CRASH, marks=pytest.mark.heavy)])
@pytest.mark.parametrize("name", [it if it == "property" else pytest.param(it, marks=pytest.mark.heavy) for it in CASES])
def test_the_class_and_its_instances_move(name, change):
    check_beside_plain([step for cell in CASES[name].split("# %%") for step in (change, cell)][1:])


@pytest.mark.heavy
@pytest.mark.parametrize("name", ["property", "method"])
def test_the_instances_of_such_a_class_of_a_library_move(tmp_path, name):
    made, changed, shown = CASES[name].split("# %%")
    check_beside_plain([with_library(tmp_path, made), "P = lib.P; p = P()", MOVE, changed, CRASH, shown])


def test_an_earlier_state_of_an_abstract_class_has_fewer_subclasses():
    with moving() as session:
        session.run("import abc\nclass Base(abc.ABC): pass\nclass Shape(Base): pass\nShape.register(str)")
        earlier, asked = session.manifest.rebuild(), "[isinstance(it, cls) for it in ('', 1) for cls in (Base, Shape)]"
        assert session.run("Shape.register(int)", asked) == "[True, True, True, True]"
        assert session.here.apply(*earlier) == []
        assert session.run(asked) == "[True, True, False, False]"


@pytest.mark.parametrize("wrapper", ["classmethod", "staticmethod"])
def test_the_marks_of_a_decorator_stay_on_a_method_of_the_class(wrapper):
    """pandera and pluggy find their methods by such marks."""
    made = f"""
checks = []
def check(it):
    it.checks, it.__doc__ = checks, "marked"
    return it
class A:
    @check
    @{wrapper}
    def one(*it): return len(it)
    @{wrapper}
    def two(*it): pass
"""
    asking = "[(vars(it).get('checks') is checks, it.__doc__, it.__name__) for it in map(vars(A).get, ('one', 'two'))], A.one()"
    changes = "check(vars(A)['two']); del vars(A)['one'].checks"
    check_beside_plain([made, MOVE, asking, CRASH, asking, changes, CRASH, asking])


def test_the_dictionary_of_a_class_has_the_names_of_a_plain_kernel_in_their_order():
    made = """
import abc, dataclasses, enum
class Plain:
    'A text.'
    x = 1
    def __eq__(self, other): return True
class Slots:
    __slots__, y = ('b', 'a'), 2
@dataclasses.dataclass
class Abstract(abc.ABC):
    v: int = 1
class Colour(enum.Enum): RED = 1
instances = Plain(), Slots(), Abstract()
"""
    look = "[list(vars(it)) for it in (Plain, Slots, Abstract, Colour)]"
    check_beside_plain([made, look, MOVE, look, "Plain.w = 3; del Plain.x; Plain.x = 2", MOVE, look, CRASH, look])


def test_a_class_keeps_attributes_whose_names_its_metaclass_has_too():
    made = """
class Meta(type):
    size = property(lambda cls: 'of the class', lambda cls, value: print('set'))
    def __getattr__(cls, name):
        print(name)
        raise AttributeError(name)
class Score(metaclass=Meta):
    __name__, __bases__, size = 'iou', (1,), 3
class Loss:
    __name__ = property(lambda self: 'dice')
score, loss = Score(), Loss()
"""
    look = "Score.__name__, score.__name__, score.__bases__, Score.size, score.size, Loss.__name__, loss.__name__"
    check_beside_plain([made, MOVE, look, "Score.__name__ = 'Other'", MOVE, look, CRASH, look])


def test_the_source_of_a_class_from_a_file_of_the_notebook_is_found_after_a_move():
    made = "open('shapes.py', 'w').write('size = 1\\nclass Square:\\n    sides = 4\\n'); import inspect, shapes"
    check_beside_plain([made, CRASH, "inspect.getsource(shapes.Square)"])


def test_all_members_of_an_abstract_class_can_be_kept():
    making = "import abc, inspect, numbers\nclass Own(abc.ABC): pass\nx = [dict(inspect.getmembers(it)) for it in (Own, numbers.Real)]"
    show = "[it['_abc_impl'] is cls._abc_impl for it, cls in zip(x, (Own, numbers.Real))]"
    check_beside_plain([making, CRASH, show, MOVE, show])
