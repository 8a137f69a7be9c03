"""The programs with which people run notebooks, by the kernelspec and by jupyter_server's client of gateways."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import cluster
import nbformat
import pexpect
import pytest
import websocket
from cluster import TOKEN, URL, ask

PROGRAMS = Path(sys.prefix) / "bin"
MANAGER = "jupyter_server.gateway.managers.GatewayKernelManager"
SOCKETS = URL.replace("http", "ws", 1)
GATEWAY = {"JUPYTER_GATEWAY_URL": URL, "JUPYTER_GATEWAY_AUTH_TOKEN": TOKEN, "JUPYTER_GATEWAY_WS_URL": f"{SOCKETS}/?token={TOKEN}&path="}
NBCONVERT = ["jupyter-nbconvert", "--execute", "--to=notebook", "--output=out.ipynb", "in.ipynb"]
COMMANDS = {
    "nbclient": ["jupyter-execute", "--kernel_name=echo", "--output=out", "in.ipynb"],
    "papermill": ["papermill", "--kernel=echo", "in.ipynb", "out.ipynb"],
    "nbconvert": [*NBCONVERT, "--ExecutePreprocessor.kernel_name=echo"],
    "nbconvert by address": [*NBCONVERT, f"--ExecutePreprocessor.kernel_manager_class={MANAGER}"],
    "papermill by address": ["python", "-c", f"import papermill as p; p.execute_notebook('in.ipynb', 'out.ipynb', kernel_manager_class='{MANAGER}')"],
}


@pytest.mark.parametrize("way", COMMANDS if cluster.WHOLE else ["papermill", "nbconvert by address"])
def test_a_notebook_runs_with_a_gpu_of_the_cluster(way: str, tmp_path: Path) -> None:
    cells = [nbformat.v4.new_code_cell(code) for code in ("import nbos_kernel", "%%gpu 2\nlen(nbos_kernel.gpus())")]
    kernelspec = {"name": "python3", "display_name": "Python", "language": "python"}
    nbformat.write(nbformat.v4.new_notebook(cells=cells, metadata={"kernelspec": kernelspec}), tmp_path / "in.ipynb")
    program, *arguments = COMMANDS[way]
    subprocess.run([PROGRAMS / program, *arguments], cwd=tmp_path, env=os.environ | GATEWAY, check=True, timeout=120)
    assert [output.data["text/plain"] for output in nbformat.read(tmp_path / "out.ipynb", 4).cells[1].outputs] == ["2"]


def test_an_address_needs_the_right_token() -> None:
    kernel = f"/api/kernels/{ask('POST', '/api/kernels')['id']}"
    for base in ("", "/?token=&path=", "/?token=wrong&path="):
        with pytest.raises(websocket.WebSocketBadStatusException, match="401"):
            websocket.create_connection(f"{SOCKETS}{base}{kernel}/channels", timeout=60)
    ask("DELETE", kernel)


def test_jupyter_console() -> None:
    with pexpect.spawn(str(PROGRAMS / "jupyter-console"), ["--kernel=echo", "--simple-prompt", "--no-confirm-exit"], timeout=60) as console:
        console.expect_exact("In [1]")
        console.sendline("import nbos_kernel; print(6 * 7, nbos_kernel.gpus())")
        console.expect_exact("42 []")
        console.expect_exact("In [2]")
        console.sendeof()
        console.expect(pexpect.EOF)


@pytest.mark.skipif(shutil.which("npm") is None, reason="it needs Node.js and npm")
def test_the_client_of_jupyterlab_and_vs_code() -> None:
    modules = {"NODE_PATH": str(Path(sys.prefix) / "node/node_modules")}
    subprocess.run(["node", Path(cluster.__file__).with_name("services.js")], env=os.environ | modules, check=True, timeout=120)
