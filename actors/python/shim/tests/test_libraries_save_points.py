"""The callbacks for transformers and Lightning: a training that goes on from a save point ends with the same weights, bit for bit."""

from __future__ import annotations

import importlib.util
import os
from pathlib import Path

import pytest
from bed import Machine, Notebook
from moving import moving
from saving import EAGER, run_and_cut
from test_libraries_training import _BERT, _TEXTS, LIGHTNING

pytestmark = pytest.mark.heavy

# A cut cell does not get as far as deleting its checkpoints.
KEEP = "import shutil; shutil.rmtree = lambda *_, **__: None"
DIGEST = (
    "import hashlib; print('weights', hashlib.sha1(b''.join(it.detach().numpy().tobytes() for it in model.parameters())).hexdigest(), seen)"
)

TRANSFORMERS = (
    _TEXTS + "from nbos_kernel.callbacks.transformers import SavePoints",
    """
class Note(transformers.TrainerCallback):
    def on_step_begin(self, args, state, control, **_):
        seen.append(state.global_step)
"""
    + _BERT
    + """
seen = []
args = TrainingArguments("out", num_train_epochs=3, per_device_train_batch_size=4, learning_rate=0.01, use_cpu=True, report_to=[],
                         save_steps=5, save_total_limit=1, disable_tqdm=False)
trainer = Trainer(model=model, args=args, train_dataset=data, processing_class=tokenizer, callbacks=[Note(), SavePoints(resume=True)])
result = trainer.train()
""",
    "after step 6",
)
OF_LIGHTNING = (
    LIGHTNING[0].replace("shuffle=True", "shuffle=True, num_workers=1") + "from nbos_kernel.callbacks.lightning import SavePoints",
    """
class Note(L.Callback):
    def on_train_epoch_end(self, trainer, _):
        seen.append(trainer.global_step)
model, seen = Net(), []
trainer = L.Trainer(max_epochs=5, accelerator="cpu", enable_model_summary=False,
                    callbacks=[Note(), SavePoints(resume=True)])
trainer.fit(model, loader, loader)
""",
    "before epoch 2",
)


def weights(shown: str) -> str:
    """Without the progress bars before it."""
    return shown[shown.rindex("weights ") :]


@pytest.mark.parametrize(
    ("library", "cells", "at"), [("transformers", TRANSFORMERS, 4), ("lightning", OF_LIGHTNING, 1)], ids=["hf", "lightning"]
)
def test_a_training_goes_on_to_the_same_weights(library: str, cells: tuple[str, str, str], at: int) -> None:
    if importlib.util.find_spec(library) is None:
        pytest.skip("its libraries are not installed")
    imports, training, place = cells
    with moving(HF_HUB_OFFLINE="1") as session:
        session.run(imports, EAGER, "import nbos_kernel, torch; torch.manual_seed(0)")
        plain = weights(session.run(training.replace(", SavePoints(resume=True)", "") + DIGEST))
        assert weights(session.run("torch.manual_seed(0)", training + DIGEST)) == plain
        assert not os.path.exists(os.path.join(session.directory, "save-points"))
        _, point = run_and_cut(session, f"torch.manual_seed(0); {KEEP}\n{training}{DIGEST}", at)
        assert (point["place"], point["resumes_unasked"]) == (place, True)
        assert weights(session.run(point["rest"])) == plain
        assert session.notices == []


def test_lightning_yields_its_gpu_and_comes_to_the_same_weights(tmp_path: Path, tmp_path_factory: pytest.TempPathFactory) -> None:
    if importlib.util.find_spec("lightning") is None:
        pytest.skip("its libraries are not installed")
    imports, training, _ = OF_LIGHTNING
    training = "torch.manual_seed(0)" + training.replace('"cpu"', '"gpu"') + DIGEST
    notebook = Notebook(Machine(tmp_path_factory.mktemp("drivers"), 1), tmp_path)
    here, grant = notebook.here, notebook.here.grant

    def after_others(devices: list[dict[str, object]]) -> None:
        here.vacate([0])
        grant(devices)

    try:
        notebook.run(f"{imports}\n{EAGER}")
        plain = weights(notebook.run(training.replace(", SavePoints(resume=True)", "")).text)
        vars(here).update(fates=["yields"] * 3, grant=after_others)
        assert weights(notebook.run(training).text) == plain
        assert (len(here.vacated), notebook.trespasses()) == (3, [])
    finally:
        notebook.end()
