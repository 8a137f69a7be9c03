"""Programs that nobody wrote for nbos give a plain kernel's results on `cuda`, one statement a cell, alone and beside another session.

`DIFFERENTIAL_SEEDS=100-120` runs other random programs, and `DIFFERENTIAL_PART=1` all examples of torch in place of one in six.
"""

from __future__ import annotations

import ast
import importlib.util
import os
import random
import re
from collections.abc import Iterator

import pytest
from bed import DEADLINE, Notebook
from replica import Result
from stock import StockKernel

pytestmark = pytest.mark.skipif(importlib.util.find_spec("torch") is None, reason="torch is not installed")
heavy = pytest.mark.heavy

START = """
import comm, concurrent.futures, threading, time, torch, torch.nn.functional as F
from torch import nn, autograd, Tensor
from torch.autograd import *
from torch.autograd.functional import *
torch.set_default_device('cuda')
def later(work):
    time.sleep(0.05)
    return work()
comm.get_comm_manager().register_target('callback', lambda _, message: exec(message['content']['data']['code'], globals()))
"""
PROGRAM = """
a, b, c = (torch.randn(4, 4) for _ in range(3)); w = torch.randn(4, 4, requires_grad=True); g = h = w * 1; log = []
model = nn.Sequential(nn.Linear(4, 4), nn.BatchNorm1d(4), nn.ReLU(inplace=True), nn.Dropout(0.2))
optimizer = torch.optim.Adam([w, *model.parameters()], lr=0.1); pool = concurrent.futures.ThreadPoolExecutor(1)
"""
# X and Y are plain tensors, G and H have histories. A statement may fail, as long as it does so in both kernels.
VALUES = """X.t() | X.view(16).view(4, 4) | X[0].expand(4, 4).clone() | G.detach().float() | X.data | torch.rand_like(X) | X.cpu().cuda()
    | torch.autograd.grad(G.sum(), w, retain_graph=True)[0] | X.half().float()"""
GRAPHS = """w * X | model(G.float()) | model(X @ w) | G.t() | (G + H).tanh() | torch.autocast('cuda', torch.bfloat16)(lambda: X @ w)()
    | torch.autograd.grad(G.square().sum(), w, create_graph=True)[0] | w.sin()"""
EFFECTS = """X.add_(1) | X[1:3].mul_(-0.5) | X.data.copy_(Y + 1) | G[0].sigmoid_() | G.sum().backward(retain_graph=True)
    | G.mean().backward() | optimizer.step() | optimizer.zero_grad() | G.retain_grad()
    | G.register_hook(lambda grad: log.append(grad.sum().item()))
    | G.grad_fn.register_prehook(lambda _: log.append(0)) | model[0].register_forward_hook(lambda *args: log.append(args[2].mean()))"""
SHOW = "print(a, b, c, g, h, w, w.grad, a._version, log, model.state_dict())"
CALLBACK = "# callback\n"


def program(seed: int) -> Iterator[str]:
    dice = random.Random(seed)

    def one(choices: str) -> str:
        return re.sub(r"\b[XYGH]\b", lambda it: dice.choice("abc" if it[0] in "XY" else "gh"), dice.choice(choices.split("|")).strip())

    yield f"torch.manual_seed({seed})" + PROGRAM
    for step in range(40):
        target, value = dice.choice([(one("X"), one(VALUES)), (one("G"), one(GRAPHS)), ("done", one(EFFECTS))])
        match dice.randrange(6):
            case 0:
                yield from (f"future = pool.submit(later, lambda: {value})", f"{target} = future.result()")
            case 1:
                yield f"{CALLBACK}{target} = {value}"
            case _:
                yield f"{target} = {value}"
        if step % 8 == 7:
            yield SHOW


def examples() -> Iterator[list[str]]:
    """The statements of each docstring, without those whose tensors are large or have no defined values."""
    import torch

    modules = (torch.autograd, torch.autograd.functional, torch.autograd.graph, torch.nn, torch.nn.functional, torch.nn.utils)
    texts = dict.fromkeys(it.__doc__ for module in modules for _, it in sorted(vars(module).items()) if callable(it))
    for text in filter(None, texts):
        source = "\n".join(re.findall(r"^\s*(?:>>>|\.\.\.) (.*)", text, re.MULTILINE))
        try:
            statements = [ast.unparse(it) for it in ast.parse(source).body]
        except SyntaxError:
            continue
        if statements and not re.search(r"empty\(|skip_init|Parallel|dist\.|distributed|Transformer|\(20, \d+, \d+, \d+|profile", source):
            values = "print({k: v for k, v in sorted(globals().items()) if k not in before and k[0] != '_' and torch.is_tensor(v)})"
            clear = "for name in set(globals()) - before - {'before', 'name'}: del globals()[name]"
            yield ["torch.manual_seed(0); torch.set_grad_enabled(True); before = set(globals())", *statements, values, clear]


def seen(result: Result) -> tuple[str | None, str]:
    return result.ename, re.sub(r"0x[0-9a-f]+", "", result.text)


def compare(notebook: Notebook, cells: list[str], *, shares: bool) -> None:
    other = Notebook(notebook.machine, notebook.cwd) if shares else None
    plain = StockKernel(str(notebook.cwd), DEADLINE, {**notebook.machine.env, "CUDA_VISIBLE_DEVICES": notebook.gpus[0]["uuid"]})
    try:
        failed = 0
        for number, cell in enumerate([START, *cells]):
            if cell.startswith(CALLBACK):
                content, client = {"comm_id": str(number), "target_name": "callback", "data": {"code": cell}}, notebook.here.client
                plain.send("comm_open", content)
                client.shell_channel.send(client.session.msg("comm_open", content))
                cell = "pass"
            expected, result = plain.execute(cell), notebook.run(cell)
            assert seen(result) == seen(expected), "\n".join([*cells[max(0, number - 25) : number], result.evalue])
            assert "NB0904" not in result.stderr, (cell, result.stderr)
            failed += expected.status != "ok"
            if cell.startswith("future"):
                notebook.manifest.take(notebook.here.execute("concurrent.futures.wait([future])", silent=True), notebook.here.host)
            if other is not None:
                left = notebook.give_way()
                assert left == 0 or notebook.here.released[-1]["left"], cell
                other.show("import torch; junk = torch.full((999,), -1.0, device='cuda')")
                assert other.give_way() == 0
        assert failed < len(cells) / 4
    finally:
        plain.end()
        if other is not None:
            other.end()


@heavy
@pytest.mark.parametrize("shares", [False, True])
def test_random_programs(notebook: Notebook, shares: bool) -> None:
    seeds = range(*map(int, os.environ.get("DIFFERENTIAL_SEEDS", "0-3").split("-")))
    compare(notebook, [cell for seed in seeds for cell in program(seed)], shares=shares)
    assert notebook.here.work and all(it["left"] == [] for it in notebook.here.released)


@heavy
@pytest.mark.parametrize("shares", [False, True])
def test_the_examples_of_torch(notebook: Notebook, shares: bool) -> None:
    found = list(examples())
    assert len(found) > 100
    part = int(os.environ.get("DIFFERENTIAL_PART", "6"))
    compare(notebook, [cell for example in found[shares % part :: part] for cell in example], shares=shares)
