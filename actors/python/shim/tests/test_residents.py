"""Tensors leave their devices between cells and come back, as the objects that they are."""

from __future__ import annotations

import copy
import gc
import random
import threading
from collections.abc import Iterator
from typing import Any

import pytest

torch = pytest.importorskip("torch")

import numpy as np

from fakegpu import Pool, Recorded
from nbos_kernel.gpu import sums
from nbos_kernel.gpu.offload import Failed
from nbos_kernel.gpu.residents import Residents
from nbos_kernel.kinds.tensor_device import HOMES


@pytest.fixture
def pool() -> Iterator[Pool]:
    gc.collect()
    gc.freeze()  # what is there now is no tensor of the test, and need not be looked through in each of its cells
    yield Pool()
    gc.unfreeze()
    gc.collect()
    assert not list(HOMES), "a test left memory behind"


def give_back(residents: Residents, pool: Pool) -> None:
    """After a cell: all that is left on the devices is copies."""
    assert residents.give_back() == []
    assert {index: size for index, size in enumerate(pool.held()) if size} == residents.kept()


def on_device(pool: Pool, tensor: Any) -> int | None:
    return pool.position(tensor.untyped_storage())


def step(model: Any, optimizer: Any, data: Any) -> float:
    optimizer.zero_grad()
    loss = model(data).pow(2).mean()
    loss.backward()
    optimizer.step()
    return loss.item()


def model_and_optimizer() -> tuple[Any, Any]:
    torch.manual_seed(3)
    model = torch.nn.Sequential(torch.nn.Linear(6, 6), torch.nn.BatchNorm1d(6), torch.nn.Tanh(), torch.nn.Linear(6, 6))
    model[3].weight = model[0].weight
    return model, torch.optim.AdamW([{"params": model[0].parameters()}, {"params": model[1].parameters(), "lr": 0.01}], lr=0.1)


def test_training_goes_on_as_if_nothing_had_moved(pool: Pool) -> None:
    model, optimizer = model_and_optimizer()
    data = torch.linspace(-1, 1, 24).reshape(4, 6)
    straight = copy.deepcopy((model, optimizer))
    expected = [step(*straight, data) for _ in range(6)]
    del straight
    weight, state = model[0].weight, optimizer.state
    objects = [id(it) for it in (*model.parameters(), *model.buffers())]
    residents, losses = Residents(pool), []
    for _ in range(6):
        losses.append(step(model, optimizer, data))
        pool.put(*model.parameters(), *model.buffers(), *(it for known in state.values() for it in known.values()))
        assert sum(pool.held()) > 6 * 6 * 4 * 3
        gradient = weight.grad
        give_back(residents, pool)
        assert on_device(pool, weight) is None
        assert model[3].weight is model[0].weight is weight and weight.grad is gradient and optimizer.param_groups[0]["params"][0] is weight
        residents.bring_back(1)
        assert pool.position(weight.untyped_storage()) == pool.position(gradient.untyped_storage()) == 0
        assert pool.position(state[weight]["exp_avg"].untyped_storage()) == 0
        del gradient
    assert losses == expected and objects == [id(it) for it in (*model.parameters(), *model.buffers())]


def test_what_nothing_has_touched_goes_back_without_a_look_at_each(pool: Pool, monkeypatch: pytest.MonkeyPatch) -> None:
    model, optimizer = model_and_optimizer()
    step(model, optimizer, torch.ones(2, 6))
    base = torch.arange(12.0).reshape(3, 4).clone()
    part, turned = base[1:], base.t()
    # Views of the same memory with another layout, and a tensor that is read meanwhile.
    seen = torch.zeros(100)
    everything = [*model.parameters(), *(it for known in optimizer.state.values() for it in known.values()), base, seen]
    pool.put(*everything)
    residents, one_by_one = Residents(pool), []
    to_device = residents._to_device
    monkeypatch.setattr(residents, "_to_device", lambda sharing, *rest: one_by_one.append(len(sharing)) or to_device(sharing, *rest))
    for _ in range(3):
        give_back(residents, pool)
        moves, array = pool.moves, seen.numpy()
        residents.bring_back(1)
        assert one_by_one.pop() == 1 and not one_by_one and pool.moves == moves + 1
        assert {on_device(pool, it) for it in everything} == {0}
        assert torch.equal(part, base[1:]) and torch.equal(turned, base.t()) and array[0] == 0
        base += 1
        assert part[0, 0] == base[1, 0] == turned[0, 1]


