"""Real torch on the stand-in GPUs: a cell sees what it would see on a machine of its own, in whichever process it runs."""

from __future__ import annotations

import importlib.util
import time
from pathlib import Path

import pytest
from bed import DEADLINE, SHORT, Machine, Notebook, check_example

pytestmark = pytest.mark.skipif(importlib.util.find_spec("torch") is None, reason="torch is not installed")
heavy = pytest.mark.heavy


def same_as_plain(notebook: Notebook, cells: list[str], gpus: int = 1) -> list[str]:
    """Runs cells with a hand-over after each. Their outputs are those of a plain kernel."""
    expected = notebook.machine.plainly(cells, notebook.cwd, gpus)
    assert [it.evalue for it in expected if it.status != "ok"] == []
    notebook.gpus, standby, shown = notebook.machine.gpus[:gpus], notebook.start(), []
    for cell in cells:
        shown.append(notebook.show(cell))
        had_started = notebook.machine.has_started(standby)
        standby = notebook.move(standby)
        assert notebook.machine.has_started(notebook.here) == had_started, f"a standby has started CUDA after {cell}"
    assert shown == [it.text.strip() for it in expected]
    assert all([] not in child.cuda for child in notebook.children)
    return shown


@heavy
def test_the_bed_keeps_the_rules_of_cuda(machine: Machine, tmp_path: Path) -> None:
    cells = [
        "import os, torch; x = torch.ones(3, device='cuda'); x",
        "os.environ['CUDA_VISIBLE_DEVICES'] = ''; torch.cuda.device_count(), x.to('cuda:1').device.index",
        "x + torch.ones(3)",
        "x + x.to('cuda:1')",
        "x.numpy()",
        "y = x[torch.tensor([7], device='cuda')]",
        "y.item()",
        "torch.ones(1, device='cuda')",
    ]
    made, fixed, with_host, with_other, array, launched, *later = machine.plainly(cells, tmp_path, gpus=2)
    assert (made.text, fixed.text) == ("tensor([1., 1., 1.], device='cuda:0')", "(2, 1)")
    assert "same device" in with_host.evalue and "same device" in with_other.evalue and array.ename == "TypeError"
    assert launched.status == "ok" and all("device-side assert" in it.evalue for it in later)


@pytest.mark.heavy
def test_the_short_example_moves_after_every_cell(notebook: Notebook) -> None:
    check_example(notebook, SHORT, moves=True)


# Random numbers and switches.


@heavy
def test_seeds_and_generators_travel(notebook: Notebook) -> None:
    same_as_plain(
        notebook,
        [
            "import torch; torch.manual_seed(3); None",  # only queued, in a process that starts CUDA after the other one
            "torch.rand(2, device='cuda')",
            "torch.rand(2, device='cuda')",
            "own = torch.Generator('cuda').manual_seed(5); default = torch.cuda.default_generators[0]; torch.rand(2, device='cuda', generator=own)",
            "torch.rand(2, device='cuda', generator=own), default is torch.cuda.default_generators[0], torch.rand(1, device='cuda', generator=default)",
            "torch.cuda.manual_seed(9); torch.cuda.set_device(1)",
            "torch.rand(2, device='cuda'), torch.rand(2, device='cuda:0'), torch.rand(2, device='cuda', generator=own)",
        ],
        gpus=2,
    )
    notebook.move()
    assert not notebook.machine.has_started(notebook.here)
    assert notebook.why("1 + 1") is None and notebook.show("1 + 1") == "2" and not notebook.machine.has_started(notebook.here)
    assert notebook.show("own.device.type, own.initial_seed(), torch.ones(1).cuda().device.index") == "('cuda', 5, 1)"


@heavy
def test_calls_that_torch_has_queued_travel_in_their_order(notebook: Notebook) -> None:
    same_as_plain(
        notebook,
        [
            "import torch; torch.manual_seed(1); None",
            "torch.cuda.manual_seed_all(2)",
            "torch.cuda.manual_seed(3)",
            "torch.rand(2, device='cuda:0'), torch.rand(2, device='cuda:1')",
        ],
        gpus=2,
    )


@heavy
def test_a_seed_reaches_gpus_that_the_session_gets_later(notebook: Notebook) -> None:
    first = notebook.show("import torch; torch.manual_seed(4); torch.rand(2, device='cuda').tolist()")
    notebook.move()
    notebook.gpus = notebook.machine.gpus
    assert notebook.show("torch.rand(2, device='cuda:1').tolist()") == first


