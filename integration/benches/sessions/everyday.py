"""everyday.py NBOS [NAME…]: whole sessions beside jupyter_server (`just bench-everyday`).

It writes docs/internals/results/everyday.md, and the time of each cell into everyday.csv. With names of sessions, of their folders or of
modes, it runs only those and prints the tables.

A session is a file in everyday/, whose cells end at lines `# %%`. Its first cell has the imports. `NAME.pandas2.ipy` runs with pandas 2.
"""

from __future__ import annotations

import csv
import re
import statistics
import sys
import tempfile
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

from page import RESULTS, ROOT, facts, table, write
from servers import Kernel, Reply, Server, cluster, jupyter

HALVES = ("tuned", "unseen")
PLAIN, PAUSES, RUN_ALL, NO_PAGES = "plain", "pauses", "run-all", "no-pages"
# Each mode has its name on the page, and the most that all cells together may take.
MODES = {PAUSES: ("with pauses", 1.25), RUN_ALL: ("Run All", 1.25), NO_PAGES: ("Run All, no page tracking", 1.6)}
# A pause ends early when nothing works any more, because a longer one would change nothing.
PAUSE, QUIET = 1.5, 0.2
SLOWEST = 15
ROUNDS = 3

INTRODUCTION = """# What everyday sessions cost

Whole notebooks run on jupyter_server ("plain") and in three modes on three nbos nodes, all on one machine. So
nbos stores every byte three times on one disk, and its standbys share the cores with the cell. The notebooks are in
`integration/benches/sessions/everyday/`. nbos was tuned with the half `tuned`. The half `unseen` was written later,
and only its `citations` and `requests` were used for tuning.

The machine's speed drifts, so the servers take turns with each notebook. A cell's time is its median of three rounds.

A cell is *fast* if it takes at most 1.1 times its plain time plus 100 ms. A pause lasts until the server is idle, and
1.5 s at most. Run All sends all cells at once. Imports are not counted, and the standbys finish theirs before the next
cell. Outputs are compared as text without addresses, and a notice of nbos counts as a difference.
[everyday.csv](everyday.csv) has all cells.
"""


def text_of(reply: Reply) -> tuple[str, str]:
    return reply.stdout, re.sub(r" at 0x[0-9a-f]+>", ">", reply.shown)


@dataclass
class Cell:
    half: str
    session: str
    code: str
    replies: dict[str, list[Reply]] = field(default_factory=dict)

    def seconds(self, mode: str) -> float:
        return statistics.median(reply.seconds for reply in self.replies[mode])

    def is_fast(self, mode: str) -> bool:
        return self.seconds(mode) <= 1.1 * self.seconds(PLAIN) + 0.1

    def differs(self, mode: str) -> bool:
        return any(text_of(own) != text_of(plain) for own, plain in zip(self.replies[mode], self.replies[PLAIN]))

    def title(self) -> str:
        first = self.code.splitlines()[0][:60]
        return first if first == self.code else f"{first} …"

    def milliseconds(self) -> list[str]:
        return [f"{1000 * self.seconds(mode):.0f}" for mode in self.replies]


class Notebook:
    def __init__(self, path: Path) -> None:
        self.name, _, environment = path.stem.partition(".")
        self.half, self.python = path.parent.name, ROOT / f"target/python-{environment or 'compiled'}/bin/python"
        self.imports, *codes = path.read_text().strip().split("\n# %%\n")
        self.cells = [Cell(self.half, self.name, code) for code in codes]

    def run(self, server: Server, mode: str) -> None:
        kernel = Kernel(server)
        kernel.run(self.imports)
        server.rest(QUIET)
        if mode == PAUSES:
            replies = []
            for cell in self.cells:
                replies.append(kernel.run(cell.code))
                server.rest(QUIET, PAUSE - QUIET)
        else:
            replies = kernel.run_all([cell.code for cell in self.cells])
        if mode == NO_PAGES:
            kernel.run("assert __import__('os').environ['NBOS_SCANNER'] == 'no-pages'")
        kernel.delete()
        server.rest(QUIET)
        for cell, reply in zip(self.cells, replies):
            cell.replies.setdefault(mode, []).append(reply)
            if cell.differs(mode):
                print(f"{cell.title()} differs:\n{cell.replies[PLAIN]}\n{reply}", file=sys.stderr)
        print(self.name, mode, *(f"{1000 * reply.seconds:.0f}" for reply in replies), file=sys.stderr)


