"""Prints the licences of the crates that are linked into the program, which most of them demand of a binary package."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path


def cargo(*arguments: str) -> str:
    return subprocess.check_output(["cargo", *arguments, "--locked", "--features", "nbos/s3"], text=True)


def main() -> None:
    linked = {tuple(it.split()[:2]) for it in cargo("tree", "-p", "nbos", "-e", "normal,no-proc-macro", "--prefix", "none").splitlines()}
    host = subprocess.check_output(["rustc", "--print", "host-tuple"], text=True).strip()
    users: dict[str, list[str]] = {}
    print("nbos contains these crates. Their licence files follow, each text once.\n")
    for crate in json.loads(cargo("metadata", "--format-version", "1", "--filter-platform", host))["packages"]:
        if crate["source"] and (crate["name"], "v" + crate["version"]) in linked:
            print(crate["name"], crate["version"], crate["license"], crate["repository"] or "", *crate["authors"], sep="  ")
            for file in sorted(Path(crate["manifest_path"]).parent.rglob("*")):
                if file.is_file() and file.suffix != ".rs" and file.name.upper().startswith(("LICEN", "COPYING", "COPYRIGHT", "NOTICE")):
                    users.setdefault(file.read_text(errors="replace").strip(), []).append(crate["name"])
    for text, names in users.items():
        print(f"\n==== {', '.join(dict.fromkeys(names))}\n\n{text}")


if __name__ == "__main__":
    main()