@heavy
def test_switches_of_gpus_travel(notebook: Notebook) -> None:
    shown = same_as_plain(
        notebook,
        [
            "import torch; from torch import backends as b; torch.set_float32_matmul_precision('medium'); b.cudnn.allow_tf32 = False",
            "torch.get_float32_matmul_precision(), b.cuda.matmul.allow_tf32, b.cudnn.allow_tf32, b.cudnn.conv.fp32_precision",
            "torch.set_float32_matmul_precision('highest'); b.cuda.matmul.fp32_precision = 'none'; b.fp32_precision = 'tf32'",
            "torch.set_grad_enabled(False); b.cudnn.enabled = False; b.cuda.enable_flash_sdp(False); b.cudnn.rnn.fp32_precision = 'ieee'",
            "b.fp32_precision, b.cuda.matmul.fp32_precision, b.cudnn.rnn.fp32_precision, torch.is_grad_enabled(), b.cudnn.enabled, b.cuda.flash_sdp_enabled()",
            "b.cuda.matmul.allow_fp16_reduced_precision_reduction = False; torch.set_default_device('cuda'); torch.set_autocast_enabled('cuda', True)",
            "b.cuda.matmul.allow_fp16_reduced_precision_reduction, torch.ones(1, 1) @ torch.ones(1, 1)",
        ],
    )
    assert shown[4] == "('tf32', 'tf32', 'ieee', False, False, False)"


# Tensors.

WRAPPER = """
import torch
class Scaled(torch.Tensor):
    def __new__(cls, inner): return torch.Tensor._make_wrapper_subclass(cls, inner.shape, dtype=inner.dtype, device=inner.device)
    def __init__(self, inner): self.inner = inner
    def __tensor_flatten__(self): return ['inner'], None
    @classmethod
    def __torch_dispatch__(cls, operator, types, args=(), kwargs=None):
        return operator(*[it.inner * 2 if isinstance(it, Scaled) else it for it in args], **kwargs or {})
small, large, plain = Scaled(torch.ones(3, device='cuda')), Scaled(torch.ones(1 << 19, device='cuda')), torch.ones(2, device='cuda')
"""


@heavy
def test_wrapper_tensors_leave_their_gpu_and_travel(notebook: Notebook) -> None:
    same_as_plain(notebook, [WRAPPER, "small + 1, large.sum(), large.device, plain", "small.inner += 1", "small + 1, type(large).__name__"])
    assert [it["left"] for child in notebook.children for it in child.released] == [[]] * 4


@heavy
def test_parameters_of_a_librarys_class_keep_it(notebook: Notebook) -> None:
    library = notebook.cwd / "site-packages"
    library.mkdir()
    (library / "packed.py").write_text(
        "import torch\nclass Packed(torch.nn.Parameter):\n    def unpack(self): return self.data * self.scale\n"
    )
    same_as_plain(
        notebook,
        [
            f"import sys; sys.path.append({str(library)!r})\nimport packed, torch\nlayer = torch.nn.Linear(1, 1); layer.lazy = torch.nn.UninitializedParameter()\n"
            "layer.weight = packed.Packed(torch.ones(2, dtype=torch.uint8, device='cuda'), requires_grad=False); layer.weight.scale = 3",
            "type(layer.weight), layer.weight.unpack(), layer.weight.requires_grad, type(layer.lazy)",
        ],
    )


@heavy
def test_no_cell_finds_the_tensors_of_a_gpu_in_host_memory(notebook: Notebook) -> None:
    same_as_plain(
        notebook,
        [
            "import copy, torch; torch.manual_seed(0); model = torch.nn.Linear(2, 2).cuda(); x = torch.ones(2, device='cuda'); kept = {'a': [x[1:]]}\n"
            "optimizer = torch.optim.SGD(model.parameters(), momentum=0.5); model(x).sum().backward(); optimizer.step()\n"
            "torch.save(optimizer.state_dict(), 'saved'); host = x.cpu(); x * 2",
            "x",
            "print(kept)",
            "_",
            "f'{x}'",
            "%whos Tensor",
            "try: x.numpy()\nexcept TypeError as error: print(error)",
            "optimizer.load_state_dict(torch.load('saved', map_location='cpu')); twin = copy.deepcopy(model); half = copy.deepcopy(model).half()",
            "optimizer.state[model.bias], twin.bias, half.bias",
            "model.cpu(); None",
            "model.bias, twin.bias.device",
        ],
    )
    assert notebook.why("host.numpy(), print(host)") is None
    assert all(notebook.why(code) for code in ("%page x", "x?", "Out[1]", "_1", "host.to(x)", "import pandas; pandas.Series(kept)"))


