"""A class that derives from a known library's keeps what it has added, which the pickle hook of its base does not know."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, in_a_heap, with_library
from moving import moving

IMPORTS = "import asyncio, collections, datetime, decimal, fractions, http.cookies, io, queue, random, threading, weakref, numpy as np"
BASES = """
import xml.etree.ElementTree as E
bases = {datetime.date: (2020, 1, 1), decimal.Decimal: '1', fractions.Fraction: (1, 3), collections.Counter: ['aab'], io.StringIO: 'a'}
bases |= {E.Element: 'a', random.Random: [1], np.ndarray: [0], np.float64: [1]}
bases |= dict.fromkeys([queue.SimpleQueue, threading.local, threading.Thread, http.cookies.Morsel], ())
"""


@pytest.mark.parametrize("body", [{}, {"__slots__": ("rows", "_n")}], ids=["attributes", "slots"])
def test_they_stay_with_their_aliases(body):
    making = f"x = [type('Own', (base,), {body})(*it) for base, it in bases.items()]\nfor it in x: it.rows, it._n = [], 1"
    naming = "for n, it in enumerate(x): globals()[f'rows{n}'] = it.rows"
    show = "print(x[:4], [(type(it).__name__, it._n, it.rows is globals()[f'rows{n}']) for n, it in enumerate(x)])"
    check_beside_plain([IMPORTS, BASES, making, naming, CRASH, show, "for it in x: it._n += 1", MOVE, show])


LIBRARY = """
import array, fractions, functools, io, pathlib, random, types, numpy as np, pandas as pd
bases = {np.ndarray: [0], np.ma.MaskedArray: [[1]], pd.Series: [[1]], fractions.Fraction: (1, 3), pathlib.PosixPath: 'a', io.StringIO: 'a'}
bases |= {random.Random: [1], array.array: 'b', functools.partial: [len], types.SimpleNamespace: ()}
for base in bases: globals()[base.__name__] = type(base.__name__, (base,), BODY)
def make(): return [globals()[base.__name__](*it) for base, it in bases.items()]
"""


@pytest.mark.parametrize("more", ["pass", in_a_heap("x")], ids=["alone", "heap"])
@pytest.mark.parametrize("body", [{}, {"__slots__": ("rows", "_n")}], ids=["attributes", "slots"])
def test_those_of_an_unknown_library_stay_too(body, more, tmp_path):
    importing = with_library(tmp_path, LIBRARY.replace("BODY", repr(body)))
    making = "x = lib.make()\nfor n, it in enumerate(x): object.__setattr__(it, 'rows', globals().setdefault(f'rows{n}', [])); it._n = 1"
    show = "print([(type(it), it._n, it.rows, it.rows is globals()[f'rows{n}']) for n, it in enumerate(x)])"
    check_beside_plain([importing, making, more, CRASH, show, "for it in x: it._n += 1", CRASH, show, "rows3.append(1)", MOVE, show])


def test_a_table_whose_attributes_are_its_items_keeps_its_default():
    making = "class Settings(collections.defaultdict): __setattr__ = dict.__setitem__\nx = Settings(list); x.a = 1"
    check_beside_plain([IMPORTS, making, CRASH, "x['b'], dict(x)"])


@pytest.mark.parametrize(
    "base, arguments, question",
    [("kiwisolver.Variable", "'a',", "x.name()"), ("struct.Struct", "'<i',", "x.pack(1)"), ("_random.Random", "3,", "x.random()")],
)
def test_the_notebooks_hook_copies_a_compiled_class_that_was_made_at_run_time(base, arguments, question):
    making = (
        f"class Own({base}):\n    def __reduce__(self): return Own, ({arguments}), vars(self)\nx = Own({arguments}); x.rows = rows = []"
    )
    check_beside_plain(["import _random, kiwisolver, struct", making, CRASH, f"{question}, x.rows is rows"])


@pytest.mark.parametrize("bases", ["Contours", "Named, Contours"])
def test_a_class_on_top_of_pybind11_moves(bases):
    making = f"""
