"""Packages that notebooks install: into the project's environment, and on hosts with disks of their own on each of them."""

from __future__ import annotations

import base64
import hashlib
import os
import subprocess
import sys
import zipfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from replica import Child, Manifest, Result

from nbos_kernel.packages import baggage, environment
from nbos_kernel.packages.baggage import Baggage
from nbos_kernel.packages.environment import Environment
from nbos_kernel.wire.chunks import Chunks
from nbos_kernel.wire.delta import Delta

PIP = "%pip install -q --no-index --no-deps --disable-pip-version-check"


def wheel(folder: Path, name: str, version: str, files: dict[str, str | bytes]) -> Path:
    """A wheel with these files and a script, as a packager would make it."""
    info = f"{name}-{version}.dist-info"
    content = {
        **files,
        f"{info}/METADATA": f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n",
        f"{info}/WHEEL": "Wheel-Version: 1.0\nGenerator: test\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        f"{info}/entry_points.txt": f"[console_scripts]\n{name}-say = {name}:main\n",
    }
    path = folder / f"{name}-{version}-py3-none-any.whl"
    rows = []
    with zipfile.ZipFile(path, "w") as archive:
        for file, text in content.items():
            data = text.encode() if isinstance(text, str) else text
            archive.writestr(file, data)
            digest = base64.urlsafe_b64encode(hashlib.sha256(data).digest()).rstrip(b"=").decode()
            rows.append(f"{file},sha256={digest},{len(data)}\n")
        archive.writestr(f"{info}/RECORD", "".join(rows) + f"{info}/RECORD,,\n")
    return path


def hello(folder: Path, version: str, **more: str | bytes) -> Path:
    """A package with a function, a script and data."""
    code = f"VERSION = {version!r}\nclass Greeting:\n    text = 'hello ' + VERSION\ndef main():\n    print(Greeting.text)\n"
    return wheel(folder, "hello", version, {"hello/__init__.py": code, "hello/data/words.txt": "a b c", **more})


def start(environment: Path, host: str = "h1", fork: bool = True, **more_env: str) -> Child:
    """A kernel of a project. What it installs must not reach the Python of the tests, whatever is wrong with the environment."""
    env = {"NBOS_ENVIRONMENT": str(environment), "PIP_REQUIRE_VIRTUALENV": "1", **more_env}
    child = Child(host, more_env=env, fork=fork).ready()
    places = child.execute("import subprocess, sys\nask = 'import sys; print(sys.prefix, end=\"\")'\n"
                           "print(sys.prefix, *(subprocess.check_output([it, '-c', ask], text=True) for it in (sys.executable, 'python', 'python3')))\n"
                           "del subprocess, sys, ask")
    assert places.text.split() == [str(environment)] * 4, places.text + places.stderr
    return child


class Hosts:
    """Sessions of one project on hosts with disks of their own."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.shelf: dict[str, dict[str, object]] = {}
        self.manifests: dict[str, Manifest] = {}
        self.children: dict[tuple[str, str], Child] = {}

    def environment(self, host: str) -> Path:
        return self.root / host / "environments" / "project-0"

    def child(self, host: str, session: str = "a") -> Child:
        manifest = self.manifests.setdefault(session, Manifest())
        if (host, session) not in self.children:
            (self.root / host).mkdir(exist_ok=True)
            child = self.children[host, session] = start(self.environment(host), host, NBOS_ENVIRONMENT_TRAVELS="1")
            child.shelf = self.shelf
            if manifest.groups:
                assert manifest.restore(child) == []
                manifest._followed[host] = len(manifest._frames)
        return self.children[host, session]

    def run(self, host: str, code: str, session: str = "a") -> Result:
        """A cell there, which has followed the others."""
        child, manifest = self.child(host, session), self.manifests[session]
        manifest.follow(child)
        result = child.execute(code)
        assert result.status == "ok", result.text + result.stderr
        manifest.take(result, host)
        return result

    def rested(self, host: str, session: str) -> None:
        """Starts a process and has it make its full pass now, so that none takes up a package before its next cell."""
        child = self.child(host, session)
        self.manifests[session].barrier(child)

    def follow(self, host: str, session: str = "a") -> list[dict[str, object]]:
        return self.manifests[session].follow(self.child(host, session))

    def end(self, host: str, session: str = "a") -> None:
        self.children.pop((host, session)).end()


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[Hosts]:
    made = Hosts(tmp_path)
    yield made
    for child in made.children.values():
        child.end()


def installed(environment: Path) -> dict[str, bytes]:
    """Files of the environment's packages, as they are after an installation."""
    found = {}
    for path in sorted(environment.rglob("*")):
        name = str(path.relative_to(environment))
        if path.is_file() and not path.is_symlink() and "__pycache__" not in name and not path.name.startswith(".nbos") and path.name != "pyvenv.cfg":
            found[name] = path.read_bytes().replace(bytes(environment), b"ENVIRONMENT")
    return found


