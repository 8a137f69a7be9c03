"""Extensions with a server part, and the export: `servers.py STEP ADDRESS TOKEN DIRECTORY`.

The cluster's Python must be `target/python-extensions`, except for `export_html`.
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
import time
from pathlib import Path

from notebook import Notebook, browse
from playwright.sync_api import Page, expect


def make_repository(folder: Path) -> None:
    """Makes a folder a repository with one commit and an author, for whom the Git panel would ask otherwise."""
    folder.mkdir(exist_ok=True)
    for command in ("init -b main", "config user.name Ada", "config user.email ada@example.org", "commit --allow-empty -m Begin"):
        subprocess.run(["git", *command.split()], cwd=folder, check=True, capture_output=True)


def commit(page: Page, name: str, message: str) -> None:
    """Commits a saved file with the Git panel, and goes back to the file browser, which must show the repository."""
    page.locator(".jp-SideBar [data-id=jp-git-sessions]").click()
    panel = page.locator("#jp-git-sessions")
    row = panel.locator(f"[title^='{name} ']").first
    # The button shows only under the mouse, and the row moves away while the panel lays itself out.
    button, deadline = row.locator("button[title='Stage this change'], button[title='Track this file']"), time.monotonic() + 30
    while not button.is_visible():
        assert time.monotonic() < deadline, "the row shows no button under the mouse"
        row.hover()
    button.dispatch_event("click")
    panel.get_by_placeholder(re.compile("^Commit message")).fill(message)
    with page.expect_response(re.compile("/git/.*commit")) as committed:
        panel.get_by_role("button", name="Commit", exact=True).click()
        if name.endswith(".ipynb"):
            page.get_by_role("button", name="Keep Outputs & Commit").click()
    assert committed.value.ok, committed.value.text()
    expect(row).to_have_count(0)
    page.locator(".jp-SideBar [data-id=filebrowser]").click()


def export_html(page: Page) -> str:
    """Exports the current notebook from the menu, and gives the downloaded text."""
    page.get_by_role("menuitem", name="File", exact=True).click()
    page.locator(".lm-Menu-itemLabel", has_text="Save and Export Notebook As").click()
    with page.expect_download() as download:
        page.locator(".lm-Menu-itemLabel", has_text=re.compile("^HTML$")).click()
    assert download.value.suggested_filename.endswith(".html"), download.value.suggested_filename
    return Path(download.value.path()).read_text()


def save(page: Page) -> None:
    with page.expect_response(lambda it: it.request.method == "PUT" and "/api/contents/" in it.url) as saved:
        page.keyboard.press("Control+s")
    assert saved.value.ok, saved.value.text()
    expect(page.locator(".jp-mod-dirty")).to_have_count(0)


def extensions(page: Page, address: str, token: str) -> None:
    make_repository(Path("work"))
    cell: dict[str, object] = {"cell_type": "code", "id": "a", "metadata": {}, "source": "", "outputs": [], "execution_count": None}
    kernel = {"name": "python3", "display_name": "Python 3", "language": "python"}
    metadata = {"kernelspec": kernel, "jupytext": {"formats": "ipynb,py:percent"}}
    Path("work/plan.ipynb").write_text(json.dumps({"cells": [cell], "metadata": metadata, "nbformat": 4, "nbformat_minor": 5}))
    page.goto(f"{address}/lab/tree/work/plan.ipynb?token={token}")
    notebook = Notebook(page)
    notebook.says("large = b'x' * 300_000_000; print(6 * 7)", "42")
    expect(page.locator("#jp-main-statusbar")).to_contain_text(re.compile(r"Mem:\s+[345]\d\d\.\d\d MB"))
    page.locator(".jp-SideBar [data-id=kernelusage-panel-id]").click()
    expect(page.locator("#kernelusage-panel-id")).to_contain_text(re.compile(r"Kernel Host:\s*h1"))
    page.screenshot(path="usage.png")

    # The language server finds a mistake that no kernel has seen.
    notebook.cells.last.locator(".cm-content").click()
    page.keyboard.insert_text("unknown_name")
    expect(notebook.cells.last.locator(".cm-lintRange")).to_have_text("unknown_name")
    page.keyboard.press("Control+a")
    page.keyboard.press("Delete")

    # The second save would ask a question if the gateway and jupytext described the file differently.
    save(page)
    notebook.says("print('second')", "second")
    save(page)
    script = Path("work/plan.py")
    assert "print('second')" in script.read_text()
    commit(page, "plan.py", "First plan")
    assert ">42\n" in export_html(page)
    page.screenshot(path="extensions.png")

    script.write_text(script.read_text().replace("print('second')", "print('edited outside')"))
    page.reload()
    expect(notebook.cells.nth(1)).to_contain_text("edited outside")
    expect(notebook.cells.first.locator(".jp-OutputArea-output")).to_have_text("42")

    Path("work/text.py").write_text("# %%\nrate = 5\n\n# %%\n")
    page.locator("#filebrowser button[title^=Refresh], #filebrowser jp-button[title^=Refresh]").click()
    page.locator(".jp-DirListing-item", has_text="text.py").click(button="right")
    page.locator(".lm-Menu-itemLabel", has_text="Open With").click()
    page.locator(".lm-Menu-itemLabel", has_text="Jupytext Notebook").click()
    opened = page.locator(".jp-NotebookPanel").last.locator(".jp-CodeCell")
    expect(opened.first.locator(".cm-content")).to_have_text("rate = 5")


if __name__ == "__main__":
    browse(globals()[sys.argv[1]], *sys.argv[2:])
