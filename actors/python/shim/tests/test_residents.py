"""Tensors stay on their GPU as they are, leave it for another session, and cross the bus only where they have changed."""

from __future__ import annotations

import importlib.util
import threading
import zipfile

import pytest
from bed import Notebook

pytestmark = pytest.mark.skipif(importlib.util.find_spec("torch") is None, reason="torch is not installed")
heavy = pytest.mark.heavy

MIB = 1 << 20


def by_turns(notebook: Notebook, cells: list[str]) -> None:
    """Another session has the whole GPU between the cells, which show what a plain kernel shows."""
    shown = []
    for cell in cells:
        shown.append(notebook.show(cell))
        assert notebook.give_way() == 0, cell
    assert shown == [it.text.strip() for it in notebook.machine.plainly(cells, notebook.cwd, len(notebook.gpus))]


def moved(notebook: Notebook, code: str) -> tuple[int, ...]:
    """The MiB that a cell uploads and downloads. Beside them it moves a few numbers and sums."""
    before = notebook.machine.moved()
    notebook.show(code)
    sizes = [now - then for now, then in zip(notebook.machine.moved(), before)]
    assert all(size % MIB < 8192 for size in sizes), sizes
    return tuple(size // MIB for size in sizes)


def test_a_graph_and_its_hooks_outlive_their_cell_and_another_session(notebook: Notebook) -> None:
    notebook.show("import torch; x = torch.ones(3, device='cuda', requires_grad=True); y = (x * x).sum(); fired = []")
    notebook.run("step = x.expand_as(x).grad_fn.next_functions[0][0]; step.register_hook(lambda *_: fired.append(1))")
    assert notebook.here.released[-1]["kept"] == [{"index": 0, "bytes": 16}] and notebook.give_way() == 0
    assert notebook.show("torch.autograd.grad(y, x, retain_graph=True)") == "(tensor([2., 2., 2.], device='cuda:0'),)"
    assert notebook.show("y.backward(); fired, type(x) is torch.Tensor") == "([1], True)"


@heavy
def test_aliases_and_unusual_tensors_come_back_as_they_were(notebook: Notebook) -> None:
    notebook.gpus = notebook.machine.gpus
    by_turns(
        notebook,
        [
            "import torch; base = torch.arange(24.0, device='cuda:1').reshape(4, 6); held = base.untyped_storage(); only = torch.zeros(9, device='cuda')[2:5]\n"
            "views = [base[1:], base.t(), base.detach(), torch.view_as_complex(base.view(4, 3, 2)).conj()]; hidden = (lambda kept: lambda: kept)(base[2])\n"
            "with torch.inference_mode(): inferred = torch.ones(4, device='cuda'); part = inferred[1:3]\n"
            "none, odd, flags = torch.empty(0, device='cuda'), torch.arange(7, dtype=torch.uint8, device='cuda'), torch.ones(1, dtype=torch.bool, device='cuda')",
            "base += 1; odd[6] = 9; flags.logical_not_(); held[3] = 64",
            "print(views, hidden(), only._base, part.is_inference(), none, odd, flags, held.nbytes())",
            "only.resize_(40).fill_(3); none.resize_(2).zero_(); odd.data = base[0]; array = base.cpu().numpy()",
            "base *= 2; print(only, none, odd, array)",
            "w = torch.ones(5, device='cuda', requires_grad=True); h = w * 2; h[1:].exp_(); loss = h.sum().cpu(); del h",
            "loss.backward(); print(w.grad)",
            "a, b = torch.ones(1, device='cuda'), torch.zeros(2, device='cuda'); layer = torch.nn.Linear(1, 1)",
            "torch.utils.swap_tensors(a, b); import gc; gc.collect(); layer.bias.data = b; late = a[1:]; gc.collect(); None",
            "print(a, b, late, layer.bias)",
            "sparse = torch.sparse_coo_tensor(torch.tensor([[0]], device='cuda'), b, (3,), check_invariants=False)",
            "b += 1; print(sparse._values())",
        ],
    )


@heavy
def test_each_byte_moves_once(notebook: Notebook) -> None:
    notebook.show("import torch; torch.set_grad_enabled(False); x = torch.ones(1024, device='cuda')")
    make = (
        "model = torch.nn.Sequential(*(torch.nn.Linear(*it, bias=False) for it in [(1024, 6144), (6144, 128), *[(128, 128)] * 16])).cuda()"
    )
    infer = "print(model(x).sum().item())"
    assert moved(notebook, make) == (28, 28)
    count = notebook.cwd.parent / "hashed"
    counting = f"def xxh3_128_digest(view, real=xxh3_128_digest):\n  with open({str(count)!r}, 'a') as f: print(len(view), file=f)\n  return real(view)"
    notebook.show(f"import nbos_kernel.wire.chunks as c; exec({counting!r}, vars(c)); del c")
    count.write_text("")
    assert moved(notebook, infer) == (0, 0)
    assert notebook.give_way() == 0 and moved(notebook, "!python -c pass") == (0, 0)
    assert moved(notebook, infer) == (28, 0) and moved(notebook, infer) == (0, 0)
    notebook.manifest.barrier(notebook.here)
    assert count.read_text() == ""
    assert moved(notebook, "model[0].weight.data[3000, 5] = 7") == (0, 4)
    assert count.read_text().split() == [str(4 * MIB)]
    expected = notebook.show(infer)
    notebook.move()
    assert moved(notebook, infer) == (28, 0) and notebook.show(infer) == expected


@heavy
def test_every_change_of_memory_reaches_the_host(notebook: Notebook) -> None:
    notebook.show(
        "import torch; here = [torch.arange(1.0, n, dtype=torch.float64) for n in (101, 101, 101, 600_000)] + [torch.arange(67, dtype=torch.int8)]\n"
        "there = [it.cuda() for it in here]"
    )
    for change in ("it[:2].neg_()", "it.copy_(it.flip(0))", "it.copy_(it.roll(8))", "it.data[-1] += 1", "it[8:11] *= 2", "it.zero_()"):
        notebook.show(f"for it in here[1:] + there[1:]: {change}")
        assert notebook.give_way() == 0
        assert notebook.show("all(torch.equal(a, b.cpu()) for a, b in zip(here, there))") == "True", change


@heavy
def test_an_inference_that_writes_has_its_change_in_its_own_delta(notebook: Notebook) -> None:
    notebook.show(
        "import torch; from torch import nn; x = torch.rand(4, 64, device='cuda')\n"
        "model = nn.Sequential(*(nn.Linear(64, 64) for _ in range(150)), nn.BatchNorm1d(64)).cuda().requires_grad_(False).eval()"
    )

    def has_model(code: str) -> bool:
        return any("model" in group["names"] for group in notebook.run(code).delta["groups"])

    assert not has_model("y = model(x)") and has_model("model.train();") and has_model("y = model(x)")
    notebook.show("row = model[0].weight[1]")
    show = "row += 1; print(model[-1].running_mean.sum(), (model[0].weight[1] - row).any())"
    standby = notebook.start()
    expected, notebook.here = notebook.show(show), standby
    assert notebook.show(show) == expected


@heavy
def test_the_statistics_of_torch_show_only_the_users_memory(notebook: Notebook) -> None:
    cells = [
        "import torch; from torch import cuda; x = torch.ones(1 << 20, device='cuda'); y = x.repeat(8); del y; cuda.reset_peak_memory_stats()",
        "x += 1",
        "cuda.max_memory_allocated(), cuda.memory_allocated(), cuda.memory_reserved()",
    ]
    assert list(map(notebook.show, cells)) == [it.text for it in notebook.machine.plainly(cells, notebook.cwd)]


@heavy
def test_a_small_cell_does_not_search_the_whole_process(notebook: Notebook) -> None:
    log = notebook.cwd.parent / "searches"
    notebook.show(
        "import gc, os, sys, torch; gc.disable(); x = torch.ones(3, device='cuda')\n"
        f"sys.addaudithook(lambda event, args, file=os.open({str(log)!r}, os.O_CREAT | os.O_WRONLY | os.O_APPEND): event == 'gc.get_objects' and args[0] < 0 and os.write(file, b'.'))"
    )
    notebook.manifest.barrier(notebook.here)
    notebook.show("x += 1")  # nbos has met torch's classes by now
    log.write_text("")
    for code in ("x += 1", "y = x * 2", "z = y[1:]", "del y; x[0] = 1"):
        notebook.show(code)
    assert log.read_text() == ""
    notebook.show("old = x[1:]; gc.collect()")
    assert log.read_text() == "."


@heavy
def test_the_first_lease_of_a_new_process_finds_all_tensors_without_a_search(notebook: Notebook) -> None:
    log = notebook.cwd.parent / "searches-of-the-first-lease"
    notebook.show("import gc, os, sys, torch; x = torch.ones(3, device='cuda'); views = [x[1:], x.detach()]")
    standby = notebook.start()
    notebook.show("late = {'deep': [x[:1]]}; y = x * 2")
    notebook.move(standby)
    hook = f"lambda event, args, file=os.open({str(log)!r}, os.O_CREAT | os.O_WRONLY): event == 'gc.get_objects' and args[0] < 0 and sys._getframe(1).f_locals.get('base') is torch.Tensor and os.write(file, b'.')"
    notebook.show(f"gc.disable(); sys.addaudithook({hook})", lease=False)
    shown = notebook.show("x += 1; [(it.device.type, it[0].item()) for it in (x, y, *views, *late['deep'])]")
    assert (shown, log.read_text()) == (repr([("cuda", 2.0)] * 5), "")
    notebook.show("old = x[1:]; gc.collect()")
    assert log.read_text() == "."


@heavy
def test_memory_whose_address_was_given_away_stays_or_the_user_is_told(notebook: Notebook) -> None:
    notebook.show("import torch; x, z, free = (torch.zeros(4 << 20, device='cuda') for _ in range(3))")
    made = notebook.run("y = torch.from_dlpack(x[5:]); x += 1; address = z.__cuda_array_interface__['data'][0]; raw = free.data_ptr()")
    (left,) = notebook.here.released[-1]["left"]
    assert made.status == "ok" and left["bytes"] == 32 * MIB and "address" in left["why"] and notebook.give_way() == 32 * MIB
    back = notebook.run("x += 1; y[0].item(), z.data_ptr() == address")
    assert back.text == "(2.0, True)" and "NB0420" in back.stderr and "data_ptr()" in back.stderr
    notebook.move()
    assert notebook.show("x[5] = 9; y[:2].tolist()") == "[9.0, 2.0]"
    notebook.run("graph = torch.cuda.CUDAGraph()")
    assert "fixed addresses" in notebook.here.released[-1]["left"][0]["why"] and notebook.give_way() >= 48 * MIB
    notebook.show("del graph")
    notebook.show("x += 1")
    assert notebook.here.released[-1]["left"] == [] and notebook.give_way() == 0


@heavy
def test_a_full_device_fails_the_cell_and_a_full_host_keeps_the_memory(notebook: Notebook) -> None:
    notebook.show("import torch; kept = torch.arange(4.0, device='cuda'); ran = []")
    notebook.give_way()
    fault = notebook.machine.folder / "faults/cuMemAlloc_v2"
    fault.write_text("2")
    try:
        refused = notebook.run("ran.append(kept)")
    finally:
        fault.unlink()
    assert refused.ename == "Failed" and refused.evalue.startswith("NB0910") and notebook.give_way() == 0
    assert notebook.show("print(ran, kept.tolist())") == "[] [0.0, 1.0, 2.0, 3.0]"
    limit = "import resource; resource.setrlimit(resource.RLIMIT_AS, ({}, -1))"
    used = "int(open('/proc/self/statm').read().split()[0]) * 4096"
    notebook.run("big = torch.empty(1 << 28, device='cuda'); big[-1] = 5; kept += 1; " + limit.format(f"{used} + (300 << 20)"))
    assert notebook.here.released[-1]["left"][0]["bytes"] > 1 << 30 and notebook.give_way() > 1 << 30
    assert notebook.run("print(big[-1].item(), kept[0].item()); del big; " + limit.format(-1)).text == "5.0 1.0\n"


@heavy
def test_a_request_to_leave_may_come_at_any_moment(notebook: Notebook) -> None:
    notebook.show("import torch; tensors = [torch.zeros(100, device='cuda') for _ in range(20)]")
    for odd in ({}, {"indices": None}, {"indices": 3}, {"indices": [[]]}):
        notebook.here.send({"t": "vacate", **odd})
    ended = threading.Event()

    def ask() -> None:
        while not ended.wait(0.003):
            notebook.here.send({"t": "vacate", "indices": [0, 7]})

    thread = threading.Thread(target=ask)
    thread.start()
    try:
        for turn in range(1, 40):
            assert notebook.show("{it.add_(1)[99].item() for it in tensors}", lease=True) == f"{{{turn}.0}}"
    finally:
        ended.set()
        thread.join()


@heavy
def test_pickle_hooks_read_the_hosts_copy(notebook: Notebook) -> None:
    notebook.show(
        "import torch; w = torch.ones(2, device='cuda', requires_grad=True); optimizer = torch.optim.SGD([w]); scaler = torch.amp.GradScaler()\n"
        "scaler.scale(w.sum()).backward(); scaler.step(optimizer); scaler.update()"
    )
    assert notebook.give_way() == 0
    first = notebook.move()
    assert first.work == [] and notebook.manifest.pinned == {} and notebook.show("scaler.get_scale(), w.is_cuda") == "(65536.0, True)"


@heavy
def test_a_cell_without_gpus_finds_arrived_tensors_in_host_memory(notebook: Notebook) -> None:
    notebook.show("import torch; mine = torch.arange(5.0, device='cuda'); view = mine[1:]; other = mine + 1")
    notebook.move()
    assert (
        notebook.show("array = mine.numpy(); array[3] = 7; other[0] = 4; type(mine) is torch.Tensor, mine.is_cuda", lease=False)
        == "(True, False)"
    )
    assert notebook.show("mine += 1; view[2].item(), other[0].item(), view.is_cuda") == "(8.0, 4.0, True)"
    assert notebook.show("float(array[3])") == "7.0"


@heavy
def test_a_retained_gradient_arrives_on_the_gpu(notebook: Notebook) -> None:
    notebook.show("import torch; w = torch.ones(2, device='cuda', requires_grad=True); h = w * w")
    notebook.show("h.retain_grad(); (h * h).sum().backward()")
    notebook.move()
    assert notebook.show("h.grad, h.is_cuda") == "(tensor([2., 2.], device='cuda:0'), True)"


@heavy
def test_chores_need_no_gpu_and_upload_nothing(notebook: Notebook) -> None:
    first = (
        "import threading, time, torch; model = torch.nn.Sequential(torch.nn.Linear(512, 512), torch.nn.ReLU()).cuda(); host = torch.ones(3)\n"
        "batch = {'x': torch.ones(2, 512, device='cuda')}; numbers = [1]; threading.Thread(target=time.sleep, args=(999,), daemon=True).start()"
    )
    chores = [
        "model",
        "print(model)",
        "model[0].weight.shape, model[-2].bias.size(0), batch['x'].device, len(batch['x'])",
        "sum(p.numel() for p in model.parameters() if p.requires_grad)",
        "for name, p in model.named_parameters(): print(name, p.shape, p.dtype)",
        "torch.nn.Linear?",
        "model?",
        "!echo 1",
        "print(numbers, host.mean().item())",
        "del batch, model",
    ]
    notebook.show(first)
    assert all(map(notebook.why, ("model[0].weight", "model(batch['x']).shape", "[p.sum() for p in model.parameters()]", "host.cuda()")))
    assert notebook.give_way() == 0
    plain = notebook.machine.plainly([first, *chores], notebook.cwd)[1:]
    before, asked = notebook.machine.moved(), len(notebook.here.work)
    for chore, expected in zip(chores, plain):
        assert notebook.why(chore) is None and notebook.show(chore) == expected.text.strip(), chore
        assert len(notebook.here.work) == asked and notebook.machine.moved() == before, chore


def end(notebook: Notebook) -> None:
    client = notebook.here.client
    client.control_channel.send(client.session.msg("shutdown_request", {"restart": False}, metadata={"nbos": {"exit": "whole"}}))
    assert notebook.here.side.recv(1) == b"", "it asks for nothing, and ends"


@heavy
def test_files_are_closed_and_no_exit_function_runs_where_code_can_pass_the_gate(notebook: Notebook) -> None:
    notebook.show(
        "import atexit, os, torch, zipfile\nclass Own(torch.Tensor): pass\nown = torch.ones(1, device='cuda').as_subclass(Own)\n"
        "atexit.register(os.mkdir, 'ran'); archive = zipfile.ZipFile('a.zip', 'w')"
    )
    end(notebook)
    assert zipfile.is_zipfile(notebook.cwd / "a.zip") and not (notebook.cwd / "ran").exists()


@pytest.mark.parametrize("has_left", [False, pytest.param(True, marks=heavy)])
def test_an_exit_function_saves_a_model_without_a_lease(notebook: Notebook, has_left: bool) -> None:
    torch = pytest.importorskip("torch")
    notebook.show(
        "import atexit, torch; net = torch.nn.Linear(2, 1).cuda(); torch.nn.init.constant_(net.weight, 3)\n"
        "atexit.register(lambda: torch.save([net.state_dict(), net, net.weight.sum().item()], 'last.pt'))\n"
        "atexit.register(lambda: torch.save(torch.ones(1, device='cuda'), 'new.pt'));"
    )
    assert not has_left or notebook.give_way() == 0
    end(notebook)
    state, net, total = torch.load(notebook.cwd / "last.pt", weights_only=False)
    assert (state["weight"].tolist(), net.weight.tolist(), total) == ([[3, 3]], [[3, 3]], 6) and not (notebook.cwd / "new.pt").exists()
