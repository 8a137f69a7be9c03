"""Replays the busy day on real nodes under both policies, simulates the same set-up, and writes docs/internals/results/live.md."""

from __future__ import annotations

import argparse
import csv
import json
import os
import re
import shutil
import statistics
import subprocess
import textwrap
import time
import uuid
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from typing import Any

import page
import psutil
from servers import TOKEN, Server

OUT = page.ROOT / "target/live"
PYTHON = str(page.ROOT / "target/python-tests/bin/python")
START_MIN, DAY_MIN, GPUS, USERS = 29400, 1050, 8, 4
# Each policy has its name in the simulator, and the hosts that are always there.
POLICIES = {"own": ("nbos", 3), "documented": ("notebookos", 4)}
PORT = 17800
LOOK_EVERY = 0.2
WITHIN = {"GPU-hours of hosts": 0.10, "delay p95, s": 0.25}


@dataclass
class Watched:
    """The cluster during a load, as its API showed it."""

    # Each sample has a Unix time and the number of hosts, including those that start or stop.
    hosts: list[tuple[float, int]] = field(default_factory=list)
    processors: list[float] = field(default_factory=list)
    ordered: dict[str, float] = field(default_factory=dict)
    starts: list[float] = field(default_factory=list)
    up: set[str] = field(default_factory=set)

    def look(self, server: Server, fixed: int) -> None:
        scaling, now = server.ask("GET", "cluster/scaling"), time.time()
        self.ordered = {host["name"]: self.ordered.get(host["name"], now) for host in scaling["hosts"]}
        up = {host["name"] for host in scaling["hosts"] if host["registered"]}
        self.starts += [now - self.ordered[name] for name in up - self.up]
        self.up = (self.up | up) & set(self.ordered)
        self.hosts.append((now, fixed + len(self.ordered)))
        self.processors.append(psutil.cpu_percent())

    def host_seconds(self, lasted: float) -> float:
        """The samples begin before the load's clock does, so only the last `lasted` seconds count."""
        samples = [sample for sample in self.hosts if sample[0] >= self.hosts[-1][0] - lasted]
        return sum(hosts * (until - at) for (at, hosts), (until, _) in zip(samples, samples[1:], strict=False))


class Nodes(Server):
    def rest(self, quiet: float = 0.6, longest: float = 8) -> None:
        """Four idle nodes may never be as quiet as the other benchmarks ask."""
        super().rest(quiet, longest)


def cluster(options: argparse.Namespace, policy: str, folder: Path) -> Server:
    fixed, gpus = POLICIES[policy][1], f"gpus = {{ simulated = {GPUS} }}"
    text = f'[python]\npackages = []\n[scheduler]\npolicy = "{policy}"\n[scheduler.hosts]\nprovider = "process"\n'
    text += f'min = {fixed}\nmax = {options.hosts}\nmesh = "127.0.0.1:{PORT + 10}"\n{gpus}\n'
    for number in range(1, fixed + 1):
        roles = ["host"] + ["control"] * (number <= 3) + ["gateway"] * (number == 1)
        text += f'[[node]]\nname = "h{number}"\nroles = {json.dumps(roles)}\nmesh = "127.0.0.1:{PORT + number}"\n{gpus}\n'
        text += f'gateway = "127.0.0.1:{PORT}"\n' * (number == 1)
    (folder / "work").mkdir(parents=True)
    (folder / "cluster.toml").write_text(text)
    command = ["env", "-C", "work", options.nbos, "up", "--config", "../cluster.toml", "--state-dir", "../state", "--python", PYTHON]
    return Nodes(command, PORT, folder, {"NBOS_TOKEN": TOKEN, "NBOS_LOG_FORMAT": "json"})


def nbos(options: argparse.Namespace, command: str, *more: object) -> list[str]:
    shared = ["--trace", options.trace, "--start-min", START_MIN, "--speed", options.speed, "--users", USERS, "--json"]
    return [options.nbos, command, *map(str, [*shared, *more])]