@heavy
def test_a_history_leaves_its_gpu_and_comes_back(notebook: Notebook) -> None:
    cells = [
        "import torch; from torch import nn; torch.manual_seed(0); x = torch.ones(4, 1, 5, 5, device='cuda')\n"
        "model = nn.Sequential(nn.Conv2d(1, 2, 3), nn.BatchNorm2d(2), nn.ReLU(inplace=True), nn.Dropout(), nn.Flatten(), nn.Linear(18, 2)).cuda()",
        "out = model(x); picked = out[torch.tensor([1], device='cuda')]; model(x)",
        "loss = out.softmax(1)[:, 0].sum() + picked.sum(); loss.backward(retain_graph=True)",
        "loss.backward(); model[0].weight.grad, model[-1].weight.grad",
    ]
    shown = []
    for cell in cells:
        shown.append(notebook.show(cell))
        assert notebook.here.released[-1]["left"] == []
        notebook.here.vacate([0])
        assert notebook.machine.memory_of(notebook.here) == {0: 500 << 20}, "only the context stays"
    assert shown == [it.text for it in notebook.machine.plainly(cells, notebook.cwd)]


# A kernel that fails on the GPU.


@heavy
@pytest.mark.parametrize(
    "failing",
    [
        "torch.nn.functional.cross_entropy(weights[None], torch.tensor([9], device='cuda')).item()",
        "row = torch.nn.Embedding(2, 2).cuda()(torch.tensor([5], device='cuda'))",  # the cell ends before the error shows
        "try: weights[torch.tensor([4], device='cuda')].item()\nexcept RuntimeError: pass",
    ],
)
def test_after_a_failed_assert_the_session_is_as_before_the_cell(notebook: Notebook, failing: str) -> None:
    notebook.show("import torch; weights = torch.ones(3, device='cuda'); step = 1")
    assert notebook.run("weights + torch.ones(3)").ename == "RuntimeError", "other errors leave the process alone"
    ended = notebook.lose("weights += 1; step = 2\n" + failing)
    assert ended.code == 77 and "[NB0919] CUDA error: device-side assert triggered" in ended.stderr and "NB0919" in ended.log
    assert notebook.show("weights, step") == "(tensor([1., 1., 1.], device='cuda:0'), 1)"


# Libraries that ask for a GPU in a cell without one.


@heavy
@pytest.mark.parametrize(
    ("code", "is_told"),
    [
        ("torch.amp.GradScaler()", True),
        ("torch.ones(1, requires_grad=True).sum().backward()", False),
        ("torch.cuda.device_count()", True),
    ],
)
def test_a_process_that_has_learned_that_there_is_no_gpu_says_so(notebook: Notebook, code: str, is_told: bool) -> None:
    notebook.show("import torch; host = torch.ones(2, requires_grad=True)", lease=False)
    notebook.show("(host * 2).tolist()")
    assert notebook.here.cuda == [], "nothing has asked"
    assert ("NB0913" in notebook.run(code + "; None", lease=False).stderr) == is_told and notebook.here.cuda == [[]]
    notebook.move()
    assert notebook.show("host.cuda().sum().backward(); torch.amp.GradScaler().is_enabled()") == "True"


def install(notebook: Notebook, **modules: str) -> str:
    """Makes modules that count as installed. Gives the code with which a cell finds them."""
    library = notebook.cwd / "site-packages"
    library.mkdir()
    for name, text in modules.items():
        (library / f"{name}.py").write_text(text)
    return f"import sys; sys.path.append({str(library)!r})\n"


ASKS = "import functools, os\n@functools.cache\ndef has_gpu(): return bool(os.getenv('CUDA_VISIBLE_DEVICES'))\n"


@pytest.mark.heavy
def test_a_library_that_asks_when_it_is_imported_waits_for_a_lease(notebook: Notebook) -> None:
    path = install(notebook, eager=ASKS + "HAS_GPU = has_gpu()\nclass Layer: pass", above="from eager import HAS_GPU")
    standby = notebook.start()
    notebook.show(path + "import above, eager, json, random; layers = [eager.Layer()]; gone = eager.Layer(); numbers = [1]; random.seed(1)")
    notebook.show("layers.append(eager.Layer()); del gone")
    for to in (standby, None):
        notebook.move(to)
        assert notebook.why("json.dumps(numbers)") is None and notebook.show("json.dumps(numbers)") == "'[1]'"
        assert notebook.why("len(layers)") is not None and notebook.here.cuda == []
        assert notebook.show("above.HAS_GPU, eager.HAS_GPU, len(layers), 'gone' in dir()") == "(True, True, 2, False)"
        assert notebook.why("json.dumps(numbers)") is None
    notebook.show("layers.pop(); None")
    notebook.move(standby)
    assert notebook.why("len(layers)") == "'layers' leads to eager.Layer", "a process that has the library loads its objects at once"


