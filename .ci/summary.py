"""Counts the tests of all runners from their JUnit files.

A Rust test that lacks what it needs prints a line ``skipped: WHY`` and ends well, so its runner counts it as passed. Here it counts as
skipped, or as failed where this machine has what it lacked. With ``NBOS_REQUIRE_ALL=1`` every such test counts as failed.
"""

from __future__ import annotations

import os
import re
import shutil
import sys
from collections import Counter
from pathlib import Path
from xml.etree import ElementTree


def could_have_run(why: str) -> bool:
    """Whether the reason names something that `.ci/run` has installed. Root and namespaces are not its to provide."""
    if os.environ.get("NBOS_REQUIRE_ALL") == "1":
        return True
    if "chromium" in why:
        return shutil.which("chromium") is not None
    if "bubblewrap" in why:
        return shutil.which("bwrap") is not None
    if "torch" in why:
        return Path("target/python-tests/torch").exists()
    return ".ci/python" in why


def outcome(case: ElementTree.Element) -> tuple[str, str]:
    """How a test has ended, and why where it did not run."""
    if case.find("failure") is not None or case.find("error") is not None:
        return "failed", ""
    if (skipped := case.find("skipped")) is not None:
        return "skipped", skipped.get("message", "")
    said = re.search(r"(?:^|\.\.\. )skipped: (.*)", f"{case.findtext('system-out', '')}\n{case.findtext('system-err', '')}", re.MULTILINE)
    if said is None:
        return "passed", ""
    return "failed" if could_have_run(said[1]) else "skipped", said[1]


def main(reports: Path) -> int:
    counts: Counter[str] = Counter()
    for report in sorted(reports.rglob("*.xml")):
        for case in ElementTree.parse(report).iter("testcase"):
            ended, why = outcome(case)
            counts[ended] += 1
            if ended != "passed":
                print(f"{ended}: {case.get('classname')} {case.get('name')}", *([f"({why})"] if why else []))
    print(f"{counts['passed']} passed, {counts['failed']} failed, {counts['skipped']} skipped")
    return int(counts["failed"] > 0)


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1])))