def replay(options: argparse.Namespace, policy: str, folder: Path) -> tuple[Any, Watched]:
    watched = Watched()
    more = ["--minutes", options.share * DAY_MIN, "--session-size", options.kib, "--state-dir", folder / "state", "--out", folder]
    with cluster(options, policy, folder) as server, (folder / "report").open("w") as report:
        with subprocess.Popen(nbos(options, "load", *more), stdout=report) as load:
            deadline = time.monotonic() + 90 * options.share * DAY_MIN / options.speed + 60
            while load.poll() is None and not os.fstat(report.fileno()).st_size:
                if time.monotonic() > deadline:
                    load.terminate()
                    break
                with suppress(OSError):
                    watched.look(server, POLICIES[policy][1])
                time.sleep(LOOK_EVERY)
    return json.loads((folder / "load.json").read_text()), watched


def moves(folder: Path) -> list[tuple[str, float]]:
    """The reason and the seconds of each finished move, from the logs of the control nodes."""
    lines = [line for log in folder.glob("state/nodes/h[123]/node.log*") for line in log.read_text().splitlines()]
    entries = sorted((json.loads(line) for line in lines if "nbos_scheduler" in line), key=lambda entry: entry["timestamp"])
    ordered, done = {}, []
    for entry in entries:
        at = datetime.fromisoformat(entry["timestamp"].removesuffix("Z")).timestamp()
        if order := re.match(r"Move .*?KernelId\((\d+)\).*why: (\w+)", entry.get("order", "")):
            ordered[str(uuid.UUID(int=int(order[1])))] = order[2], at
        elif entry.get("step", "Leave") != "Leave" and entry["kernel"] in ordered:
            why, since = ordered.pop(entry["kernel"])
            done += [(why, at - since)] * (entry["step"] == "Finish")
    return done


def unit_costs(folder: Path, watched: Watched, moved: list[tuple[str, float]]) -> dict[str, float]:
    """The median times of single actions on this machine. The simulator has to find out how often each one happens."""
    stayed, changed, last = list[float](), list[float](), dict[str, str]()
    for cell in csv.DictReader((folder / "cells.csv").read_text().splitlines()):
        if cell["delay_s"] and cell["session"] in last:
            (stayed if last[cell["session"]] == cell["host"] else changed).append(float(cell["delay_s"]))
        last[cell["session"]] = cell["host"]
    bind, migration = statistics.median(stayed or [0]), statistics.median([seconds for _, seconds in moved] or [0])
    # A longer delay includes a wait, which the simulator has to predict.
    changed = [delay for delay in changed if delay < migration or not moved]
    return {
        "bind": bind,
        "takeover": max(0, statistics.median(changed or [0]) - bind),
        "migration": migration,
        "host-start": statistics.median(watched.starts or [0]),
        "host-start-deviation": statistics.pstdev(watched.starts or [0]),
    }


def simulate(options: argparse.Namespace, policy: str, measured: dict[str, float]) -> Any:
    # Simulated GPUs have no CUDA and no bus, and the sessions import no library.
    costs = measured | dict.fromkeys(["imports", "cuda-start", "transfer", "sums"], 0) | {"state": options.kib / 2**20}
    more = ["--hours", options.share * DAY_MIN / 60, "--hosts", options.hosts, "--as-load", "--seeds", "0..10"]
    more += ["--policy", POLICIES[policy][0], *(f"--cost={name}={value:.6f}" for name, value in costs.items())]
    return json.loads(subprocess.check_output(nbos(options, "sim", *more)))


