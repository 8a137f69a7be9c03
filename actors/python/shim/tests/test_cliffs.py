"""Ordinary ways to hold many objects: the scanner takes them, and they behave as in a plain kernel after each change of process."""

import sys

import pytest
from beside import CRASH, MOVE, check_beside_plain
from moving import moving

CACHE = "import functools\n@functools.lru_cache({})\ndef x(a, b=0): return [a, b]\nfor i in range(5000): x(i), x(i, b=1.0)"
CALLS = "x(4999).append(1); first = x(4998, b=1.0); x(-1)", "x(4999), first is x(4998, b=1.0), x(4998, b=1), x(3), x.cache_info()"
ARRAYS = "[(it.tolist(), it.strides, it.flags.owndata, it.flags.f_contiguous) for it in x[:8]]"
MODULE = "ROWS = [{'a': [n]} for n in range(9000)]\ndef get(n): return ROWS[n]"
# Each has a cell that makes `x`, a cell that changes it, and an expression to compare.
CASES = {
    "a cache": (CACHE.format("None"), *CALLS),
    "a full cache with types": (CACHE.format("4000, typed=True"), *CALLS),
    "a tuple from zip": ("x, y = zip(*[([n], n) for n in range(9000)])", "x[3].append(1); z = x; w = [x]", "x[:5], z is x is w[0]"),
    "hundreds of long tables": (
        "x = {n: dict.fromkeys(map(str, range(n, 2 * n)), n) for n in range(300)}",
        "first = x[2]; first['a'] = x[3]",
        "x[2], first is x[2], first['a'] is x[3], len(x[299])",
    ),
    "hundreds of long sets": ("x = [set(map(str, range(n))) for n in range(300)]", "x[9].add(len(x[9]))", "list(x[9]), list(x[299])[:9]"),
    "a frozen set": ("x = frozenset((n, n) for n in range(9000))", "z = x", "list(x)[:9], z is x"),
    "objects with their own methods": (
        "class N:\n  def __init__(s, n): s.n, s.call = n, s.get\n  def get(s): return s.n\nx = list(map(N, range(9000)))",
        "x[3].n -= 1; first = x[3].call; x[4].call = x[5].get",
        "first(), first is x[3].call, x[4].call.__self__ is x[5], first.__func__ is N.get",
    ),
    "objects with methods of their lists": (
        "class N:\n  def __init__(s): s.all = []; s.add, s.size = s.all.append, len\nx = [N() for _ in range(9000)]",
        "x[3].add(1); first = x[4].add; first(2)",
        "x[3].all, x[4].all, first is x[4].add, x[0].size is len",
    ),
    "derived numbers and tuples with attributes": (
        "import collections\nclass I(int): pass\nclass F(float): pass\nclass P(collections.namedtuple('P', 'a b')): pass\n"
        "x = [P(I(n), F(n / 3)) for n in range(5000)]; x[0] = P(I(1 << 80), F('nan'))",
        "x[3].note = x[3].a.note = x[0].a.note = [x[3], len(x)]; x.append(F(-0.0))",
        "x[:4], x[-1], x[3].note[1], x[0].a.note[0] is x[3], x[3].a.note is x[3].note, type(x[9].b)",
    ),
    "arrays of Python's own": (
        "import array\nclass A(array.array): pass\nx = [c('id'[n % 2], range(n % 5)) for n in range(3000) for c in (A, array.array)]",
        "x[2][0] += 1; x[0].append(7); x[4].note = x[5]; view = memoryview(x[7]); view[0] += 1",
        "x[:9], x[4].note is x[5], view.obj is x[7]",
    ),
    "decimals": (
        "from decimal import Decimal as D; x = [[D(it), D(n) / 7] for n in range(900) for it in ('-0.0', '1.50', '1E+3', 'sNaN7', '-inf')]",
        "x[5][1] += 1",
        "x[:7]",
    ),
    "slices": ("x = [(slice(n), slice([n], None, -1)) for n in range(5000)]", "x[3][1].start.append(1)", "x[:5]"),
    "a few keys that hash a table": (
        "class K:\n  def __init__(s, n): s.d = {n: [n]}\n  def __hash__(s): return sum(s.d)\n  def __eq__(s, o): return s.d == o.d\n"
        "x = [[n] for n in range(9000)]; x[0] = {K(n): x[n] for n in range(1, 9)}",
        "x[0][K(3)].append(1); x[0][1, K(len(x[3]))] = frozenset([K(5)])",
        "x[3], K(5) in x[0][1, K(2)], len(x[0])",
    ),
    "a derived ordered table": (
        "import collections\nclass L(collections.OrderedDict):\n  sets = 0\n"
        "  def __setitem__(s, k, v): s.sets += 1; super().__setitem__(k, v)\n  def __iter__(s): raise TypeError\n"
        "x = L(((n, 'k'), [n]) for n in range(9000)); a = L(all=x); x.first = x[0, 'k']",
        "x.move_to_end((1, 'k')); x.first.append(1); x[x.sets] = got = x[2, 'k']",
        "list(x.items())[:3], list(x.items())[-3:], x.sets, got is x[2, 'k'], a['all'] is x",
    ),
    "a derived list and a derived table": (
        "class L(list): __len__ = extend = None\nclass D(dict): __setitem__ = update = __iter__ = None\n"
        "x = L([n] for n in range(5000)); y = D(enumerate(x)); y.rows = x",
        "x.append(y[3]); y[3].append(1); x.note = [y]",
        "x[-1], y.rows is x, x.note[0] is y, len(y)",
    ),
    "a derived queue": (
        "import collections\nclass B(collections.deque):\n  __slots__ = 'last',\n  def __init__(s): super().__init__((), 9000)\n"
        "  def extend(s, it): raise TypeError\nx = B()\nfor n in range(9001): x.append(([n], n))",
        "x.last = [len(x)]; x.append(x.last); x[0][0].append(1)",
        "x[0], x[-1] is x.last, x.maxlen, len(x)",
    ),
    "short queues": (
        "import collections as c; x = [[c.OrderedDict(a=n), c.deque([n])] for n in range(5000)]",
        "x[3].append(1)",
        "x[:5]",
    ),
    "windows of one column": (
        "import numpy as np; a = np.arange(27_000.).reshape(-1, 3).copy()\n"
        "x = [it for n in range(3000) for it in (a[n : n + 4, :1], a[n, None], a[n : n + 1 : 5, ::-1], a[n, 1, ...])]",
        "a[1] += 1",
        ARRAYS,
    ),
    "hundreds of arrays with lists": (
        "import numpy as np; x = [np.fromiter(([n] for n in range(100)), object) for _ in range(200)]",
        "x[3][0].append(1); x[4][1] = x[199][0]; first = x[5][:2]; first[0] = len(x[3][0]); x[6][0].append(x[7])",
        "x[3][0], x[4][1] is x[199][0], x[5][:2], x[6][0][1] is x[7]",
    ),
    "arrays of texts": (
        "import numpy as np; large = np.arange(30_000).astype(str); x = [np.array([n, 'a'], 'US'[n % 2]) for n in range(5000)]\n"
        "x[1:5] = large[:2], large[[3]], np.array(['é'], '>U3'), np.array(['a'], np.dtype('S2', metadata={'notes': []}))",
        "x[0][1] = x[1][0] = 'b'; x[4].dtype.metadata['notes'].append(1); kind = x[6].dtype",
        "x[:7], large[:2], x[4].dtype.metadata, kind",
    ),
    "the order of Fortran": (
        "import numpy as np; a = np.asfortranarray(np.arange(27_000.).reshape(-1, 3))\n"
        "x = [it for n in range(3000) for b in [a[n : n + 4].copy('F')] for it in (a[n : n + 4], b, b[1])]",
        "a[1] += 1; x[2] += 5",
        ARRAYS,
    ),
    "data in a module": (
        f"open('data.py', 'w').write({MODULE!r}); import data; x = data.ROWS[::2]",
        "data.get(2)['a'].append(1); data.ROWS.append({})",
        "x[:3], x[7] is data.get(14), len(data.ROWS)",
    ),
    "the instances of a class in its attribute": (
        "class N:\n  all, by_n, unit = [], {}, 2\n  def __init__(s, n): s.n = [n]; N.all.append(s); N.by_n[n] = N.last = s\n"
        "x = [N(n) for n in range(9000)][::2]",
        "x[3].n.append(N.unit); N(-len(N.all)); del N.all[1]",
        "N.by_n[6].n, N.last is N.all[-1], x[0] is N.all[0], len(N.all), [it for it in vars(N) if it[0] != '_']",
    ),
    "thousands of outside objects that lead back": (
        "x = [[n] for n in range(40_000)]; x += map(staticmethod, x[:1200])",
        "x[3].append(1)",
        "x[40_003].__func__, x[-1].__func__ is x[1199]",
    ),
    "weak references to parents": (
        "import weakref\nclass N: pass\nx = [N() for _ in range(9000)]\nfor n, it in enumerate(x): it.up = weakref.ref(x[n // 2])",
        "x[3] = N(); x[4].up = weakref.ref(int); first = x[9].up",
        "x[6].up(), x[4].up(), x[20].up() is x[10], first is weakref.ref(x[4])",
    ),
    "small arrays of objects": (
        "import numpy as np; x = [np.array(['a', [n], None], object) for n in range(5000)]",
        "x[3][1].append(1); x[4][0] = x[5]; part = x[6][1:]; part[1] = len(x[3][1])",
        "x[:7], x[4][0] is x[5], part.base is x[6]",
    ),
    "a column of lists as from Parquet": (
        "import numpy as np; x = np.split(np.array(list('abcd' * 5000), object), [0, *range(0, 20_001, 4)])",
        "x[3].base[5] += '!'; x[4][0] = 1; head = x[:5]; z = x[:3]",
        "x[:5], x[-1], x[2].base is x[9].base",
    ),
    "small arrays of records": (
        "import numpy as np; kind = np.dtype('i2,f8'); x = [np.zeros(3, kind) for n in range(5000)]; x[:2] = x[2]['f1'], x[3][::-1]",
        "x[0] += 1; x[1]['f0'][0] += 2; row = x[4][1]; row['f0'] += 3",
        ARRAYS,
    ),
    "dates": (
        "import datetime as d; x = [[d.date.fromordinal(n + 1), d.datetime(2020, 1, 1, microsecond=n)] for n in range(9000)]\n"
        "x += map(staticmethod, range(1200))",
        "for _ in range(2): x[3][0] += d.timedelta(1)",
        "x[:5]",
    ),
    "namespaces after a look at their attributes": (
        "import types; x = [types.SimpleNamespace(a=[n]) for n in range(9000)]; seen = []",
        "seen.append(vars(x[len(seen)])); seen[0]['a'].append(1); x[0].b = len(seen)",
        "x[:3], seen, seen[-1] is vars(x[len(seen) - 1])",
    ),
    "a tree of XML": (
        "import xml.etree.ElementTree as E; x = E.fromstring('<r>' + '<a k=\"1\">s&amp;t<b/>u</a>' * 3000 + '</r>')\n"
        "up = {it: parent for parent in x.iter() for it in parent}; own = x[1][0].attrib; x[0].append(E.Comment('c'))",
        "own[f'n{len(own)}'] = ''; x[2].text += '!'; x[3].append(x[4]); x[5].tag = E.QName('u', 'a'); x.remove(x[-1]); first = x[6]",
        "list(map(E.tostring, x[:6])), len(x), up[first[0]] is x[6], x[3][-1] is x[4]",
    ),
    "futures of a pool": (
        "from concurrent.futures import *\nwith ThreadPoolExecutor() as p: x = {p.submit(lambda n: [1 / n], n): n for n in range(3000)}\n"
        "f = list(x); results = [it.result() for it in f[1:]]; f += Future(), Future(); f[-1].cancel(); f[2].note = 1; del p",
        "results[0].append(1); f[3].add_done_callback(results.append); f[-2].done() or f[-2].set_result(4)",
        "f[1].result(), f[0].exception(), f[-2].result(), f[-1].cancelled(), f[2].note, x[results[-1]], len(wait(x).done)",
    ),
    "errors with their tracebacks": (
        "import json, traceback\nclass E(OSError): __slots__ = 'own',\nx = []\nfor n in range(3000):\n  try:\n"
        "    try: json.loads('{' * n if n < 9 else '')\n    except ValueError as e: raise E(n, 'a', 'b') from (e if n % 2 else None)\n"
        "  except E as e: x.append((n, e))\ne = x[3][1]; e.back = x; x[4][1].own = e; table = vars(e)",
        "table[f'n{len(table)}'] = 1; x[5][1].args += (1,); x[6][1].__suppress_context__ ^= True; x[7][1].errno += 1\n"
        "x[8][1].__traceback__ = x[8][1].__context__.__traceback__.tb_next",
        "[''.join(traceback.format_exception(it)).count('File') for _, it in x[:9]], x[:9], list(table), vars(e) is table, "
        "e.back is x, x[4][1].own is e, x[7][1].errno, e.filename, e.filename2, e.__cause__.pos",
    ),
    "errors in a long chain and in a cycle": (
        "x = [KeyError([n]) for n in range(5000)]\nfor a, b in zip(x, [*x[1:50], x[0]]): a.__context__ = b\n"
        "for a, b in zip(x[50:], x[51:99]): a.__cause__ = b",
        "x[200].args[0].append(1); x[300].__context__ = x[300]; x[301] = StopIteration(x[302])\n"
        "x[303] = UnicodeDecodeError('a', b'', 1, 2, '')",
        "x[200], x[49].__context__ is x[0], x[60].__cause__ is x[61], x[300].__context__ is x[300], x[301].value is x[302], x[303].end",
    ),
    "partial functions": (
        "from functools import partial\ndef f(*a, **k): return a, k\nx = [partial(f, [n], k=[n]) for n in range(5000)]\n"
        "own = x[2].keywords",
        "own[f'k{len(own)}'] = 1; x[3].args[0].append(1); x[4].note = 1; x[5] = partial(x[6], 1); x[7].keywords['back'] = x[7]",
        "[it() for it in x[:7]], x[4].note, partial(x[8]).func is f, x[7]()[1]['back'] is x[7]",
    ),
    "a tree of syntax": (
        "import ast; x = ast.parse('a = f(b + 1, c=[2])\\n' * 1000); first = x.body[0]\nfor it in x.body: it.value.up = it",
        "first.targets[0].id += 'a'; x.body.append(x.body.pop(1)); x.body[2].value.args[0].right = ast.Constant(len(ast.unparse(first)))",
        "list(map(ast.unparse, x.body[:4])), x.body[-1].lineno, first.value.up is x.body[0]",
    ),
    "records of compiled code": (
        "import os, time, sys; x = [(time.gmtime(n), os.stat(os.__file__)) for n in range(3000)] + [sys.version_info, sys.flags]",
        "x[3] = time.struct_time([x[4]] * 9); first = x[5][0]",
        "x[3][0] is x[4], first is x[5][0], first, first.tm_zone, x[0][1].st_mtime_ns, x[0][1].st_mtime, x[0][1][8], x[-1] is sys.flags",
    ),
}
HEAVY = {
    "the cache of a method": (
        "import functools\nclass N:\n  @functools.cache\n  def f(s, n): return [n]\nx = N()\nfor i in range(9000): x.f(i)",
        "x.f(3).append(1); x.f(-len(x.f(3)))",
        "x.f(3), N.f.cache_info()",
    ),
    "a singleton in its metaclass": (
        "class M(type):\n  made = {}\n  def __call__(c): return c.made.setdefault(c, super().__call__())\nclass N(metaclass=M): pass\n"
        "x = N(); x.rows = [[n] for n in range(9000)]",
        "N().rows[3].append(1)",
        "x.rows[:5], N() is x",
    ),
    "a list after a look at its identity": (
        "x = [[n] for n in range(9000)]; a = id(x); z = id(x), id(x[3])",
        "x[3].append(1)",
        "x[:5], a == id(x), z == (id(x), id(x[3]))",
    ),
    "tasks of asyncio": (
        "import asyncio\nasync def f(n): return [1 / n]\nx = [asyncio.create_task(f(n), name=n) for n in range(3000)]\n"
        "results = await asyncio.gather(*x, return_exceptions=True)",
        "results[1].append(1)",
        "await x[1], x[2].get_name(), x[0].exception()",
    ),
    "matches": (
        "import re; text = 'ab a ' * 2000; p = re.compile('(|a)(b)??'); x = list(p.finditer(text))[::-1]\n"
        "x += [find(it, 0, 2) for it in text.split() for find in (p.match, p.fullmatch, re.compile('(?P<b>b)').search)]",
        "first = x.pop(3)",
        "[it and (it.regs, it.pos, it.endpos, it.lastgroup) for it in [first, *x[:9], *x[-9:]]], first.re is p, first.string == text",
    ),
    "results of topk": (
        "import torch; x = [torch.arange(4.).topk(2) for _ in range(3000)]",
        "x[1].values.add_(1); first = x[2].indices",
        "x[:2], first is x[2][1]",
    ),
    "rows of a frame with lists": (
        "import pandas as pd; x = pd.DataFrame({'l': [[n] for n in range(90_000)], 'n': 1}); r = [it for _, it in x[:1100].iterrows()]",
        "r[3].l.append(1)",
        "x.l[3], r[9].l is x.l[9]",
    ),
    "groups of a frame with lists": (
        "import datetime, pandas as pd; f = pd.DataFrame({'l': [[n] for n in range(40_000)], 'd': datetime.date.min})\n"
        "x = dict(list(f.groupby(f.index % 100)))",
        "x[3].l[3].append(1); x[4].at[4, 'l'] = f.l[3]; part = x[5][:2]; rows = [[n, x[60]] for n in range(2000)]; del rows",
        "f.l[3], x[4].l[4] is x[3].l[3], part.l[5] is f.l[5], x[99].iloc[-1].tolist()",
    ),
    "losses of a training": (
        "import torch; w = torch.ones(2, requires_grad=True); x = [(w * w * n).sum() for n in range(3000)]\nfor it in x: it.backward()",
        "x[1].detach_(); x[2].data += 1; x[3] = None; x[3] = (w * w).mean(); x[3].backward()",
        "x[:5], x[0].is_leaf",
    ),
    "rows of batches in inference mode": (
        "import torch\nwith torch.inference_mode(): t = [torch.ones(64, 2) * n for n in range(64)]; x = [row for it in t for row in it]",
        "with torch.inference_mode(): t[0] += 1; x[1] *= 2",
        "x[:3], t[0][:3], x[0].is_inference()",
    ),
    "rows of a tensor": (
        "import torch; t = torch.arange(90_000.).reshape(-1, 10).clone(); x = list(t)",
        "t[1] += 1; x[2].data = torch.ones(2); x[3] = x[3].view(torch.int32)",
        "x[:5], x[9]._base is t",
    ),
}
if sys.version_info >= (3, 11):
    HEAVY["rows of a query"] = (
        "import sqlite3; db = sqlite3.connect(':memory:'); db.row_factory = sqlite3.Row\n"
        "x = [db.execute('SELECT ? n, ? \"a b\", NULL n', (n, bytes(n % 400))).fetchone() for n in range(3000)]; y = set(x)",
        "first = x.pop(3)",
        "tuple(first), first.keys(), first['N'], first in y, dict(x[300])",
    )