@pytest.mark.heavy
def test_a_library_that_reads_the_configuration_of_torch_waits_for_a_lease(notebook: Notebook) -> None:
    notebook.show(install(notebook, curious="import torch\nBUILD = torch.__config__.show()") + "import curious, sys, torch")
    notebook.move()
    assert notebook.why("len(curious.BUILD)") is not None
    assert notebook.show("torch.ones(1).cuda().item(), 'PyTorch' in curious.BUILD") == "(1.0, True)"


def test_an_object_that_asks_when_it_is_loaded_waits_for_a_lease(notebook: Notebook) -> None:
    path = install(notebook, lazy=ASKS + "class Array:\n    def __reduce__(self): return load, ()\ndef load(): has_gpu(); return Array()")
    notebook.show(path + "import lazy\nclass Model:\n    weights = lazy.Array()\nmodel = Model()")
    notebook.move()
    assert notebook.why("1 + 1") is not None, "a class waits"
    notebook.move()  # without a cell
    assert notebook.show("lazy.has_gpu(), type(model.weights).__name__, type(model) is Model") == "(True, 'Array', True)"
    assert notebook.why("1 + 1") is None


STARTS = "import ctypes\nSTARTED = ctypes.CDLL('libcuda.so.1').cuInit(0)"


@pytest.mark.parametrize("name", ["cupy", "unknown", "above"])
def test_a_library_that_starts_cuda_is_not_imported_by_a_standby(notebook: Notebook, name: str) -> None:
    notebook.show(install(notebook, cupy=STARTS, unknown=STARTS, above="from unknown import STARTED") + f"import {name}")
    notebook.move()
    assert notebook.show(f"{name}.STARTED") == "0"


def test_a_start_of_cuda_that_finds_no_gpu_and_says_nothing_is_seen(notebook: Notebook) -> None:
    path = install(notebook, quiet="import ctypes\nCUDA = ctypes.CDLL('libcuda.so.1')\ndef has_gpu(): return CUDA.cuInit(0) == 0")
    notebook.show(path + "import quiet", lease=False)
    assert notebook.here.cuda == [], "a library that is only loaded has not asked"
    assert notebook.show("quiet.has_gpu()", lease=False) == "False" and notebook.here.cuda == [[]]


@pytest.mark.heavy
def test_what_makes_torch_start_cuda_waits_for_a_lease(notebook: Notebook) -> None:
    notebook.show(install(notebook, late="import torch\nONE = torch.ones(1).cuda()") + "import torch; x = torch.ones(1).cuda()")
    notebook.show("import late; torch.backends.cuda.cufft_plan_cache.max_size = 7")
    notebook.move()
    assert notebook.show("(x + late.ONE).item(), torch.backends.cuda.cufft_plan_cache.max_size") == "(2.0, 7)"


@pytest.mark.heavy
def test_a_cell_without_a_lease_gets_what_waits_too_and_its_process_says_so(notebook: Notebook) -> None:
    path = install(notebook, eager=ASKS + "HAS_GPU = has_gpu()")
    assert "NB0913" in notebook.run(path + "import eager", lease=False).stderr and notebook.here.cuda == [[]]
    notebook.move()
    assert notebook.run("eager.HAS_GPU", lease=False).text == "False" and notebook.here.cuda == [[]]
    notebook.move()
    assert notebook.show("eager.HAS_GPU") == "True"


# CUDA_VISIBLE_DEVICES.