def compare(options: argparse.Namespace, policy: str) -> str:
    folder = OUT / policy
    live, watched = replay(options, policy, folder)
    moved = moves(folder)
    costs = unit_costs(folder, watched, moved)
    runs = simulate(options, policy, costs)

    def mean(key: str, part: str = "") -> float:
        return statistics.fmean(run[key][part] if part else run[key] for run in runs)

    speed, for_cells = options.speed, sum(why == "Room" for why, _ in moved)
    paid = watched.host_seconds(live["lasted_s"]) * GPUS / 3600
    figures = [
        ("GPU-hours of hosts", 1, speed * paid, speed * mean("gpu_hours", "provisioned_host")),
        ("GPU-hours of leases", 1, speed * live["gpu_hours"]["held"], speed * mean("gpu_hours", "provisioned_gpu")),
        *((f"delay {name}, s", 3, live["delay_s"][name], mean("delay_s", name)) for name in ("mean", "p50", "p95", "p99")),
        ("cells on the same host, %", 0, 100 * (live["executor_reuse"] or 0), mean("executor_reuse")),
        ("moves for waiting cells", 0, for_cells, mean("migrations")),
        ("other moves", 0, len(moved) - for_cells, mean("background_migrations")),
        ("MiB of moved sessions", 0, len(moved) * options.kib / 1024, mean("traffic", "moved_bytes") / 2**20),
    ]
    rows = []
    for what, digits, real, simulated in figures:
        bound = WITHIN.get(what)
        verdict = f"{100 * bound:.0f} %: {'met' if abs(simulated - real) <= bound * real else '**missed**'}" if bound else ""
        difference = f"{100 * (simulated / real - 1):+.0f} %" if real else ""
        rows.append((what, f"{real:.{digits}f}", f"{simulated:.{digits}f}", difference, verdict))
    text = (
        f"{live['cells']['well']} of the {live['cells']['planned']} cells of {live['sessions']} sessions succeeded, and "
        f"{live['state_errors']} found a wrong state. The cluster had up to {max(hosts for _, hosts in watched.hosts)} hosts, and the "
        f"processors were {statistics.fmean(watched.processors):.0f} % busy. The simulator got these times of the run: "
        f"{', '.join(f'`{name}={value:.3f}`' for name, value in costs.items())}."
    )
    return f"\n## {POLICIES[policy][0]}\n\n{wrap(text)}\n" + page.table(["what", "live", "simulated", "difference", "at most"], rows)


def wrap(text: str) -> str:
    return textwrap.fill(text, 120, break_on_hyphens=False)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("nbos", type=os.path.abspath)
    parser.add_argument("trace", type=os.path.abspath, help="AdobeTrace's sensei_june_60sec.csv")
    parser.add_argument("--speed", type=float, default=20, help="times faster than the trace")
    parser.add_argument("--share", type=float, default=0.1, help="the share of the day's 17.5 hours, from their beginning")
    parser.add_argument("--hosts", type=int, default=30, help="most hosts")
    parser.add_argument("--kib", type=int, default=4096, help="the size of each session")
    options = parser.parse_args()
    minutes = options.share * DAY_MIN
    introduction = (
        f"This [load](../load.md) replays the first {minutes / 60:.1f} of the 17.5 hours of [the busy day](scheduling.md#a-busy-day) at "
        f"{options.speed:g} times their speed, so that each policy takes {minutes / options.speed:.1f} minutes. The scheduler starts and "
        f"stops up to {options.hosts} real nodes with {GPUS} simulated GPUs each. Every cell checks and rewrites its session's "
        f"{options.kib / 1024:g} MiB. GPU-hours are in the trace's time, and delays are in real seconds."
    )
    command = f"bench-live FILE --speed {options.speed:g} --share {options.share:g} --hosts {options.hosts} --kib {options.kib}"
    text = f"# The busy day on a live cluster\n\n{wrap(introduction)}\n\n{page.facts(command)}"
    text = text.replace("release build", f"{Path(options.nbos).parent.name} build")
    shutil.rmtree(OUT, ignore_errors=True)
    for policy in POLICIES:
        text += compare(options, policy)
        page.write("live.md", text)
    print(text)


if __name__ == "__main__":
    main()