def test_other_tensors_are_looked_for_when_there_can_be_some(pool: Pool, monkeypatch: pytest.MonkeyPatch) -> None:
    from nbos_kernel.gpu import residents as module

    looks: list[int] = []
    instances = module._instances
    monkeypatch.setattr(module, "_instances", lambda *bases: looks.append(len(bases)) or instances(*bases))
    weight = torch.zeros(50, requires_grad=True)
    part, old = weight.detach()[3:], torch.ones(7)
    pool.put(weight)
    residents = Residents(pool)

    def looked() -> bool:
        looks.clear()
        give_back(residents, pool)
        residents.bring_back(1)
        assert on_device(pool, weight) == 0 and weight.grad is None or on_device(pool, weight.grad) == 0
        return bool(looks)

    assert looked()
    for _ in range(3):
        with torch.no_grad():
            weight += 1
        assert not looked() and part[0] == weight[3]
    weight.grad = torch.ones(50)
    pool.put(weight.grad)
    assert looked() and not looked()
    new = torch.ones(9)
    pool.put(new)
    assert looked() and on_device(pool, new) == 0 and not looked()
    pool.put(old)  # `old` was in host memory until now
    assert looked() and on_device(pool, old) == 0 and not looked()
    del new
    assert looked()
    record = Recorded()
    assert residents.give_back()[0].why == "a recording works with fixed addresses"
    del record
    residents.bring_back(1)
    assert looked()


def test_what_shares_memory_goes_on_sharing_it(pool: Pool) -> None:
    base = torch.arange(24.0).reshape(4, 6).clone()
    views = [base[1:], base.t(), base[:, ::2], base.detach(), base.view(-1)[3:9], torch.view_as_complex(base.view(4, 3, 2)).conj()]
    only_a_view = torch.zeros(10)[2:5]
    with torch.inference_mode():
        inferred = torch.ones(4)
        part = inferred[1:3]
    hidden = (lambda kept: lambda: kept)(base[2])
    before = [it.clone() for it in views]
    pool.put(base, only_a_view, inferred, position=1)
    residents = Residents(pool)
    for bring in (False, True):
        assert not residents.give_back() if not bring else residents.bring_back(2) is None
        assert all(torch.equal(now, then) for now, then in zip(views, before))
        assert len({it.untyped_storage()._cdata for it in (base, *views[:5], hidden())}) == 1
        assert views[5].is_conj() and views[0]._base is base and only_a_view._base.shape == (10,)
        assert only_a_view._base.untyped_storage()._cdata == only_a_view.untyped_storage()._cdata
        assert inferred.is_inference() and part.untyped_storage()._cdata == inferred.untyped_storage()._cdata
        base[1, 0] += 1
        before[0][0, 0] += 1
        assert views[0][0, 0] == before[0][0, 0] == views[1][0, 1] == views[4][3] and views[5][1, 0].real == before[0][0, 0]
        before = [it.clone() for it in views]
    assert on_device(pool, part) == 1 and pool.held()[0] == 0


def test_a_history_that_holds_memory_is_reported_and_goes_on_working(pool: Pool) -> None:
    weight = torch.ones(1000, requires_grad=True)
    hidden = weight * 2
    hidden[:].exp_()  # backward needs the result, and torch does not show the values of a step that changes a view
    loss = hidden.sum()
    pool.put(weight, hidden, loss)
    saved = hidden.detach()
    del hidden, saved
    residents = Residents(pool)
    (left,) = residents.give_back()
    assert left.position == 0 and left.bytes == 4000 and "backward" in left.why
    residents.bring_back(1)
    loss.backward()
    assert torch.allclose(weight.grad, torch.full((1000,), 2 * torch.e**2))
    del loss, weight.grad
    assert residents.give_back() == []
    HOMES.forget(weight.untyped_storage())


def test_a_full_host_costs_nothing_but_is_reported(pool: Pool) -> None:
    tensor, residents = torch.arange(8.0), Residents(pool)
    part = tensor[4:]
    pool.put(tensor)
    pool.full = "no host memory"
    (left,) = residents.give_back()
    assert left.bytes == 32 and "no host memory" in left.why and part.tolist() == [4, 5, 6, 7]
    pool.full = None
    assert residents.give_back() == [] and part.untyped_storage()._cdata == tensor.untyped_storage()._cdata