EVERY = [pytest.param(*case, id=name, marks=[pytest.mark.heavy] * (name in HEAVY)) for name, case in (CASES | HEAVY).items()]
FACTS = "(lambda it: print(it.nodes, len(it.tokens) + len(it.entries)))(get_ipython().kernel._state.groups.by_member['x'].facts)"


def follow(session):
    assert session.manifest.follow(session.there) == []


@pytest.mark.parametrize("make, change, shown", EVERY)
def test_they_travel(make, change, shown):
    show = f"print(({shown}))"
    check_beside_plain([make, follow, change, MOVE, show, change, CRASH, show, change, show])


@pytest.mark.heavy
@pytest.mark.parametrize("make, change, shown", EVERY)
def test_python_walks_few_of_them(make, change, shown):
    with moving() as session:
        nodes, walked = map(int, session.run(make, change, FACTS).split())
        assert nodes > 3 * walked


def test_a_pin_in_or_beside_a_large_array_names_its_variables():
    with moving() as session:
        session.run("import hashlib, numpy as np; x = np.arange(9000).astype(str).astype(object); y = [x, hashlib.md5()]")
        assert session.pinned() == ["y"]
        session.run("x[5] = y[1]")
        assert session.pinned() == ["x", "y"]


@pytest.mark.heavy
def test_short_columns_may_lie_both_beside_and_below_a_heap():
    making, _, shown = HEAVY["groups of a frame with lists"]
    cells = "part = x[5]; rows = [[x[n % 100], x[5].l.values] for n in range(2000)]", "rows[3][0].l[3].append(1)"
    check_beside_plain([making, *cells, MOVE, cells[1], CRASH, f"{shown}, rows[0][1][0] is f.l[5]"])


