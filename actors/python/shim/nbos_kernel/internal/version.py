"""The version of nbos, from the workspace's ``Cargo.toml``. The program carries the number itself in place of this file."""

import re
from pathlib import Path


def _find() -> str:
    folder = Path(__file__).resolve().parents[2]
    if folder.match("actors/python/shim") and (manifest := folder.parents[2] / "Cargo.toml").is_file():
        return re.findall(r'^version = "(.*)"$', manifest.read_text("utf-8"), re.MULTILINE)[0]
    from importlib.metadata import distributions

    return next((found.version for found in distributions(name="nbos-kernel", path=[str(folder)])), "0+unknown")


VERSION = _find()
