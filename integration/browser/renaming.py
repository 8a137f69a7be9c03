"""Renames in JupyterLab's file browser: `renaming.py STEP ADDRESS TOKEN DIRECTORY`."""

from __future__ import annotations

import re
import sys

from notebook import Notebook, browse
from playwright.sync_api import Locator, Page, expect


def _entry(page: Page, name: str) -> Locator:
    return page.locator("#filebrowser .jp-DirListing-itemText", has_text=re.compile(f"^{re.escape(name)}$"))


def rename_folder(page: Page, old: str, new: str) -> None:
    """Renames a folder of the top directory. The file browser shows that directory afterwards."""
    if not page.locator("#filebrowser").is_visible():
        page.locator(".jp-SideBar [data-id=filebrowser]").click()
    page.locator("#filebrowser .jp-BreadCrumbs-home").click()
    _entry(page, old).click(button="right")
    page.locator(".lm-Menu [data-command='filebrowser:rename']").click()
    page.locator(".jp-DirListing-editor").fill(new)
    page.keyboard.press("Enter")
    expect(_entry(page, new)).to_be_visible()


def folder(page: Page, address: str, token: str) -> None:
    page.goto(f"{address}/lab/tree/work/a.ipynb?token={token}")
    # The notebook names no kernel yet.
    page.locator(".jp-Dialog .jp-mod-accept").click()
    notebook = Notebook(page)
    notebook.says("import os; kept = 42; print(os.path.basename(os.getcwd()))", "work")
    rename_folder(page, "work", "play")
    notebook.says("print(kept, *__session__.split('/')[-2:])", "42 play a.ipynb")
    page.keyboard.press("Control+s")
    expect(page.locator(".jp-mod-dirty")).to_have_count(0)
    page.goto(f"{address}/lab/tree/play/a.ipynb")
    Notebook(page).says("print(kept, os.path.basename(os.getcwd()))", "42 play")


if __name__ == "__main__":
    browse(globals()[sys.argv[1]], *sys.argv[2:])