def measure(nbos: Path, python: Path, notebooks: list[Notebook], modes: list[str]) -> None:
    # The system's temporary directory may be in memory.
    with tempfile.TemporaryDirectory(dir=ROOT / "target") as folder, ExitStack() as running:
        servers: dict[str, Server] = {}
        for mode in (PLAIN, *modes):
            if mode == RUN_ALL and PAUSES in servers:
                servers[mode] = servers[PAUSES]
                continue
            server = jupyter(python, Path(folder, mode)) if mode == PLAIN else cluster(nbos, python, Path(folder, mode))
            server.variables |= {"HF_HUB_OFFLINE": "1"} | ({"NBOS_SCANNER": "no-pages"} if mode == NO_PAGES else {})
            servers[mode] = running.enter_context(server)
        for notebook in notebooks * ROUNDS:
            for mode, server in servers.items():
                notebook.run(server, mode)


def seconds(cells: list[Cell], mode: str) -> float:
    return sum(cell.seconds(mode) for cell in cells)


def result(name: str, cells: list[Cell], mode: str) -> list[object]:
    (title, most), ratio = MODES[mode], seconds(cells, mode) / seconds(cells, PLAIN)
    fast = sum(cell.is_fast(mode) for cell in cells) / len(cells)
    share = f"{100 * fast:.0f} %" + ("" if mode == NO_PAGES else ", met" if fast >= 0.9 else ", **missed**")
    together = f"{ratio:.2f}×, {'met' if ratio <= most else '**missed**'}"
    return [name, len(cells), title, share, together, f"{most}×", sum(cell.differs(mode) for cell in cells)]


def report(notebooks: list[Notebook], modes: list[str]) -> str:
    cells, titles = [cell for it in notebooks for cell in it.cells], [MODES[mode][0] for mode in modes]
    parts = {"all": cells} | {half: [cell for cell in cells if cell.half == half] for half in HALVES}
    results = [result(name, part, mode) for name, part in parts.items() if part for mode in modes]
    sessions = [[it.half, it.name, len(it.cells), *(f"{seconds(it.cells, mode):.1f}" for mode in (PLAIN, *modes))] for it in notebooks]
    slowest = sorted(cells, key=lambda it: it.seconds(PLAIN) - it.seconds(modes[0]))[:SLOWEST]
    return (
        "\n## Results\n"
        + table(["half", "cells", "mode", "fast cells, at least 90 %", "all cells, to plain", "at most", "different outputs"], results)
        + "\n## Sessions, in seconds\n"
        + table(["half", "session", "cells", "plain", *titles], sessions)
        + "\n## The cells that lose most, in ms\n"
        + table(["session", "cell", "plain", *titles], [[it.session, f"`{it.title()}`", *it.milliseconds()] for it in slowest])
    )


def main() -> None:
    nbos, chosen, head = Path(sys.argv[1]).absolute(), set(sys.argv[2:]), f"{INTRODUCTION}\n{facts('bench-everyday')}"
    every = [Notebook(path) for path in sorted(Path(__file__).with_suffix("").glob("*/*.ipy"))]
    if unknown := chosen.difference(MODES, HALVES, (it.name for it in every)):
        raise SystemExit(f"there is no session or mode {', '.join(unknown)}")
    notebooks = [it for it in every if chosen & {it.name, it.half}] or every
    modes = [mode for mode in MODES if mode in chosen] or list(MODES)
    for python in dict.fromkeys(it.python for it in notebooks):
        measure(nbos, python, [it for it in notebooks if it.python == python], modes)
    print(tables := report(notebooks, modes))
    if not chosen:
        write("everyday.md", head + tables)
        with (RESULTS / "everyday.csv").open("w") as file:
            rows = [[cell.half, cell.session, cell.title(), *cell.milliseconds()] for it in notebooks for cell in it.cells]
            csv.writer(file, lineterminator="\n").writerows([["half", "session", "cell", *(f"{it} ms" for it in (PLAIN, *modes))], *rows])


if __name__ == "__main__":
    main()