def test_a_long_derived_list_keeps_the_hook_that_its_socket_needs():
    with moving() as session:
        session.run("import socket\nclass L(list):\n  def __getstate__(s): return {}\nx = L(range(5000)); x.line = socket.socket()")
        assert session.pinned() == []


def test_a_derived_queue_can_have_a_cycle_and_pins():
    with moving() as session:
        session.run(CASES["a derived queue"][0], "x[5][0].append(x)")
        session.crash()
        assert session.run("x[5][0].pop() is x") == "True"
        for pin in ("x.last = hashlib.md5()", "del x.last; x.append([hashlib.md5()])"):
            session.run(f"import hashlib; {pin}")
            assert session.pinned() == ["x"]


def test_a_pin_beside_the_items_of_a_large_cache_names_its_variable():
    with moving() as session:
        session.run(CACHE.format("None"), "import hashlib; x.sum = hashlib.md5()")
        assert session.pinned() == ["x"]


@pytest.mark.parametrize("dtype, part", [("O,i4", lambda n: n), ("O,O", lambda n: slice(n, None)), ("O", lambda n: slice(n, n + 2))])
def test_the_objects_of_an_array_are_read_once_for_all_its_views(monkeypatch, dtype, part):
    from nbos_kernel.internal.groups.walk import Walker
    from nbos_kernel.objects.singletons import Singletons

    whole, reads = pytest.importorskip("numpy").zeros(500, dtype), []
    monkeypatch.setattr(walker := Walker({}, {}, Singletons(), {}), "elements", reads.append)
    walker.variable("views", [whole[part(n)] for n in range(500)])
    assert len(reads) == 1


