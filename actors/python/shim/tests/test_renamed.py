"""A process that runs follows its renamed directory and notebook."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest
from replica import Child
from test_start import begin, merged


@pytest.mark.parametrize("is_copy", [False, True])
def test_a_standby_follows_into_the_renamed_directory(child: Child, tmp_path: Path, is_copy: bool) -> None:
    old, new = tmp_path / "old", tmp_path / "new"
    (old / "sub").mkdir(parents=True)
    (old / "helper.py").write_text("")
    standby = Child("h2").ready()
    for one in (child, standby):
        begin(one, {"JPY_SESSION_NAME": str(old / "a.ipynb"), "NBOS_KERNEL": "1234"}, old)
    result = child.execute("import os, sys\n%cd sub")
    assert not any("__session__" in group["names"] for group in result.delta["groups"])
    assert standby.apply(*merged(result)) == []
    if is_copy:
        shutil.copytree(old, new)
        shutil.rmtree(old)
    else:
        old.rename(new)
    told = json.dumps({"directory": str(new), "notebook": str(new / "a.ipynb")}).encode()
    header, body = merged(result)
    header["groups"] = [{"key": "@renamed", "names": [], "rank": 0, "size": len(told), "buffers": []}, *header["groups"]]
    assert standby.apply(header, told + body) == []
    look = "import helper, ipykernel; print(os.getcwd(), _dh[0], __session__, os.path.basename(ipykernel.get_connection_file()))"
    assert standby.execute(look).text.split() == [str(new / "sub"), str(new), str(new / "a.ipynb"), "kernel-1234.json"]
    standby.end()


@pytest.mark.parametrize("is_stored_again", [False, True])
def test_a_mapped_file_follows_and_leaves_a_new_file_of_its_old_name_alone(child: Child, tmp_path: Path, is_stored_again: bool) -> None:
    old, new = tmp_path / "old", tmp_path / "new"
    old.mkdir()
    begin(child, {}, old)
    results = [child.execute("import numpy, os\nm = numpy.memmap('m', 'u1', 'w+', shape=1)")]
    old.rename(new)
    shutil.copytree(new, old)
    renames = json.dumps([[1, str(old), str(new)]])
    if is_stored_again:
        results.append(child.execute(f"os.environ['NBOS_RENAMES'] = {renames!r}\nboth = [m]"))
    standby = Child("h2").ready()
    begin(standby, {"NBOS_RENAMES": renames}, new)
    for result in results:
        assert standby.apply(*merged(result)) == []
    standby.execute("m[0] = 7; m.flush()")
    standby.end()
    assert [(folder / "m").read_bytes() for folder in (old, new)] == [b"\0", b"\7"]


OPENS = """
import gzip, numpy, os, sqlite3
def fill(text):
    with open("a.txt", "w") as f, gzip.open("a.gz", "wt") as z, open("a.bin", "w") as b:
        f.write(text), z.write(text), b.write(text)
    made = sqlite3.connect("a.db", isolation_level=None)
    made.execute("create table t as select ?", [text])
    made.close()
def rename(to):
    for end in ("txt", "gz", "bin", "db"):
        os.renames(f"a.{end}", f"{to}.{end}")
