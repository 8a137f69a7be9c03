"""Which files a process tells its replica of, on hosts with disks of their own. What becomes of them there is tested in `actors/files`."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from replica import Child, Result

from nbos_kernel.project.directory import Project
from nbos_kernel.project.disks import DISKS

APART = {"NBOS_SEPARATE_HOSTS": "1"}


class Host:
    """A process in a directory of its own."""

    def __init__(self, folder: Path, **more_env: str) -> None:
        self.dir = folder
        self.child = Child(cwd=str(folder), more_env={**APART, **more_env}).ready()

    def run(self, code: str) -> set[str]:
        """The files that the process tells of with a cell."""
        self.result: Result = self.child.execute(code)
        assert self.result.status == "ok", self.result.text
        return self.told()

    def told(self) -> set[str]:
        told, self.child.files = self.child.files, []
        assert len(told) == len(set(told))
        return set(told)


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Host]:
    made = Host(tmp_path)
    yield made
    made.child.end()


def test_a_running_cell_sends_what_is_closed_and_names_what_a_child_process_still_writes(host: Host) -> None:
    host.child.client.execute("open('done', 'w').close()\n!sleep 600 > log")
    host.child.side.settimeout(0.5)
    end = time.monotonic() + host.child.deadline
    while not (host.child.written and host.child.written[-1]["saved"]["count"]) and time.monotonic() < end:
        with suppress(TimeoutError):
            host.child.frame()
    assert host.told() == {"done"}
    assert host.child.written[-1] == {"saved": {"named": ["done"], "count": 1}, "unsaved": {"named": ["log"], "count": 1}}


STEPS = {
    "new": [("open('a.csv', 'w').write('x,y')", {"a.csv"}), ("print(open('a.csv').read())", set()), ("open('a.csv', 'a').write('1')", {"a.csv"})],
    "same_size": [("open('s', 'w').write('one')", {"s"}), ("open('s', 'w').write('two')", {"s"})],
    "rename_over": [("open('a', 'w').write('a')\nopen('b', 'w').write('b')", {"a", "b"}), ("import os\nos.replace('a', 'b')", {"a", "b"})],
    "folders": [("import os\nos.makedirs('a/b')\nopen('a/b/c', 'w').close()", {"a", "a/b", "a/b/c"}), ("os.rename('a', 'z')", {"a", "a/b", "a/b/c", "z", "z/b", "z/b/c"})],
    "modes": [("import os\nopen('run.sh', 'w').write('#!')", {"run.sh"}), ("os.chmod('run.sh', 0o755)", {"run.sh"})],
    "links": [("import os\nos.symlink('/etc/passwd', 'out')", {"out"}), ("os.remove('out')", {"out"})],
    "names": [("open(b'caf\\xe9 %\\n', 'wb').write(b'latin')", {"caf\udce9 %\n"})],
    "shell": [("!echo one > s.txt && mkdir d && touch d/e", {"s.txt", "d", "d/e"})],
    "hidden": [("!mkdir -p .git __pycache__ .cache sub/.ipynb_checkpoints && touch .git/x .env .nbos-1 .cache/c __pycache__/m sub/.ipynb_checkpoints/n sub/file a.kept-1", {".git", ".git/x", ".env", "sub", "sub/file"})],
}


@pytest.mark.parametrize("name", STEPS)
def test_what_a_cell_writes_is_told(host: Host, name: str) -> None:
    for code, files in STEPS[name]:
        assert host.run(code) == files
        assert "NB091" not in host.result.stderr and "NB0904" not in host.result.stderr


def test_files_of_one_size_and_time_are_told_apart(host: Host) -> None:
    """Elsewhere nothing else says that the second has taken the place of the first."""
    code = "import os\nfor name in 'ab': open(name, 'w').write(name); os.utime(name, ns=(5, 1_000_000_007))\nbefore = os.stat('b').st_mtime_ns"
    host.run(code)
    assert host.run("os.replace('a', 'b')") == {"a", "b"}
    host.run("print(os.stat('b').st_mtime_ns - before)")
    assert host.result.text == "1\n"


@pytest.mark.parametrize("others", [0, 30])
def test_what_a_cell_does_to_a_file_that_came_since_the_last_one_is_told(host: Host, others: int) -> None:
    host.run(f"import os, shutil\nfor n in range({others}): open(str(n), 'w').close()")
    for placed, code, files in (
        ("b.csv", "os.rename('b.csv', 'done.csv')", {"b.csv", "done.csv"}),
        ("a.zip", "os.remove('a.zip')", {"a.zip"}),
        ("d/e/f", "shutil.rmtree('d')", {"d", "d/e", "d/e/f"}),
    ):
        (host.dir / placed).parent.mkdir(parents=True, exist_ok=True)
        (host.dir / placed).write_text("theirs")
        assert host.run(code) == files
        assert host.run("os.system('true')") == set()
    (host.dir / "conf").write_text("one")
    os.utime(host.dir / "conf", (5, 5))
    assert host.run("open('new', 'w').write('two'); os.utime('new', (5, 5)); os.replace('new', 'conf')") == {"conf"}
    assert (host.dir / "conf").stat().st_mtime_ns == 5_000_000_001


def test_what_must_not_travel_stays_and_is_named_once(host: Host) -> None:
    made = {
        ".ssh": ("mkdir .ssh; touch .ssh/id", "keys"),
        "sub/.netrc": ("touch sub/.netrc", "passwords"),
        ".venv": ("mkdir -p .venv/lib; touch .venv/pyvenv.cfg .venv/lib/x", "packages"),
        "env": ("mkdir -p env/conda-meta; touch env/python", "packages"),
        "node_modules": ("mkdir node_modules; touch node_modules/x", "packages"),
        ".state": ("mkdir -p .state/nodes .state/secrets; touch .state/secrets/mesh", "state directory"),
    }
    host.run("!mkdir sub")
    for name, (code, why) in made.items():
        assert host.run(f"!{code}") == set()
        assert f"NB0914: '{name}' stays on this host" in host.result.stderr and why in host.result.stderr
        assert host.run(f"!touch {name}; rm -r {name}") == set() and host.result.stderr == ""
        assert host.run(f"!{code}") == set() and host.result.stderr == ""


def test_hidden_names_of_a_home_directory_stay(tmp_path: Path) -> None:
    host = Host(tmp_path, HOME=str(tmp_path))
    assert host.run("!mkdir -p .config/tool repo/.git; touch .config/tool/token .bash_history repo/.git/HEAD") == {"repo", "repo/.git", "repo/.git/HEAD"}
    assert host.result.stderr.count("NB0914") == 1 and "'.bash_history' stays on this host" in host.result.stderr
    host.child.end()


def test_a_database_has_its_rows_in_its_own_file_after_a_cell(host: Host) -> None:
    host.run("import sqlite3; db = sqlite3.connect('a.db'); db.execute('pragma journal_mode = wal'); db.execute('create table t (n)'); db.commit()")
    assert "a.db" in host.run("db.execute('insert into t values (1)'); db.commit()")
    assert (host.dir / "a.db-wal").stat().st_size == 0
    host.run("print(db.execute('pragma busy_timeout').fetchone())")
    assert host.result.text == "(5000,)\n"


def test_what_was_there_before_stays_where_it_is(tmp_path: Path) -> None:
    (tmp_path / "mine.txt").write_text("of this host")
    host = Host(tmp_path)
    assert host.run("open('new', 'w').write('x')") == {"new"}
    assert host.run("open('mine.txt', 'a').write('x')") == {"mine.txt"}
    host.child.end()


def test_what_came_from_another_host_is_not_the_work_of_the_next_cell(host: Host) -> None:
    host.run("open('a', 'w').write('x')")
    (host.dir / "theirs").write_text("x")
    host.child.apply({"t": "apply", "need": None, "groups": [], "deferred": [], "failed": [], "deleted": [], "pinned": [], "execution_count": 3}, b"")
    assert host.run("open('b', 'w').write('x')") == {"b"}


def test_many_files_are_said_once(host: Host) -> None:
    many = "import os\nfor d in range(11):\n    os.makedirs(f'deep/{d}')\n    for n in range(1000): open(f'deep/{d}/{n}', 'w').close()\nopen('top', 'w').write('x')"
    told = host.run(many)
    assert "top" in told and host.result.stderr.count("NB0914") == 1
    # The order of the directory decides which files stay behind.
    folders = os.listdir(host.dir / "deep")
    assert told.issuperset(f"deep/{d}/{n}" for d in folders[:9] for n in range(1000))
    sent = f"deep/{folders[0]}/1"
    assert host.run(f"os.remove({sent!r})\nopen('top', 'w').write('y')") >= {"top", sent}
    assert "NB0914" not in host.result.stderr
    assert host.run("for d in range(11): os.mknod(f'deep/{d}/new')").issuperset(f"deep/{d}/new" for d in os.listdir(host.dir / "deep")[:10])


def test_what_a_first_cell_writes_at_once_is_new_beside_too_many_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NBOS_SEPARATE_HOSTS", "1")
    monkeypatch.setattr("nbos_kernel.project.tree.MAX_FILES", 3)
    monkeypatch.setattr(DISKS, "carries", DISKS.carries)
    # A file has the time of the clock's last tick, and most rounds are shorter than a tick.
    for folder in (tmp_path / str(number) for number in range(20)):
        folder.mkdir()
        project = Project()
        project.open(str(folder))
        project.before()
        for name in "abcd":
            (folder / name).touch()
        project.changed()
        assert len(project.saved) == 3


def test_a_home_directory_is_not_swept_up(tmp_path: Path) -> None:
    home = tmp_path / "home"
    (home / "photos").mkdir(parents=True)
    (home / "photos/one").write_text("1")
    host = Host(home, HOME=str(home))
    code = "import os\nopen('a', 'w').write('x')\nopen('photos/two', 'w').write('x')\nos.mkdir('new')\nopen('new/b', 'w').write('x')"
    assert host.run(code) == {"a", "new", "new/b"}
    assert host.run("open('new/c', 'w').write('x')") == {"new/c"}
    host.child.end()


def test_in_a_home_directory_folders_of_other_hosts_are_looked_at(tmp_path: Path) -> None:
    for folder in ("photos", "runs/7"):
        (tmp_path / folder).mkdir(parents=True)
        (tmp_path / folder / "old").write_text("1")
    host = Host(tmp_path, HOME=str(tmp_path))
    host.child.folders = ["runs"]
    assert host.run("!touch photos/new runs/7/new") == {"runs/7/new"}
    host.child.end()


def test_what_is_no_file_is_said_once(host: Host) -> None:
    assert "f" in host.run("import os, socket\nos.mkfifo('pipe')\nsocket.socket(socket.AF_UNIX).bind('sock')\nopen('f', 'w').write('x')")
    assert "'pipe' stays on this host: it is a pipe" in host.result.stderr and "'sock' stays on this host: it is a socket" in host.result.stderr
    assert host.run("open('f', 'a').write('x')") == {"f"} and host.result.stderr == ""


def test_all_is_found_beside_many_files(tmp_path: Path) -> None:
    """There the system tells where something has changed."""
    for number in range(300):
        path = tmp_path / f"old{number // 50}/{number}"
        path.parent.mkdir(exist_ok=True)
        path.write_text("old")
    host = Host(tmp_path)
    for code, files in (
        ("import os\nopen('old0/1', 'a').write('new')\nopen('new', 'w').write('x')", {"old0/1", "new"}),
        ("os.makedirs('a/b')\nopen('a/b/c', 'w').write('x')", {"a", "a/b", "a/b/c"}),
        ("os.rename('a', 'z')", {"a", "a/b", "a/b/c", "z", "z/b", "z/b/c"}),
        ("!echo more >> z/b/c; chmod 600 new; rm old0/1", {"z/b/c", "new", "old0/1"}),
    ):
        assert host.run(code) == files
    told = host.run("import mmap\nwith open('old1/60', 'r+b') as f, mmap.mmap(f.fileno(), 0) as m:\n    m[:] = b'mmm'")
    host.child.scrub()
    assert told | host.told() == {"old1/60"}
    host.child.end()


def test_a_writer_that_goes_on_after_the_cell_is_followed(host: Host) -> None:
    host.run("import subprocess\np = subprocess.Popen('for i in $(seq 40); do echo line $i >> w; sleep 0.005; done', shell=True)")
    host.run("import time\nwhile p.poll() is None: time.sleep(0.01)")
    assert host.run("print(open('w').read())") == set()
    assert host.result.text.endswith("line 40\n\n")


def test_what_the_replica_says_of_files_is_shown_once(host: Host) -> None:
    news = "NB0918: 'a' was changed in two places at once"
    content = {"code": "x = 1", "silent": False, "store_history": True, "user_expressions": {}, "allow_stdin": False, "stop_on_error": True}
    for times in (1, 0):
        message = host.child.client.session.msg("execute_request", content, metadata={"nbos": {"files": [news, 7]}})
        host.child.client.shell_channel.send(message)
        assert host.child.result(message["header"]["msg_id"]).stderr.count(news) == times


def test_a_session_goes_on_without_its_descriptors(host: Host) -> None:
    """Code that closes a number twice closes another file's."""
    host.run("import os\nfor d in os.listdir('/proc/self/fd'):\n    try:\n        if os.readlink(f'/proc/self/fd/{d}') == os.getcwd(): os.close(int(d))\n    except OSError: pass")
    assert host.run("other = open('/dev/null')\nopen('a', 'w').write('x')") == {"a"}
    assert "NB0904" not in host.result.stderr


def test_where_hosts_share_their_disks_nothing_is_looked_at(tmp_path: Path) -> None:
    child = Child(cwd=str(tmp_path)).ready()
    child.execute("open('a', 'w').write('x')")
    assert child.files == [] and os.listdir(tmp_path) == ["a"]
    child.end()