from contourpy import Mpl2005ContourGenerator as Contours
class Named: pass
class Own({bases}):
    level = 0.5
    def __init__(self, z): self.z = z; super().__init__(*np.meshgrid([0.0, 1], [0.0, 1]), z, np.zeros((2, 2), bool))
    def __reduce__(self): return type(self), (self.z,)
class Further(Own): pass
x = Further(np.eye(2))
"""
    show = "print(x.lines(x.level), type(Own), Further.__mro__, type(x) is Further)"
    check_beside_plain([IMPORTS, making, CRASH, show, "Own.level = 0.25", MOVE, show])


def test_a_task_keeps_its_attributes():
    making = "x = asyncio.create_task(asyncio.sleep(0, 1)); x.rows = rows = []; await x"
    check_beside_plain([IMPORTS, making, CRASH, "x.result(), x.rows is rows"])


@pytest.mark.parametrize("base, arguments", [("np.random.RandomState", "1"), ("weakref.WeakValueDictionary", "a=int")])
def test_one_that_would_not_come_back_is_pinned(base, arguments):
    with moving() as session:
        session.run(IMPORTS, f"class Own({base}): pass\nx = Own({arguments})")
        assert session.pinned() == ["x"]


def test_members_of_enumerations_keep_the_content_of_their_other_base():
    making = """
import dataclasses, enum
@dataclasses.dataclass
class Size: width: int; height: int
class Screen(Size, enum.Enum): SMALL = 4, 3
class Columns(list, enum.Enum): ALL = ['a']
"""
    show = "Columns.ALL.append(1); Screen.SMALL.width, Screen.SMALL.value, list(Columns.ALL), Columns.ALL.value"
    check_beside_plain([making, CRASH, show, MOVE, show, MOVE, show])


def test_enumerations_of_dates_paths_and_containers_keep_their_content():
    making = """
import enum, ipaddress, pathlib
bases = {datetime.date: (2020, 1, 2), datetime.timedelta: (3, 4), datetime.time: (3, 4), decimal.Decimal: '1.50', complex: (1, 2)}
bases |= {pathlib.PurePosixPath: 'a/b', ipaddress.IPv4Address: '1.2.3.4', frozenset: 'a', bytearray: b'ab', np.float32: 1.5}
bases |= {collections.deque: ([1], 3), collections.OrderedDict: {'a': 1}, collections.defaultdict: (list, {1: [2]})}
x = []
for base, value in bases.items():
    try:
        x.append((base, enum.Enum('Own', {'A': value}, type=base, module='__main__').A))
    except TypeError: pass  # the version of Python refuses this base
"""
    show = "print([(base.__repr__(it), it.value, it is type(it).A) for base, it in x])"
    check_beside_plain([IMPORTS, making, "assert len(x) > 9", CRASH, show, MOVE, show])


def test_the_content_of_a_member_is_read_without_its_methods_and_follows_each_change():
    making = """
import enum, typing
class Pair(typing.NamedTuple): size: int; rows: list
class Pairs(Pair, enum.Enum): A = 1, [2]
class Rows(list, enum.Enum):
    A = [1, 2]
    def __iter__(self): return iter([9])
class Name(np.str_, enum.Enum): A = 'ab'
def first(it=Pairs.A): return it
x, table = Pairs.A, {'a': [Pairs.A]}
"""
    show = "x.rows.append(1); x.rows, x is Pairs.A is first() is table['a'][0], len(Rows.A), Name.A + 'c'"
    check_beside_plain([IMPORTS, making, MOVE, show, MOVE, show, MOVE, show, CRASH, show])


def test_a_load_does_not_ask_an_enumeration_for_a_missing_member():
    making = """
import enum
class Code(enum.Enum):
    OTHER = 0
    @classmethod
    def _missing_(cls, value):
        if not is_open: return cls.OTHER
        made = object.__new__(cls); made._name_, made._value_ = f'CODE_{value}', value
        return cls._value2member_map_.setdefault(value, made)
