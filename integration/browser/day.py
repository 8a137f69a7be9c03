"""A day of work in JupyterLab, with all that the other files here try one by one: `day.py day ADDRESS TOKEN DIRECTORY`."""

from __future__ import annotations

import json
import sys
import uuid
from pathlib import Path

from apps import tensorboard
from lab import install, move_widget, see_lease
from notebook import Notebook, browse, ended, kill, move
from playwright.sync_api import Page, expect
from renaming import rename_folder
from servers import commit, export_html, make_repository, save

# The notebook knows nothing of nbos.
TRAINING = """import time, torch
device = 'cuda' if torch.cuda.is_available() else 'cpu'
model = torch.nn.Linear(1, 1).to(device)
optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
x = torch.linspace(-1, 1, 32, device=device)[:, None]
for epoch in range(200):
    optimizer.zero_grad()
    torch.nn.functional.mse_loss(model(x), 3 * x).backward()
    optimizer.step()
    time.sleep(0.02)
print(f'weight {model.weight.item():.1f}')"""


def write_notebook(file: Path) -> None:
    cells = [
        {"cell_type": "code", "id": f"cell-{number}", "metadata": {}, "source": source, "outputs": [], "execution_count": None}
        for number, source in enumerate((TRAINING, ""))
    ]
    metadata = {"kernelspec": {"name": "python3", "display_name": "Python 3", "language": "python"}}
    file.write_text(json.dumps({"cells": cells, "metadata": metadata, "nbformat": 4, "nbformat_minor": 5}))


def day(page: Page, address: str, token: str) -> None:
    """The page is at h1. Each run has a project of its own."""
    folder = f"study-{uuid.uuid4().hex[:6]}"
    make_repository(Path(folder))
    write_notebook(Path(folder, "train.ipynb"))
    page.goto(f"{address}/lab/workspaces/{folder}/tree/{folder}/train.ipynb?token={token}")
    training = Notebook(page).cells.first
    training.locator(".cm-content").click()
    page.keyboard.press("Shift+Enter")
    see_lease(page, "1 GPU")
    ended(training)
    expect(training.locator(".jp-OutputArea-output")).to_have_text("weight 3.0")
    expect(training.locator(".nbos-gpu-time")).to_contain_text("1 GPU for")

    # The host that will be lost must not be the page's gateway.
    move(page, address, token, "h2")
    notebook = install(page, "anywidget==0.9.18")
    button = move_widget(notebook)
    tensorboard(page)
    save(page)
    commit(page, "train.ipynb", "Train a first model")
    rename_folder(page, folder, f"{folder} done")

    expect(page.locator("#nbos-status")).to_contain_text("h2")
    kill("h2")
    code = "import os; print(f'{model.weight.item():.1f}', counter.count, anywidget.__version__, os.path.basename(os.getcwd()))"
    # TensorBoard has ended with its host, and the cell says so.
    outputs = notebook.run(code).locator(".jp-OutputArea-output")
    expect(outputs).to_contain_text(["NB0421", f"3.0 1 0.9.18 {folder} done"])
    button.click()
    notebook.says("print('clicks', counter.count)", "clicks 2")
    save(page)
    exported = export_html(page)
    assert "weight 3.0" in exported and "clicks 2" in exported
    page.screenshot(path="day.png")

    # The next run's page must not have the widget from this project.
    notebook.run("%pip uninstall -q -y anywidget")
    headers = {"Authorization": f"token {token}"}
    (session,) = page.request.get(f"{address}/api/sessions", headers=headers).json()
    assert session["path"] == f"{folder} done/train.ipynb" and not Path(folder).exists()
    page.goto("about:blank")
    assert page.request.delete(f"{address}/api/sessions/{session['id']}", headers=headers).ok


if __name__ == "__main__":
    browse(globals()[sys.argv[1]], *sys.argv[2:])
