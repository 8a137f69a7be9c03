"""Training notebooks as tutorials have them: nbos says nothing, and a hand-over after every cell changes no value."""

from __future__ import annotations

import importlib.util
import tempfile

import pytest
from beside import CRASH, MOVE, check_beside_plain
from moving import DEADLINE, moving, shown_with_moves
from stock import StockKernel

from nbos_kernel.objects.pins import HISTORY

pytestmark = pytest.mark.heavy

TUTORIAL = [
    """
import torch
from torch import nn
from torch.utils.data import DataLoader, TensorDataset
torch.manual_seed(0)
data = TensorDataset(torch.randn(32, 1, 8, 8), torch.randint(0, 3, (32,)))
loader = DataLoader(data, batch_size=8, shuffle=True)
""",
    """
class Net(nn.Module):
    def __init__(self):
        super().__init__()
        self.conv, self.drop, self.out = nn.Conv2d(1, 2, 3), nn.Dropout(0.2), nn.Linear(72, 3)
    def forward(self, x):
        return self.out(self.drop(torch.relu(self.conv(x)).flatten(1)))
net = Net(); criterion = nn.CrossEntropyLoss(); optimizer = torch.optim.SGD(net.parameters(), lr=0.1, momentum=0.9)
""",
    *2
    * [
        """
for inputs, labels in loader:
    optimizer.zero_grad()
    outputs = net(inputs)
    loss = criterion(outputs, labels)
    loss.backward()
    optimizer.step()
    print(loss.item())
""",
        "loss, outputs[0]",
    ],
    "images, labels = next(iter(loader)); outputs = net(images); _, predicted = torch.max(outputs, 1)",
    "print(predicted, outputs)",
]

_TEXTS = """
import torch, datasets, transformers
from tokenizers import Tokenizer, models, pre_tokenizers
from transformers import PreTrainedTokenizerFast, Trainer, TrainingArguments, set_seed
transformers.logging.set_verbosity_error(); datasets.disable_progress_bars(); transformers.logging.disable_progress_bar()
set_seed(0)
words = "[PAD] [UNK] good bad film plot very not".split()
core = Tokenizer(models.WordLevel({word: number for number, word in enumerate(words)}, unk_token="[UNK]"))
core.pre_tokenizer = pre_tokenizers.Whitespace()
tokenizer = PreTrainedTokenizerFast(tokenizer_object=core, pad_token="[PAD]", unk_token="[UNK]")
raw = datasets.Dataset.from_dict({"text": ["very good film", "bad plot", "not good", "not bad film"] * 4, "label": [1, 0, 0, 1] * 4})
data = raw.map(lambda rows: tokenizer(rows["text"]), batched=True)
"""
_BERT = """
config = transformers.BertConfig(vocab_size=8, hidden_size=8, num_hidden_layers=1, num_attention_heads=2, intermediate_size=8)
model = transformers.AutoModelForSequenceClassification.from_config(config)
"""
_TRAINER = """
args = TrainingArguments("out", max_steps=3, per_device_train_batch_size=4, learning_rate=0.01, use_cpu=True, bf16={bf16}, report_to=[],
                         save_strategy="no", disable_tqdm=True)
trainer = Trainer(model=model, args=args, train_dataset=data, eval_dataset=data, processing_class=tokenizer)
trainer.remove_callback(transformers.PrinterCallback)
"""
_TRAIN = [
    "trainer.train().training_loss",
    "trainer.evaluate()['eval_loss'], trainer.state.global_step, trainer.model is model",
    "trainer.train().training_loss",
    "outputs = model(**tokenizer(['good film'], return_tensors='pt')); outputs.logits",
    "outputs.logits, trainer.predict(data).predictions[0]",
]
TRAINER = [_TEXTS, _BERT, _TRAINER.format(bf16=True), *_TRAIN]

LORA = [
    _TEXTS + "from peft import LoraConfig, get_peft_model",
    _BERT + "model = get_peft_model(model, LoraConfig(task_type='SEQ_CLS', r=2, lora_dropout=0.1)); model.print_trainable_parameters()",
    _TRAINER.format(bf16=False),
    *_TRAIN,
    "model.save_pretrained('adapter'); merged = model.merge_and_unload()",
    "merged(**tokenizer(['good film'], return_tensors='pt')).logits",
]

