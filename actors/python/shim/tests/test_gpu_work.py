"""Threads, tasks and callbacks get a lease when they use the GPU, and a cell that waits for its user holds none."""

from __future__ import annotations

import importlib.util
import time
from concurrent.futures import ThreadPoolExecutor
from urllib.request import urlopen

import pytest
from bed import DEADLINE, Notebook
from replica import Result
from test_debugger import ask, break_at

pytestmark = pytest.mark.skipif(importlib.util.find_spec("torch") is None, reason="torch is not installed")
heavy = pytest.mark.heavy

MODEL = """
import asyncio, threading, time, torch
model = torch.nn.Linear(2, 1, bias=False).cuda(); torch.nn.init.ones_(model.weight); x = torch.ones(2, device='cuda'); seen = []
"""


def button(notebook: Notebook, action: str) -> str:
    return notebook.show(f"import ipywidgets; b = ipywidgets.Button(); b.on_click(lambda _: {action}); print(b.model_id)")


def click(notebook: Notebook, comm: str) -> None:
    client = notebook.here.client
    client.shell_channel.send(
        client.session.msg("comm_msg", {"comm_id": comm, "data": {"method": "custom", "content": {"event": "click"}}})
    )


def begin(notebook: Notebook, code: str, **told: object) -> str:
    """Sends a cell with GPUs, and waits until it has given them back."""
    here, start = notebook.here, time.time_ns() // 1000
    content = {"code": code, "silent": False, "allow_stdin": True, "stop_on_error": False}
    message = here.client.session.msg("execute_request", content, metadata={"nbos": {"devices": notebook.gpus, **told}})
    here.client.shell_channel.send(message)
    if told:
        here.client.get_stdin_msg(timeout=DEADLINE)
        here.client.input("")
    here.frame("released")
    notebook.leases.append((here.pid, 0, start, here.released[-1]["at"]))
    return message["header"]["msg_id"]


@heavy
def test_a_callback_gets_a_lease_whatever_it_begins_with(notebook: Notebook) -> None:
    notebook.run(
        MODEL
        + "loss = model(x).cpu(); traced = torch.jit._trace.trace(lambda t: t.sum(), x); compiled = torch.compile(model, backend='aot_eager'); compiled(x)"
    )
    for action in (
        "model(x)",
        "model(torch.ones(2, device='cuda'))",
        "torch.ones(2).to('cuda' if torch.cuda.is_available() else 'meta').sum()",
        "torch.func.grad(torch.sum)(x).sum()",
        "loss.backward() or model.weight.grad.sum()",
        "traced(x)",
        "compiled(x)",
        "__import__('copy').deepcopy(model)(x)",
        "torch.nn.Parameter(x).sum()",
    ):
        comm = button(notebook, f"seen.append(({action}).item())")
        assert notebook.give_way() == 0, action
        click(notebook, comm)
        assert notebook.here.frame("gpu_work")[0]["what"] == "a widget's callback" and notebook.give_way() == 0, action
        assert notebook.show("seen.pop()") == "2.0", action
    comm, asked = button(notebook, "seen.append(x.shape[0])"), len(notebook.here.work)
    click(notebook, comm)
    assert notebook.show("seen") == "[2]" and len(notebook.here.work) == asked


@heavy
def test_native_code_that_gets_past_the_gate_fails_and_changes_nothing(notebook: Notebook) -> None:
    def unleased(code: str) -> Result:
        notebook.manifest.take(result := notebook.here.execute(code, stop_on_error=False), notebook.here.host)
        return result

    notebook.show(MODEL)
    assert unleased("torch.Tensor(x).add_(1)").evalue.startswith("NB0910")
    assert unleased("torch.cuda.synchronize(); torch.Tensor(x).add_(1).tolist()").text == "[2.0, 2.0]"
    notebook.show("class Own(torch.Tensor): pass\nown = x.as_subclass(Own)")
    assert unleased("own.add_(1)").evalue.startswith("NB0910")
    click(notebook, button(notebook, "own.add_(1)"))
    notebook.here.frame("gpu_rest")
    assert notebook.give_way() == 0
    notebook.move()
    assert notebook.show("own.tolist(), type(own) is Own") == "([3.0, 3.0], True)"


@heavy
def test_a_callbacks_change_travels_and_it_starts_cuda_in_a_new_process(notebook: Notebook) -> None:
    notebook.show(MODEL)
    comm = button(notebook, "seen.append(str(x.data.add_(1).device))")
    for _ in range(2):
        click(notebook, comm)
        notebook.here.frame("gpu_rest")
        assert notebook.move().cuda == [[notebook.gpus[0]["uuid"]]]
        notebook.show("1")
    assert notebook.show("x.tolist(), seen") == "([3.0, 3.0], ['cuda:0', 'cuda:0'])"