def test_tensors_that_cannot_all_be_moved_stay_together(pool: Pool, monkeypatch: pytest.MonkeyPatch) -> None:
    from nbos_kernel.gpu import residents as module

    tensor = torch.arange(8.0)
    parts = [tensor[1:], tensor[2:]]
    pool.put(tensor)
    put, calls = module._put, []

    def refuse_the_second(tensor: Any, storage: Any) -> None:
        calls.append(1)
        if len(calls) == 2:
            raise RuntimeError("a kind of tensor that does not move")
        put(tensor, storage)

    monkeypatch.setattr(module, "_put", refuse_the_second)
    (left,) = Residents(pool).give_back()
    assert "does not move" in left.why and len({it.untyped_storage()._cdata for it in (tensor, *parts)}) == 1
    assert pool.position(parts[1].untyped_storage()) == 0


def test_nothing_moves_while_a_recording_needs_its_addresses(pool: Pool) -> None:
    tensor, recorded = torch.arange(8.0), Recorded()
    pool.put(tensor)
    pointer = tensor.data_ptr()
    (left,) = Residents(pool).give_back()
    assert "fixed addresses" in left.why and tensor.data_ptr() == pointer and pool.held() == [32, 0]
    del recorded
    assert Residents(pool).give_back() == []


def test_a_device_without_room_fails_the_cell(pool: Pool) -> None:
    tensor, residents = torch.arange(4.0), Residents(pool)
    pool.put(tensor, position=1)
    assert residents.give_back() == []
    residents.bring_back(1)
    assert HOMES.of(tensor.untyped_storage()) == 1, "a cell with one GPU cannot use what was on a second"
    pool.full = "out of memory"
    with pytest.raises(Failed, match="NB0910.*GPU 1: out of memory"):
        residents.bring_back(2)
    pool.full = None
    residents.bring_back(2)
    assert pool.position(tensor.untyped_storage()) == 1 and tensor.tolist() == [0, 1, 2, 3]


def test_memory_that_is_gone_is_forgotten(pool: Pool) -> None:
    residents = Residents(pool)
    for _ in range(3):
        tensor = torch.zeros(1000)
        pool.put(tensor)
        assert residents.give_back() == [] and list(HOMES) == [0]
        del tensor
    assert not list(HOMES)
    moves = pool.moves
    residents.bring_back(1)
    assert pool.moves == moves


# Copies.


def test_what_nobody_has_changed_does_not_cross_the_bus(pool: Pool) -> None:
    tensor, small, residents = torch.arange(100.0), torch.ones(1), Residents(pool)
    part = tensor[3:]
    pool.put(tensor, small)
    give_back(residents, pool)
    assert residents.kept() == {0: 404}
    host, moves = tensor.data_ptr(), pool.moves
    for _ in range(3):
        residents.bring_back(1)
        assert on_device(pool, tensor) == 0 and tensor.data_ptr() != host and part.data_ptr() == tensor.data_ptr() + 12
        assert residents.kept() == {}, "no copy while the cell runs"
        give_back(residents, pool)
        assert tensor.data_ptr() == host
    assert pool.moves == moves + 3, "memory of four bytes is copied sooner than it is added up"
    residents.bring_back(1)
    part.numpy()[5] = -1  # as a library does, past torch's count of changes
    give_back(residents, pool)
    assert tensor[8] == -1 and tensor.data_ptr() == host and pool.moves == moves + 5


def test_what_was_changed_in_host_memory_arrives_on_the_device(pool: Pool) -> None:
    weight = torch.nn.Parameter(torch.ones(10))
    residents, optimizer = Residents(pool), torch.optim.SGD([weight], lr=0.5, momentum=0.9)
    weight.sum().backward()
    optimizer.step()
    pool.put(weight, *optimizer.state[weight].values())
    give_back(residents, pool)
    for change, expected in (
        (lambda: weight.detach().mul_(3), 1.5),
        (lambda: weight.grad.zero_(), 1.5),
        (lambda: optimizer.state[weight]["momentum_buffer"].add_(1), 1.5),
    ):
        change()  # nobody calls `suspect`: torch has counted it
        residents.bring_back(1)
        assert weight.tolist() == [expected] * 10
        give_back(residents, pool)
    assert weight.grad.tolist() == [0] * 10 and optimizer.state[weight]["momentum_buffer"].tolist() == [2] * 10
    weight.data.numpy()[:] = 7
    residents.suspect()
    residents.bring_back(1)
    assert weight.tolist() == [7] * 10
    give_back(residents, pool)
    assert weight.tolist() == [7] * 10


