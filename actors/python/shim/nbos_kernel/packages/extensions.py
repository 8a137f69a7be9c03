"""Tells the user when a cell has installed an extension of JupyterLab: a page loads extensions only when it opens."""

from __future__ import annotations

import glob
import json
import os
from contextlib import suppress

from nbos_kernel.packages import environment

_BELOW = "share/jupyter/labextensions"


class Extensions:
    def __init__(self) -> None:
        self._changed = 0
        # The first script of each extension, whose name has a hash of all its files; and whether it needs a server.
        self._seen: dict[str, tuple[str, bool]] = {}

    def news(self) -> list[str]:
        """Notices about the extensions that have come since the last call. Without an installation it costs one `stat`."""
        here, changed = environment.current(), environment.changed()
        if here is None or changed == self._changed:
            return []
        before, self._seen, self._changed = self._seen, _scan(os.path.join(here.root, _BELOW)), changed
        new = sorted(name for name, it in self._seen.items() if before.get(name) != it)
        notices = []
        if names := ", ".join(name for name in new if not self._seen[name][1]):
            notices.append(f"NB0570: save the notebook and reload the page to use {names} in JupyterLab. Your variables stay")
        if names := ", ".join(name for name in new if self._seen[name][1]):
            notices.append(f"NB0571: JupyterLab does not load {names}: only your admin can install an extension with a server part")
        return notices


def _scan(root: str) -> dict[str, tuple[str, bool]]:
    found = {}
    for pattern in ("*/package.json", "@*/*/package.json"):
        for file in glob.glob(pattern, root_dir=root):
            with suppress(OSError, ValueError, LookupError, TypeError, AttributeError), open(os.path.join(root, file), "rb") as opened:
                about = json.load(opened)["jupyterlab"]
                found[os.path.dirname(file)] = (str(about["_build"]["load"]), "server" in about.get("discovery", {}))
    return found
