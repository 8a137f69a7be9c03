"""nbos in JupyterLab's page, and widgets that a notebook installs: `lab.py STEP ADDRESS TOKEN DIRECTORY`."""

from __future__ import annotations

import re
import sys
from pathlib import Path

from notebook import Notebook, browse, ended
from playwright.sync_api import Locator, Page, expect

# The cell holds its GPUs until the file `go` is there. `eval` keeps nbos from proving that it needs none.
HOLDS = "import os, time\nwhile not eval('os').path.exists('go'): time.sleep(0.05)\nos.remove('go')"
COUNTER = """import anywidget, traitlets
class Counter(anywidget.AnyWidget):
    _esm = '''export default { render({ model, el }) {
        const button = el.appendChild(document.createElement('button'));
        const draw = () => { button.textContent = 'count ' + model.get('count'); };
        button.onclick = () => { model.set('count', model.get('count') + 1); model.save_changes(); };
        model.on('change:count', draw); draw();
    } }'''
    count = traitlets.Int(0).tag(sync=True)
counter = Counter(); counter"""


def choose_gpus(page: Page, label: str) -> None:
    """Chooses the GPUs of the open notebook, such as "2 GPUs"."""
    page.locator("#nbos-status").click()
    page.get_by_label("GPUs of this notebook").select_option(label=label)
    page.get_by_role("button", name="Ok", exact=True).click()
    expect(page.locator(".jp-Dialog")).to_have_count(0)


def see_lease(page: Page, gpus: str) -> str:
    """Waits until the status bar shows that the running cell holds these GPUs, such as "2 GPUs". Gives the host."""
    expect(page.locator("#nbos-status .nbos-held")).to_have_text(gpus)
    return str(page.locator("#nbos-status span").first.inner_text())


def install(page: Page, packages: str) -> Notebook:
    """Installs packages in the open notebook, which must have a name, and reloads the page as the cell asks."""
    cell = Notebook(page).run(f"%pip install -q {packages}")
    expect(cell.locator(".nbos-notice")).to_contain_text("reload the page")
    with page.expect_event("load"):
        page.get_by_role("button", name="Save and Reload").click()
    return Notebook(page)


def move_widget(notebook: Notebook) -> Locator:
    """Shows a widget of anywidget and clicks it. Gives its button, which says "count 1"."""
    button = notebook.run(COUNTER).get_by_role("button", name="count")
    button.click()
    expect(button).to_have_text("count 1")
    notebook.says("print(counter.count)", "1")
    return button


def open_new(page: Page, address: str, token: str, name: str) -> Notebook:
    cell = {
        "cell_type": "code",
        "id": "first",
        "source": "",
        "metadata": {},
        "outputs": [],
        "execution_count": None,
    }
    metadata = {"kernelspec": {"name": "python3", "display_name": "Python 3"}}
    content = {
        "cells": [cell],
        "metadata": metadata,
        "nbformat": 4,
        "nbformat_minor": 5,
    }
    headers = {"Authorization": f"token {token}"}
    assert page.request.put(
        f"{address}/api/contents/{name}.ipynb",
        headers=headers,
        data={"type": "notebook", "content": content},
    ).ok
    page.goto(f"{address}/lab/workspaces/{name}/tree/{name}.ipynb?token={token}")
    return Notebook(page)


def choose(page: Page, menu: str, *items: str) -> None:
    page.get_by_role("menuitem", name=menu, exact=True).click()
    for item in items:
        page.locator(".lm-Menu-itemLabel", has_text=re.compile(f"^{item}$")).click()