@pytest.mark.heavy
def test_every_way_to_install_is_the_projects(tmp_path: Path) -> None:
    first, second = hello(tmp_path, "1.0"), hello(tmp_path, "2.0")
    before = subprocess.run([sys.executable, "-m", "pip", "list"], capture_output=True, check=True).stdout
    child = start(tmp_path / "environment")
    for way in (PIP, PIP.replace("%pip", "!pip"), PIP.replace("%pip", "!python -m pip"), PIP.replace("%pip", "!python3 -m pip")):
        assert child.execute(f"{way} {first}").status == "ok"
        assert child.execute("!hello-say").text == "hello 1.0\r\n", way
        assert "hello" in child.execute("%pip list --disable-pip-version-check").text
        assert child.execute("!pip uninstall -q -y hello; hello-say").text.count("not found") == 1
    code = f"import subprocess, sys\nsubprocess.run([sys.executable, '-m', 'pip', 'install', '-q', '--no-index', '{second}'], check=True)\nimport hello\nhello.VERSION"
    assert child.execute(code).text == "'2.0'"
    assert child.execute("import multiprocessing as m\nwith m.get_context('spawn').Pool(1) as p: print(p.apply(eval, ('__import__(\"hello\").VERSION',)))").text == "2.0\n"
    # The cluster's own environment is as it was; and a kernel of another project sees nothing.
    assert subprocess.run([sys.executable, "-m", "pip", "list"], capture_output=True, check=True).stdout == before
    other = start(tmp_path / "other")
    assert other.execute("import hello").ename == "ModuleNotFoundError"
    same = start(tmp_path / "environment", fork=False)
    assert same.execute("import hello; hello.VERSION").text == "'2.0'"
    for it in (child, other, same):
        it.end()


@pytest.mark.heavy
def test_pip_is_the_projects_also_after_it_was_uninstalled(tmp_path: Path) -> None:
    child = start(tmp_path / "environment")
    pip = wheel(tmp_path, "pip", "9999.0", {"pip/__init__.py": "", "pip/__main__.py": "def main(): print('ours')\nmain()\n"})
    child.execute(f"{PIP} {pip}")
    assert "ours" in child.execute("!pip --version").text
    child.execute("!rm -r $VIRTUAL_ENV/lib/*/site-packages/pip* $VIRTUAL_ENV/bin/pip*")
    child.execute(f"!pip install -q --no-index {hello(tmp_path, '1.0')}")
    assert child.execute("import hello; hello.__file__.startswith(__import__('sys').prefix)").text == "True"
    child.end()


@pytest.mark.heavy
def test_the_projects_version_wins_over_the_clusters(tmp_path: Path) -> None:
    child = start(tmp_path / "environment")
    tqdm = wheel(tmp_path, "tqdm", "9999.0", {"tqdm/__init__.py": "__version__ = 'ours'\ndef main(): print('ours')\n"})
    assert "outside environment" in child.execute(f"!pip install --no-index --no-deps {tqdm}").text
    assert child.execute("import tqdm; tqdm.__version__").text == "'ours'"
    assert child.execute("!python -c 'import tqdm; print(tqdm.__version__)'; pip list 2>&1 | grep tqdm").text.split() == ["ours", "tqdm", "9999.0"]
    child.execute("!pip uninstall -q -y tqdm")
    assert child.execute("!python -c 'import tqdm; print(tqdm.__version__)'").text.strip() not in ("", "ours")
    child.end()


