"""Runs the examples of installed libraries with a move after every statement, beside a plain kernel.

``docs/internals/results/survey.md`` explains the method.
"""

import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SHIM = ROOT / "actors" / "python" / "shim"
sys.path += [str(SHIM), str(SHIM / "tests")]
