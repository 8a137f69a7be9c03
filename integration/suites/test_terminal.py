"""A terminal and the notebooks of its folder have one Python. `cli::papermill` starts the cluster, which serves this directory."""

from __future__ import annotations

import json
import os
import subprocess
import urllib.request
import zipfile
from pathlib import Path

import nbformat
import websocket
from nbformat.v4 import new_code_cell, new_notebook


def type_in_terminal(folder: str, command: str) -> str:
    """Returns all that a new terminal has shown when the command has ended."""
    url, headers = os.environ["NBOS_URL"].rstrip("/"), {"Authorization": f"token {os.environ['NBOS_TOKEN']}"}
    request = urllib.request.Request(f"{url}/api/terminals", json.dumps({"cwd": folder}).encode(), headers)
    with urllib.request.urlopen(request, timeout=60) as answer:
        name = json.load(answer)["name"]
    socket = websocket.create_connection(f"ws{url[4:]}/terminals/websocket/{name}", header=headers, timeout=120)
    socket.send(json.dumps(["stdin", f"{command}; exit\r"]))
    shown = ""
    while (message := json.loads(socket.recv()))[0] != "disconnect":
        shown += message[1] if message[0] == "stdout" else ""
    return shown


def imports(folder: str) -> bool:
    nbformat.write(new_notebook(cells=[new_code_cell("import of_terminal")]), f"{folder}/a.ipynb")
    ran = subprocess.run([os.environ["NBOS"], "run", f"{folder}/a.ipynb", "--state-dir", os.environ["NBOS_STATE"]], timeout=300)
    return ran.returncode == 0


def test_pip_installs_for_the_notebooks_of_the_folder() -> None:
    for folder in ("work", "other"):
        Path(folder).mkdir()
    with zipfile.ZipFile("of_terminal-1-py3-none-any.whl", "w") as wheel:
        wheel.writestr("of_terminal.py", "")
        wheel.writestr("of_terminal-1.dist-info/METADATA", "Metadata-Version: 2.1\nName: of_terminal\nVersion: 1\n")
        wheel.writestr("of_terminal-1.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        wheel.writestr("of_terminal-1.dist-info/RECORD", "")
    # The test must not change the machine's Python when it fails.
    is_the_projects = 'case "$(command -v pip)" in "${VIRTUAL_ENV:-none}"/*) ;; *) exit;; esac'
    install = "pip install --no-index ../*.whl && python -c 'import ipykernel, of_terminal; print(6 * 7000)'"
    assert "42000" in type_in_terminal("work", f"{is_the_projects}; {install}")
    assert imports("work")
    assert not imports("other")
