"""Which changed files may go to other hosts while their cell still runs? Pure: the time is a parameter.

A file is ripe when it is closed and has been left alone for a moment. A checkpoint is often a folder, and a half of one is worse than
none: a training would take it for the newest. So a file waits while others in its folder are being written, and a deletion waits for the
files that take the place of what was deleted. A log is written for hours, and holds nothing back.
"""

from __future__ import annotations

import stat
from collections.abc import Collection, Iterator
from dataclasses import dataclass

from nbos_kernel.project.tree import Stat, Tree

# Seconds without a change after which a closed file counts as finished. Two files of a checkpoint follow each other sooner.
QUIET = 2.0
# Seconds after which a closed file goes although it is changed again and again.
RESTLESS = 10.0
# Seconds of writing after which a file counts as a log. No file or deletion waits for others longer than this.
LONGEST = 60.0


@dataclass
class _Change:
    found: Stat | None
    # Since when it waits, since when it is as it is, and since when it has been written without a rest.
    since: float
    changed: float
    busy_since: float


class Ripeness:
    def __init__(self) -> None:
        self._changes: dict[str, _Change] = {}
        # Files that were sent while they were busy, and since when they have been.
        self._restless: dict[str, float] = {}

    def choose(self, changed: list[str], tree: Tree, written: Collection[int], now: float) -> list[str]:
        """The ripe ones among all changes that were not sent yet. `written`: the inodes that are open for writing."""
        self._note(changed, tree, written, now)
        changes = self._changes
        files = {path: it for path, it in changes.items() if it.found is not None and not stat.S_ISDIR(it.found[0])}
        is_open = {path for path, it in files.items() if it.found is not None and it.found[4] in written}
        busy = is_open | {path for path, it in files.items() if now - it.changed < QUIET}
        logs = {path for path in busy if now - files[path].busy_since >= LONGEST}
        # The project's own directory is no checkpoint.
        in_work = {_folder(path) for path in busy - logs} - {""}
        above_work = {above for folder in in_work for above in _folders(folder)}

        def is_ripe(path: str) -> bool:
            waited = now - files[path].since
            if path in is_open or (path in busy and waited < RESTLESS):
                return False
            return waited >= LONGEST or not (_folder(path) in above_work or not in_work.isdisjoint(_folders(path)))

        ripe = [path for path in files if is_ripe(path)]
        oldest = min((files[path].since for path in files.keys() - logs - set(ripe)), default=None)

        def may_go(deletion: _Change) -> bool:
            return oldest is None or (bool(ripe) and oldest > deletion.since) or now - deletion.since >= LONGEST

        gone = [path for path, it in changes.items() if it.found is None and may_go(it)]
        chosen = [*sorted({folder for path in ripe for folder in _folders(path)} & changes.keys()), *ripe, *gone]
        self._restless = {path: files[path].busy_since for path in ripe if path in busy}
        for path in chosen:
            changes.pop(path, None)
        return chosen

    def _note(self, changed: list[str], tree: Tree, written: Collection[int], now: float) -> None:
        known, self._changes = self._changes, {}
        for path in changed:
            found = tree.get(path)
            change = self._changes[path] = known.get(path) or _Change(found, now, now, self._restless.get(path, now))
            if change.found != found:
                if now - change.changed > QUIET and (found is None or found[4] not in written):
                    change.busy_since = now
                change.since = now if found is None else change.since
                change.found, change.changed = found, now


def _folder(path: str) -> str:
    return path.rpartition("/")[0]


def _folders(path: str) -> Iterator[str]:
    """All that the path lies in, but the project's directory."""
    while path := _folder(path):
        yield path