@heavy
def test_an_idle_app_holds_nothing_and_its_request_waits_for_a_lease(notebook: Notebook) -> None:
    started = notebook.run(
        MODEL
        + """
import http.server
class App(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        try: answer = model(x.add_(1)).item()
        except RuntimeError as error: answer = error
        self.send_response(200); self.end_headers(); self.wfile.write(str(answer).encode())
server = http.server.ThreadingHTTPServer(('127.0.0.1', 0), App); threading.Thread(target=server.serve_forever, args=(0.001,), daemon=True).start()
def tick(wait):
    while True: wait(0.001)
for wait in (time.sleep, threading.Event().wait): threading.Thread(target=tick, args=(wait,), daemon=True).start()
server.server_port"""
    )
    for devices, why, expected in ((notebook.gpus, None, b"4.0"), ([], "NB0702: no GPU", b"NB0702: no GPU"), (notebook.gpus, None, b"6.0")):
        assert notebook.give_way() == 0
        notebook.here.for_work = None
        with ThreadPoolExecutor() as pool:
            answer = pool.submit(lambda: urlopen(f"http://127.0.0.1:{started.text}", timeout=DEADLINE).read())
            assert notebook.here.frame("gpu_work")[0]["what"].startswith("thread ") and not answer.done()
            notebook.here.grant(devices, why)
            assert answer.result() == expected


@heavy
def test_threads_and_tasks_train_beside_cells_and_lose_no_step(notebook: Notebook) -> None:
    notebook.run("""
import asyncio, random, threading, time
sums = {}
def steps(seed):
    import torch
    w, dice = torch.zeros(1000, device='cuda', requires_grad=True), random.Random(seed)
    for _ in range(150):
        (w * 2).sum().backward()
        with torch.no_grad(): w += w.grad; w.grad.zero_()
        yield dice.choices([0, 0.002, 0.03, 1.1], [60, 60, 28, 2])[0]
    sums[seed] = w.detach()
async def task():
    for pause in steps(2): await asyncio.sleep(pause)
for seed in (0, 1): threading.Thread(target=lambda seed=seed: [time.sleep(it) for it in steps(seed)]).start()
running = asyncio.ensure_future(task())""")
    end = time.monotonic() + DEADLINE
    while notebook.run("len(sums)", lease=True).text != "3":
        assert time.monotonic() < end
        notebook.here.vacate([0])
    assert notebook.give_way() == 0
    notebook.move()
    assert notebook.run("{n for it in sums.values() for n in it.tolist()}").text == "{300.0}"


@heavy
def test_a_thread_that_cannot_be_held_back_keeps_the_lease_and_says_so(notebook: Notebook) -> None:
    stop = notebook.cwd / "stop"
    result = notebook.run(
        "import ctypes, os, threading, time; ctypes.CDLL('libcuda.so.1').cuInit(0)\n"
        "def work():\n    while not os.path.exists('stop'): time.sleep(0.01)\nthreading.Thread(target=work, name='engine').start()"
    )
    assert "keeps its GPU while thread engine runs" in result.stderr and notebook.here.holds_for_work()
    stop.touch()
    notebook.here.frame("gpu_rest")
    click(notebook, button(notebook, "None"))
    assert notebook.here.frame("gpu_work")[0]["what"] == "a widget's callback"


@heavy
def test_a_prompt_gives_the_gpu_back_and_its_answer_waits_for_one(notebook: Notebook) -> None:
    notebook.show(MODEL)
    here = notebook.here
    for code, answers, expected in (
        ("def chat(y):\n    while word := input(): y += float(word)\n    return model(y).item()\nchat(x * 2)", ["1", "2", ""], "10.0"),
        ("import pdb; pdb.set_trace(); y = 1", ["p x.sum().item()", "c"], "2.0"),
    ):
        cell = begin(notebook, code)
        assert here.released[-1]["waits"]
        for answer in answers:
            here.client.get_stdin_msg(timeout=DEADLINE)
            assert notebook.give_way() == 0
            here.client.input(answer)
            here.frame("gpu_work")
        assert expected in here.result(cell).text and not here.holds_for_work()
    here.for_work = None
    for is_answered in (False, True):
        cell = begin(notebook, "input(); x += 1")
        here.client.get_stdin_msg(timeout=DEADLINE)
        if is_answered:
            here.client.input("")
            here.frame("gpu_work")
        here.interrupt()
        assert here.result(cell).ename == "KeyboardInterrupt"
    assert here.result(begin(notebook, "input(); x[0].item()", keeps_process=False)).text == "1.0" and not here.released[-1]["waits"]


@heavy
def test_a_breakpoint_of_the_debugger_gives_the_gpu_back(notebook: Notebook) -> None:
    notebook.show(MODEL)
    here, code = notebook.here, "y = x + 1\nprint(model(y).item())"
    ask(here, "initialize", adapterID="t", pathFormat="path", linesStartAt1=True, columnsStartAt1=True)
    ask(here, "attach")
    break_at(here, code, 2)
    cell = begin(notebook, code)
    while (message := here.client.get_iopub_msg(timeout=DEADLINE))["content"].get("event") != "stopped":
        pass
    assert here.released[-1]["waits"] and notebook.give_way() == 0
    ask(here, "continue", threadId=message["content"]["body"]["threadId"])
    assert here.result(cell).text == "4.0\n"
