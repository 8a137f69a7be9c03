"""Others teach nbos their types, with the example of the manual. The package installs with pip."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from beside import complaints
from moving import Moving, moving
from replica import PACKAGE
from stock import StockKernel

from nbos_kernel.internal.objects.plugins import Plugins

FILES = dict(re.findall(r"```\w+\n# (\S+)\n(.*?)```", (PACKAGE.parents[2] / "docs/embedding/types.md").read_text(), re.DOTALL))
MAKING = "import scratchpad; tags = ['a']; pad = scratchpad.Pad(b'abc', tags)"


@pytest.fixture
def site(tmp_path: Path) -> Path:
    (tmp_path / "site-packages").mkdir()
    return tmp_path / "site-packages"


@pytest.fixture
def session(site: Path) -> Iterator[Moving]:
    (site / "scratchpad.py").write_text(FILES["scratchpad.py"])
    with moving(NBOS_CHECK="on") as made:
        made.run(f"import sys; sys.path.append({str(site)!r})")
        yield made


def install(site: Path, source: str, library: str = "scratchpad") -> None:
    (site / f"{library}_nbos.py").write_text(source)
    (site / "pads-1.dist-info").mkdir()
    (site / "pads-1.dist-info/entry_points.txt").write_text(f"[nbos.kinds]\n{library} = {library}_nbos\n\n[other]\n{library} = absent\n")


def check_pad(session: Moving) -> None:
    session.run(MAKING)
    for at, leave in enumerate((session.move, session.crash, session.crash)):
        session.run(f"pad.memory[{at}] -= 32")
        leave()
    assert session.run("pad.memory[:], pad.tags is tags") == "(b'ABC', True)"
    assert complaints(session) == session.pinned() == []
    session.run("tags.append('secret')")
    assert session.pinned() == ["pad"] and "it holds a secret" in complaints(session)[0]


def test_a_plugin_is_loaded_at_the_first_object_and_lets_it_move(session: Moving, site: Path) -> None:
    install(site, FILES["scratchpad_nbos.py"])
    assert session.run("x = [1]", "'scratchpad_nbos' in sys.modules") == "False"
    check_pad(session)


def test_a_kind_that_a_cell_defines_holds_on_other_hosts(session: Moving) -> None:
    session.run(FILES["scratchpad_nbos.py"])
    check_pad(session)


def test_a_broken_plugin_gives_one_notice(session: Moving, site: Path) -> None:
    install(site, FILES["scratchpad_nbos.py"].replace('Pad",)', 'Pad")'))
    session.run(MAKING, "class Mine(scratchpad.Pad): pass", "mine = Mine(b'x', [])")
    (notice,) = (it for it in session.notices if "NB0901" not in it)
    assert "NB0949: the plug-in 'scratchpad_nbos'" in notice and "PadKind.types must be a tuple" in notice
    assert session.pinned() == ["mine", "pad"]


def test_a_mistake_in_a_method_pins_the_object_and_names_the_kind(session: Moving) -> None:
    for method in ("stays(self, x): 1 / 0", "children(self, x): yield 1 / 0", "reduce(self, p, x): 1 / 0", "reduce(self, p, x): pass"):
        session.notices.clear()
        session.run(f"import nbos_kernel\nclass A: pass\nclass Bad(nbos_kernel.Kind):\n types = (A,)\n def {method}", "both = [A(), 5]")
        (notice,) = session.notices
        assert "variable 'both'" in notice and "the kind __main__.Bad failed" in notice
    session.crash()
    assert session.run("both[1]") == "5"


def test_a_plugin_that_is_installed_later_is_found(site: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    plugins = Plugins()
    plugins.meet("pytest")
    install(site, "raise SystemExit('found')", "pytest")
    monkeypatch.syspath_prepend(site)
    plugins.refresh(1)
    plugins.refresh(2)
    (notice,) = plugins.notices
    assert "SystemExit: found" in notice


def test_the_kinds_of_a_library_can_be_switched_off(site: Path) -> None:
    (site / "scratchpad.py").write_text(FILES["scratchpad.py"])
    install(site, FILES["scratchpad_nbos.py"])
    with moving(NBOS_WITHOUT_KINDS="scratchpad,joblib") as session:
        session.run(f"import sys; sys.path.append({str(site)!r})", MAKING)
        assert session.pinned() == ["pad"]
        assert session.run("'joblib' in sys.modules['nbos_kernel.objects.libraries'].KNOWN") == "False"


def pip(site: Path, project: Path) -> None:
    subprocess.run([sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", "--target", site, project], check=True)


@pytest.mark.heavy
def test_the_example_installs_with_pip(session: Moving, site: Path, tmp_path: Path) -> None:
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)
    pip(site, tmp_path)
    check_pad(session)


def test_the_package_imports_without_any_other() -> None:
    subprocess.run([sys.executable, "-BESc", "from nbos_kernel import Kind, save, steps"], cwd=PACKAGE, check=True)


@pytest.mark.heavy
def test_the_installed_package_does_no_harm_on_a_plain_kernel(site: Path) -> None:
    pip(site, PACKAGE)
    assert (site / "nbos_kernel/py.typed").exists()
    version = subprocess.check_output([sys.executable, "-ESc", "import nbos_kernel as it; print(it.__version__)"], cwd=site, text=True)
    assert f'\nversion = "{version.strip()}"\n' in (PACKAGE.parents[2] / "Cargo.toml").read_text()
    subprocess.run([sys.executable, "-ESc", FILES["scratchpad_nbos.py"]], cwd=site, check=True)  # without any other package
    kernel = StockKernel(str(site))
    try:
        result = kernel.execute("""
import os, sys, threading
def state(): return dict(os.environ), list(sys.meta_path), threading.active_count(), os.listdir()
before = state()
import nbos_kernel as nb
for i in nb.steps(range(2), resume=True): print(i, nb.save())
print(nb.gpus(), nb.fork_index(), state() == before, nb.__file__.startswith(os.getcwd()))
""")
    finally:
        kernel.end()
    assert (result.text, result.stderr) == ("0 False\n1 False\n[] None True True\n", "")
