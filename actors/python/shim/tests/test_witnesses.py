"""The description of a small tensor or array lasts while its witnesses do, and no change gets past them."""

import random

import pytest
from beside import CRASH, MOVE, check_beside_plain
from test_reading import needs_torch, session  # noqa: F401

# ruff: noqa: F811 - the fixture is imported

pytestmark = needs_torch

MADE = """
import torch, numpy as np
table, rows, kept = torch.arange(1200.).reshape(200, 2, 3).clone(), np.arange(1200, dtype='f').reshape(200, 2, 3).copy(), []
def tensors(n):
    own = lambda: torch.arange(6.).reshape(2, 3) + n
    borrowed = torch.from_numpy(rows[n]), torch.from_numpy(rows[n] + 1), torch.from_numpy(rows[n] + 1).T
    return [own(), own()[None], table[n], table[n].detach(), *borrowed]
def arrays(n):
    dates, shuffled = np.arange(n, n + 6).astype('M8[D]'), rows[:2].transpose(2, 0, 1) + n
    lent = table[n].numpy(), (table[n] + 1).numpy(), (table[n] + 1).numpy()[1]
    return [*lent, dates, dates[1:], shuffled, np.frombuffer(bytes([n] * 8), 'u1')]
x, y = ([it for n in range(200) for it in make(n)] for make in (tensors, arrays))
"""
SHOWN = """
for it in x[:120]: print(it.tolist(), it.dtype, it.stride(), it.requires_grad, it.grad, vars(it))
for it in y[:120]: print(it.tolist(), it.dtype, it.shape, it.flags.writeable)
print([it.tolist() for it in kept], table[:20].tolist(), rows[:20].tolist())
"""
OF_TENSORS = [
    "x[N].data.add_(1)",
    "x[N].unsqueeze_(0)",
    "x[N].transpose_(-1, -2)",
    "x[N].data = x[N].double() + 1",
    "x[N].set_(torch.ones(4))",
    "x[N].requires_grad_()",
    "x[N].grad = torch.ones_like(x[N])",
    "x[N].label = N",
    "x[N].numpy().fill(7)",
    "kept.append(x[N].detach())",
    "kept.append(x[N].numpy())",
    "kept.append(x[N][0])",
    "x[N] = 0; x[N] = tensors(N)[N % 7]",
]
OF_ARRAYS = [
    "y[N].flags.writeable and y[N].fill(y[N].flat[1])",
    "y[N].shape = (1, *y[N].shape)",
    "y[N].flags.writeable = False",
    "y[N] = 0; y[N] = arrays(N)[N % 7]",
    "y[N].dtype == 'f' and kept.append(torch.from_numpy(y[N]))",
]
# The writes show whether memory is still shared.
WRITTEN = "for it in (*kept, table.data, rows): it += 1"
# So many objects of compiled code give a group a seal.
SEALED = "for it in (x, y): it.append([bytearray(1) for _ in range(3000)])"


def cells(changes, places):
    return [change.replace("N", str(place)) + ";" for change, place in zip(changes, places)]


def test_each_change_of_each_sort_survives_a_crash():
    changes = [f"for N in range({7 * at}, {7 * at + 7}): {it}" for some in (OF_TENSORS, OF_ARRAYS) for at, it in enumerate(some)]
    check_beside_plain([MADE, *changes, CRASH, WRITTEN, SHOWN])


@pytest.mark.heavy
@pytest.mark.parametrize("seed", range(4))
def test_random_changes_survive_a_crash(seed):
    chance, steps = random.Random(seed), [MADE, *[SEALED] * (seed % 2)]
    places = iter(chance.sample(range(120), 120))
    for way in (CRASH, MOVE, CRASH):
        steps += [*cells(chance.sample(OF_TENSORS + OF_ARRAYS, 12), places), way, WRITTEN, SHOWN]
    check_beside_plain(steps)


COUNTING = """
from nbos_kernel.internal.objects.layouts import DESCRIBERS
import numpy, os, torch
def counted(describe):
    return lambda it: os.write(log, b'.') and describe(it)
log = os.open(%r, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
DESCRIBERS.update({cls: counted(DESCRIBERS[cls]) for cls in (torch.Tensor, numpy.ndarray)})
"""


def test_only_new_objects_are_described_and_no_base_is_kept_alive(session):
    log, spy = session.folder / "described", session.folder / "counting.py"
    spy.write_text(COUNTING % str(log))
    session.reads(MADE, 2_000_000)
    session.run(f"runpy.run_path({str(spy)!r});")
    session.reads("x.append(x[0] + 1); y[0][0] = 5", 400_000)
    assert 0 < len(log.read_text()) < 20
    freed = "import weakref; gone = [weakref.ref(it) for it in (table, rows)]; del x, table, rows; print([it() for it in gone])"
    assert session.run(freed).text.strip() == "[None, None]"


def test_descriptions_last_beside_a_thread(session):
    session.run(MADE)
    session.run("import threading, time\ndef work():\n  while True: x[7].add_(0); time.sleep(0.01)")
    session.reads("threading.Thread(target=work, daemon=True).start()")
    session.reads("x[0] += 1; x[1].unsqueeze_(0); y[1] += 1", 400_000)
    assert session.after_a_crash(SHOWN) == session.run(SHOWN).text.strip()


def test_zeros_without_memory_do_not_end_the_kernel(session):
    session.run(MADE + "x.append(torch._efficientzerotensor(9))")
    assert session.after_a_crash("x[7].sum(), x[-1].tolist() == [0] * 9") == "(tensor(21.), True)"


def test_a_tensor_shares_the_memory_of_an_array_wherever_that_is_held():
    made = "import torch, types, numpy as np; o = types.SimpleNamespace(a=np.zeros(4), b=[[np.zeros((2, 2))]], c=torch.zeros(2).numpy())"
    borrowed = "a, b, c = map(torch.from_numpy, (o.a, o.b[0][0][1], o.c))"
    written = "a += 1; b += 2; o.c += 3; print(o, c)"
    check_beside_plain([made, borrowed, CRASH, written, MOVE, written])


def test_memory_that_processes_share_stays_shared():
    made = "import os, torch; x = [it for _ in range(700) for it in (torch.zeros(2), torch.zeros(2, 2)[1])]"
    shared = "x[0].share_memory_(); x[1].share_memory_(); x[2] = x[2].share_memory_().numpy()"
    written = "if not (pid := os.fork()): [it.__iadd__(1) for it in x[:4]]; os._exit(0)\nos.waitpid(pid, 0); print(x[:4])"
    check_beside_plain([made, shared, CRASH, written, MOVE, written])


@pytest.mark.heavy
def test_bases_and_storages_without_a_name_come_and_go():
    """An older torch hands their objects back and forth between C++ and Python."""
    making = "import gc, torch; x = [*torch.arange(6e4).reshape(3000, 20).clone(), *(it.detach() for it in torch.ones(3000, 20))]"
    using = "gc.collect(); x[5]._base.add_(1); x[-1].untyped_storage()[0] += 1; print(x[7][0], x[3000][0].item())"
    naming, dropping = "held = x[0]._base, x[-1].untyped_storage()", "del x; gc.collect(); held[0].sum(), held[1][0]"
    check_beside_plain([making, using, making, naming, using, dropping, making, using, CRASH, using, naming, MOVE, dropping])
