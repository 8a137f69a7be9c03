"""first_page.py NBOS: how soon a new browser shows JupyterLab and its first cell.

It writes docs/internals/results/first-page.md. `just bench-first-page` runs it.
"""

from __future__ import annotations

import shutil
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from page import facts, table, write
from playwright.sync_api import Browser, sync_playwright
from servers import TOKEN, Server, cluster

ROUNDS = 21
FLAGS = ["--disable-background-networking", "--disable-component-update", "--disable-gpu", "--no-first-run"]
FIGURES = ("until the launcher is shown, ms", "from its click to the first cell's result, ms", "requests", "KB received")
RECEIVED = "performance.getEntriesByType('resource').map(it => it.transferSize)"


def visit(browser: Browser, server: Server, number: int) -> list[float]:
    """The browser's cache and JupyterLab's workspace are new."""
    with browser.new_context() as context:
        page = context.new_page()

        def until(condition: str) -> float:
            # Playwright's own waits look only every few tenths of a second.
            page.wait_for_function(condition, polling=10)
            return time.perf_counter()

        began = time.perf_counter()
        page.goto(f"http://127.0.0.1:{server.port}/lab/workspaces/w{number}?token={TOKEN}", wait_until="commit")
        shown = until("document.querySelector('.jp-LauncherCard[data-category=Notebook]')")
        until("!document.querySelector('#jupyterlab-splash')")
        clicked = time.perf_counter()
        page.locator(".jp-LauncherCard[data-category=Notebook]").first.dispatch_event("click")
        until("document.querySelector('#jp-main-statusbar')?.textContent.includes('| Idle')")
        page.locator(".jp-CodeCell .cm-content").fill("6 * 7")
        page.keyboard.press("Shift+Enter")
        answered = until("document.querySelector('.jp-OutputArea-output')?.textContent === '42'")
        sizes = page.evaluate(RECEIVED)
    for kernel in server.ask("GET", "kernels"):
        server.ask("DELETE", f"kernels/{kernel['id']}")
    server.rest()
    return [(shown - began) * 1000, (answered - clicked) * 1000, len(sizes), sum(sizes) / 1000]


def main() -> None:
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        server = stack.enter_context(cluster(Path(sys.argv[1]).resolve(), None, folder / "nbos", lab=True))
        browser = stack.enter_context(sync_playwright()).chromium.launch(executable_path=shutil.which("chromium"), args=FLAGS)
        visits = [visit(browser, server, number) for number in range(ROUNDS + 1)]
    # The first visit reads the files from the disk.
    rows = [(name, f"{median(it[at] for it in visits[1:]):.0f}") for at, name in enumerate(FIGURES)]
    write(
        "first-page.md",
        "# The first page\n\nChromium opens JupyterLab with an empty cache, makes a notebook and runs one cell.\n"
        f"No extension is installed. The figures are medians of {ROUNDS} visits.\n\n"
        f"{facts('bench-first-page')}{table(['what', 'measured'], rows)}",
    )


if __name__ == "__main__":
    main()
