"""savings.py NBOS TRACE: simulates the tables and the chart of docs/internals/results/savings.md."""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from typing import Any

import page

# The policy's constants were chosen on the windows from the minutes 4200, 15000 and 29400, with the seeds 0 to 2.
DAYS, SEEDS = (5, 8, 13, 16, 23, 26), "100..102"
STARTS, SIZES = (15, 60, 180, 300), (1, 16)
COLOURS = {"nbos": "#0072b2", "notebookos": "#d55e00", "reservation-reclaim": "#666666"}
GROUPS = (
    ("lab of 24, one host", "lab", 24, ["--hosts=1", "--cost=written=0.03", "--policy=nbos"]),
    ("the same without spare processes", "lab", 24, ["--hosts=1", "--cost=written=0.03", "--cost=spare-memory=0", "--policy=nbos"]),
    ("the same, cells change all weights", "lab", 24, ["--hosts=1", "--policy=nbos"]),
    ("lab of 80, hosts start in 60 s", "lab", 80, ["--cost=host-start=60", "--cost=written=0.03", f"--policy={','.join(COLOURS)}"]),
    ("course of 100, hosts start in 60 s", "course", 100, ["--cost=host-start=60", f"--policy={','.join(COLOURS)}"]),
)


@dataclass
class Runs:
    """The runs of one policy. Hours are summed over them, and every cell counts the same."""

    runs: list[Any]

    def per_cell(self, key: str, part: str = "") -> float:
        total = sum((run[key][part] if part else run[key]) * run["cells"] for run in self.runs)
        return float(total / sum(run["cells"] for run in self.runs))

    @property
    def hours(self) -> float:
        return float(sum(run["gpu_hours"]["provisioned_host"] for run in self.runs))

    @property
    def saved(self) -> float:
        return float(sum(run["saved_vs_reservation"] for run in self.runs))

    @property
    def percent(self) -> float:
        return 100 * self.saved / (self.saved + self.hours)

    @property
    def delay(self) -> float:
        return self.per_cell("delay_s", "mean")

    def columns(self, oracle: Runs) -> list[str]:
        reply = self.per_cell("tct_s", "mean") - oracle.per_cell("tct_s", "mean")
        moved = sum(run["traffic"]["moved_bytes"] for run in self.runs if run["traffic"]) / len(self.runs)
        shares = (self.percent, 100 * self.saved / oracle.saved, self.per_cell("immediate_commit"))
        return [*(f"{share:.0f} %" for share in shares), f"{self.delay:.2f}", f"{reply:.1f}", f"{moved / 1e12:.1f}"]


def simulate(*commands: list[str]) -> dict[str, Runs]:
    found: dict[str, Runs] = {}
    for words in commands:
        for run in json.loads(subprocess.check_output([sys.argv[1], "sim", "--json", "--policy=oracle", *words])):
            found.setdefault(run["policy"], Runs([])).runs.append(run)
    return found


def chart(cases: dict[tuple[int, int], dict[str, Runs]]) -> str:
    parts = ['<rect width="720" height="290" fill="white"/>']

    def label(x: float, y: float, text: object, more: str = 'text-anchor="middle"') -> None:
        parts.append(f'<text x="{x:.0f}" y="{y:.0f}" {more}>{text}</text>')

    for left, title, figure in ((45, "GPU-hours saved against reserved GPUs, %", "percent"), (405, "Mean wait before a cell, s", "delay")):
        values = [getattr(case[policy], figure) for case in cases.values() for policy in COLOURS]
        ticks = range(min(0, int(min(values) // 5) * 5), int(max(values)) + 6, 5)
        scale = 170 / (ticks[-1] - ticks[0])
        zero = 40 + ticks[-1] * scale
        label(left + 145, 22, title, 'text-anchor="middle" font-weight="bold"')
        label(left + 145, 246, "seconds in which a new host starts")
        for tick in ticks:
            parts.append(f'<path d="M{left} {zero - tick * scale:.0f}h300" stroke="#ddd"/>')
            label(left - 16, zero - tick * scale + 4, tick)
        for start in STARTS:
            label(left + start, 228, start)
        for policy, colour in COLOURS.items():
            for size, dashes in zip(SIZES, ("none", "5 4"), strict=True):
                points = " ".join(f"{left + it},{zero - getattr(cases[size, it][policy], figure) * scale:.1f}" for it in STARTS)
                parts.append(f'<polyline points="{points}" fill="none" stroke="{colour}" stroke-width="2" stroke-dasharray="{dashes}"/>')
    for x, name, colour in zip((20, 85, 205), ("nbos", "NotebookOS", "reserved until 30 min idle"), COLOURS.values(), strict=True):
        label(x, 276, f"■ {name}", f'fill="{colour}" font-weight="bold"')
    label(705, 276, "sessions of 1 GiB (solid), 16 GiB (dashed)", 'text-anchor="end"')
    head = '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 720 290" font-family="sans-serif" font-size="13">'
    return "\n".join([head, *parts, "</svg>\n"])


def main() -> None:
    head = ["policy", "saved", "of oracle", "at once", "delay", "reply", "TB moved"]
    cases, rows = {}, []
    for size in SIZES:
        for start in STARTS:
            words = [f"--trace={sys.argv[2]}", "--hours=17.5", "--jitter", f"--seeds={SEEDS}", f"--policy={','.join(COLOURS)},lcp"]
            words += [f"--cost=state={size}", f"--cost=host-start={start}"]
            case = cases[size, start] = simulate(*([*words, f"--start-min={1440 * day + 600}"] for day in DAYS))
            oracle, ours = case.pop("oracle-host"), case["nbos"]
            for policy, runs in case.items():
                lost = ["**saving**"] * (runs.saved > ours.saved) + ["**delay**"] * (runs.delay < ours.delay)
                rows.append([size, start, policy, *runs.columns(oracle), ", ".join(lost)])
    page.write_section("savings.md", "Six recorded days", page.table(["GiB", "start", *head, "beats nbos in"], rows).lstrip())
    (page.RESULTS / "scheduling/savings.svg").write_text(chart(cases))
    rows = []
    for name, group, people, words in GROUPS:
        with tempfile.NamedTemporaryFile() as trace:
            making = ["trace", "synth", f"--group={group}", f"--sessions={people}", "--days=1", "--seed=100"]
            subprocess.run([sys.argv[1], *making], stdout=trace, check=True)
            case = simulate([f"--trace={trace.name}", *words])
        oracle = case.pop("oracle-host")
        rows += [[name, policy, *runs.columns(oracle)] for policy, runs in case.items()]
    page.write_section("savings.md", "A lab and a course", page.table(["case", *head], rows).lstrip())


if __name__ == "__main__":
    main()
