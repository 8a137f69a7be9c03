"""Clients of agents, dashboards, tests and books. Each runs a cell that only a kernel of nbos can answer."""

from __future__ import annotations

import asyncio
import os
import re
import subprocess
import sys
from pathlib import Path
from urllib.request import urlopen

import nbformat
import pexpect
import pytest
from cluster import TOKEN, URL, ask
from jupyter_kernel_client import JupyterKernelClient
from mcp import ClientSession, StdioServerParameters, stdio_client
from nbformat.v4 import new_code_cell, new_notebook, new_output

PROGRAMS = Path(sys.prefix) / "bin"
MYST = Path(sys.prefix) / "node/node_modules/.bin/myst"
FIRST, SECOND, ANSWER = "import nbos_kernel", "%%gpu 2\nprint('leased', len(nbos_kernel.gpus()))", "leased 2"
WITHIN = 120


def write(folder: Path, kernel: str, stored: str) -> None:
    cells = [new_code_cell(FIRST, execution_count=1), new_code_cell(SECOND, execution_count=2)]
    cells[1].outputs = [new_output("stream", text=f"{stored}\n")]
    kernelspec = {"name": kernel, "display_name": "Python", "language": "python"}
    nbformat.write(new_notebook(cells=cells, metadata={"kernelspec": kernelspec}), folder / "in.ipynb")


def test_jupyter_kernel_client() -> None:
    with JupyterKernelClient(server_url=URL, token=TOKEN) as kernel:
        started = kernel.id
        kernel.execute(FIRST, timeout=WITHIN)
        assert "".join(it["text"] for it in kernel.execute(SECOND, timeout=WITHIN)["outputs"]) == f"{ANSWER}\n"
        assert kernel.execute("1 / 0", timeout=WITHIN)["outputs"][0]["ename"] == "ZeroDivisionError"
    assert started not in [it["id"] for it in ask("GET", "/api/kernels")]


def test_the_execution_tool_of_jupyter_mcp_server() -> None:
    async def answers() -> list[str]:
        server = StdioServerParameters(command=str(PROGRAMS / "jupyter-mcp-server"), env={"JUPYTER_URL": URL, "JUPYTER_TOKEN": TOKEN})
        async with stdio_client(server, sys.__stderr__) as streams, ClientSession(*streams) as session:
            await session.initialize()
            return [str((await session.call_tool("execute_code", {"code": code, "timeout": 60})).content) for code in (FIRST, SECOND)]

    assert ANSWER in asyncio.run(asyncio.wait_for(answers(), WITHIN))[1]


def test_voila(tmp_path: Path) -> None:
    write(tmp_path, "echo", "old")
    words = ["--no-browser", "--Voila.ip=127.0.0.1", "in.ipynb"]
    with pexpect.spawn(str(PROGRAMS / "voila"), words, cwd=tmp_path, timeout=WITHIN) as voila:
        voila.expect(re.compile(rb"http://127\.0\.0\.1:\d+/"))
        with urlopen(voila.after.decode(), timeout=WITHIN) as page:
            assert ANSWER in page.read().decode()
        voila.sendintr()
        voila.expect(pexpect.EOF)


@pytest.mark.parametrize(("stored", "summary"), [(ANSWER, "2 passed"), ("leased 3", "1 failed, 1 passed")])
def test_nbval(tmp_path: Path, stored: str, summary: str) -> None:
    write(tmp_path, "echo", stored)
    ended = subprocess.run([PROGRAMS / "pytest", "--nbval", "in.ipynb"], cwd=tmp_path, capture_output=True, text=True, timeout=WITHIN)
    assert summary in ended.stdout


@pytest.mark.skipif(not MYST.exists(), reason="it needs Node.js and npm")
def test_mystmd(tmp_path: Path) -> None:
    write(tmp_path, "python3", "old")
    # A theme of its own keeps myst from downloading one.
    (tmp_path / "theme").mkdir()
    (tmp_path / "theme/template.yml").write_text("myst: v1\nkind: site\n")
    (tmp_path / "myst.yml").write_text("version: 1\nproject: {}\nsite: {template: ./theme}\n")
    variables = {"JUPYTER_BASE_URL": URL, "JUPYTER_TOKEN": TOKEN}
    subprocess.run([MYST, "build", "--execute", "--site"], cwd=tmp_path, env=os.environ | variables, check=True, timeout=WITHIN)
    assert ANSWER in "".join(it.read_text() for it in tmp_path.glob("_build/site/content/*.json"))
