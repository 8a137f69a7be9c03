"""Starts a job in a sandbox, because examples are other people's code. It has no network, and can write only to a temporary folder."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Literal, NamedTuple

import built_scanner  # noqa: F401 - the sandbox cannot write the scanner's library

from survey import ROOT

# "told" is a difference after a notice. The last four describe what an example does in a plain kernel.
Verdict = Literal["moves", "pinned", "told", "wrong", "fails", "slow", "varies", "repeats"]
COUNTED: tuple[Verdict, ...] = ("moves", "pinned", "told", "wrong")
# All processes of a job end with its namespace.
_SANDBOX = "bwrap --unshare-all --cap-drop ALL --die-with-parent --new-session --ro-bind / / --dev /dev --proc /proc --tmpfs /run".split()
_ENVIRONMENT = {
    "HF_HUB_OFFLINE": "1",
    "LANG": "C.UTF-8",
    "MLFLOW_DISABLE_TELEMETRY": "true",
    # ipykernel sets this when it starts, which is too late for a zygote's matplotlib.
    "MPLBACKEND": "module://matplotlib_inline.backend_inline",
    "OMP_NUM_THREADS": "1",
    "POLARS_MAX_THREADS": "1",
    "PYTHONHASHSEED": "0",
    "TF_CPP_MIN_LOG_LEVEL": "3",
}
_INHERITED = ("PATH", "LD_LIBRARY_PATH", "OPENBLAS_CORETYPE", "OPENBLAS_L2_SIZE")
_JOB_SECONDS = 3600


class Job(NamedTuple):
    library: str
    # The job runs the notebook at this path, or else docstrings.
    workflow: str = ""
    # The job ends when this many examples have counted. 0 stands for the library's usual number.
    size: int = 0
    seed: int = 0
    # A regular expression chooses examples by name.
    only: str = ""
    # A statement may take this long in the plain kernel.
    seconds: float = 10.0
    is_plain: bool = False


class Outcome(NamedTuple):
    name: str
    verdict: Verdict
    statements: int
    seconds: float
    detail: str


def has_sandbox() -> bool:
    return shutil.which("bwrap") is not None and subprocess.run([*_SANDBOX, "true"], capture_output=True).returncode == 0


def workflow_of(library: str) -> str:
    return str(Path(__file__).with_name("workflows") / f"{library}.py")


def run(job: Job, python: str = sys.executable) -> list[Outcome]:
    """Raises RuntimeError if the job does not reach its end."""
    with tempfile.TemporaryDirectory(prefix="nbs", ignore_cleanup_errors=True) as home:
        env = {name: os.environ[name] for name in _INHERITED if name in os.environ}
        env |= {**_ENVIRONMENT, "HOME": home, "TMPDIR": home, "MPLCONFIGDIR": f"{home}/nbk-mpl", "PYTHONPATH": str(ROOT / "integration")}
        outcomes = Path(home, "outcomes")
        command = [*_SANDBOX, "--bind", home, home, "--chdir", home, python, "-m", "survey.trial", json.dumps(job), str(outcomes)]
        ended = subprocess.run(command, env=env, stdin=subprocess.DEVNULL, capture_output=True, timeout=_JOB_SECONDS)
        if ended.returncode:
            raise RuntimeError(f"{job} has failed:\n{ended.stderr.decode(errors='replace')[-3000:]}")
        return [Outcome(*json.loads(line)) for line in outcomes.read_text().splitlines()]
