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
