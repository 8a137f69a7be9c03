"""A load on three hosts of two simulated GPUs, and a simulation of the same cells, side by side: `just calibrate`.

The simulator knows the cluster by its costs. What a cell costs on this machine is measured first, by a load of another part of the trace; the
load that is compared has no say in them. docs/internals/results/calibration.md has a run, and what it means.
"""

from __future__ import annotations

import csv
import json
import os
import shutil
import statistics
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
NBOS = os.environ.get("NBOS_PROGRAM", str(ROOT / "target" / "release" / "nbos"))
OUT = ROOT / "target" / "calibrate"
TRACE = OUT / "trace.jsonl"
SYNTH = ["--profile", "adobe-fine", "--sessions", "20", "--days", "2", "--seed", "1"]
SPEED = 120
MINUTES = 240
# Minutes of the trace at which the two loads begin.
MEASURED, COMPARED = 960, 1200
GPUS = 2
# Shares by which load and simulation may differ.
HOURS_WITHIN, DELAYS_WITHIN = 0.03, 0.15
NODE = """[[node]]
name = "h{number}"
roles = ["control", "host", "gateway"]
mesh = "127.0.0.1:{mesh}"
gateway = "127.0.0.1:{gateway}"
gpus = {{ simulated = {gpus} }}
"""


def nbos(*arguments: object) -> str:
    command = [NBOS, *map(str, arguments)]
    ended = subprocess.run(command, stdout=subprocess.PIPE, text=True)
    # A load in which a cell failed ends with 1, and has its report all the same.
    if not ended.stdout and ended.returncode != 0:
        raise SystemExit(f"failed: {' '.join(command)}")
    return ended.stdout


@contextmanager
def cluster() -> Iterator[Path]:
    """Three hosts in processes of their own; gives their state directory."""
    nodes = [NODE.format(number=n, mesh=17620 + n, gateway=18900 + n, gpus=GPUS) for n in (1, 2, 3)]
    (OUT / "cluster.toml").write_text("".join(nodes) + "[python]\npackages = []\n")
    state, log = OUT / "state", OUT / "up.log"
    with log.open("w") as file:
        command = [NBOS, "up", "--config", str(OUT / "cluster.toml"), "--state-dir", str(state)]
        up = subprocess.Popen(command, stdout=file, stderr=subprocess.STDOUT)
    try:
        while not any(line.startswith("ready ") for line in log.read_text().splitlines()):
            if up.poll() is not None:
                raise SystemExit(f"the cluster did not start; see {log}")
            time.sleep(0.5)
        yield state
    finally:
        up.terminate()
        up.wait()


def load(state: Path, start: int, name: str) -> dict:
    """Replays a part of the trace, and gives the report. All sessions are one user's, whose cells wait in the order in which they came: the
    simulator knows no users, between whom hosts take turns."""
    out = OUT / name
    return json.loads(nbos("load", "--trace", TRACE, "--start-min", start, "--minutes", MINUTES, "--speed", SPEED,
                           "--users", 1, "--state-dir", state, "--out", out, "--journal", OUT / f"{name}.jsonl", "--json"))


def costs(name: str) -> list[str]:
    """What it took from having GPUs until the first words: where the cell before ran, and elsewhere."""
    stayed, moved, before = [], [], {}
    with (OUT / name / "cells.csv").open() as file:
        for cell in csv.DictReader(file):
            if not (cell["delay_s"] and cell["waited_s"] and cell["host"]):
                continue
            took = float(cell["delay_s"]) - float(cell["waited_s"])
            last = before.setdefault(cell["session"], cell["host"])
            (stayed if last == cell["host"] else moved).append(took)
            before[cell["session"]] = cell["host"]
    bind = statistics.median(stayed)
    takeover = max(0.0, statistics.median(moved) - bind) if moved else 0.0
    print(f"measured: {1e3 * bind:.1f} ms to begin a cell ({len(stayed)}), {1e3 * takeover:.1f} ms more elsewhere ({len(moved)})")
    # A load starts its kernels before their first cells.
    return [f"bind={bind:.6f}", f"takeover={takeover:.6f}", "warm-start=0", f"gpus-per-host={GPUS}"]


def simulated(start: int, known: list[str]) -> dict:
    options = [word for cost in known for word in ("--cost", cost)]
    reports = json.loads(nbos("sim", "--trace", TRACE, "--start-min", start, "--hours", MINUTES / 60, "--speed", SPEED,
                              "--policy", "nbos", "--hosts", 3, "--json", *options))
    return reports[0]


def compare(live: dict, simulation: dict) -> None:
    print(f"{live['cells']['planned']} cells, {live['cells']['well']} of them well; {simulation['cells']} simulated; "
          f"at once {100 * live['immediate_commit']:.1f} % and {simulation['immediate_commit']:.1f} %\n")
    rows = [("GPU-seconds held", 3600 * live["gpu_hours"]["held"], 3600 * simulation["gpu_hours"]["provisioned_gpu"], HOURS_WITHIN)]
    rows += [(f"delay {name}, s", live["delay_s"][name], simulation["delay_s"][name], DELAYS_WITHIN)
             for name in ("p50", "p90", "p95", "p99", "mean")]
    print("| what | load | simulation | difference | at most |\n|---|---|---|---|---|")
    for what, real, thought, within in rows:
        difference = thought / real - 1
        verdict = "" if abs(difference) <= within else ", missed"
        print(f"| {what} | {real:.3f} | {thought:.3f} | {100 * difference:+.1f} % | {100 * within:.0f} %{verdict} |")


def main() -> None:
    shutil.rmtree(OUT, ignore_errors=True)
    OUT.mkdir(parents=True)
    nbos("trace", "synth", *SYNTH, "-o", TRACE)
    with cluster() as state:
        load(state, MEASURED, "measured")
        live = load(state, COMPARED, "compared")
    print(nbos("sim", "--replay", OUT / "compared.jsonl").strip())
    compare(live, simulated(COMPARED, costs("measured")))


if __name__ == "__main__":
    main()