def test_a_cached_recursion_is_no_deeper_after_a_move():
    making = "import functools, traceback\n@functools.cache\ndef f(n): return f(n - 2) if n > 1 else len(traceback.extract_stack())\nf(-1);"
    check_beside_plain([making, CRASH, "f(21) - f(0)"])


def test_the_dictionary_of_a_class_is_copied_without_a_search_of_all_objects():
    """A derived class has no descriptor that names it."""
    made = "import sys, types\nclass A: pass\nclass B(A): n = 1"
    audit = "sys.addaudithook(lambda event, _: event == 'gc.get_referrers' and open('searches', 'a').write(event))"
    views = "x = [vars(B), vars(types.new_class('Hidden', (A,))), types.MappingProxyType({'__module__': 'none'})]"
    with moving() as session:
        session.run(made, audit, "open('searches', 'w').close()", views, "B.n += 1")
        session.crash()
        assert session.run("B.n += 1; print(x[0]['n'], x[1]['__module__'], x[2])") == "3 types {'__module__': 'none'}"
        assert session.run("open('searches').read()") == "''"


def test_a_partial_that_cannot_be_made_again_costs_only_its_own_place():
    making = "import functools\nclass C: __call__ = len\nx = [[n] for n in range(5000)] + [functools.partial(C())]; del C.__call__"
    with moving() as session:
        session.run(making)
        session.crash()
        assert session.run("x[7]") == "[7]"