fill("old")
f, z, m, db = open("a.txt"), gzip.open("a.gz", "rt"), numpy.memmap("a.bin", mode="r"), sqlite3.connect("a.db")
"""
READS = ["f.read()", "z.read()", "bytes(m).decode()", "db.execute('select * from t').fetchone()[0]"]


def read_elsewhere(folder, *results):
    standby = Child("h2").ready()
    begin(standby, {}, folder)
    for result in results:
        standby.apply(*merged(result))
    read = [standby.execute(f"print({code})") for code in READS]
    standby.end()
    return read


@pytest.mark.parametrize("to", ["b", "deep/below/b"])
def test_open_files_follow_a_rename_of_their_own(child, tmp_path, to):
    begin(child, {}, tmp_path)
    stored = child.execute(OPENS)
    child.execute(f"rename({to!r}); fill('new')")
    assert [it.text + it.stderr for it in read_elsewhere(tmp_path, stored)] == ["old\n"] * 4


def test_open_files_are_found_in_the_directory_of_an_imported_session(child, tmp_path):
    old, new = tmp_path / "old", tmp_path / "new"
    old.mkdir()
    begin(child, {}, old)
    stored = child.execute(OPENS)
    old.rename(new)
    old.mkdir()
    child.execute(f"os.chdir({str(old)!r}); fill('new')")
    assert [it.text + it.stderr for it in read_elsewhere(new, stored)] == ["old\n"] * 4


def test_a_living_object_is_stored_with_its_own_file_after_a_rename(child, tmp_path):
    begin(child, {}, tmp_path)
    first = child.execute(OPENS)
    second = child.execute("rename('b'); fill('new'); all = [f, z, m]; db.commit(); n, c = numpy.memmap('a.bin'), sqlite3.connect('a.db')")
    assert [it["name"] for it in second.delta["pinned"]] == ["db"]
    assert [it.text + it.stderr for it in read_elsewhere(tmp_path, first, second)[:3]] == ["old\n"] * 3


def test_a_file_that_has_taken_the_name_is_not_opened(child, tmp_path):
    begin(child, {}, tmp_path)
    stored = child.execute(OPENS)
    child.execute("rename('.trash/a'); fill('new' * 9999)")
    for read in read_elsewhere(tmp_path, stored):
        assert "another file has taken its name" in read.reply["evalue"]


@pytest.mark.parametrize("is_copy", [False, True])
def test_a_file_of_the_same_size_is_named_once_unless_it_is_a_copy(child, tmp_path, is_copy):
    begin(child, {}, tmp_path)
    stored = child.execute(OPENS)
    child.execute("rename('.trash/a'); fill('new')")
    if is_copy:
        shutil.copytree(tmp_path / ".trash", tmp_path, dirs_exist_ok=True)
    first, *later = read_elsewhere(tmp_path, stored)
    assert [it in first.stderr for it in ("NB0939", "a.txt", "a.gz", "a.bin", "a.db")] == [not is_copy] * 5
    assert [it.text + it.stderr for it in later] == ["old\n" if is_copy else "new\n"] * 3


def test_a_write_to_a_database_does_not_send_its_connection_again(child, tmp_path):
    begin(child, {}, tmp_path)
    child.execute(OPENS)
    written = child.execute("db.execute('insert into t values (zeroblob(9999))'); db.commit()")
    assert not any("db" in group["names"] for group in written.delta["groups"])


@pytest.mark.parametrize("handler", ["FileHandler('h.txt')", "FileHandler('h.txt', 'w')", "handlers.RotatingFileHandler('h.txt')"])
def test_a_log_follows_a_rename_that_its_process_hears_of_after_the_load(child: Child, tmp_path: Path, handler: str) -> None:
    old, new = tmp_path / "old", tmp_path / "new"
    old.mkdir()
    standby = Child("h2").ready()
    for one in (child, standby):
        begin(one, {}, old)
    emit = "handler.emit(logging.makeLogRecord({'msg': 'a'}))"
    result = child.execute(f"import logging.handlers\nhandler = logging.{handler}\n{emit}")
    old.rename(new)
    standby.apply(*merged(result))
    told = json.dumps({"directory": str(new), "renames": json.dumps([[1, str(old), str(new)]])}).encode()
    groups = [{"key": "@renamed", "names": [], "rank": 0, "size": len(told), "buffers": []}]
    standby.apply(merged(result)[0] | {"groups": groups}, told)
    error = standby.execute(emit).evalue
    standby.end()
    assert (error, (new / "h.txt").read_text()) == ("", "a\na\n")
