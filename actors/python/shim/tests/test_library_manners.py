"""Libraries make closures, put names into the namespace, close their files and keep the streams. None of that troubles the user."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import Moving, moving

from nbos_kernel.internal.kinds.attributes import OLDER_NODES, Attributes
from nbos_kernel.objects.kind import known
from nbos_kernel.objects.rebuild import Context

LIBRARY = """
import logging, socket, sys
from nbos_kernel import Kind
print("imported")
log = logging.getLogger("manners")
log.addHandler(logging.StreamHandler(sys.stdout))

def compile(function):
    machine = function.__globals__["__machine_1"] = socket.socket()
    def run(x): return machine.fileno() and function(x)
    run.source = function
    return run

def generate():
    made = sys.modules["manners.generated"] = type(sys)("manners.generated")
    made.__file__, made.machine = "cache/generated.py", socket.socket()

class Compiled(Kind):
    types = ("manners.run()",)
    def children(self, run): return (run.source,)
    def reduce(self, pickler, run): return compile, (run.source,)
    def digest(self, run): return "compiled", [(".source", run.source)]
"""


@pytest.fixture
def session(tmp_path: Path) -> Iterator[Moving]:
    (site := tmp_path / "site-packages").mkdir()
    (site / "manners.py").write_text(LIBRARY)
    with moving() as made:
        made.run(f"import sys; sys.path.append({str(site)!r})", "import manners")
        yield made


def test_a_closure_with_a_kind_is_made_again_and_the_librarys_name_gets_no_notice(session: Moving) -> None:
    session.run("seen = []; f = manners.compile(lambda x, seen=seen: seen.append(x))")
    for leave in (session.move, session.crash):
        leave()
        session.run("f(1)")
    assert (session.run("seen"), session.notices) == ("[1, 1]", [])


def test_a_module_that_a_library_generates_is_not_the_notebooks(session: Moving) -> None:
    session.run("manners.generate()")
    session.crash()
    assert session.run("'manners.generated' in sys.modules") == "False"


def test_only_open_files_and_the_users_own_names_get_a_notice(session: Moving) -> None:
    session.run("import mmap, socket\nwith mmap.mmap(-1, 1) as a, socket.socket() as b: pass\nc, __d = mmap.mmap(-1, 1), socket.socket()")
    assert sorted(it.split("'")[1] for it in session.notices) == ["__d", "c"]


def test_a_library_that_a_standby_has_imported_logs_into_the_cell(session: Moving) -> None:
    session.run("import logging; logging.getLogger('mine').setLevel(10)")
    for leave in (session.move, session.crash):
        leave()
        assert session.run("manners.log.warning('heard')") == "heard"


def test_a_recent_kind_pins_its_objects_beside_older_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    thing = type("Thing", (), {})()
    type("OfThing", (Attributes,), {"types": (type(thing),), "__module__": Attributes.__module__})
    travel, pickler = known(type(thing)).reduce, SimpleNamespace(stay=lambda _, why: why)
    assert travel(pickler, thing)[1] == (type(thing), object)
    monkeypatch.setattr(Context, "has_older_nodes", True)
    assert travel(pickler, thing) == OLDER_NODES


def test_an_import_in_another_process_knows_that_it_is_in_a_notebook(tmp_path: Path) -> None:
    source = "import builtins\nSEEN = [hasattr(builtins, it) for it in ('get_ipython', 'exit', 'display')]"
    source += "\nfrom getpass import getpass\nSEEN += [getattr(it, '__self__', 0) is get_ipython().kernel for it in (input, getpass)]"
    shown = "print(lib.SEEN); pd.DataFrame([range(1000, 1019)])"
    check_beside_plain([with_library(tmp_path, source), "import pandas as pd", MOVE, shown, CRASH, shown])


@pytest.mark.parametrize("between", ["; ", CRASH, pytest.param(MOVE, marks=pytest.mark.heavy)], ids=["one cell", "crash", "move"])
def test_a_module_has_not_read_the_variables_that_were_set_after_its_import(tmp_path, between):
    reading = "import os\nseen = [os.environ.get(it) for it in ('EARLY', 'LATE', 'OF_HOST')]"
    importing = "import os, numpy.linalg; os.environ['EARLY'] = '1'; " + with_library(tmp_path, reading)
    (tmp_path / "site-packages" / "later.py").write_text(reading)
    setting = "os.environ['LATE'] = '2'; del os.environ['OF_HOST']; import later"
    steps = [importing + between + setting] if isinstance(between, str) else [importing, between, setting]
    show = "lib.seen, later.seen, os.environ['LATE'], 'OF_HOST' in os.environ"
    reloading = "import importlib; importlib.reload(lib);"
    check_beside_plain([*steps, MOVE, show, CRASH, show, reloading, CRASH, show], OF_HOST="3")