LIGHTNING = [
    """
import torch, lightning as L
from torch.utils.data import DataLoader, TensorDataset
L.seed_everything(0)
loader = DataLoader(TensorDataset(torch.randn(16, 4), torch.randn(16, 1)), batch_size=4, shuffle=True)
class Net(L.LightningModule):
    def __init__(self, lr=0.1):
        super().__init__()
        self.save_hyperparameters()
        self.layer = torch.nn.Linear(4, 1)
    def training_step(self, batch, _):
        loss = torch.nn.functional.mse_loss(self.layer(batch[0]), batch[1])
        self.log("loss", loss)
        return loss
    def validation_step(self, batch, _):
        self.log("val", torch.nn.functional.mse_loss(self.layer(batch[0]), batch[1]))
    def configure_optimizers(self):
        return torch.optim.Adam(self.parameters(), lr=self.hparams.lr)
net = Net()
""",
    "trainer = L.Trainer(max_epochs=2, accelerator='cpu', enable_progress_bar=False, enable_model_summary=False)",
    "trainer.fit(net, loader, loader)",
    "net.trainer is trainer, net.global_step, net.current_epoch, trainer.callback_metrics",
    "trainer.fit_loop.max_epochs = 3; trainer.fit(net, loader, loader); net.layer.weight",
    "trainer.validate(net, loader, verbose=False), net.global_step",
]

ACCELERATE = [
    """
import torch
from accelerate import Accelerator
torch.manual_seed(0)
accelerator = Accelerator(cpu=True, mixed_precision="bf16", gradient_accumulation_steps=2)
model = torch.nn.Linear(4, 1); optimizer = torch.optim.AdamW(model.parameters(), lr=0.1)
loader = torch.utils.data.DataLoader(torch.utils.data.TensorDataset(torch.randn(16, 4), torch.randn(16, 1)), batch_size=4, shuffle=True)
scheduler = torch.optim.lr_scheduler.StepLR(optimizer, 1, 0.9)
model, optimizer, loader, scheduler = accelerator.prepare(model, optimizer, loader, scheduler)
""",
    *2
    * [
        """
for x, y in loader:
    with accelerator.accumulate(model):
        loss = (model(x) - y).pow(2).mean()
        accelerator.backward(loss); optimizer.step(); scheduler.step(); optimizer.zero_grad()
    print(loss.item(), scheduler.get_last_lr())
"""
    ],
    "from accelerate.state import AcceleratorState; AcceleratorState().mixed_precision, model(x).dtype",
    "accelerator.unwrap_model(model, keep_fp32_wrapper=False)(x)",
]

NOTEBOOKS = {"tutorial": TUTORIAL, "trainer": TRAINER, "lora": LORA, "lightning": LIGHTNING, "accelerate": ACCELERATE}
NEEDS = {"tutorial": "torch", "trainer": "transformers", "lora": "peft"}


def on_a_plain_kernel(cells: list[str]) -> list[str]:
    with tempfile.TemporaryDirectory(prefix="nbk") as directory:
        kernel = StockKernel(directory, DEADLINE)
        try:
            results = [kernel.execute(code) for code in cells]
        finally:
            kernel.end()
    assert [result.evalue for result in results if result.status != "ok"] == []
    return [result.text.strip() for result in results]


@pytest.mark.parametrize("name", NOTEBOOKS)
def test_a_notebook_is_quiet_and_right_with_hand_overs(name: str) -> None:
    if importlib.util.find_spec(NEEDS.get(name, name)) is None:
        pytest.skip("its libraries are not installed")
    cells = NOTEBOOKS[name]
    expected = on_a_plain_kernel(cells)
    with moving(HF_HUB_OFFLINE="1", NBOS_CHECK="on") as session:
        assert shown_with_moves(session, cells) == expected
        # The same process runs the notebook again, undisturbed; its libraries are loaded.
        assert [session.run(code) for code in cells] == expected
        assert session.notices == []
        assert [it for it in session.manifest.pinned.values() if it["why"] != HISTORY] == []


def test_a_seeded_collator_of_transformers_goes_on_with_new_masks() -> None:
    start = """
import tokenizers, transformers
words = tokenizers.models.WordLevel({it: at for at, it in enumerate(['[PAD]', '[MASK]', *'abcdef'])}, '[PAD]')
tokenizer = transformers.PreTrainedTokenizerFast(tokenizer_object=tokenizers.Tokenizer(words), pad_token='[PAD]', mask_token='[MASK]')
collate = transformers.DataCollatorForLanguageModeling(tokenizer, mlm_probability=0.5, seed=1)
"""
    masks = "collate([{'input_ids': [2, 3, 4, 5, 6, 7] * 3}])['input_ids'].tolist()"
    check_beside_plain([start, masks, MOVE, masks, CRASH, masks])
