"""checks.py NBOS: hand-overs with and without the check of copies (`just bench-check`). It writes docs/internals/results/check.md."""

from __future__ import annotations

import sys
import tempfile
import time
from pathlib import Path
from statistics import median

from page import ROOT, facts, table, write
from servers import HOSTS, Kernel, Server, cluster

ROUNDS = 7
# The check may add so many seconds after a rest.
TARGET = 0.1
# A rest is longer than the second after which the check begins.
QUIET = 1.3
# Each session has its first cell, and the cell before each hand-over.
SESSIONS = {
    "pandas": ("import numpy, pandas; frame = pandas.DataFrame(numpy.ones((100_000, 10)))", "frame[0] += 1"),
    "scikit-learn": (
        "from sklearn import datasets, ensemble; data = datasets.load_iris(return_X_y=True)",
        "forest = ensemble.RandomForestClassifier(20).fit(*data)",
    ),
    "sympy": ("import sympy; e = x = sympy.Symbol('x')", "e = sympy.expand(e * (x + 2))"),
}

INTRODUCTION = f"""# What the check of copies costs

A hand-over waits for [the check](../check.md). Two clusters of three nodes take turns here, one with `NBOS_CHECK=off`.
The first hand-over comes right after the session's first objects, and is measured once. The other figures are medians
of {ROUNDS} hand-overs, each after a cell and a rest.
"""


def hand_over(kernel: Kernel) -> float:
    executor = kernel.ask()["executor"]
    began = time.perf_counter()
    kernel.ask("/handover", {"to": next(it for it in HOSTS if it != executor)})
    return time.perf_counter() - began


def measure(servers: list[Server], first: str, cell: str) -> list[str]:
    times: dict[Kernel, list[float]] = {Kernel(it): [] for it in servers}
    for kernel in times:
        kernel.run(first)
        kernel.server.rest()
    for turn in range(1 + ROUNDS):
        for kernel, own in times.items():
            kernel.run(cell)
            if turn:
                kernel.server.rest(QUIET)
            own.append(hand_over(kernel))
    for kernel in times:
        if pinned := kernel.ask()["pinned"]:
            raise SystemExit(f"the session has not moved whole: {pinned}")
        kernel.delete()
    off, on = (median(it[1:]) for it in times.values())
    shown = [f"{1000 * it:.0f} ms" for it in (*(own[0] for own in times.values()), off, on)]
    return [*shown, f"{on / off:.2f}×", "met" if on - off <= TARGET else "**missed**"]


def main() -> None:
    nbos, head = Path(sys.argv[1]).absolute(), f"{INTRODUCTION}\n{facts('bench-check')}"
    with tempfile.TemporaryDirectory() as folder:
        off, on = (cluster(nbos, ROOT / "target/python-tests/bin/python", Path(folder, it)) for it in ("off", "on"))
        off.variables["NBOS_CHECK"] = "off"
        with off, on:
            rows = [[name, *measure([off, on], *cells)] for name, cells in SESSIONS.items()]
    titles = ["session", "first, off", "first, on", "rested, off", "rested, on", "ratio", f"at most {1000 * TARGET:.0f} ms more"]
    print(figures := table(titles, rows))
    write("check.md", head + figures)


if __name__ == "__main__":
    main()
