"""Everyday code leaves finished helpers in variables. They move without a notice, because a pin would keep their process awake."""

from __future__ import annotations

import pytest
from beside import CRASH, MOVE, check_beside_plain
from moving import moving

BEGIN = """
import concurrent.futures as cf, gzip, multiprocessing.pool as mp, sqlite3, threading
def error(call):
    try: call()
    except Exception as it: return repr(it)
"""
EXECUTOR = "job.result(), error(lambda: it.submit(int)), it.shutdown()"
POOL = "job.get(), it, error(lambda: it.map(int, '1')), it.close(), it.join()"
CASES = {
    "threads": ("with cf.ThreadPoolExecutor(2) as it: job = it.submit(int, '3')", EXECUTOR),
    "processes": ("with cf.ProcessPoolExecutor(2) as it: job = it.submit(int, '3')", EXECUTOR),
    "pool": ("with mp.Pool(2) as it: job = it.map_async(int, '12'); job.wait()", POOL),
    "joined pool": ("it = mp.Pool(2); job = it.apply_async(int, '1'); it.close(); it.join()", POOL + ", it.terminate()"),
    "pool of threads": ("with mp.ThreadPool(2) as it: job = it.apply_async(int, '1'); job.wait()", POOL),
    "thread": ("it, new = threading.Thread(), threading.Thread(); it.start(); it.join()", "it.is_alive(), it.join(), error(new.join)"),
    "workers": (
        "import multiprocessing, os\nclass Own(multiprocessing.get_context('fork').Process): pass\n"
        "it = [cls(target=os._exit, args=(3,)) for cls in (Own, multiprocessing.get_context('spawn').Process, Own)]; it[0].own = [1]\n"
        "for one in it: one.start(); one.join()\none.close()",
        "[(w.exitcode, w.is_alive(), w.join(), w.kill(), w.name, w.daemon, error(w.start)) for w in it[:2]], it[0].own, error(one.join)",
    ),
    "socket": ("import socket\nwith socket.socket(type=socket.SOCK_DGRAM) as it: it.bind(('127.0.0.1', 0))", "it, error(it.getsockname)"),
    "map": ("import mmap\nwith mmap.mmap(-1, 9) as it: it[0] = 1", "it.closed, error(it.read)"),
    "chunks": (
        "import pandas as pd; open('a.csv', 'w').write('a' + '\\n1' * 9); it = pd.read_csv('a.csv', chunksize=4); all = pd.concat(it)",
        "len(all), list(it), error(it.get_chunk), it.close()",
    ),
    "cursors": (
        "db = sqlite3.connect(''); db.execute('create table t(a)'); it = db.execute('insert into t values (5), (6)')\n"
        "rows = db.execute('select a from t'); db.close()",
        "it.lastrowid, it.rowcount, rows.description, it.connection is db, error(rows.fetchone), error(db.commit)",
    ),
    "text": ("with gzip.open('a.gz', 'wt') as it: it.write('a')", "it.closed, it.name, error(it.flush)[:10]"),
    "contours": ("from matplotlib.figure import Figure; it = Figure().gca().contourf([[0, 1], [2, 3]])", "it.levels, len(it.get_paths())"),
    "images": (
        "import numpy as np; from PIL import Image; it = Image.fromarray(np.eye(2, dtype='u1')); few = it.convert('RGBA').quantize(2)",
        "it.readonly, it.tobytes(), few.getpalette('RGBA'), few.convert('RGBA').tobytes()",
    ),
    "palette": (
        "from PIL import Image; Image.new('RGB', (1, 2), 'teal').quantize().save('a.png'); it = Image.open('a.png'); it.load()\n"
        "bare = Image.new('P', (1, 1))",
        "it.format, it.convert('RGB').tobytes(), bare.getpalette(), bare.convert('RGB').tobytes()",
    ),
    "batches": (
        "import io, torch, tqdm; data = torch.utils.data.DataLoader(range(4), 2, shuffle=True)\n"
        "for _ in (it := tqdm.tqdm(enumerate(data), file=io.StringIO())): pass",
        "it.n, list(it), len(list(data))",
    ),
    "closed": (
        "import lzma; it = [opens('a', 'wt', encoding='latin1', errors='replace') for opens in (open, lzma.open)]; [f.close() for f in it]",
        "[(f.closed, f.encoding, f.errors) for f in it]",
    ),
    "arrays": ("import numpy as np; np.savez_compressed('a', x=[1], y=[2]); it = np.load('a.npz')", "it['x'], it.f.y, it.files"),
}


@pytest.mark.parametrize(
    "name", [it if it in ("threads", "pool", "cursors") else pytest.param(it, marks=pytest.mark.heavy) for it in CASES]
)
def test_it_moves_and_behaves_as_before(name):
    made, look = CASES[name]
    if "torch" in made:
        pytest.importorskip("torch")
    check_beside_plain([BEGIN, made, MOVE, look, CRASH, look])


@pytest.mark.heavy
def test_a_pool_stays_while_it_works():
    with moving() as session:
        session.run(BEGIN, "idle, shut, closed = cf.ThreadPoolExecutor(), cf.ThreadPoolExecutor(), mp.ThreadPool(1)")
        session.run(
            "shut.submit(threading.Event().wait); shut.shutdown(wait=False); closed.apply_async(threading.Event().wait); closed.close()"
        )
        assert session.pinned() == ["closed", "idle", "shut"]
        session.run("idle.shutdown()")
        assert session.pinned() == ["closed", "shut"]


REFUSER = (
    "import hashlib\nclass Own:\n  def __enter__(self): return hashlib.md5(b'a')\n  def __exit__(self, *_): pass\ndef use(): return it.name"
)
ENDED = {
    "a loop": "for n, it in enumerate(map(hashlib.md5, [b'a'])): print(it.name)",
    "a block": "with Own() as it: pass\nprint([it for it in range(2)])",
    "an inner loop": "if True:\n  for n in range(2):\n    for it in [hashlib.md5()]: pass",
    "a magic": "%%time\nfor it in [hashlib.md5()]: pass",
}


@pytest.mark.parametrize("use", ["it.name", "use()"])
@pytest.mark.parametrize("name", ENDED)
def test_the_pinned_variable_of_a_statement_is_told_at_its_first_use(name, use):
    with moving() as session:
        session.run(REFUSER, ENDED[name], "hashlib.it = 1", ENDED[name])
        session.move()
        session.move()
        assert (session.notices, session.pinned()) == ([], ["it"])
        assert session.run(use, use) == "'md5'"
        assert [it[:30] for it in session.notices] == ["nbos: NB0901: variable 'it' st"]


@pytest.mark.parametrize("rest", ["it.name", "other = it", "it = hashlib.md5()"])
def test_a_use_after_the_statement_is_told_at_once(rest):
    with moving() as session:
        session.run(REFUSER, f"with Own() as it: pass\n{rest}")
        assert any("variable 'it' stays" in it for it in session.notices)
