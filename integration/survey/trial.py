"""Runs the examples of one job inside the sandbox, and writes each outcome as a line of JSON."""

from __future__ import annotations

import hashlib
import json
import queue
import re
import resource
import sys
import time
from contextlib import ExitStack, closing
from pathlib import Path

import replica

from survey import examples, libraries
from survey.examples import WORKFLOW, Example
from survey.jobs import COUNTED, Job, Outcome, Verdict
from survey.kernels import Plain, Restless, Shown, Zygotes

# The limits are bytes for each process and for each file.
LIMITS = {resource.RLIMIT_DATA: 8 << 30, resource.RLIMIT_FSIZE: 1 << 30, resource.RLIMIT_CORE: 0}
# Imports, and each step of nbos, may take this many seconds.
PATIENCE = 300.0
# A difference counts if this many new plain kernels agree with each other.
REPEATS = 4
_VARIABLES = "print(*(n for n in get_ipython().run_line_magic('who_ls', '') if not isinstance(globals()[n], type(__builtin__))))"


class Trial:
    """Examples follow each other in the same kernels, until one leaves a pin or a difference behind."""

    def __init__(self, zygotes: Zygotes, job: Job) -> None:
        self._zygotes, self._job = zygotes, job
        self._open = ExitStack()
        self._kernels: tuple[Plain, Restless] | None = None

    def run(self, example: Example) -> Outcome:
        start = time.monotonic()
        plain, nbos = self._kernels = self._kernels or (
            self._open.enter_context(closing(Plain(self._zygotes))),
            self._open.enter_context(closing(Restless(PATIENCE))),
        )
        try:
            verdict, detail = self._judge(example, plain, nbos)
            is_clean = verdict not in ("wrong", "told", "slow") and example.name != WORKFLOW and _reset(plain, nbos)
        except (AssertionError, OSError, queue.Empty) as error:
            verdict, detail, is_clean = "wrong", f"a kernel has ended or hangs: {error!r}", False
        if not is_clean:
            self._open.close()
            self._kernels = None
        return Outcome(example.name, verdict, len(example.cells) - (example.name != WORKFLOW), round(time.monotonic() - start, 2), detail)

    def _judge(self, example: Example, plain: Plain, nbos: Restless) -> tuple[Verdict, str]:
        try:
            expected, failure = _plainly(example, plain, self._job)
        except TimeoutError:
            return "slow", ""
        cells = example.cells[: len(expected)]
        # The cells of a failing example run too, so that both sides have the same past.
        got = [(nbos.show(code), bool(nbos.told)) for code in cells]
        pins = [f"a cell ran at the home of {name}" for name in nbos.at_home]
        if not failure and example.name != WORKFLOW:
            for code in _last_cells(plain.show(_VARIABLES, PATIENCE).text.split(), nbos.pinned()):
                cells.append(code)
                expected.append(plain.show(code, PATIENCE))
                got.append((nbos.show(code), bool(nbos.told)))
        remarks = "\n".join(dict.fromkeys([*nbos.unloaded, *nbos.told, *pins]))
        if failure:
            return "fails", failure
        for code, right, (shown, was_told) in zip(cells, expected, got):
            if shown != right:
                if not self._repeats(cells):
                    return "varies", _difference(code, right, shown)
                return "told" if was_told else "wrong", f"{_difference(code, right, shown)}\n{remarks}"
        if nbos.unloaded:
            return "told" if nbos.told else "wrong", remarks
        return "pinned" if remarks else "moves", remarks

    def _repeats(self, cells: list[str]) -> bool:
        runs = set()
        for turn in range(2 if self._job.workflow else REPEATS):
            with closing(Plain(self._zygotes if turn < REPEATS - 1 else self._zygotes.other)) as plain:
                runs.add(tuple(plain.show(code, PATIENCE) for code in cells))
            if len(runs) > 1:
                return False
        return True


def _plainly(example: Example, plain: Plain, job: Job) -> tuple[list[Shown], str]:
    """Gives what the cells show up to the first unexpected error, and that error."""
    shown = []
    for place, code in enumerate(example.cells):
        shown.append(plain.show(code, PATIENCE if job.workflow or place == 0 else job.seconds))
        if shown[-1].error and place not in example.raising:
            return shown, f"{code}\n{shown[-1].error}"
    return shown, ""


def _last_cells(names: list[str], pinned: list[str]) -> list[str]:
    """Many examples print nothing, so both processes show all variables. Pinned ones may have different homes."""
    free = [name for name in names if name not in pinned]
    return [f"print([{', '.join(it)}])" for it in (free, free, *([name] for name in names if name in pinned)) if it]


def _reset(plain: Plain, nbos: Restless) -> bool:
    """Deletes all variables, and tells whether the kernels can serve the next example."""
    plain.show("%reset -f", PATIENCE)
    nbos.run("%reset -f")
    nbos.told, nbos.at_home, nbos.unloaded = [], [], []
    return not nbos.pinned()


def _difference(code: str, right: Shown, shown: Shown) -> str:
    one, other = "".join(right), "".join(shown)
    start = max(0, next((at for at, pair in enumerate(zip(one, other)) if pair[0] != pair[1]), min(len(one), len(other))) - 80)
    return f"cell:  {code[:300]}\nplain: {one[start : start + 300]!r}\nnbos:  {other[start : start + 300]!r}"


def _sample(zygotes: Zygotes, job: Job) -> list[Example]:
    if job.workflow:
        return [examples.workflow(Path(job.workflow))]
    path = Path.home() / "examples.json"
    with closing(Plain(zygotes)) as plain:
        shown = plain.show(f"{Path(examples.__file__).read_text()}\nwrite_all({job.library!r}, {str(path)!r})", PATIENCE)
    assert not shown.error, shown.error
    found = [Example(*it) for it in json.loads(path.read_text()) if re.search(job.only, it[0])]
    return sorted(found, key=lambda it: hashlib.sha256(f"{job.seed} {it.name}".encode()).digest())


def _without_nbos(zygotes: Zygotes, job: Job, example: Example) -> Outcome:
    with closing(Plain(zygotes)) as one, closing(Plain(zygotes)) as other:
        try:
            (first, failure), (second, _) = _plainly(example, one, job), _plainly(example, other, job)
        except TimeoutError:
            return Outcome(example.name, "slow", 0, 0, "")
    varying = "\n".join(_difference(*it) for it in zip(example.cells, first, second) if it[1] != it[2])
    return Outcome(example.name, "fails" if failure else "varies" if varying else "repeats", len(first), 0, failure or varying)


def main() -> None:
    job = Job(*json.loads(sys.argv[1]))
    for limit, size in LIMITS.items():
        hard = resource.getrlimit(limit)[1]
        resource.setrlimit(limit, (size if hard == resource.RLIM_INFINITY else min(size, hard),) * 2)
    replica.DEADLINE = PATIENCE
    # A workflow imports its library in a cell, as a user does.
    zygotes = Zygotes([] if job.workflow else libraries.modules(job.library))
    trial, left = Trial(zygotes, job), job.size or libraries.size(job.library)
    with open(sys.argv[2], "w") as outcomes:
        for example in _sample(zygotes, job):
            outcome = _without_nbos(zygotes, job, example) if job.is_plain else trial.run(example)
            print(json.dumps(outcome), file=outcomes, flush=True)
            left -= outcome.verdict in (*COUNTED, "repeats")
            if not left:
                break


if __name__ == "__main__":
    main()
