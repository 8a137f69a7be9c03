"""The same cells in a plain ipykernel with Kishu, which is the nearest other undo for notebooks."""

from __future__ import annotations

import os
import subprocess
import time
from pathlib import Path

EMPTY_NOTEBOOK = '{"cells": [], "metadata": {}, "nbformat": 4, "nbformat_minor": 5}'
# Seconds for one cell. Kishu stores the large array when it is made.
PATIENCE = 90


def measure(folder: Path, setup: str, rounds: int) -> tuple[list[float], list[float]]:
    """The seconds of each small cell and of each undo. Raises ImportError where Kishu is not installed."""
    folder.mkdir()
    (folder / "bench.ipynb").write_text(EMPTY_NOTEBOOK)
    # Its test mode does not wait for a page to save the notebook, which only makes it faster.
    os.environ.update(KISHU_PATH_ROOT=str(folder), TEST_NOTEBOOK_PATH=str(folder / "bench.ipynb"), ENV_KISHU_TEST_MODE="1")
    import kishu  # noqa: F401
    from jupyter_client.manager import start_new_kernel

    manager, client = start_new_kernel(cwd=str(folder), stderr=subprocess.DEVNULL)

    def run(code: str, *, is_cell: bool = True) -> float:
        """Kishu sends its own commands as silent requests."""
        start = time.perf_counter()
        reply = client.execute_interactive(code, silent=not is_cell, timeout=PATIENCE, output_hook=lambda _: None)
        if reply["content"]["status"] != "ok":
            raise RuntimeError(f"`{code}`: {reply['content'].get('ename')}: {reply['content'].get('evalue')}")
        return time.perf_counter() - start

    try:
        run("from kishu import init_kishu; init_kishu()", is_cell=False)
        run(setup)
        run("_kishu._bench = _kishu._kishu_graph.head()", is_cell=False)
        cells, undos = [], []
        for _ in range(rounds):
            cells.append(run("x += 1"))
            undos.append(run("_kishu.checkout(_kishu._bench, skip_notebook=True)", is_cell=False))
            run("assert x == 0", is_cell=False)
        return cells, undos
    finally:
        client.stop_channels()
        manager.shutdown_kernel(now=True)
