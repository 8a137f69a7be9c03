"""The notebooks of the benchmark. Their code has the variable `N`: the size in thousandths of the usual one."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass
class Cell:
    name: str
    code: str
    runs: int = 5


@dataclass
class Session:
    name: str
    imports: str
    cells: list[Cell]


MAKE_MLP = """width = int(1024 * (N / 1000) ** 0.5)
model = torch.nn.Sequential(*(torch.nn.Linear(width, width) for _ in range(8)))
optimizer = torch.optim.AdamW(model.parameters())
batch = torch.randn(32, width)"""

ADAM_STEP = """optimizer.zero_grad()
loss = model(batch).square().mean()
loss.backward()
optimizer.step()"""

MAKE_LORA = """config = transformers.GPT2Config(n_embd=1024, n_head=16, n_layer=max(N // 500, 1), vocab_size=512, n_positions=128)
lora = peft.LoraConfig(r=8, target_modules=["c_attn"], fan_in_fan_out=True)
model = peft.get_peft_model(transformers.GPT2LMHeadModel(config), lora)
optimizer = torch.optim.AdamW([it for it in model.parameters() if it.requires_grad])
tokens = torch.randint(512, (1, 64))"""

LORA_STEP = """optimizer.zero_grad()
model(tokens, labels=tokens).loss.backward()
optimizer.step()"""

INFERENCE = """with torch.no_grad():
    print(model(tokens).logits[0, -1].argmax())"""

MAKE_FRAME = (
    """df = pd.DataFrame({"x": np.random.rand(2000 * N), "name": pd.Series([f"user {i}" for i in range(2000 * N)], dtype=object)})"""
)

MAKE_ROWS = """rows = [{"id": i, "name": f"user {i}", "score": i / 7} for i in range(1000 * N)]"""

SESSIONS = [
    Session("training", "import torch", [Cell("make it", MAKE_MLP, 1), Cell("an AdamW step", ADAM_STEP)]),
    Session(
        "LoRA",
        "import torch, transformers, peft; transformers.GPT2LMHeadModel",
        [
            Cell("make it", MAKE_LORA, 1),
            Cell("a step", LORA_STEP),
            Cell("`model.eval()`", "model.eval();", 1),
            Cell("`model.config`", "model.config"),
            Cell("one inference", INFERENCE, 9),
        ],
    ),
    Session(
        "frame",
        "import numpy as np, pandas as pd",
        [Cell("make it", MAKE_FRAME, 1), Cell("`df.head()`", "df.head()"), Cell("change one value", "df.loc[5, 'x'] += 1", 3)],
    ),
    Session(
        "objects",
        "import pickle",
        [
            Cell("make them", MAKE_ROWS, 1),
            Cell("`rows[0]`", "rows[0]"),
            Cell("`rows.append(…)`", "rows.append({'id': -1, 'name': 'new', 'score': 0.0})", 3),
        ],
    ),
]
