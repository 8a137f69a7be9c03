"""Training notebooks with the large libraries on the stand-in GPUs. `just gpu` runs the same notebooks on a real one."""

from __future__ import annotations

import importlib.util
from pathlib import Path

import pytest
from bed import LARGE, Notebook, check_example

pytestmark = [
    pytest.mark.heavy,
    pytest.mark.skipif(importlib.util.find_spec("peft") is None, reason="the large libraries are not installed"),
]


@pytest.mark.parametrize("moves", [False, True], ids=["undisturbed", "moving"])
@pytest.mark.parametrize("path", LARGE)
def test_a_notebook_gives_the_losses_of_a_plain_kernel(notebook: Notebook, path: str, moves: bool) -> None:
    check_example(notebook, path, moves=moves)


def test_a_trainer_has_its_gpu_after_a_cell_that_had_none(notebook: Notebook) -> None:
    assert "NB0913" in notebook.run("from transformers import TrainingArguments; TrainingArguments('out').device", lease=False).stderr
    assert notebook.here.cuda == [[]]
    notebook.move()
    assert notebook.show("TrainingArguments('out', bf16=True, tf32=True).device.type") == "'cuda'"
    notebook.move()
    assert notebook.show("import torch; torch.backends.cuda.matmul.fp32_precision") == "'tf32'"


def test_bitsandbytes_has_its_library_for_gpus_and_its_parameters_after_a_move(notebook: Notebook) -> None:
    library = "bnb.cextension.lib._lib._name.rpartition('/')[2]"
    before = notebook.show(f"""import bitsandbytes as bnb, torch
four, eight = bnb.nn.Linear4bit(64, 64, quant_storage=torch.bfloat16).to('cpu'), bnb.nn.Linear8bitLt(8, 8, has_fp16_weights=False).to('cpu')
def described():
    values = bnb.functional.dequantize_4bit(four.weight.data, four.weight.quant_state)
    return {library}, type(four.weight).__name__, type(eight.weight).__name__, values.sum().item(), eight.weight.SCB.sum().item()
described()""")
    assert "libbitsandbytes_cuda" in before and "Params4bit" in before and "Int8Params" in before
    notebook.move()
    assert not notebook.machine.has_started(notebook.here) and notebook.show("described()") == before


def test_jax_starts_its_backends_in_a_cell_with_a_lease(notebook: Notebook) -> None:
    notebook.show("import jax.numpy as jnp, optax; weights = jnp.arange(3.0); state = optax.adam(0.1).init(weights); numbers = [1]")
    notebook.move()
    assert "jaxlib" not in Path(f"/proc/{notebook.here.pid}/maps").read_text()
    assert notebook.show("float(weights.sum()), float(state[0].mu.sum())") == "(3.0, 0.0)" and notebook.why("numbers") is None
    assert notebook.here.cuda == []


def test_the_hosts_cache_of_jax_stays_behind_and_the_notebooks_own_travels(notebook: Notebook, monkeypatch: pytest.MonkeyPatch) -> None:
    def cache_on(host: str) -> str:
        monkeypatch.setitem(notebook.machine.env, "JAX_COMPILATION_CACHE_DIR", host)
        notebook.move()
        return notebook.show("import jax; print(jax.config.jax_compilation_cache_dir)")

    assert (cache_on("first"), cache_on("second")) == ("first", "second")
    notebook.show("jax.config.update('jax_compilation_cache_dir', 'own')")
    assert cache_on("third") == "own"
