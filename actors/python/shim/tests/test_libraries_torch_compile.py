"""Training with ``torch.compile`` goes on in another process, with the same losses and still compiled."""

from __future__ import annotations

import pytest
from bed import Notebook
from beside import CRASH, MOVE, check_beside_plain
from moving import Moving

pytestmark = pytest.mark.heavy

BESIDE = """%%writefile nets.py
import torch
class Net(torch.nn.Module):
    def __init__(self):
        super().__init__()
        self.inner = torch.nn.Linear(4, 1)
    def forward(self, x): return self.inner(x) + int(torch.compiler.is_compiling())
"""
MAKING = """
import torch, nets
torch.manual_seed(0)
x, y = torch.randn(8, 4), torch.randn(8, 1)
wrapped, in_place = torch.compile(torch.nn.Linear(4, 1), **how), nets.Net()
in_place.compile(**how)
wrapped.register_forward_hook(lambda module, given, result: result * 2)
@torch.compile(**how)
def error(a, b): return ((a - b) ** 2).mean() + int(torch.compiler.is_compiling())
optimizer = torch.optim.Adam([*wrapped.parameters(), *in_place.parameters()], 0.1)
"""
STEP = "optimizer.zero_grad(); loss = error(wrapped(x) + in_place(x), y); loss.backward(); optimizer.step(); loss.item()"


def has_only_the_users_names(session: Moving) -> None:
    assert [name for _, group, _ in session.manifest.groups.values() for name in group["names"] if name.startswith("__")] == []


@pytest.mark.parametrize("how", [{"backend": "aot_eager"}, {}], ids=["aot_eager", "default"])
def test_training_goes_on_with_the_same_losses(how: dict[str, str]) -> None:
    steps = [BESIDE, f"how = {how}", MAKING, STEP, MOVE, STEP, MOVE, STEP, CRASH, STEP, has_only_the_users_names]
    check_beside_plain(steps, TORCHINDUCTOR_COMPILE_THREADS="1")


OTHERS = """
import torch
from torch import nn
torch.manual_seed(0)
x, symbolic = torch.ones(3, 2), set()
def backend(graph, inputs):
    symbolic.add(any(isinstance(it, torch.SymInt) for it in inputs))
    return graph
eager = torch.compile(backend="eager")
@torch.compiler.disable
def aside(): return torch.compiler.is_compiling()
class Block(nn.Module):
    def __init__(self):
        super().__init__()
        self.inner, self.twice = eager(nn.Linear(2, 2)), eager(self.double_it)
    def double_it(self, x): return x * 2 + int(torch.compiler.is_compiling())
    @eager
    def forward(self, x): return self.inner(x) + aside()
class Trainer:
    def __init__(self): self.k, self.step = 3, eager(self.step)
    def step(self, x): return x * self.k
block, lazy, relu, layers, step = Block(), eager(nn.LazyLinear(1)), eager(torch.relu), nn.Sequential(nn.Linear(2, 1)), Trainer().step
layers.compile(backend="eager")
whole = torch.compile(lambda x: x + aside(), backend="eager", fullgraph=True)
dynamic = torch.compile(lambda x: -x, backend=backend, dynamic=True)
tuned, native = torch.compile(layers, mode="max-autotune"), torch._C._is_tracing
dynamic.note = symbolic
"""
ASKING = """
print([it(x).sum().item() for it in (block, block.twice, lazy, relu, layers, step, dynamic, eager(torch.neg))])
print(symbolic, dynamic.note is symbolic, layers._compiled_call_impl is None, tuned.get_compiler_config()["max_autotune"], native())
try: whole(x)
except Exception as error: print(type(error).__name__)
"""


def test_options_methods_and_backends_of_the_notebook_move() -> None:
    check_beside_plain([OTHERS, MOVE, ASKING, MOVE, ASKING, CRASH, ASKING, has_only_the_users_names])


def test_a_standby_loads_a_compiled_model_without_starting_cuda(notebook: Notebook) -> None:
    notebook.show("import torch; net = torch.compile(torch.nn.Linear(2, 1).cuda())")
    weights = notebook.show("net.weight.tolist(), net.weight.device")
    notebook.move()
    assert not notebook.machine.has_started(notebook.here)
    assert notebook.show("net.weight.tolist(), net.weight.device") == weights
