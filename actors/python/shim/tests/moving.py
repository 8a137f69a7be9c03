"""A session on two hosts, for tests of what a move does to it."""

from __future__ import annotations

import os
import re
import shutil
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from replica import Child, Manifest, Result

# Large libraries take minutes to load on a busy machine.
DEADLINE = 600.0


class Moving:
    """Cells run on `here`. Both processes have one working directory."""

    def __init__(self, env: dict[str, str]) -> None:
        self.directory = os.path.realpath(tempfile.mkdtemp(prefix="nbk"))
        self.manifest = Manifest()
        # The lines that nbos has printed.
        self.notices: list[str] = []
        self._env = env
        self._children: list[Child] = []
        self.here, self.there = self.start(), self.start()

    def start(self, **env: str) -> Child:
        host = f"h{len(self._children) + 1}"
        self._children.append(Child(host, cwd=self.directory, deadline=DEADLINE, more_env={"NBOS_HOST": host, **self._env, **env}))
        return self._children[-1].ready()

    def attempt(self, code: str) -> Result:
        result = self.here.execute(code)
        self.manifest.take(result, self.here.host)
        self.notices += [line for line in result.stderr.splitlines() if "NB0" in line]
        return result

    def run(self, *cells: str) -> str:
        """What the last cell shows. Each must succeed."""
        for code in cells:
            result = self.attempt(code)
            assert result.status == "ok", "\n".join(
                [code, *(re.sub(r"\x1b\[[0-9;]*m", "", it) for it in result.reply.get("traceback", [])[-3:]), result.stderr]
            )
        return result.text.strip()

    def move(self) -> None:
        """A planned hand-over."""
        assert (failed := self.hand_over()) == [], failed

    def hand_over(self) -> list[dict]:
        """A planned hand-over that goes on if groups do not load. Gives those groups."""
        self.manifest.barrier(self.here)
        failed = self.manifest.follow(self.there)
        self.manifest.follow(self.here)
        self.here.send({"t": "standby", "again": []})
        self.here, self.there = self.there, self.here
        return failed

    def crash(self) -> None:
        """The process ends without a last word, and a new one is built from the log."""
        self.here.end()
        for entry in self.manifest.pinned.values():
            if entry["home"] == self.here.host:
                entry["home"] = ""
        self.here = self.start()
        assert self.manifest.restore(self.here) == []

    def pinned(self) -> list[str]:
        return sorted(self.manifest.pinned)

    def touches(self, code: str) -> list[str]:
        """The pinned names for whose sake this cell would be sent to their host."""
        self.here.send({"t": "touches", "id": 1, "code": code, "of": self.pinned()})
        return self.here.frame()[0]["names"]

    def end(self) -> None:
        for child in self._children:
            child.end()
        shutil.rmtree(self.directory, ignore_errors=True)


@contextmanager
def moving(**env: str) -> Iterator[Moving]:
    session = Moving(env)
    try:
        yield session
    finally:
        session.end()


def shown_with_moves(session: Moving, cells: Sequence[str]) -> list[str]:
    """What each cell shows when the session moves after every one."""
    shown = []
    for code in cells:
        shown.append(session.run(code))
        session.move()
    return shown