def test_what_a_cell_installs_is_on_the_next_host(hosts: Hosts, tmp_path: Path) -> None:
    first, second = hello(tmp_path, "1.0", **{"hello/old.py": "pass"}), hello(tmp_path, "2.0", **{"hello/new.bin": os.urandom(9_000_000)})
    hosts.child("h1"), hosts.child("h2")
    hosts.run("h1", f"{PIP} {first}")
    hosts.run("h1", "import hello\ng = hello.Greeting()")
    assert hosts.follow("h2") == []
    assert installed(hosts.environment("h2")) == installed(hosts.environment("h1"))
    assert hosts.run("h2", "print(g.text, hello.VERSION)\n!hello-say").text == "hello 1.0 1.0\nhello 1.0\r\n"
    # An update there comes back. A process that runs keeps the module that it has imported, as on one machine.
    hosts.run("h2", f"{PIP} {second}")
    assert hosts.follow("h1") == []
    assert installed(hosts.environment("h2")) == installed(hosts.environment("h1"))
    assert not (hosts.environment("h1") / "lib/python3.11/site-packages/hello/old.py").exists()
    assert hosts.run("h1", "print(hello.VERSION)\n!hello-say").text == "1.0\nhello 2.0\r\n"
    # A host that comes later, and a new process where it is already.
    hosts.end("h2"), hosts.end("h1")
    assert hosts.run("h3", "print(hello.VERSION)").text == "2.0\n"
    assert hosts.run("h1", "print(hello.VERSION)").text == "2.0\n"
    assert hosts.children["h1", "a"].asked == [] and len(hosts.children["h3", "a"].asked) == 1
    hosts.run("h3", "!pip uninstall -q -y hello")
    assert hosts.follow("h1") == []
    assert installed(hosts.environment("h1")).keys() == installed(hosts.environment("h3")).keys()
    assert not any("hello" in name for name in installed(hosts.environment("h1")))


def test_a_new_session_of_the_project_takes_along_what_it_finds(hosts: Hosts, tmp_path: Path) -> None:
    hosts.rested("h1", "b")
    hosts.run("h1", f"{PIP} {hello(tmp_path, '1.0')}")
    assert hosts.run("h1", "import hello\nprint(hello.VERSION)", session="b").text == "1.0\n"
    # Not with a cell, which would wait for it, but before a planned move.
    assert not any("@package" in key for key in hosts.manifests["b"].groups)
    hosts.manifests["b"].barrier(hosts.child("h1", "b"))
    assert hosts.run("h4", "print(hello.VERSION)", session="b").text == "1.0\n"
    # Nothing is left to be found.
    assert not any(delta["groups"] for delta, _ in hosts.manifests["b"].barrier(hosts.child("h4", "b")))


def test_a_standby_has_what_another_session_installed_before_it_imports_it(hosts: Hosts, tmp_path: Path) -> None:
    hosts.rested("h1", "b")
    hosts.run("h1", f"{PIP} {hello(tmp_path, '1.0', **{'hello/large.bin': os.urandom(9_000_000)})}")
    hosts.run("h1", "import hello\ng = hello.Greeting()", session="b")
    assert not any("@package" in key for key in hosts.manifests["b"].groups)
    assert hosts.run("h4", "print(g.text)", session="b").text == "hello 1.0\n"
    assert installed(hosts.environment("h4")) == installed(hosts.environment("h1"))


@pytest.mark.heavy
def test_the_later_installation_counts_for_the_whole_project(hosts: Hosts, tmp_path: Path) -> None:
    hosts.run("h1", f"{PIP} {hello(tmp_path, '1.0')}")
    hosts.run("h2", f"{PIP} {hello(tmp_path, '2.0')}", session="b")
    # Both sessions have followers everywhere. The first one's change arrives last.
    hosts.follow("h1", "b")
    hosts.follow("h2", "a")
    for host in ("h1", "h2"):
        assert hosts.run(host, "!hello-say", session="a").text == "hello 2.0\r\n"
    # And an uninstallation is not undone by a session that has not heard of it.
    hosts.run("h1", "!pip uninstall -q -y hello", session="b")
    hosts.follow("h2", "b")
    hosts.end("h2", "a")
    assert "hello" not in hosts.run("h2", "%pip list", session="a").text


@pytest.mark.heavy
def test_a_package_that_is_too_large_stays(hosts: Hosts, tmp_path: Path) -> None:
    hosts.child("h2")
    large = f"import nbos_kernel.packages.baggage as it\nit.MAX_PACKAGE = 1000\n{PIP} {hello(tmp_path, '1.0')}"
    result = hosts.run("h1", large)
    assert result.stderr.count("NB0916: package 'hello' stays on this host") == 1
    assert "NB0916" not in hosts.run("h1", "import hello").stderr
    assert len(hosts.follow("h2")) == 1
    result = hosts.run("h2", "print(sum([1, 2]))")
    assert result.text == "3\n" and "NB0917: package 'hello' is not on this host" in result.stderr and "%pip install hello==1.0" in result.stderr
    hosts.run("h2", f"{PIP} {hello(tmp_path, '1.0')}")
    result = hosts.run("h2", "import hello\nprint(hello.VERSION)")
    assert result.text == "1.0\n" and "NB0917" not in result.stderr


