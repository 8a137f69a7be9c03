"""The web apps of cells in a real browser: `apps.py STEP ADDRESS TOKEN DIRECTORY`. The cells are those of the libraries' own manuals."""

from __future__ import annotations

import re
import sys
import time
from pathlib import Path

from notebook import PATIENCE, Notebook, browse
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
MODEL_APP = """import gradio as gr
gr.Interface(lambda n: f'app {ask(n)}', 'text', 'text', analytics_enabled=False).launch()"""
MODEL_SLIDER = """from ipywidgets import interact
@interact(n=(1, 9))
def show(n=1): print('slider', ask(n))"""
DASK = """from dask.distributed import Client
client = Client(n_workers=1, threads_per_worker=1)
print(client.dashboard_link)"""
HTTP_SERVER = """import http.server, threading, IPython.display
open('index.html', 'w').write('<!doctype html><p>a page of the user')
server = http.server.ThreadingHTTPServer(('127.0.0.1', 0), http.server.SimpleHTTPRequestHandler)
threading.Thread(target=server.serve_forever, daemon=True).start()
IPython.display.IFrame(f'http://localhost:{server.server_port}/', 400, 60)"""

# Makes a folder with the browser's cookie, and says whether the page around this one can be read.
AS_THE_USER = """async (_, api) => {
  await fetch(api, {method: 'POST', mode: 'no-cors', credentials: 'include', body: '{"type": "directory"}'}).catch(() => {});
  try { return Boolean(parent.document); } catch { return false; }
}"""
# Counts the pixels of a picture that have the dark blue of the first run. The rest of a chart is grey.
BLUE_PIXELS = """async bytes => {
  const picture = await createImageBitmap(new Blob([new Uint8Array(bytes)]));
  const canvas = new OffscreenCanvas(picture.width, picture.height).getContext('2d');
  canvas.drawImage(picture, 0, 0);
  const { data } = canvas.getImageData(0, 0, picture.width, picture.height);
  return data.filter((red, at) => at % 4 == 0 && red < 140 && data[at + 2] > red + 20).length;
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
    chart, until = board.locator("scalar-card line-chart .series-view").first, time.monotonic() + PATIENCE / 1000
    while page.evaluate(BLUE_PIXELS, list(chart.screenshot())) < 200:
        assert time.monotonic() < until, "TensorBoard has drawn no curve"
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
    body, api = frame_of(cell).locator("body"), f"{address}/api/contents"
    expect(body).to_have_text("a page of the user")
    assert page.locator("body").evaluate(AS_THE_USER, api)
    assert not body.evaluate(AS_THE_USER, api)
    tab = page.context.new_page()
    tab.goto(cell.locator("iframe").get_attribute("src") or "")
    expect(tab.locator("body")).to_have_text("a page of the user")
    tab.locator("body").evaluate(AS_THE_USER, api)
    tab.close()
    made = [it["name"] for it in page.request.get(api).json()["content"] if it["name"].startswith("Untitled Folder")]
    assert made == ["Untitled Folder"], f"only JupyterLab's own page may make a folder: {made}"


def restart(page: Page) -> None:
    """A TensorBoard is killed with its kernel, and leaves its note."""
    page.get_by_role("menuitem", name="Kernel").click()
    page.locator(".lm-Menu-itemLabel", has_text="Restart Kernel…").click()
    with page.expect_response(re.compile("/restart")):
        page.locator(".jp-Dialog .jp-mod-accept").click()


def every_app(page: Page, address: str, token: str) -> None:
    page.goto(f"{address}/lab?token={token}")
    page.locator(".jp-LauncherCard[data-category=Notebook]").first.click()
    no_login(page, address)
    tensorboard(page)
    gradio(page)
    dask(page)
    restart(page)
    tensorboard(page)


def models(page: Page, address: str, token: str) -> None:
    """An app and a slider call the model of `model.txt`. Another notebook leaves a file for each of its turns on the same GPU."""

    def other_notebook_has_a_turn() -> None:
        # The next step may have begun before the last call.
        step, until = Path(f"step-{len(list(Path().glob('step-*'))) + 2}"), time.monotonic() + PATIENCE / 1000
        while not step.exists():
            assert time.monotonic() < until, "the idle notebook keeps the GPU"
            page.wait_for_timeout(100)

    page.goto(f"{address}/lab?token={token}")
    page.locator(".jp-LauncherCard[data-category=Notebook]").first.click()
    notebook = Notebook(page)
    notebook.run(Path("model.txt").read_text())
    slider = notebook.run(MODEL_SLIDER)
    expect(slider).to_contain_text("slider 4096")
    app = frame_of(notebook.run(MODEL_APP))
    for n in (2, 3, 4):
        other_notebook_has_a_turn()
        slider.locator(".noUi-handle").press("ArrowRight")
        expect(slider).to_contain_text(f"slider {4096 * n}")
        other_notebook_has_a_turn()
        app.get_by_role("textbox").first.fill(str(n))
        app.get_by_role("button", name="Submit").click()
        expect(app.get_by_label("output")).to_have_value(f"app {4096 * n}")
    other_notebook_has_a_turn()


if __name__ == "__main__":
    browse(globals()[sys.argv[1]], *sys.argv[2:])
