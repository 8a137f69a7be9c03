"""Runs one of Jupyter's public suites against a gateway: `run.py server|client|kernel|programs|clients [PYTEST-ARGUMENTS…]`.

The tests of jupyter_server and jupyter_client are those of their source archives, unchanged. Only their fixtures are replaced.
"""

from __future__ import annotations

import os
import shutil
import sys
import tempfile
from pathlib import Path

import pytest

HERE = Path(__file__).parent
SOURCES = Path(sys.prefix) / "sources"


def prepare(suite: str) -> list[str]:
    """Puts a suite into the current directory, and names its tests."""
    if suite == "server":
        shutil.copytree(SOURCES / "jupyter_server/tests", "tests")
        with Path("tests/conftest.py").open("a") as fixtures:
            fixtures.write("\nfrom server_fixtures import *\n")
        return [f"tests/services/{part}/test_api.py" for part in ("kernelspecs", "kernels", "sessions", "contents")]
    if suite == "client":
        shutil.copytree(SOURCES / "jupyter_client/tests", "tests")
        # Its own fixtures would install a local kernel as `echo`, which the scenario has made the cluster's.
        Path("tests/conftest.py").write_text('pytest_plugins = ["pytest_jupyter"]\n')
        return ["tests/test_client.py"]
    return [shutil.copy(HERE / f"test_{suite}.py", ".")]


with tempfile.TemporaryDirectory() as directory:
    os.chdir(directory)
    # The scenario has the deadline: the tests' own are too short for a busy machine.
    options = ["-p", "cluster", "-p", "no:cacheprovider", "-q", "--tb=short", "--disable-warnings", "--rootdir=."]
    sys.exit(pytest.main([*options, *prepare(sys.argv[1]), *sys.argv[2:]]))
