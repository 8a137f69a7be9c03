"""JupyterLab in a real browser, used as people do: `notebook.py STEP ADDRESS TOKEN DIRECTORY`.

`first` logs in and fills a new notebook; `again` finds it as it was, with its living session; `loses` loses what is behind the page;
`simple` opens it in Jupyter Notebook; `terminal` keeps a shell through a change of language; `history` undoes cells and forks a notebook.
Pictures of the page, and what the browser complained about, are left in the directory.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from urllib.parse import quote

from playwright.sync_api import Locator, Page, Response, expect, sync_playwright

# Other programs may need the processor as well.
PATIENCE = int(os.environ.get("NBOS_PATIENCE", "90")) * 1000
FLAGS = [
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-gpu",
    "--disable-quic",
    "--disable-sync",
    "--no-first-run",
]
NAME = "my plan.ipynb"
PLOT = "import matplotlib.pyplot as plt\nplt.plot([1, 4, 2])\nplt.show()"
SLIDER = "import ipywidgets\nslider = ipywidgets.IntSlider(3)\nslider"
LINES = "import time\nfor line in range(100):\n    print('line', line, flush=True)\n    time.sleep(0.025)"
# It outlasts a reload on a busy machine, and hurries once the new page has shown it as running.
SLOW_LINES = "import os\n" + LINES.replace("0.025", "0.02 if line < 10 or os.path.exists('seen') else 1")
ALL_LINES = " ".join(f"line {line}" for line in range(100))


class Notebook:
    """The notebook that is open in the page, once its kernel can run cells."""

    def __init__(self, page: Page) -> None:
        self.page = page
        panel = page.locator(".jp-NotebookPanel:not(.lm-mod-hidden)")
        self.cells = panel.locator(".jp-Notebook .jp-CodeCell")
        # JupyterLab forgets cells that are run before.
        if "/notebooks/" in page.url:
            expect(panel.locator(".jp-Notebook-ExecutionIndicator")).to_have_attribute("data-status", "idle")
        else:
            expect(page.locator("#jp-main-statusbar")).to_contain_text("| Idle")
        # The page adds cells while it loads a notebook; the last one is empty.
        expect(self.cells.last.locator(".cm-content")).to_have_text("")

    def start(self, code: str) -> Locator:
        """Runs code in the last cell, and gives the cell."""
        cell = self.cells.last
        number = self.cells.count()
        if self.cells.locator("iframe").count():
            # Chromium routes a click by its last picture, in which an app's frame may still be where the cell has scrolled to.
            cell.locator(".cm-content").focus()
        else:
            cell.locator(".cm-content").click()
        # The keys go to an app's frame, which is another process, until the focus has left it.
        expect(cell.locator(".cm-editor.cm-focused")).to_be_visible()
        self.page.keyboard.insert_text(code)
        self.page.keyboard.press("Shift+Enter")
        # A new cell comes below the last one.
        expect(self.cells).to_have_count(number + 1)
        return self.cells.nth(number - 1)

    def run(self, code: str) -> Locator:
        """The same, when the cell has ended."""
        cell = self.start(code)
        ended(cell)
        return cell

    def says(self, code: str, text: str) -> None:
        expect(self.run(code).locator(".jp-OutputArea-output")).to_have_text(text)


def ended(cell: Locator) -> None:
    expect(cell.locator(".jp-InputPrompt")).to_have_text(re.compile(r"\[\d+\]:"))


def first(page: Page, address: str, token: str) -> None:
    page.goto(address)
    expect(page).to_have_url(re.compile("/login"))
    page.get_by_label("Token").fill("not the token")
    page.get_by_role("button").click()
    expect(page.get_by_role("alert")).to_be_visible()
    page.get_by_label("Token").fill(token)
    page.get_by_role("button").click()
    page.locator(".jp-LauncherCard[data-category=Notebook]").first.click()
    notebook = Notebook(page)
    with page.expect_response(lambda answer: "/gaps" in answer.url and answer.ok):
        notebook.says("kept = 6 * 7; print(kept)", "42")
    expect(notebook.run(PLOT).locator("img")).to_be_visible()
    handle = notebook.run(SLIDER).locator(".noUi-handle")
    handle.focus()
    page.keyboard.press("ArrowRight")
    page.keyboard.press("ArrowRight")
    expect(handle).to_have_attribute("aria-valuenow", "5.0")
    notebook.says("print(slider.value)", "5")
    page.keyboard.press("Control+s")
    page.locator(".jp-Dialog input[type=text], .jp-Dialog input:not([type])").first.fill(NAME)
    page.get_by_role("button", name="Rename and Save").click()
    expect(page.locator(".jp-Dialog")).to_have_count(0)
    expect(page.locator(".jp-mod-dirty")).to_have_count(0)
    expect(page).to_have_url(re.compile(quote(NAME)))
    page.screenshot(path="first.png")
    page.reload()
    check(page)


def again(page: Page, address: str, token: str) -> None:
    page.goto(f"{address}/lab/tree/{quote(NAME)}?token={token}")
    expect(page).to_have_url(re.compile("^[^?]*$"))
    check(page)


def simple(page: Page, address: str, token: str) -> None:
    page.goto(f"{address}/tree?token={token}")
    with page.expect_popup() as opened:
        page.locator(".jp-DirListing-item", has_text=NAME).dblclick()
    expect(opened.value).to_have_url(f"{address}/notebooks/{quote(NAME)}")
    check(opened.value)
    expect(opened.value.locator(".noUi-handle")).to_have_attribute("aria-valuenow", "5.0")
    opened.value.screenshot(path="simple.png")


def terminal(page: Page, address: str, token: str) -> None:
    def run(command: str) -> None:
        page.locator(".jp-Terminal .xterm").click()
        page.keyboard.type(f"{command}\n")

    def says(words: str, text: str) -> None:
        """The terminal is a canvas, but its title is text."""
        run(f'PS1=; PROMPT_COMMAND=; printf "\\033]0;%s\\007" "{words}"')
        expect(page.locator("#jp-main-dock-panel .lm-TabBar-tab.lm-mod-current")).to_have_text(text)

    page.goto(f"{address}/lab/workspaces/shell?token={token}")
    with page.expect_response(lambda it: it.request.method == "PUT" and "terminal:1" in (it.request.post_data or "")):
        page.locator(".jp-LauncherCard", has_text="Terminal").click()
    run("kept=$((6 * 7))")
    says("$(ls my*) $(env | grep -c NBOS)", f"{NAME} 0")
    page.get_by_role("menuitem", name="Settings").click()
    for item in ("Language", "German (Germany)"):
        page.locator(".lm-Menu-itemLabel", has_text=item).click()
    page.get_by_role("button", name="Change and reload").click()
    expect(page.get_by_role("menuitem", name="Datei")).to_be_visible()
    says("$kept", "42")
    page.screenshot(path="terminal.png")
    run("exit")
    expect(page.locator(".jp-Terminal")).to_have_count(0)


def history(page: Page, address: str, token: str) -> None:
    def choose(menu: str, item: str | re.Pattern[str]) -> None:
        page.get_by_role("menuitem", name=menu, exact=True).click()
        page.locator(".lm-Menu-itemLabel", has_text=item).click()

    def variable(name: str) -> Locator:
        return panel.locator(f".nbos-variable[title^='{name},'] span").nth(1)

    page.goto(f"{address}/lab/workspaces/history?token={token}")
    page.set_viewport_size({"width": 1100, "height": 620})
    page.locator(".jp-LauncherCard[data-category=Notebook]").first.click()
    notebook, panel, undone = Notebook(page), page.locator("#nbos-history"), page.locator(".jp-Cell.nbos-undone")
    for code in ("import numpy as np; rate = 0.1", "data = np.ones((2000, 64))", "%mark prepared"):
        notebook.start(code)
    second = notebook.run("data = data[:10]; note = '<b>bold</b>'")
    notebook.says("rate = 0.5; print(rate)", "0.5")
    page.locator(".jp-SideBar [data-id=filebrowser]").click()
    choose("Kernel", "Show History and Variables")
    expect(variable("data")).to_have_text("10 × 64")
    expect(panel).to_contain_text("note = '<b>bold</b>'")
    texts = notebook.cells.all_inner_texts()

    choose("Kernel", "Undo Last Cell")
    expect(page.locator(".jp-toast-message")).to_contain_text("Changed: rate")
    expect(page.locator(".jp-toast-message")).to_contain_text("Your variables are as they were before cell")
    expect(panel).to_contain_text("before an undo or redo")
    expect(panel).to_contain_text("Modules: np")
    expect(variable("rate")).to_have_text("0.1")
    expect(undone).to_have_count(1)
    second.locator(".jp-InputPrompt").click(button="right")
    page.locator(".lm-Menu-itemLabel", has_text="Go Back to Before This Cell").click()
    expect(variable("data")).to_have_text("2000 × 64")
    expect(undone).to_have_count(2)
    assert notebook.cells.all_inner_texts() == texts
    expect(page.locator(".jp-toast-message")).to_have_count(0)
    page.screenshot(path="history-light.png")
    choose("Kernel", "Redo Undone Cell")
    expect(undone).to_have_count(1)

    panel.get_by_role("option").filter(has_text="prepared").click()
    expect(variable("data")).to_have_text("2000 × 64")
    choose("Settings", re.compile("^Theme$"))
    page.locator(".lm-Menu-itemLabel", has_text=re.compile("^JupyterLab Dark$")).click()
    expect(page.locator("body")).to_have_attribute("data-jp-theme-light", "false")
    expect(page.locator("#jupyterlab-splash")).to_have_count(0)
    page.screenshot(path="history-dark.png")

    choose("Kernel", "Fork into a New Notebook")
    expect(page.locator("#jp-main-dock-panel .lm-TabBar-tab.lm-mod-current")).to_contain_text("-Copy1.ipynb")
    # The page has the cells of both notebooks, and the copy's come last.
    expect(notebook.cells).to_have_count(2 * len(texts))
    Notebook(page).says("rate *= 2; print(rate, len(data))", "0.2 10")
    page.screenshot(path="history-fork.png")
    page.locator("#jp-main-dock-panel .lm-TabBar-tab", has_text=re.compile(r"Untitled\d*\.ipynb")).click()
    notebook.cells = page.locator(".jp-NotebookPanel").first.locator(".jp-CodeCell")
    notebook.says("print(rate)", "0.1")


def loses(page: Page, address: str, token: str) -> None:
    """The page is at h1. It loses the host that runs its cells, its gateway during a cell, and itself during another one."""
    page.on("dialog", lambda dialog: dialog.accept())
    # JupyterLab says that its server is away if it looks in the moment in which the gateway starts again.
    away = page.get_by_role("dialog", name="Server Connection Error")
    page.add_locator_handler(away, lambda: away.locator(".jp-Dialog-footer button").click())
    page.goto(f"{address}/lab/tree/{quote(NAME)}?token={token}")
    notebook = Notebook(page)
    move(page, address, token, "h2")
    kill("h2")
    notebook.says("print(kept, slider.value)", "42 5")

    move(page, address, token, "h3")
    cell = notebook.start(LINES)
    output = cell.locator(".jp-OutputArea-output")
    expect(output).to_contain_text("line 9")
    kill("h1")
    killed = time.monotonic()
    expect(output).to_have_text(ALL_LINES)
    ended(cell)
    print(f"all lines and the reply {time.monotonic() - killed:.1f} s after the gateway was killed")
    handle = notebook.cells.nth(2).locator(".noUi-handle")
    handle.focus()
    page.keyboard.press("ArrowRight")
    notebook.says("print(slider.value)", "6")
    notebook.run("slider.value = 5")

    Path("seen").unlink(missing_ok=True)
    cell = notebook.start(SLOW_LINES)
    expect(cell.locator(".jp-OutputArea-output")).to_contain_text("line 9")
    with page.expect_response(lambda answer: answer.request.method == "PUT" and "/api/contents/" in answer.url and answer.ok):
        page.keyboard.press("Control+s")
    expect(page.locator(".jp-Dialog")).to_have_count(0)
    number = notebook.cells.count() - 2
    page.reload()
    cell = notebook.cells.nth(number)
    expect(cell.locator(".jp-InputPrompt")).to_have_text("[*]:")
    page.screenshot(path="reloaded.png")
    Path("seen").touch()
    expect(cell.locator(".jp-OutputArea-output")).to_have_text(ALL_LINES)
    ended(cell)
    page.keyboard.press("Control+s")
    expect(page.locator(".jp-mod-dirty")).to_have_count(0)


def move(page: Page, address: str, token: str, host: str) -> None:
    """Has another host run the notebook's cells."""
    headers = {"Authorization": f"token {token}"}
    kernels = f"{address}/api/cluster/kernels"
    kernel = page.request.get(kernels, headers=headers).json()[0]["id"]
    moved = page.request.post(f"{kernels}/{kernel}/handover", headers=headers, data={"to": host}, timeout=PATIENCE)
    assert moved.ok, moved.text()


