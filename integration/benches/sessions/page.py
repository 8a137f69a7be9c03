"""The pages of docs/internals/results that these benchmarks write."""

from __future__ import annotations

import os
import platform
import re
import subprocess
import time
from collections.abc import Iterable, Sequence
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
RESULTS = ROOT / "docs/internals/results"
# The text from here on is written by hand, and stays.
NOTES = "\n## What limits it\n"


def facts(recipe: str) -> str:
    model = re.findall(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())[:1]
    gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    known = {
        "date": time.strftime("%Y-%m-%dT%H:%MZ", time.gmtime()),
        "commit": subprocess.check_output(["git", "rev-parse", "--short", "HEAD"], cwd=ROOT, text=True).strip(),
        "machine": ", ".join([*model, f"{os.cpu_count()} cores", f"{gib:.0f} GiB", f"Linux {platform.release()}", "release build"]),
        "load before": " ".join(f"{load:.2f}" for load in os.getloadavg()),
        "command": f"`just {recipe}`",
    }
    return "".join(f"- {name}: {fact}\n" for name, fact in known.items())


def table(head: Sequence[str], rows: Iterable[Sequence[object]]) -> str:
    first, *others = ("| " + " | ".join(str(it).replace("|", "\\|") for it in row) + " |" for row in (head, *rows))
    return "\n".join(["", first, "|---" * len(head) + "|", *others, ""])


def write_section(name: str, title: str, text: str) -> None:
    """Replace one section of a page, or add it before the notes."""
    figures = (RESULTS / name).read_text().partition(NOTES)[0]
    before, _, rest = figures.partition(f"\n## {title}\n")
    write(name, f"{before}\n## {title}\n\n{text}" + "".join(rest.partition("\n## ")[1:]))


def write(name: str, figures: str) -> None:
    page = RESULTS / name
    page.write_text(figures + "".join(page.read_text().partition(NOTES)[1:]))
