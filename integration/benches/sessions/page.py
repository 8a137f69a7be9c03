"""The pages of docs/internals/results that these benchmarks write."""

from __future__ import annotations

import os
import platform
import re
import subprocess
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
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


def write(name: str, figures: str) -> None:
    page = ROOT / "docs/internals/results" / name
    page.write_text(figures + "".join(page.read_text().partition(NOTES)[1:]))