@pytest.mark.heavy
def test_a_broken_installation_costs_no_session(hosts: Hosts, tmp_path: Path) -> None:
    package = hello(tmp_path, "1.0")
    hosts.run("h1", f"{PIP} {package}")
    site = next(hosts.environment("h1").glob("lib/*/site-packages"))
    # As a pip that was killed leaves it, a disk that lost data, and a user who deleted too much.
    (site / "hello-1.0.dist-info" / "RECORD").unlink()
    (site / "other-1.0.dist-info").mkdir()
    (site / "other-1.0.dist-info" / "RECORD").write_bytes(b'\xff"\x00\n,')
    (site / "broken.pth").write_text("import nothing_of_that_name\n")
    (hosts.environment("h1") / ".nbos-packages.json").write_text("[")
    (hosts.environment("h1") / "pyvenv.cfg").unlink()
    hosts.end("h1")
    assert hosts.run("h1", "import sys\nprint(sys.prefix)").text == f"{hosts.environment('h1')}\n"
    result = hosts.run("h1", f"{PIP} --force-reinstall {package}")
    assert hosts.run("h2", "import hello\nprint(hello.VERSION)").text == "1.0\n", result.text


def test_a_full_disk_is_said_and_the_package_comes_when_there_is_room(hosts: Hosts, tmp_path: Path) -> None:
    hosts.child("h2")
    full = "import shutil\nroom, shutil.disk_usage = shutil.disk_usage, lambda path: type('', (), {'free': 0})"
    hosts.children["h2", "a"].execute(full)
    hosts.run("h1", f"{PIP} {hello(tmp_path, '1.0')}")
    assert "disk is full" in str(hosts.follow("h2"))
    assert "NB0917" in hosts.children["h2", "a"].execute("print(len([1]))").stderr
    # The variable of a `for` statement would keep the collector's last object, which may be any table of the shim, in the session.
    due = "[setattr(lack, 'retry_at', 0) for lack in __import__('gc').get_objects() if type(lack).__name__ == '_Lack'];"
    hosts.children["h2", "a"].execute(f"shutil.disk_usage = room\n{due}")
    assert hosts.children["h2", "a"].execute("import hello; hello.VERSION").text == "'1.0'"


def test_a_cell_that_installs_nothing_pays_for_one_look_at_one_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    site = tmp_path / "site"
    site.mkdir()
    os.utime(site, (1, 1))
    monkeypatch.setattr(environment, "_current", [Environment(str(tmp_path), str(site), (), True)])
    bag, scans = Baggage(Chunks()), []
    monkeypatch.setattr(baggage, "scan", lambda here: scans.append(here) or {})
    bag.open()
    for _ in range(10):
        bag.before()
        assert bag.changed(Delta()) == []
    assert len(scans) == 1


def test_without_an_environment_a_kernel_starts_and_pip_changes_nothing(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("in the way")
    child = Child(more_env={"NBOS_ENVIRONMENT": str(tmp_path / "file" / "environment")}).ready()
    assert child.execute("import os; os.environ['PIP_DRY_RUN']").text == "'1'"
    assert "cannot be made" in child.log()
    child.end()


@pytest.mark.parametrize("arguments", [(), ("--audit",)])
def test_a_kernel_that_was_started_ahead_is_like_any_other(tmp_path: Path, arguments: tuple[str, ...]) -> None:
    env = {"NBOS_ENVIRONMENT": str(tmp_path / "environment"), "PIP_REQUIRE_VIRTUALENV": "1"}
    ahead, other = Child(arguments=arguments).ready(), start(tmp_path / "environment")
    ahead.send({"t": "begin", "env": env, "cwd": str(tmp_path)})
    assert ahead.frame()[0]["t"] == "begun"
    first = ahead.execute("import sys, os, site\nprint(sys.prefix, sys.executable, os.environ['VIRTUAL_ENV'], site.getsitepackages()[0])")
    other.execute("import sys, os, site")
    assert first.text == other.execute("print(sys.prefix, sys.executable, os.environ['VIRTUAL_ENV'], site.getsitepackages()[0])").text
    assert first.text.startswith(env["NBOS_ENVIRONMENT"])
    # The harness sets this switch itself.
    ours = "[name for name in os.environ if name.startswith('NBOS_')]"
    assert other.execute(ours).text == ahead.execute(ours).text == "['NBOS_CHECK']"
    # None of it is taken for the notebook's doing.
    assert not [key for key in (group["key"] for delta, _ in ahead.scrub() for group in delta["groups"]) if "patch" in key or "table" in key]
    ahead.execute(f"{PIP} {hello(tmp_path, '1.0')}")
    result = ahead.execute("import hello\ng = hello.Greeting()\ng.text")
    assert (result.text, result.stderr) == ("'hello 1.0'", "")
    ahead.end(), other.end()