def test_an_array_keeps_the_values_that_it_was_made_with(pool: Pool) -> None:
    """`.cpu().numpy()` copies a tensor of a GPU. In a cell without one there is nothing to copy, and the array has the tensor's memory."""
    weight, residents = torch.nn.Parameter(torch.ones(50_000)), Residents(pool)
    pool.put(weight)
    give_back(residents, pool)
    arrays = []
    for turn in range(4):
        arrays.append(weight.detach().cpu().numpy())
        residents.suspect()
        residents.bring_back(1)
        assert on_device(pool, weight) == 0
        arrays[-1][0] = 100 + turn  # in the cell with a GPU, where the array is nobody else's
        with torch.no_grad():
            weight.add_(1)
        give_back(residents, pool)
        assert weight[0] == weight[1] == turn + 2
        for number, array in enumerate(arrays):
            assert array[0] == 100 + number and (array[1:] == number + 1).all()
    del arrays, array
    moves = pool.moves
    residents.bring_back(1)
    give_back(residents, pool)
    assert pool.moves == moves, "the arrays cost one copy each, not one for each later cell"


def test_a_computation_in_host_memory_goes_on_after_a_cell_with_gpus(pool: Pool) -> None:
    weight, factor, residents = torch.full((5,), 2.0), torch.ones(5, requires_grad=True), Residents(pool)
    pool.put(weight)
    give_back(residents, pool)
    loss = (factor * weight[:]).exp().sum()
    residents.suspect()
    residents.bring_back(1)
    give_back(residents, pool)
    loss.backward()
    assert torch.allclose(factor.grad, torch.full((5,), 2 * torch.e**2)) and weight.tolist() == [2] * 5


def test_storages_that_the_notebook_holds_and_those_of_processes_are_always_copied(pool: Pool) -> None:
    held, shared, residents = torch.zeros(10), torch.zeros(10), Residents(pool)
    pool.put(held, shared)
    give_back(residents, pool)
    storage = held.untyped_storage()
    shared.share_memory_()
    HOMES.note(shared.untyped_storage(), 0)
    for value in range(1, 4):
        torch.empty(0).set_(storage, 0, (10,), (1,)).fill_(value)
        residents.suspect()
        residents.bring_back(1)
        assert on_device(pool, held) == on_device(pool, shared) == 0 and held[0] == value
        give_back(residents, pool)
        storage = held.untyped_storage()
    del storage


def test_changed_shapes(pool: Pool) -> None:
    tensor, residents = torch.arange(10.0), Residents(pool)
    pool.put(tensor)
    give_back(residents, pool)
    tensor.resize_(20).fill_(3)
    residents.suspect()
    residents.bring_back(1)
    assert tensor.tolist() == [3] * 20 and residents.memory.held() == [80, 0]
    tensor.resize_(30).fill_(4)
    pool.known.pop(tensor.untyped_storage()._cdata)
    pool.put(tensor)
    give_back(residents, pool)
    assert tensor.tolist() == [4] * 30 and residents.kept() == {0: 120}
    tensor.resize_(2)  # less of the same memory
    residents.bring_back(1)
    assert tensor.tolist() == [4] * 2
    tensor.data = torch.ones(3)
    give_back(residents, pool)
    assert tensor.tolist() == [1] * 3 and residents.kept() == {}


def test_copies_of_what_is_gone_go_too(pool: Pool) -> None:
    first, second, residents = torch.zeros(10), torch.zeros(20), Residents(pool)
    pool.put(first, second)
    give_back(residents, pool)
    del first
    residents.tidy()
    assert residents.kept() == {0: 80} and pool.held() == [80, 0]
    residents.bring_back(1)
    del second
    assert pool.held() == [0, 0], "a cell that deletes a tensor has its memory at once"
    give_back(residents, pool)


def test_a_cell_with_fewer_gpus_has_their_whole_memory(pool: Pool) -> None:
    first, second, residents = torch.zeros(10), torch.arange(20.0), Residents(pool)
    pool.put(first)
    pool.put(second, position=1)
    give_back(residents, pool)
    assert residents.kept() == {0: 40, 1: 80}
    residents.bring_back(1)
    assert pool.held() == [40, 0]
    give_back(residents, pool)
    residents.bring_back(2)
    assert on_device(pool, second) == 1 and second[19] == 19
    give_back(residents, pool)


def test_vacating_takes_copies_only(pool: Pool) -> None:
    first, second, residents = torch.arange(10.0), torch.arange(20.0), Residents(pool)
    pool.put(first)
    pool.put(second, position=1)
    give_back(residents, pool)
    residents.vacate({1})
    assert residents.kept() == {0: 40} and pool.held() == [40, 0] and second[19] == 19
    residents.bring_back(2)
    residents.vacate({0, 1})
    assert pool.held() == [40, 80] and on_device(pool, first) == 0
    moves = pool.moves
    give_back(residents, pool)
    assert pool.moves == moves, "neither was changed, though one had to be brought again"
    residents.vacate({0, 1, 7})
    residents.vacate({0})
    assert residents.kept() == {} and pool.held() == [0, 0] and first[9] == 9