class Mode(enum.Flag): READ = 1; WRITE = 2
class Kind(str, enum.Enum):
    UNKNOWN = '?'
    @classmethod
    def _missing_(cls, value):
        made = str.__new__(cls, value); made._name_, made._value_ = 'UNKNOWN', value
        return made
is_open = True; x = Code(7); x.seen = [3]; is_open = False; kind = Kind('new')
Mode._value2member_map_['rw'] = Mode.READ | Mode.WRITE; Mode.NONE = Mode(0)
both = Mode.READ | Mode.WRITE; both.label = 'both'
"""
    show = "x.seen.append(1); x, x.seen, Code.OTHER, Code(7) is x, both.label, both is Mode(3) is Mode('rw'), Mode.NONE, kind"
    check_beside_plain([making, CRASH, show, MOVE, show, MOVE, show, CRASH, show])


def test_a_text_of_numpy_is_read_without_its_methods():
    making = "class Own(np.bytes_):\n    def __bytes__(self): return b'no'\n    def __str__(self): return 'no'\nx = Own(b'ab')"
    check_beside_plain([IMPORTS, making, CRASH, "bytes.__repr__(x)"])


UNMADE = "import enum, itertools\nclass Own(itertools.count, enum.Enum): A = 1\nx = Own.A"


def test_an_enumeration_that_cannot_be_made_again_is_pinned_before_a_move():
    with moving(NBOS_CHECK="on") as session:
        session.run(UNMADE)
        session.move()
        assert "x" in session.pinned()


def test_a_cell_that_reaches_it_after_a_crash_gets_its_reply():
    with moving() as session:
        session.run(UNMADE)
        session.crash()
        assert session.run("x is Own.A") == "True"
        # The capture of the class fails now, and so does that of the placeholder's recipe.
        assert session.run("Own.__slots__ = 5; x is Own.A") == "True"
        assert "x" in session.pinned()


def test_a_lazy_proxy_of_a_library_travels_as_itself(tmp_path):
    proxy = """
import re
class Lazy:
    def __init__(self, text): self.make = lambda: re.compile(text)
    def __getattribute__(self, name): return getattr(object.__getattribute__(self, "make")(), name)
"""
    check_beside_plain([with_library(tmp_path, proxy), "x = [lib.Lazy('a+')]", CRASH, "type(x[0]), x[0].findall('baa')"])


@pytest.mark.heavy
def test_what_a_library_derives_from_torch(tmp_path):
    derived = """
import torch
class Marked(torch.Tensor):
    __slots__ = ("marks",)
class Weight(torch.nn.Parameter):
    __slots__ = ("marks",)
class Shift(torch.distributions.ExpTransform): pass
class Hooked(torch.Tensor):
    def __reduce_ex__(self, protocol): return hooked, (self.tolist(),)
def hooked(values): return torch.tensor(values).as_subclass(Hooked).requires_grad_()
class Counting(torch.optim.Adam):
    def step(self): self.state[self.param_groups[0]["params"][0]]["step"] = 1
"""
    making = "import torch; m = []; x = torch.ones(2).as_subclass(lib.Marked).requires_grad_(), lib.Weight(torch.ones(2))"
    learning = "for it in x: it.marks = m; (it * 3).sum().backward()"
    others = "h = lib.hooked([1.]); h.sum().backward(); o = lib.Counting(x[1:]); o.step()"
    inverses = "shift = [t := lib.Shift(), t.inv, torch.distributions.AffineTransform(1, 2).inv]"
    show = "[(type(it), it.marks is m, it.grad.tolist()) for it in x], h.grad.tolist(), o.state[x[1]], [it(torch.ones(1)) for it in shift]"
    check_beside_plain([with_library(tmp_path, derived), making, learning, others, inverses, CRASH, show, MOVE, show])
