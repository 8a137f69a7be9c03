"""Runs the examples of libraries with a move after every statement. The exit code is 1 if one is wrong without a notice."""

from __future__ import annotations

import argparse
import subprocess
import sys
import textwrap
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

from survey import jobs, page
from survey.jobs import Job
from survey.libraries import ASIDE, LIBRARIES, TUNED

SETS = {"all": LIBRARIES, "tuned": TUNED, "aside": ASIDE}


def arguments() -> argparse.Namespace:
    parser, usual = argparse.ArgumentParser(prog="just survey", description=__doc__), Job("")
    parser.add_argument("libraries", nargs="*", default=["all"], help=f"any of: {', '.join([*SETS, *LIBRARIES])}")
    parser.add_argument("--resume", action="store_true", help="skip the libraries that have a result in target/survey")
    parser.add_argument("--jobs", type=int, default=2)
    trying = parser.add_argument_group("options with which no result is kept")
    trying.add_argument("--size", type=int, default=usual.size, help="examples of each library")
    trying.add_argument("--seed", type=int, default=usual.seed, help="chooses the examples")
    trying.add_argument("--only", default="", help="a regular expression for the names of examples, or `workflow`")
    trying.add_argument("--plain", action="store_true", help="run two plain kernels and no nbos, to try a new workflow")
    args = parser.parse_args()
    args.libraries = [name for it in args.libraries for name in SETS.get(it, [it])]
    if unknown := set(args.libraries) - set(LIBRARIES):
        parser.error(f"unknown libraries: {', '.join(sorted(unknown))}")
    if args.size < 0 or args.jobs < 1:
        parser.error("--size and --jobs must be positive")
    if not jobs.has_sandbox():
        parser.error("the survey needs bubblewrap, and the right to make namespaces")
    return args


def survey(job: Job) -> bool:
    """Runs one library, and tells whether all went well."""
    start, commit = time.monotonic(), page.commit()
    try:
        outcomes = jobs.run(job) if job.only != "workflow" else []
        if job.only in ("", "workflow"):
            outcomes += jobs.run(job._replace(workflow=jobs.workflow_of(job.library)))
    except (RuntimeError, subprocess.TimeoutExpired) as error:
        print(error, flush=True)
        return False
    if job == Job(job.library):
        page.keep(job.library, commit, outcomes)
    bad = [it for it in outcomes if it.verdict == "wrong" or (it.name == "workflow" and it.verdict in ("fails", "slow", "varies"))]
    counts = ", ".join(f"{count} {verdict}" for verdict, count in Counter(it.verdict for it in outcomes).most_common())
    lines = [f"{job.library}: {counts} ({time.monotonic() - start:.0f} s)"]
    for it in outcomes:
        if it in bad or it.verdict in ("pinned", "told"):
            lines.append(f"  {it.verdict} {it.name}\n{textwrap.indent(it.detail[:1200].strip(), '    ')}")
    print("\n".join(lines), flush=True)
    return not bad


def main() -> int:
    args = arguments()
    wanted = [Job(name, size=args.size, seed=args.seed, only=args.only, is_plain=args.plain) for name in args.libraries]
    with ThreadPoolExecutor(args.jobs) as pool:
        passed = list(pool.map(survey, [it for it in wanted if not (args.resume and page.kept(it.library).exists())]))
    if all(it == Job(it.library) for it in wanted):
        page.write()
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())
