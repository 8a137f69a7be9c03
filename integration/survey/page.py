"""Keeps the results of each library, and writes the tables of the manual's page from them."""

from __future__ import annotations

import csv
import json
import os
import platform
import subprocess
import threading
import time
from collections import Counter
from pathlib import Path

from survey import ROOT
from survey.examples import WORKFLOW
from survey.jobs import COUNTED, Outcome
from survey.libraries import ASIDE, LIBRARIES

RESULTS = ROOT / "docs" / "internals" / "results"
MARK = "<!-- `just survey` writes the rest of this page. -->\n"
_LEFT_OUT = ("fails", "slow", "varies")
_WRITING = threading.Lock()

Row = dict[str, str]


def commit() -> str:
    return subprocess.run(["git", "rev-parse", "--short=8", "HEAD"], cwd=ROOT, capture_output=True, text=True).stdout.strip()


def kept(library: str) -> Path:
    """The details quote examples, so they stay out of the repository."""
    return ROOT / "target" / "survey" / f"{library}.json"


def keep(library: str, commit: str, outcomes: list[Outcome]) -> None:
    examples = [it for it in outcomes if it.name != WORKFLOW]
    counts = Counter[str](it.verdict for it in examples)
    row = {
        "library": library,
        **{verdict: str(counts[verdict]) for verdict in (*COUNTED, *_LEFT_OUT)},
        "statements": str(sum(it.statements for it in examples if it.verdict in COUNTED)),
        WORKFLOW: next(it.verdict for it in outcomes if it.name == WORKFLOW),
        "date": time.strftime("%Y-%m-%d", time.gmtime()),
        "commit": commit,
        "machine": f"{os.cpu_count()} cores ({platform.machine()}) with Python {platform.python_version()}",
        "differing": " ".join(sorted(it.name for it in examples if it.verdict in ("told", "wrong"))),
    }
    with _WRITING:
        _put("survey.csv", row)
        if library in ASIDE and library not in _rows("survey-first.csv"):
            _put("survey-first.csv", row)
    kept(library).parent.mkdir(parents=True, exist_ok=True)
    kept(library).write_text(json.dumps([it._asdict() for it in outcomes], indent=1))


def write() -> None:
    path = RESULTS / "survey.md"
    first = _table("The first run of the libraries that were kept aside", "survey-first.csv")
    path.write_text(path.read_text().partition(MARK)[0] + MARK + first + _table("The latest run", "survey.csv"))


def _rows(file: str) -> dict[str, Row]:
    lines = (RESULTS / file).read_text().splitlines() if (RESULTS / file).exists() else []
    return {row["library"]: row for row in csv.DictReader(lines) if row["library"] in LIBRARIES}


def _put(file: str, row: Row) -> None:
    rows = {**_rows(file), row["library"]: row}
    with open(RESULTS / file, "w") as opened:
        writer = csv.DictWriter(opened, list(row), lineterminator="\n")
        writer.writeheader()
        writer.writerows(rows[name] for name in sorted(rows, key=str.lower))


def _table(title: str, file: str) -> str:
    rows = list(_rows(file).values())
    if not rows:
        return f"\n## {title}\n\nThis has not been measured.\n"
    lines = [f"\n## {title}\n", *(f"- {key}: {', '.join(sorted({it[key] for it in rows}))}" for key in ("date", "commit", "machine"))]
    lines += ["\n| library | examples | statements | moves | pinned | told | wrong | left out | workflow |", "|---" * 9 + "|"]
    lines += [_line(it["library"], [it], it[WORKFLOW]) for it in rows]
    lines.append(_line("**all**", rows, f"{sum(it[WORKFLOW] == 'moves' for it in rows)} of {len(rows)} move"))
    is_right = not _sum(rows, "wrong") and all(it[WORKFLOW] != "wrong" for it in rows)
    targets = {"nothing is wrong": is_right, "at least 98 % of the examples move": _sum(rows, "moves") >= 0.98 * _sum(rows, *COUNTED)}
    lines += ["", *(f"- The target that {name} is {'met' if is_met else '**missed**'}." for name, is_met in targets.items())]
    return "\n".join([*lines, f"\n[{file}]({file}) has the counts, and names the examples that differ.\n"])


def _line(title: str, rows: list[Row], workflow: str) -> str:
    total = _sum(rows, *COUNTED)
    shares = [f"{count} ({100 * count / total:.1f} %)" if (count := _sum(rows, it)) else "0" for it in COUNTED]
    return f"| {title} | {total} | {_sum(rows, 'statements')} | {' | '.join(shares)} | {_sum(rows, *_LEFT_OUT)} | {workflow} |"


def _sum(rows: list[Row], *columns: str) -> int:
    return sum(int(row[column]) for row in rows for column in columns)
