"""The web apps of cells in a real browser: `apps.py STEP ADDRESS TOKEN DIRECTORY`. The cells are those of the libraries' own manuals."""

from __future__ import annotations

import re
import sys

from notebook import Notebook, browse
from playwright.sync_api import FrameLocator, Locator, Page, expect

THROUGH_GATEWAY = re.compile(r"/proxy/[-0-9a-f]{36}/\d+/")

SCALARS = """from tensorboard.summary import Writer
writer = Writer('runs/first')
for step in range(50): writer.add_scalar('loss', 1 / (step + 1), step)
writer.close(); del writer"""
TENSORBOARD = "%load_ext tensorboard\n%tensorboard --logdir runs"
GRADIO = """import gradio as gr
demo = gr.Interface(lambda name, file: f'Hello {name}: {open(file).read()}', ['text', 'file'], 'text', analytics_enabled=False)
demo.launch()"""
DASK = """from dask.distributed import Client
client = Client(n_workers=1, threads_per_worker=1)
print(client.dashboard_link)"""
HTTP_SERVER = """import http.server, threading, IPython.display
open('index.html', 'w').write('<!doctype html><p>a page of the user')
server = http.server.ThreadingHTTPServer(('127.0.0.1', 0), http.server.SimpleHTTPRequestHandler)
threading.Thread(target=server.serve_forever, daemon=True).start()
IPython.display.IFrame(f'http://localhost:{server.server_port}/', 400, 60)"""

# The things that a page could do as the user if it had the gateway's origin.
AS_THE_USER = """async api => {
  const can = async attempt => { try { return Boolean(await attempt()); } catch { return false; } };
  return [await can(() => parent.document), await can(async () => (await fetch(api, {credentials: 'include'})).ok)];
}"""


def frame_of(cell: Locator) -> FrameLocator:
    frame = cell.locator("iframe")
    expect(frame).to_have_attribute("src", THROUGH_GATEWAY)
    frame.scroll_into_view_if_needed()
    return frame.content_frame


def tensorboard(page: Page) -> None:
    """Opens TensorBoard in the page's notebook, whose kernel has the package, and waits for a curve."""
    notebook = Notebook(page)
    notebook.run(SCALARS)
    board = frame_of(notebook.run(TENSORBOARD))
    expect(board.locator("scalar-card").first).to_contain_text("loss")
    expect(board.locator("scalar-card").first).to_contain_text("0.02")
    page.screenshot(path="tensorboard.png")


def gradio(page: Page) -> None:
    app = frame_of(Notebook(page).run(GRADIO))
    app.get_by_label("name").fill("Ada")
    app.locator("input[type=file]").set_input_files({"name": "a.txt", "mimeType": "text/plain", "buffer": b"uploaded"})
    expect(app.locator("a[download='a.txt']")).to_be_visible()
    app.get_by_role("button", name="Submit").click()
    expect(app.get_by_label("output")).to_have_value("Hello Ada: uploaded")
    page.screenshot(path="gradio.png")


def dask(page: Page) -> None:
    notebook = Notebook(page)
    link = notebook.run(DASK).locator(".jp-OutputArea a", has_text="/status")
    expect(link).to_have_attribute("href", THROUGH_GATEWAY)
    with page.context.expect_page() as opened:
        link.click()
    dashboard = opened.value
    notebook.says("print(sum(client.gather(client.map(abs, range(100)))))", "4950")
    # Bokeh gets its plots over a WebSocket.
    dashboard.bring_to_front()
    dashboard.wait_for_function("() => window.Bokeh?.documents[0]?.roots().length > 3")
    expect(dashboard.locator("canvas").first).to_be_visible()
    dashboard.screenshot(path="dask.png")
    dashboard.close()


def no_login(page: Page, address: str) -> None:
    """An app's page has nothing of the user's login, in a frame or in a tab of its own."""
    cell = Notebook(page).run(HTTP_SERVER)
    body, api = frame_of(cell).locator("body"), f"{address}/api/me"
    expect(body).to_have_text("a page of the user")
    assert page.evaluate(AS_THE_USER, api) == [True, True]
    assert body.evaluate(f"(_, api) => ({AS_THE_USER})(api)", api) == [False, False]
    tab = page.context.new_page()
    tab.goto(cell.locator("iframe").get_attribute("src") or "")
    expect(tab.locator("body")).to_have_text("a page of the user")
    assert tab.evaluate(AS_THE_USER, api)[1] is False
    tab.close()


def every_app(page: Page, address: str, token: str) -> None:
    page.goto(f"{address}/lab?token={token}")
    page.locator(".jp-LauncherCard[data-category=Notebook]").first.click()
    no_login(page, address)
    tensorboard(page)
    gradio(page)
    dask(page)


if __name__ == "__main__":
    browse(globals()[sys.argv[1]], *sys.argv[2:])