def status(page: Page, address: str, token: str) -> None:
    def holds(gpus: str, magic: str = "") -> None:
        cell = notebook.start(magic + HOLDS)
        host = see_lease(page, gpus)
        Path("go").touch()
        expect(cell.locator(".nbos-gpu-time")).to_have_text(re.compile(rf"^{gpus} for [\d.:]+ \w+ on {host}"))

    headers = {"Authorization": f"token {token}"}
    for change in (
        {"limits": {"user": "admin", "gpus": 16}},
        {"price": {"gpu_hour": 3600}},
    ):
        assert page.request.post(f"{address}/api/cluster/settings", headers=headers, data=change).ok
    page.set_viewport_size({"width": 1100, "height": 700})
    notebook, item = (
        open_new(page, address, token, "train"),
        page.locator("#nbos-status"),
    )
    page.locator(".jp-SideBar [data-id=filebrowser]").click()
    notebook.run("rate = 0.1")
    expect(item).to_have_text(re.compile(r"^h\d·no GPU·safe on 3 hosts$"))
    choose_gpus(page, "2 GPUs")
    expect(item).to_contain_text("2 GPUs on demand")
    holds("2 GPUs")

    refused = notebook.start("%%gpu 99\npass")
    expect(refused.locator(".nbos-stopped")).to_contain_text("NB0")
    mixed = notebook.run("import sys; print('mine\\nnbos: a <b>notice</b>\\nmine too', file=sys.stderr); raise OSError('NB0701: mine')")
    expect(mixed.locator(".nbos-notice")).to_have_text("[nbos] a <b>notice</b>")
    expect(mixed.locator(".jp-RenderedText:visible")).to_contain_text(["mine", "mine too", "Traceback"])
    cell = notebook.start(HOLDS)
    see_lease(page, "2 GPUs")
    page.screenshot(path="status-light.png")
    choose(page, "Settings", "Theme", "JupyterLab Dark")
    expect(page.locator("body")).to_have_attribute("data-jp-theme-light", "false")
    expect(page.locator("#jupyterlab-splash")).to_have_count(0)
    page.screenshot(path="status-dark.png")
    item.click()
    expect(page.get_by_role("row", name="This kernel").get_by_role("cell")).to_have_text([re.compile(it) for it in (".", "[1-9]", "[1-9]")])
    expect(page.get_by_role("row", name="GPUs at once").get_by_role("cell")).to_have_text(["GPUs at once (user admin)", "2", "16"])
    page.screenshot(path="status-dialog.png")
    page.get_by_role("button", name="Cancel").click()

    # The cell ends an hour later, behind another tab.
    choose(page, "File", "New Launcher")
    expect(item).to_be_hidden()
    page.evaluate("() => { const now = Date.now; Date.now = () => now() + 3600e3; }")
    page.evaluate("() => { window.Notification = class { static permission = 'granted'; constructor(text) { window.told = text; } }; }")
    Path("go").touch()
    expect(page.locator(".jp-toast-message")).to_contain_text(re.compile(r"train.ipynb has finished after 1:0\d h"))
    assert "train.ipynb has finished" in page.evaluate("window.told")
    page.get_by_role("button", name="Show", exact=True).click()
    ended(cell)

    # The choice holds in a new page with a new kernel, and a cell's own comes first.
    page.keyboard.press("Control+s")
    expect(page.locator(".jp-mod-dirty")).to_have_count(0)
    page.goto("about:blank")
    session = page.request.get(f"{address}/api/sessions", headers=headers).json()[0]
    assert page.request.delete(f"{address}/api/sessions/{session['id']}", headers=headers).ok
    page.set_viewport_size({"width": 1100, "height": 1600})
    page.goto(f"{address}/lab/workspaces/train/tree/train.ipynb?token={token}")
    notebook = Notebook(page)
    holds("2 GPUs")
    holds("1 GPU", "%%gpu 1\n")
    page.keyboard.press("Control+s")
    expect(page.locator(".jp-mod-dirty")).to_have_count(0)

    # Jupyter Notebook has no status bar.
    simple = page.context.new_page()
    simple.goto(f"{address}/notebooks/train.ipynb")
    expect(Notebook(simple).run("eval('1')").locator(".nbos-gpu-time")).to_contain_text("2 GPUs")
    choose(simple, "Kernel", "Choose GPUs…")
    expect(simple.get_by_label("GPUs of this notebook")).to_have_value("2")
    simple.close()

    # Another notebook waits for the GPUs of all hosts.
    others = [page.context.new_page() for _ in range(3)]
    for number, other in enumerate(others):
        open_new(other, address, token, f"other{number}").start("%%gpu 4\nimport time; time.sleep(600)")
        see_lease(other, "4 GPUs")
        other.close(run_before_unload=False)
    cell = notebook.start(HOLDS)
    expect(item).to_contain_text("waits for 2 GPUs, no. 1 in line")
    expect(cell).to_contain_text("waiting for 2 GPUs")
    page.screenshot(path="status-waiting.png")
    for session in page.request.get(f"{address}/api/sessions", headers=headers).json():
        if session["path"].startswith("other"):
            assert page.request.delete(f"{address}/api/sessions/{session['id']}", headers=headers).ok
    see_lease(page, "2 GPUs")
    expect(cell).not_to_contain_text("waiting for 2 GPUs")
    Path("go").touch()
    ended(cell)


def away(page: Page, address: str, token: str) -> None:
    notebook, dialog = (
        open_new(page, address, token, "away"),
        page.get_by_role("dialog", name="Server Connection Error"),
    )
    page.route("**/api**", lambda route: route.abort())
    page.route("**/api/**", lambda route: route.abort())
    expect(dialog).to_be_visible()
    page.unroute_all()
    expect(dialog).to_have_count(0)
    notebook.says("print(6 * 7)", "42")


def widgets(page: Page, address: str, token: str) -> None:
    open_new(page, address, token, "widgets").run("kept = 42")
    # The cluster has other versions of anywidget and plotly.
    notebook = install(page, "anywidget==0.9.18 ipympl==0.10.0 plotly==7.3.0 nbformat==5.10.4")
    move_widget(notebook)
    bars = notebook.run("import plotly.express as px; px.bar(y=[1, 3, kept])")
    expect(bars.locator(".js-plotly-plot .point")).to_have_count(3)
    expect(bars).not_to_contain_text("Error")
    figure = notebook.run("%matplotlib widget\nimport matplotlib.pyplot as plt\nplt.plot([1, 4, 2]);")
    expect(figure.locator(".jupyter-matplotlib-figure canvas").first).to_be_visible()
    figure.locator(".jupyter-matplotlib-figure canvas").last.hover()
    expect(figure.locator(".jupyter-matplotlib-footer")).to_contain_text("(x, y)")
    expect(page.locator(".jp-toast-message")).to_have_count(0)


if __name__ == "__main__":
    browse(globals()[sys.argv[1]], *sys.argv[2:])
