"""File descriptors as bare numbers, and locks on files."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, complaints
from moving import moving

START = "import fcntl, os, pathlib, tempfile"
OPEN = "fd = os.open('a', os.O_RDWR | os.O_CREAT)"
SHOW = "pathlib.Path(path).read_text()"
TEMPORARY = "fd, path = tempfile.mkstemp(dir='.')"
MOVING = {
    "wrapped": [TEMPORARY, "with os.fdopen(fd, 'w') as f: f.write('hello')", SHOW],
    "position": [TEMPORARY, *(f"os.write(fd, b'{it}')" for it in "abcd"), "os.close(fd)", SHOW],
    "again": [TEMPORARY, f"os.close(fd); {TEMPORARY}", "os.write(fd, b'b')", SHOW],
    "appended": ["fds = {'log': os.open(path := 'a', os.O_WRONLY | os.O_CREAT | os.O_APPEND)}", *["os.write(fds['log'], b'a')"] * 3, SHOW],
    "folder": ["os.makedirs('d/e'); fd = os.open('d', os.O_RDONLY)", "os.listdir(fd)"],
    "null": ["fd = os.open(os.devnull, os.O_WRONLY)", "os.write(fd, b'abc')"],
    "chance": ["pathlib.Path('a').write_text('abcd' * 9999); f = open('a', 'rb'); n = f.fileno()", *["f.read(3)"] * 4],
    "just imported": [
        "from pathlib import Path\nfrom tempfile import mkstemp as make\nfd, path = make(dir='.')",
        "os.write(fd, b'a')",
        SHOW,
    ],
    "other file first": [TEMPORARY, "log = open('log', 'w')", "os.write(fd, b'a')", "os.write(fd, b'b')", SHOW],
}
STAYING = {
    "pipe": "end, fd = os.pipe()",
    "duplicate": f"{OPEN}; other = os.dup(fd)",
    "duplicate of an object": "f = open('a', 'w'); fd = os.dup(f.fileno())",
    "deleted": f"{OPEN}; os.remove('a')",
    "locked": f"{OPEN}; fcntl.flock(fd, fcntl.LOCK_EX)",
}


@pytest.mark.parametrize("change", [MOVE, pytest.param(CRASH, marks=pytest.mark.heavy)])
@pytest.mark.parametrize("name", [it if it == "position" else pytest.param(it, marks=pytest.mark.heavy) for it in MOVING])
def test_a_number_leads_to_its_file_in_another_process(name, change):
    check_beside_plain([START, *(step for cell in MOVING[name] for step in (cell, change))][:-1])


@pytest.mark.heavy
@pytest.mark.parametrize("name", STAYING)
def test_the_cell_that_names_a_descriptor_which_stayed_is_told(name):
    with moving() as session:
        session.run(START, STAYING[name])
        session.move()
        session.run("os.getcwd()")
        session.move()
        assert (session.run("os.write(fd, b'a')"), complaints(session)) == ("1", [])
        session.crash()
        session.attempt("os.fstat(fd)")
        [notice] = complaints(session)
        assert "NB0421" in notice and "'fd'" in notice


@pytest.mark.heavy
def test_an_old_position_does_not_overwrite_newer_data(tmp_path):
    with moving() as session:
        session.run(START, OPEN.replace("'a'", repr(str(tmp_path / "a"))))
        (tmp_path / "a").write_text("newer")
        session.crash()
        session.attempt("os.write(fd, b'a')")
        assert (tmp_path / "a").read_text() == "newer" and "'fd'" in complaints(session)[0]


@pytest.mark.heavy
@pytest.mark.parametrize("lock", ["flock", "lockf"])
def test_a_file_is_pinned_while_it_is_locked(lock):
    with moving() as session:
        session.run(START, "f = open('a', 'w')", f"fcntl.{lock}(f, fcntl.LOCK_EX)")
        assert session.pinned() == ["f"]
        session.run(f"fcntl.{lock}(f, fcntl.LOCK_UN)")
        assert session.pinned() == []
        session.move()
        session.run(f"fcntl.{lock}(f, fcntl.LOCK_EX | fcntl.LOCK_NB)")
