"""The cluster that a scenario has started for these suites, and which of their cases run. A plugin of pytest."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import pytest

URL = os.environ["NBOS_URL"]
TOKEN = os.environ["NBOS_TOKEN"]
# The directory that the gateway serves, and the one in which hosts and clients look for kernelspecs.
NOTEBOOKS = Path(os.environ["SUITES_NOTEBOOKS"])
JUPYTER = Path(os.environ["JUPYTER_PATH"])
WHOLE = "SUITES_WHOLE" in os.environ


def ask(method: str, path: str) -> Any:
    with urlopen(Request(URL + path, method=method, headers={"Authorization": f"token {TOKEN}"}), timeout=60) as answer:
        return json.loads(answer.read() or "null")


def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    """Cases of ``differences.txt`` have to fail. The short form takes the last parameters of each test, and one kind of client."""
    reasons, reason = {}, ""
    for line in Path(__file__).with_name("differences.txt").read_text().splitlines():
        if line.startswith("#"):
            reason = line.lstrip("# ")
        elif line:
            reasons[line] = reason
    chosen = {}
    for item in items:
        name = item.nodeid.partition("[")[0]
        if name in reasons:
            item.add_marker(pytest.mark.xfail(reason=reasons[name], strict=True))
        # Two parameters choose among jupyter_server's own classes, which play no part here.
        indices = item.callspec.indices if hasattr(item, "callspec") else {}
        values = [repr(item.callspec.params[key]) for key in indices if key not in ("jp_server_config", "jp_argv")]
        if WHOLE or not ("TestAsync" in name or "TestThreaded" in name):
            chosen[(name, *values) if WHOLE or not name.startswith("tests/") else (name,)] = item
    items[:] = chosen.values()