def kill(node: str) -> None:
    """Ends a node of the cluster in this directory, which is started again."""
    nodes = json.loads(Path("state/connection.json").read_text())["nodes"]
    os.kill(next(known["pid"] for known in nodes if known["name"] == node), signal.SIGKILL)


def check(page: Page) -> None:
    """The notebook is there with its outputs, and its session with the variables."""
    notebook = Notebook(page)
    expect(notebook.cells.first.locator(".jp-OutputArea-output")).to_have_text("42")
    expect(notebook.cells.nth(1).locator("img")).to_be_visible()
    notebook.says("print(kept, slider.value)", "42 5")
    page.keyboard.press("Control+s")
    expect(page.locator(".jp-mod-dirty")).to_have_count(0)


def browse(step: Callable[[Page, str, str], None], address: str, token: str, directory: str) -> None:
    """Runs a step in a new browser."""
    name = step.__name__
    os.chdir(directory)
    flags = [*FLAGS, "--no-sandbox"] if os.geteuid() == 0 else FLAGS
    expect.set_options(timeout=PATIENCE)
    with sync_playwright() as playwright, tempfile.TemporaryDirectory() as profile, Path(f"{name}.log").open("w") as log:
        browser = playwright.chromium.launch_persistent_context(
            profile,
            executable_path=shutil.which("chromium"),
            args=flags,
            chromium_sandbox=os.geteuid() != 0,
            viewport={"width": 1400, "height": 1600},
        )
        browser.set_default_timeout(PATIENCE)
        page = browser.pages[0]
        page.on("console", lambda said: print(said.type, said.text, file=log))

        def note(answer: Response) -> None:
            # The page's own files are hundreds, and would hide what came before a failure.
            if answer.status >= 400 or "/static/" not in answer.url:
                print(answer.status, answer.request.method, answer.url, file=log)

        page.on("response", note)
        page.on("requestfailed", lambda request: print("failed", request.method, request.url, request.failure, file=log))
        try:
            step(page, address, token)
        except AssertionError:
            for shown in page.locator(".jp-Dialog, .jp-toast-message, .jp-mod-dirty, .jp-CodeCell").all():
                print(f"{shown.get_attribute('class')}: {shown.inner_text()[:200]!r}", file=sys.stderr)
            raise
        finally:
            page.screenshot(path=f"{name}-end.png")
            browser.close()


if __name__ == "__main__":
    browse(globals()[sys.argv[1]], *sys.argv[2:])
