"""Sessions with real models take turns on stand-in GPUs. `just bench-sharing` runs this."""

from __future__ import annotations

import random
import shlex
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from page import ROOT, facts, table, write
from servers import HOSTS, NODE, TOKEN, Kernel, Server, cluster, jupyter, memory, stand_in

INTRODUCTION = """# Shared GPUs

Sessions with a small BERT and 64 MiB of further weights take turns on stand-in GPUs. In each round two of them, chosen
at random, run the model and then sleep for 2 s, which stands for the GPU's work. A free GPU always exists, so a perfect
system delays no cell. A cell's delay is the time to its reply, less the time of its code. The plain server's sessions
keep their GPU all the time.

The targets are a delay of at most 0.5 s at p90, and GPUs held for at most 1.15 times the code's time.
"""
MOST_DELAY, MOST_HELD = 0.5, 1.15
ROUNDS, AT_ONCE, PAUSE = 12, 2, 1.0
SETUP = """
import os, time, torch, transformers
torch.manual_seed(0)
config = transformers.BertConfig(vocab_size=500, hidden_size=64, num_hidden_layers=2, num_attention_heads=2, intermediate_size=128)
model = transformers.BertModel(config).eval()
model.register_buffer("weights", torch.rand(16 << 20))
model, words = model.cuda(), torch.arange(12).cuda()[None]
"""
CELL = """
start = time.perf_counter()
with torch.no_grad():
    result = model(words).pooler_output.sum() + model.weights[-1]
time.sleep({work})
print(time.perf_counter() - start, os.getpid(), result.item())
"""
# The name of each set-up, with its sessions, the GPUs of each host, and its settings. The plain server has no hosts.
SETUPS = {
    "jupyter_server": (2, [], ""),
    "one host, 2 GPUs": (5, ["0,1"], ""),
    "the same without spares": (5, ["0,1"], "[gpu]\nspare_memory = 0\n"),
    "three hosts, 1 GPU each": (4, ["0", "1", "2"], ""),
}


@dataclass
class Turn:
    delay: float
    code: float
    held: float
    has_moved: bool
    result: str


class Session:
    def __init__(self, server: Server) -> None:
        self.kernel, self.pid = Kernel(server), ""
        self.kernel.run(SETUP)
        self.turn(0)

    def turn(self, work: float = 2) -> Turn:
        reply, before = self.kernel.run(CELL.format(work=work)), self.pid
        code, self.pid, result = reply.stdout.split()
        return Turn(reply.seconds - float(code), float(code), reply.held, self.pid != before, result)


def measure(server: Server, count: int, results: set[str]) -> list[object]:
    sessions, chance, turns = [Session(server) for _ in range(count)], random.Random(7), list[Turn]()
    server.rest(2)
    with ThreadPoolExecutor() as threads:
        for _ in range(ROUNDS):
            turns += threads.map(Session.turn, chance.sample(sessions, AT_ONCE))
            time.sleep(PAUSE)
    results |= {it.result for it in turns}
    if len(results) > 1:
        raise SystemExit(f"the results differ: {results}")
    delays, held = sorted(it.delay for it in turns), sum(it.held for it in turns) / sum(it.code for it in turns)
    p90 = delays[len(delays) * 9 // 10]
    verdict = "met" if p90 <= MOST_DELAY and held <= MOST_HELD else "**missed**"
    shown = [count, *(f"{it:.2f} s" for it in (median(delays), p90, delays[-1])), f"{memory(server.processes()) / count / 2**20:.0f} MiB"]
    return [*shown, f"{sum(it.has_moved for it in turns)} of {len(turns)}", *((f"{held:.2f}×", verdict) if held else ("always", ""))]


def nodes(nbos: Path, python: Path, folder: Path, gpus: list[str], settings: str) -> Server:
    """Each node sees only its own GPUs, so `nbos up` cannot start them."""
    hosts, settings = HOSTS[: len(gpus)], f"[cluster]\nreplicas = {len(gpus)}\n{settings}"
    server = cluster(nbos, python, folder, settings, hosts=hosts, node=NODE + "gpus = {{ nvml = true }}\n")
    secrets = folder / "state/secrets"
    secrets.mkdir(0o700, parents=True)
    for name, secret in {"token": TOKEN, "mesh": TOKEN * 2}.items():
        (secrets / name).touch(0o600)
        (secrets / name).write_text(secret)
    starts = (
        f"CUDA_VISIBLE_DEVICES={own} {shlex.join([str(nbos), 'node', host, *server.command[2:]])} & " for host, own in zip(hosts, gpus)
    )
    server.command = ["bash", "-c", f"trap 'kill $(jobs -p); wait' TERM; {''.join(starts)}wait"]
    return server


def main() -> None:
    nbos, python = Path(sys.argv[1]).absolute(), ROOT / "target/python-libraries/bin/python"
    head, rows, results = f"{INTRODUCTION}\n{facts('bench-sharing')}", [], set[str]()
    with tempfile.TemporaryDirectory() as folder:
        variables = stand_in(python, Path(folder, "machine"), len(HOSTS))
        for number, (name, (count, gpus, settings)) in enumerate(SETUPS.items()):
            own = Path(folder, str(number))
            server = nodes(nbos, python, own, gpus, settings) if gpus else jupyter(python, own)
            server.variables |= variables
            with server:
                rows.append([name, *measure(server, count, results)])
            print(rows[-1], flush=True)
    titles = ["set-up", "sessions", "median delay", "p90", "longest", "memory a session", "in another process", "GPUs held", "targets"]
    write("sharing.md", head + table(titles, rows))


if __name__ == "__main__":
    main()
