"""A tensor with a history is normal: its value travels, and the user hears of the history only when a cell needs it and it is gone."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from beside import CRASH, MOVE, check_beside_plain
from moving import Moving, moving

from nbos_kernel.internal.analyse import histories
from nbos_kernel.kinds import torch_history


@pytest.mark.parametrize(
    "code, needs",
    [
        ("loss.backward()", True),
        ("total = loss * 2", True),
        ("loss += 1", True),
        ("loss = loss / 2", True),
        ("print(loss.grad_fn.next_functions)", True),
        ("if again: loss = f()\nloss.backward()", True),
        ("def f(): loss = 1\nloss.backward()", True),
        ("print(g(loss))", True),
        ("%%time\nloss.backward()", True),
        ("loss", False),
        ("print(loss, f'{loss:.3f}', loss.item(), loss[0].logits.shape)", False),
        ("best = loss.detach().cpu()", False),
        ("with torch.no_grad(): best = loss * 2", False),
        ("for x in data:\n    loss = f(x)\n    loss.backward()", False),
        ("%%time\nfor x in data:\n    loss = f(x)\n    loss.backward()", False),
    ],
)
def test_which_cells_can_use_a_history(code: str, needs: bool) -> None:
    assert ("loss" in histories.used(code)) == needs


@pytest.fixture(scope="module")
def both() -> Iterator[Moving]:
    pytest.importorskip("torch")
    with moving() as session:
        session.run("import torch")
        yield session


@pytest.fixture
def session(both: Moving) -> Iterator[Moving]:
    both.run("loss = outputs = None\ntorch.manual_seed(0); model = torch.nn.Linear(2, 1); x = torch.ones(4, 2)")
    yield both
    assert both.notices == []


@pytest.mark.heavy
def test_what_a_training_loop_leaves_is_only_a_value(session: Moving) -> None:
    session.run("outputs = model(x); loss = outputs.pow(2).mean(); loss.backward()")
    assert session.pinned() == []
    shown = session.run("print(repr(loss), outputs)")
    assert "grad_fn=<MeanBackward0>" in shown
    session.move()
    assert session.run("print(repr(loss), outputs)") == shown
    assert session.run("before = loss.item(); loss *= 2; loss.item() == 2 * before") == "True"
    refused = session.attempt("loss.backward()")
    assert refused.ename == "RuntimeError" and "NB0908" in refused.evalue


def test_only_a_cell_that_needs_a_live_history_is_sent_to_it(session: Moving) -> None:
    shown = session.run("loss = model(x).pow(2).mean(); loss")
    session.move()
    assert session.run("loss") == shown and session.pinned() == ["loss"]
    assert session.touches("loss.backward()") == ["loss"]
    for code in ("print(loss.item())", "model(x)", "for _ in range(2):\n    loss = model(x).sum()\n    loss.backward()"):
        assert session.touches(code) == []
    refused = session.attempt("(loss * 2).backward()")
    assert "NB0908: the history of variable 'loss'" in refused.evalue and "lives on host" in refused.evalue


def test_a_history_has_its_kind_on_every_host_and_the_reason_that_old_formats_know(session: Moving) -> None:
    session.run("loss = model(x).sum()")
    pin = session.manifest.pinned["loss"]
    assert pin["kind"] == "autograd" and pin["why"].startswith("its history, through which gradients flow")
    session.move()
    session.run("loss = [loss]")
    assert session.manifest.pinned["loss"]["kind"] == "autograd"


def test_a_live_history_works_when_the_session_is_back(session: Moving) -> None:
    session.run("loss = model(x).sum()")
    session.move()
    session.run("other = 1")
    session.move()
    assert session.run("loss.backward(); model.weight.grad.tolist()") == "[[4.0, 4.0]]"


def test_a_value_that_was_changed_elsewhere_is_not_the_old_one_at_home(session: Moving) -> None:
    session.run("loss = torch.ones(2, requires_grad=True) * 3")
    session.move()
    session.run("loss.data.zero_();")
    session.move()
    assert session.run("loss.tolist()") == "[0.0, 0.0]"


@pytest.mark.heavy
def test_a_history_that_ended_with_its_process_is_not_listed(session: Moving) -> None:
    shown = session.run("loss = model(x).sum(); loss")
    session.crash()
    assert session.run("loss") == shown and session.pinned() == []
    refused = session.attempt("loss.backward()")
    assert "NB0908" in refused.evalue and "ended with its Python process" in refused.evalue


def test_a_retained_gradient_travels() -> None:
    pytest.importorskip("torch")
    made = "import torch; w = torch.ones(2, requires_grad=True); h = w * w; v = h[:1]; many = [w.exp() for _ in range(1500)]"
    run = "for it in (h, v, many[7]): it.retain_grad()\n(v * h * sum(many)).sum().backward(); kept = h.grad"
    shown = "kept += 1; print(h.grad, v.grad, many[7].grad, h.retains_grad, many[8].retains_grad)"
    check_beside_plain([f"{made}\n{run}", CRASH, shown, MOVE, shown])


def test_a_backward_pass_fills_the_retained_gradient_of_a_tensor_that_it_does_not_name(both: Moving) -> None:
    both.run("import torch; mid = torch.ones(2, requires_grad=True) + 1; mid.retain_grad(); end = (mid * mid).sum()", "end.backward()")
    both.crash()
    assert both.run("print(mid.grad); del mid, end") == "tensor([4., 4.])"


def test_gradients_of_another_layout_or_type_travel() -> None:
    pytest.importorskip("torch")
    made = "import torch; a, b = torch.eye(2).to_sparse().requires_grad_(), torch.nn.Parameter(torch.ones(2)); b.grad_dtype = torch.float64"
    shown = "(torch.sparse.sum(a) + b.sum()).backward(); print(a.grad.to_dense(), b.grad)"
    check_beside_plain([made, shown, CRASH, shown, MOVE, shown])


OUTPUTS = """import torch; torch.manual_seed(0)
net = torch.nn.Sequential(*[it for _ in range(20) for it in (torch.nn.Linear(2, 2), torch.nn.Tanh())])
outs = [net(torch.ones(2) * n) for n in range(600)]"""


@pytest.mark.parametrize("change", ["outs[3].data.add_(1)", "outs[3] += 1", "outs[3].detach_()", "outs[3].note = [1]"])
def test_a_change_among_many_outputs_with_histories_survives_a_crash(both: Moving, change: str) -> None:
    shown = "print(outs[2:5], vars(outs[3]))"
    before = both.run(OUTPUTS, "len(outs)", shown)
    after = both.run(f"{change}\n{shown}")
    both.crash()
    assert both.run(shown) == after != before
    both.run("del outs")


def test_a_pass_that_fills_no_gradient_ends_the_pin_of_many_outputs(session: Moving) -> None:
    session.run(OUTPUTS, "len(outs)", "len(outs)")
    assert session.pinned() == ["outs"]
    session.run("torch.autograd.grad(sum(outs).sum(), net[0].bias);")
    assert session.pinned() == []
    session.run("del outs")


def test_only_the_newest_steps_of_a_live_history_are_asked(monkeypatch: pytest.MonkeyPatch) -> None:
    torch = pytest.importorskip("torch")
    asked, is_freed = [], torch_history._is_freed
    monkeypatch.setattr(torch_history, "_is_freed", lambda step: asked.append(step) or is_freed(step))
    end = torch.ones(2, requires_grad=True)
    for _ in range(50):
        end = end.tanh()
    assert not torch_history.is_used_up(end.grad_fn) and len(asked) < 10
    end.sum().backward()
    assert torch_history.is_used_up(((end + 1).t().exp().sin() + 1).sum().grad_fn)