def test_numbers_in_the_variable_are_positions_among_the_lent_gpus(notebook: Notebook) -> None:
    first, second = (it["uuid"] for it in notebook.machine.gpus)
    notebook.gpus = notebook.machine.gpus[::-1]
    show = "!printenv CUDA_VISIBLE_DEVICES"
    assert notebook.show("import os, subprocess; os.environ['CUDA_VISIBLE_DEVICES'] = '0'\n" + show) == second
    assert notebook.show(show) == second and notebook.show(show, lease=False) == ""
    notebook.show("%env CUDA_VISIBLE_DEVICES=1,0,5", lease=False)
    notebook.move()
    assert notebook.show(show) == f"{first},{second}"
    notebook.show(
        "before = os.environ['CUDA_VISIBLE_DEVICES']; os.environ['CUDA_VISIBLE_DEVICES'] = '-1'; os.environ['CUDA_VISIBLE_DEVICES'] = before"
    )
    notebook.move()
    notebook.gpus = notebook.machine.gpus
    assert notebook.show(show) == f"{second},{first}"
    notebook.gpus = notebook.machine.gpus[1:]
    told = notebook.run("os.environ['CUDA_VISIBLE_DEVICES'] = '3'\n" + show)
    assert told.text.strip() == "" and "[NB0913] CUDA_VISIBLE_DEVICES=3 hides the GPUs of this cell" in told.stderr
    assert notebook.show("del os.environ['CUDA_VISIBLE_DEVICES']\n" + show) == second
    for child in (
        "n = 0\n!CUDA_VISIBLE_DEVICES={n} printenv CUDA_VISIBLE_DEVICES",
        "%%bash\nexport CUDA_VISIBLE_DEVICES='0,1'\nprintenv CUDA_VISIBLE_DEVICES",
        "print(subprocess.getoutput('CUDA_VISIBLE_DEVICES=0 printenv CUDA_VISIBLE_DEVICES'))",
        "print(subprocess.check_output(['printenv', 'CUDA_VISIBLE_DEVICES'], env={**os.environ, 'CUDA_VISIBLE_DEVICES': '0'}, text=True))",
        "print(subprocess.check_output(['/usr/bin/printenv', 'CUDA_VISIBLE_DEVICES'], env={}, text=True))",
    ):
        assert notebook.show(child) == second, child
    notebook.manifest.barrier(notebook.here)
    assert not [key for key in notebook.manifest.groups if key.startswith("@place:patch")]


@heavy
def test_cuda_keeps_the_gpus_that_the_notebook_chose_before_it_started(notebook: Notebook) -> None:
    same_as_plain(
        notebook,
        [
            "import os; os.environ['CUDA_VISIBLE_DEVICES'] = '1'",
            "import torch; x = torch.ones(300, device='cuda'); torch.cuda.device_count(), torch.cuda.get_device_properties(0).uuid.bytes",
            "os.environ['CUDA_VISIBLE_DEVICES'] = ''",
            "x.sum()",
            "x.sum(), torch.cuda.device_count(), torch.cuda.get_device_properties(0).uuid.bytes",
        ],
        gpus=2,
    )
    own = {child.pid for child in notebook.children}
    assert {gpu for pid, gpu, _ in notebook.machine.work() if pid in own} == {1}
    assert notebook.children[1].released[-1]["kept"] == [{"index": 1, "bytes": 1204}], "x and its sum"


# What libraries leave behind.


@heavy
def test_the_idle_workers_of_the_compiler_are_not_at_work(notebook: Notebook) -> None:
    notebook.show(
        "from torch._inductor.compile_worker.subproc_pool import SubprocPool\nimport os, torch\n"
        "assert SubprocPool(1).submit(os.getpid).result()"
    )
    assert notebook.why("1 + 1") is None
    end = time.monotonic() + DEADLINE
    while notebook.manifest.barrier(notebook.here) and "@work" in notebook.manifest.groups:
        assert time.monotonic() < end, notebook.manifest.groups["@work"][2]
        time.sleep(0.5)
    assert notebook.show("!pgrep -c -P {os.getpid()} -f torch/_inductor/compile_worke[r]") == "1"


def test_hooks_of_libraries_make_no_cell_doubtful_and_those_of_the_notebook_do(notebook: Notebook) -> None:
    hooks = """import atexit, logging, sys, warnings
class Finder:
    def find_spec(self, *_): pass
class Handler(logging.Handler):
    def emit(self, record): getattr(self, 'call', id)(record)
sys.meta_path.append(Finder()); handler = Handler(); logging.getLogger().addHandler(handler); atexit.register(Finder().find_spec)
def shortly(message, *_): return str(message)
warnings.formatwarning = shortly
"""
    notebook.show(install(notebook, hooks=hooks) + "import hooks, logging")
    notebook.show("import matplotlib.pyplot as plt; plt.plot([1]); plt.show()")
    assert notebook.why("plt.plot([2]); logging.warning('x')") is None
    notebook.show("def call(record): import torch\nhooks.handler.call = call")
    assert notebook.why("logging.warning('x')") == "it imports torch"
