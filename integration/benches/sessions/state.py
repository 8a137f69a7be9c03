"""state.py NBOS PYTHON [PART…]: what real sessions cost beside jupyter_server and the machine's limits (`just bench-state`).

Each part, such as `gpu` or `steps`, writes its section of docs/internals/results/state.md. SIZE=10 makes the sessions a hundred times
smaller, and only prints the rows.
"""

from __future__ import annotations

import json
import os
import statistics
import subprocess
import sys
import tempfile
import textwrap
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from notebooks import ADAM_STEP, MAKE_MLP, MAKE_ROWS, SESSIONS, Cell, Session
from page import ROOT, facts, table, write_section
from servers import Kernel, Server, cluster, jupyter, loopback_bytes, memory, processor_time, with_gpus

HERE = Path(__file__).resolve().parent
# In thousandths of the usual size.
SIZE = int(os.environ.get("SIZE", "1000"))
LARGE = SIZE * 1_000_000
STEPS = 20
POOL = '[kernel]\npool = { policy = "minimum", size = 5 }\n'
STEP = "weights += 1; print(time.time())"
ON_GPU = """import torch
from transformers import AutoModelForCausalLM, AutoTokenizer, GPT2Config, Trainer
model = AutoModelForCausalLM.from_config(GPT2Config(n_layer=2, n_head=2, n_embd=64, vocab_size=1000)).cuda().eval()
x, tokens = torch.ones(1000, device="cuda"), torch.arange(8, device="cuda")[None]
"""
GPU_CELLS = ("x.sum().item()", "x += 1", "model(tokens).logits.argmax().item()")
# The arrays are equal, so that three hosts fit on a small disk. The kernel has to look at each all the same.
ARRAYS = f"import numpy as np; first = np.random.rand({2**25 * SIZE // 1000}); arrays = [first] + [first.copy() for _ in range(15)]"
ARRAY_CELLS = ("arrays[3][:5].sum()", "(lambda it: it[7][9])(arrays)", "arrays[5][1000] += 1")
SHARING = "import random; train, shuffled = rows[: len(rows) * 4 // 5], random.sample(rows, len(rows))"
RECORD_CELLS = ("rows[5]['name']", "next(iter(train))['id']", "shuffled[9]['score'] += 1")
# Each has the cell that makes it, and cells that read and change one item.
COLLECTIONS = {
    "500 frames": (
        "prices = {n: pd.DataFrame(np.random.rand(2000, 2), columns=['open', 'close']) for n in range(500)}",
        ("prices[200].shape", "prices[200]['close'] += 1"),
    ),
    "2,000 groups of a frame": (
        "users = dict(list(pd.DataFrame({'user': np.arange(300_000) % 2000, 'item': 'a', 'stars': 1.0}).groupby('user')))",
        ("users[900].shape", "users[900]['stars'] += 1"),
    ),
    "eight forests": (
        "X = np.random.rand(500, 5); runs = [{'model': RandomForestRegressor().fit(X, X[:, 0]), 'score': 0} for _ in range(8)]",
        ("runs[3]['score'] += 1", "runs[3]['model'].n_estimators += 1"),
    ),
    "800 arrays of 50 kB": ("patches = [np.random.rand(80, 80) for _ in range(800)]", ("del patches[300]",)),
}
# The same for objects whose state is in compiled code. These need the survey's libraries.
COMPILED: dict[str, tuple[str, tuple[str, ...]]] = {
    "a pipeline of spaCy with 20,000 vectors for 500,000 words": (
        "import spacy; nlp = spacy.blank('en'); keys = [nlp.vocab.strings.add(f'w{n}') for n in range(500_000)]\n"
        "nlp.vocab.vectors = table = spacy.vectors.Vectors(data=np.random.rand(20_000, 300).astype('f4'))\n"
        "table.key2row.update((it, it % 20_000) for it in keys); del keys, table",
        ("nlp.pipe_names", "doc = nlp(f'w{np.random.randint(500_000)} is new')"),
    ),
    "5,000 documents of spaCy": (
        "import spacy; docs = list(spacy.blank('en').pipe(f'w{n} ' * 30 for n in range(5000)))",
        ("len(docs[7])", "docs[7].sentiment += 1"),
    ),
    "an index of faiss with 100 MB": (
        "import faiss; index = faiss.IndexFlatL2(250); index.add(np.random.rand(100_000, 250))",
        ("index.ntotal", "index.add(np.random.rand(1, 250))"),
    ),
    "ten photos of 12 megapixels": (
        "from PIL import Image; photos = [Image.new('RGB', (4000, 3000), n) for n in range(10)]",
        ("photos[3].size", "photos[3].putpixel((0, 0), np.random.randint(1 << 24))"),
    ),
    "200 such photos that are only opened": (
        "from PIL import Image; Image.radial_gradient('L').resize((4000, 3000)).save('a.jpg')\n"
        "photos = [Image.open('a.jpg') for _ in range(200)]",
        ("photos[3].size",),
    ),
}
FIGURES = ("df[0].plot()", "df.hist()", "df[0].plot.bar()")
PARTICLES = """
class Particle:
    def __init__(self, x):
        self.x, self.speed = x, 0.5
    def step(self, seconds):
        self.x += self.speed * seconds
few, many = [Particle(0.0) for _ in range(100)], [Particle(0.0) for _ in range(10_000)]
def simulate(particles):
    for _ in range(2_000_000 // len(particles)):
        for it in particles:
            it.step(0.1)
"""
# Each loop has its preparation.
LOOPS = {
    "a loop of pure Python": ("counts = {}", "for i in range(2_000_000):\n    counts[i % 5000] = counts.get(i % 5000, 0) + i"),
    "a loop over objects of an earlier cell": (PARTICLES, "simulate(few), simulate(many)"),
    "a training loop": (f"import torch; N = 100\n{MAKE_MLP}", "for _ in range(40):\n" + textwrap.indent(ADAM_STEP, "    ")),
}
# Many short operations on all cores suffer most from other processes.
TRAINING = """import time, torch
model = torch.nn.TransformerEncoder(torch.nn.TransformerEncoderLayer(128, 4, 256, batch_first=True), 3)
optimizer, inputs = torch.optim.AdamW(model.parameters()), torch.rand(8, 32, 128)
def train():
    began = time.perf_counter()
    for _ in range(30):
        model(inputs).sum().backward(), optimizer.step(), optimizer.zero_grad()
    print(time.perf_counter() - began)
"""
BESIDE = ("the standbys' imports", "the check of copies", "the copies of 100 MB from the cell before")