def test_vacating_at_any_moment(pool: Pool) -> None:
    """Another thread vacates again and again while cells come and go."""
    tensors, residents, ended = [torch.zeros(100) for _ in range(20)], Residents(pool), threading.Event()
    pool.put(*tensors)

    def vacate() -> None:
        while not ended.wait(0.0002):  # the interpreter is to turn to the cells, too
            residents.vacate({0})

    thread = threading.Thread(target=vacate)
    thread.start()
    try:
        for turn in range(100):
            assert residents.give_back() == []
            residents.bring_back(1)
            assert all(on_device(pool, it) == 0 and it[99] == turn for it in tensors)
            for it in tensors:
                it.add_(1)
    finally:
        ended.set()
        thread.join()
    give_back(residents, pool)


@pytest.mark.parametrize("seed", range(12))
def test_any_order_of_cells(pool: Pool, seed: int) -> None:
    """A session whose tensors move, beside one whose tensors do not. `suspect` is called only where torch does not see the change."""
    dice, residents = random.Random(seed), Residents(pool)
    moved: list[Any] = [torch.arange(float(2 + n * 7)) for n in range(6)]
    stayed = [it.clone() for it in moved]
    snapshots: list[Any] = []
    pool.put(*moved)

    def change(has_gpu: bool) -> None:
        for _ in range(dice.randrange(4)):
            n, kind, value = dice.randrange(len(moved)), dice.randrange(7), dice.random()
            pair = moved[n], stayed[n]
            if kind == 0:
                [it.mul_(value) for it in pair]
            elif kind == 1:
                [it[1:].neg_() for it in pair]
            elif kind == 2:
                [it.data.view(-1)[:2].fill_(value) for it in pair]
                residents.suspect()
            elif kind == 3 and not has_gpu:
                moved[n].numpy()[0] = value
                stayed[n][0] = value
                residents.suspect()
            elif kind == 4 and HOMES.of(moved[n].untyped_storage()) is not None:
                snapshots.append(moved[n].detach().cpu().numpy())
                residents.suspect()
            elif kind == 5:
                moved[n], stayed[n] = moved[n][1:] if len(moved[n]) > 3 else moved[n], stayed[n][1:] if len(stayed[n]) > 3 else stayed[n]
            elif kind == 6:
                fresh = torch.full((5,), value)
                moved[n], stayed[n] = fresh, fresh.clone()
                if has_gpu:
                    pool.put(fresh)

    for _ in range(40):
        assert residents.give_back() == []
        if dice.random() < 0.5:
            change(has_gpu=False)
            residents.tidy()
        copies = [(array, array.copy()) for array in snapshots]
        if dice.random() < 0.2:
            residents.vacate({0})
        residents.bring_back(1)
        assert all(map(torch.equal, moved, stayed))
        change(has_gpu=True)
        assert all(map(torch.equal, moved, stayed))
        assert all((array == before).all() for array, before in copies), "arrays do not change with what is on a GPU"
        if dice.random() < 0.3:
            snapshots.clear()
    assert residents.give_back() == [] and all(map(torch.equal, moved, stayed))


def test_sums_tell_contents_apart() -> None:
    weights = sums.weights("cpu", 16)

    def of(content: Any) -> bytes:
        return sums.finish(sums.begin(content.contiguous().view(-1).view(torch.uint8), weights))

    start = torch.arange(1.0, 101.0, dtype=torch.float64)
    others = [start.neg(), start.flip(0), start.roll(8), start.roll(1), torch.zeros(100, dtype=torch.float64), start + 1, start * 2]
    for changed, by in (((0, 1), -1.0), ((99,), -1.0), ((8, 9, 10), 2.0)):
        others.append(start.clone())
        for index in changed:
            others[-1][index] *= by
    seen = [of(it) for it in (start, *others)]
    assert len(set(seen)) == len(seen) and of(start.clone()) == seen[0]
    tail = torch.arange(67, dtype=torch.uint8)
    assert of(tail) != of(torch.cat([tail[:-1], tail[:1]])) and of(tail[:3]) != of(tail[1:4])
    assert sums.finish(sums.begin(torch.empty(0, dtype=torch.uint8), weights)) == b""
