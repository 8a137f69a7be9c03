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