TABLES = {
    "Results": ["what", "result", "at most", ""],
    "Cells": ["size", "cell", "ms, plain", "ms, nbos", "processor ms, plain", "executor", "standbys", "nodes", "sent MB"],
    "Memory": ["size", "MB, plain", "executor", "a standby", "nodes", "disk of a host"],
    "Large steps": ["what", "seconds", "GB/s"],
}


@dataclass
class Times:
    plain: float
    nbos: float
    sent: float


@dataclass
class Bench:
    plain: Server
    nbos: Server
    python: Path
    rows: dict[str, list[tuple[object, ...]]] = field(default_factory=dict)

    def row(self, name: str, *cells: object) -> None:
        self.rows.setdefault(name, []).append(cells)
        print(*cells, sep=" | ", file=sys.stderr)

    def target(self, what: str, result: float, most: float, unit: str = "×") -> None:
        self.row("Results", what, f"{result:.2f}{unit}", f"{most:g}{unit}", "met" if result <= most else "**missed**")

    def session(self, session: Session) -> None:
        (usual, _), (large, beside) = (self.notebook(session, times) for times in (1, 10))
        # The rows that speak of 1 GB are those of the larger model.
        for name, cell in (large if session.name == "LoRA" else usual).items():
            if name in ("`rows[0]`", "`df.head()`", "`model.config`"):
                self.target(f"{name}: more than on the plain server", 1000 * (cell.nbos - cell.plain), 30, " ms")
            elif name == "one inference":
                self.target("one inference with 1 GB, to the plain server", cell.nbos / cell.plain, 1.1)
            elif name == "`rows.append(…)`":
                self.target(f"{name}, to `pickle.dumps(rows)`", cell.nbos / cell.plain, 1.5)
                self.target(f"{name}: sent", cell.sent / 1e6, 1, " MB")
        grown = sum(cell.nbos for cell in large.values()) / sum(cell.nbos for cell in usual.values())
        self.target(f"{session.name}, ten times the size: time of all cells", grown, 11)
        self.target("the same: the executor's memory beside the data", 100 * beside, 15, " %")

    def notebook(self, session: Session, times: int) -> tuple[dict[str, Times], float]:
        """The times of its cells, and the memory that the executor needs beyond the plain kernel, as a share of the data."""
        plain, nbos = Kernel(self.plain), Kernel(self.nbos)
        results = {}
        for cell in [Cell("imports", f"{session.imports}; N = {SIZE * times}", 1), *session.cells]:
            (wall, spent, _), (own, parts, sent) = (measure(kernel, cell) for kernel in (plain, nbos))
            figures = [f"{1000 * seconds:.0f}" for seconds in (wall, own, sum(spent), *parts)]
            self.row("Cells", f"{times}×", cell.name, *figures, f"{sent / 1e6:.2f}")
            if cell.name == "imports":
                empty = memory(plain.parts()[0])
            if "append" in cell.name:
                wall = measure(plain, Cell("", "len(pickle.dumps(rows))", 3))[0]
            results[cell.name] = Times(wall, own, sent)
        del results["imports"]
        data, (executor, standbys, nodes) = memory(plain.parts()[0]), map(memory, nbos.parts())
        sizes = (data, executor, standbys // 2, nodes, max(self.nbos.disks()))
        self.row("Memory", f"{times}×", *(size // 10**6 for size in sizes))
        plain.delete()
        nbos.delete()
        return results, max(executor - data, 0) / (data - empty)

    def steps(self) -> None:
        """Cells that each change every byte of a large array."""
        with tempfile.TemporaryDirectory(dir=self.nbos.folder) as folder:
            limits = json.loads(subprocess.check_output([self.python, HERE / "limits.py", str(LARGE), folder]))
        other, kernel = Kernel(self.nbos), Kernel(self.nbos)
        other.run("x = 0")
        kernel.run(f"import time, numpy as np; weights = np.random.default_rng(0).integers(2**63, size={LARGE // 8})")
        self.nbos.rest()
        alone = self.beside(lambda: time.sleep(10), other)[0]
        now = statistics.median(wait_for_reply(kernel) for _ in range(5))
        slow, disk, sync = self.beside(lambda: [kernel.run(STEP) for _ in range(STEPS)], other)
        kernel.run("%nbos durable later")
        later = statistics.median(wait_for_reply(kernel) for _ in range(5))
        for what, seconds in [*limits.items(), ("a step, from the cell's end to its reply", now), ("the same with `durable later`", later)]:
            self.row("Large steps", what, f"{seconds:.2f}", f"{LARGE / 1e9 / seconds:.2f}")
        self.target("a step of 1 GB, to hashing it and storing it on three hosts", now / limits["hash, and store on three hosts"], 1.25)
        self.target("with `durable later`, to one copy in memory", later / limits["copy in memory"], 1)
        self.target(f"disk of a host during {STEPS} steps, to the session", disk / LARGE, 2.5)
        self.target(f"another kernel's p99 meanwhile, to {1000 * alone:.1f} ms alone", slow / alone, 2)
        self.row("Results", "the same for a bare sync of 512 bytes on this disk; a cell needs two", f"{sync / alone:.2f}×", "", "")
        kernel.delete()
        other.delete()

    def beside(self, work: Callable[[], object], other: Kernel) -> tuple[float, int, float]:
        """The p99 of another kernel's small cells during some work, the most that a host has on its disk, and the p99 of a bare sync."""
        times, disk, syncs = [], 0, []
        with ThreadPoolExecutor() as threads, tempfile.TemporaryFile(dir=self.nbos.folder) as file:
            done = threading.Event()
            working = threads.submit(work)
            working.add_done_callback(lambda _: done.set())
            while not done.wait(0.025):
                began = time.perf_counter()
                os.pwrite(file.fileno(), bytes(512), 0)
                os.fdatasync(file.fileno())
                syncs.append(time.perf_counter() - began)
                time.sleep(0.025)
                times.append(other.run("x += 1").seconds)
                disk = max(disk, max(self.nbos.disks()) if len(times) % 4 == 0 else 0)
            working.result()
        return sorted(times)[len(times) * 99 // 100], disk, sorted(syncs)[len(syncs) * 99 // 100]

    def starts(self) -> None:
        plain, nbos = (statistics.median(five_starts(server) for _ in range(3)) for server in (self.plain, self.nbos))
        self.target(f"five kernel starts in a row, to the plain server's {plain:.1f} s", nbos / plain, 0.1)
        with cluster(Path(self.nbos.command[0]), self.python, self.nbos.folder.with_name("pool"), POOL) as pooled:
            self.target("the same with a `[kernel] pool` of five", statistics.median(five_starts(pooled) for _ in range(3)) / plain, 0.1)

    def arrays(self) -> None:
        kernels = self.both(ARRAYS)
        self.looks(kernels, ARRAY_CELLS, 30)

    def records(self) -> None:
        plain, nbos = kernels = self.both(f"import pickle, time; N = {SIZE}")
        plain.run(MAKE_ROWS)
        dumps = statistics.median(own_time(plain, "pickle.dumps(rows)") for _ in range(3))
        capture = wait_for_reply(nbos, f"{MAKE_ROWS}; print(time.time())")
        self.target(f"the first capture, from the cell's end to its reply, to the {dumps:.2f} s of `pickle.dumps`", capture / dumps, 1.2)
        alone, shared = (kernel.run(SHARING).seconds for kernel in kernels)
        self.row("Results", "a slice and a shuffle of the list: more than on the plain server", f"{1000 * (shared - alone):.0f} ms", "", "")
        self.looks(kernels, RECORD_CELLS, 100)

    def compiled(self) -> None:
        python = ROOT / "target/python-survey/bin/python"
        with tempfile.TemporaryDirectory(dir=ROOT / "target") as folder, jupyter(python, Path(folder, "plain")) as plain:
            with cluster(Path(self.nbos.command[0]), python, Path(folder, "nbos")) as own:
                Bench(plain, own, python, self.rows).collections(COMPILED)

    def collections(self, cases: dict[str, tuple[str, tuple[str, ...]]] = COLLECTIONS) -> None:
        for name, (making, cells) in cases.items():
            kernels = self.both("import time, numpy as np, pandas as pd; from sklearn.ensemble import RandomForestRegressor")
            kernels[0].run(making)
            capture = wait_for_reply(kernels[1], f"{making}; print(time.time())")
            self.row("Results", f"{name}: the first capture, from the cell's end to its reply", f"{1000 * capture:.0f} ms", "", "")
            self.looks(kernels, cells, 100)

    def figures(self) -> None:
        plain, nbos = self.both("import pickle, time, numpy as np, pandas as pd; df = pd.DataFrame(np.random.rand(400, 16)); df.plot()")
        for code in FIGURES:
            # The figure is drawn before the clock starts.
            making, waits, pickles = f"import matplotlib.pyplot as plt; axes = {code}; plt.show(); print(time.time())", [], []
            for _ in range(5):
                self.nbos.rest()
                plain.run(making)
                pickles.append(own_time(plain, "pickle.dumps(axes)"))
                waits.append(wait_for_reply(nbos, making))
            wait = statistics.median(waits)
            self.target(
                f"`{code}`: {1000 * wait:.0f} ms from the cell's end to its reply, to pickle", wait / statistics.median(pickles), 1.2
            )
        plain.delete()
        nbos.delete()

    def looks(self, kernels: list[Kernel], cells: tuple[str, ...], most: float) -> None:
        for code in cells:
            self.nbos.rest()
            plain, nbos = (1000 * statistics.median(kernel.run(code).seconds for _ in range(5)) for kernel in kernels)
            self.target(f"`{code}`: more than the plain server's {plain:.1f} ms", nbos - plain, most, " ms")
        for kernel in kernels:
            kernel.delete()

    def loops(self) -> None:
        """The servers take turns, because the machine's speed drifts by more than the target."""
        for name, (preparation, loop) in LOOPS.items():
            plain, nbos = self.both(f"import time\n{preparation}")
            low, ratio, high = statistics.quantiles(own_time(nbos, loop) / own_time(plain, loop) for _ in range(11))
            self.target(f"{name}, to the plain server; the quartiles are {low:.2f} and {high:.2f}", ratio, 1.03)
            plain.delete()
            nbos.delete()

    def background(self) -> None:
        """The other parts let nbos finish its own work first, which no user does."""
        rounds = [[trainings(server) for server in (self.plain, self.nbos)] for _ in range(3)]
        for at, name in enumerate(BESIDE):
            plain, nbos = (statistics.median(it[side][at] for it in rounds) for side in (0, 1))
            self.target(f"a training beside {name}, to the plain server's {plain:.2f} s", nbos / plain, 1.03)

    def both(self, code: str) -> list[Kernel]:
        """A kernel on the plain server and one on nbos, which have run this code."""
        kernels = [Kernel(self.plain), Kernel(self.nbos)]
        for kernel in kernels:
            kernel.run(code)
        self.nbos.rest()
        return kernels

    def gpu(self) -> None:
        """Small cells of a session that has imported transformers, and is alone on its stand-in GPU."""
        servers = with_gpus(Path(self.nbos.command[0]), self.python, self.nbos.folder.with_name("gpu"))
        with servers[0], servers[1]:
            kernels = [Kernel(server) for server in servers]
            for kernel in kernels:
                kernel.run(ON_GPU)
                kernel.server.rest()
            for code in GPU_CELLS:
                turns = [[[kernel.run(code).seconds for _ in range(10)] for kernel in kernels] for _ in range(5)]
                plain, nbos = (1000 * statistics.median(seconds for turn in turns for seconds in turn[side]) for side in (0, 1))
                self.target(
                    f"`{code}` on one node with a stand-in GPU: more than the plain server's {plain:.1f} ms", nbos - plain, 20, " ms"
                )


def measure(kernel: Kernel, cell: Cell) -> tuple[float, list[float], float]:
    """The median seconds of a cell, the processor time of each part of its server, and the bytes that another host gets."""
    parts = kernel.parts()
    before, sent = [processor_time(part) for part in parts], loopback_bytes()
    wall = statistics.median(kernel.run(cell.code).seconds for _ in range(cell.runs))
    kernel.server.rest()
    spent = [(processor_time(part) - earlier) / cell.runs for part, earlier in zip(parts, before)]
    return wall, spent, (loopback_bytes() - sent) / cell.runs / 2


def own_time(kernel: Kernel, code: str) -> float:
    """The seconds of some code by its own clock."""
    reply = kernel.run(f"began = time.perf_counter()\n{code}\nprint(time.perf_counter() - began)")
    kernel.server.rest(0.15)
    return float(reply.stdout)


def trainings(server: Server) -> list[float]:
    """The seconds of a training by its own clock, beside each kind of work in `BESIDE`."""
    kernel = Kernel(server)
    first = kernel.run_all([TRAINING, "train()"])[-1]
    # A kernel that is asked all the time begins no check, so the standbys finish alone.
    for _ in range(30):
        kernel.run("pass")
        time.sleep(0.5)
    time.sleep(2)
    second = kernel.run("train()")
    server.rest()
    third = kernel.run_all([f"data = torch.rand({LARGE // 40})", "train()"])[-1]
    kernel.delete()
    server.rest()
    return [float(it.stdout) for it in (first, second, third)]


def wait_for_reply(kernel: Kernel, code: str = STEP) -> float:
    reply = kernel.run(code)
    kernel.server.rest()
    return reply.at - float(reply.stdout)


def five_starts(server: Server) -> float:
    server.rest()
    began, kernels = time.perf_counter(), []
    for _ in range(5):
        kernels.append(Kernel(server))
        kernels[-1].run("pass")
    took = time.perf_counter() - began
    for kernel in kernels:
        kernel.delete()
    return took


# Each part has the title of its section.
PARTS: dict[str, tuple[str, Callable[[Bench], None]]] = {
    "arrays": ("4 GiB of arrays", Bench.arrays),
    "records": ("A million records in three lists", Bench.records),
    "collections": ("Many objects of libraries", Bench.collections),
    "compiled": ("Large objects of compiled code", Bench.compiled),
    "figures": ("Figures", Bench.figures),
    "loops": ("The user's own code", Bench.loops),
    "background": ("The user's own code beside work of nbos", Bench.background),
    "starts": ("Kernel starts", Bench.starts),
    "gpu": ("Small cells on a stand-in GPU", Bench.gpu),
    "steps": ("Large steps", Bench.steps),
    **{it.name: (f"Ten times the data: {it.name}", partial(Bench.session, session=it)) for it in SESSIONS},
}


def main() -> None:
    nbos, python = (Path(argument).absolute() for argument in sys.argv[1:3])
    chosen = {name: PARTS[name] for name in sys.argv[3:]} or PARTS
    # The system's temporary directory may be in memory.
    with tempfile.TemporaryDirectory(dir=ROOT / "target") as folder:
        with jupyter(python, Path(folder, "plain")) as plain, cluster(nbos, python, Path(folder, "nbos")) as own:
            for name, (title, part) in chosen.items():
                bench, text = Bench(plain, own, python), facts(f"bench-state {name}")
                part(bench)
                text += "".join(table(head, bench.rows[it]) for it, head in TABLES.items() if it in bench.rows)
                if SIZE == 1000:
                    write_section("state.md", title, text)


if __name__ == "__main__":
    main()