def test_the_pending_futures_of_a_pool_share_one_search_of_all_objects():
    made = """
import concurrent.futures as cf, sys, threading
searches, go, pool = [], threading.Event(), cf.ThreadPoolExecutor(1)
sys.addaudithook(lambda event, _: searches.append(1) if event == 'gc.get_referrers' else None)
own = cf.Future(); first, *x = [pool.submit(go.wait) for _ in range(500)]"""
    with moving() as session:
        assert 0 < int(session.run(made, "len(searches)")) < 100
        assert {"first", "x"} <= set(session.pinned()) and "own" not in session.pinned()
        session.run("go.set(); pool.shutdown()")
        session.crash()
        assert session.run("own.set_result(1); own.result(), all(it.result() for it in x)") == "(1, True)"


def test_coroutines_share_one_list_of_all_tasks():
    made = """
import asyncio
asked, all_tasks = [], asyncio.all_tasks
asyncio.all_tasks = lambda *loop: asked.append(1) or all_tasks(*loop)
async def double(n): return 2 * n
x = [double(n) for n in range(500)]; taken = double(0); task = asyncio.ensure_future(taken)"""
    with moving() as session:
        session.run(made)
        assert "taken" in session.pinned() and "x" not in session.pinned()
        assert 0 < int(session.run("asyncio.all_tasks = all_tasks; len(asked)")) < 200
        session.crash()
        assert session.run("sum(await asyncio.gather(*x))") == "249500"


def test_a_ready_result_moves_while_its_pool_is_busy():
    made = """
import multiprocessing.pool as mp, time
pool = mp.ThreadPool(1)
ready = [pool.apply_async(len, ['ab']), pool.map_async(abs, [-1, -2]), pool.apply_async(int, ['x'])]; ready[-1].wait()
waiting = [pool.apply_async(time.sleep, [60]) for _ in range(3)]"""
    with moving(NBOS_CHECK="on") as session:
        session.run(made)
        session.move()
        assert session.pinned() == ["pool", "waiting"]
        assert session.run("ready[0].get(), ready[1].get(), ready[2].ready(), ready[2].successful()") == "(2, [1, 2], True, False)"


def test_a_future_that_ends_during_the_search_is_not_copied_as_pending():
    made = """
import concurrent.futures as cf, sys, threading
go, pool = threading.Event(), cf.ThreadPoolExecutor(1)
sys.addaudithook(lambda event, _: (go.set(), pool.shutdown()) if event == 'gc.get_referrers' else None)
pool.submit(go.wait); x = pool.submit(len, 'ab')"""
    with moving() as session:
        session.run(made)
        session.crash()
        assert session.run("x.result(0)") == "2"
