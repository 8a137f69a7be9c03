"""What every piece of state beside the variables has in common: it is read after a cell, and written where it is to be the same.

A setting travels under its `key`. Most are plain data, like the working directory, and are sent by themselves. A callback
that the notebook registered may be a method of an object that a variable holds, and is a *member* (see ``places``): the
keys of members begin with `PLACE_PREFIX`.

Most settings are a row: a key, a function to ask and a function to set (`Value`), or a line in a table of such
functions that share a key (`Switches`). The others derive from `Setting` and say what is different about them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from nbos_kernel.objects.pins import Placeholder
from nbos_kernel.settings.places import Scope


class Setting:
    """One piece of state. What it has when the kernel starts to serve is not the notebook's and is not sent."""

    key = ""
    # Plain data is written in this order: below 4 before the variables are loaded, 4 after them.
    rank = 0
    # Names of which a cell must have one to change it. Without any, every cell may.
    calls: frozenset[str] = frozenset()
    # What is in it may run, or change, in a cell that does not name it. Of members only.
    unasked = True
    # As it was read last. Of members only.
    _now: Any = ()

    # The state of the notebook begins.

    def ready(self) -> None:
        """The kernel serves: what is there now is not the notebook's. Of members only."""

    def moved(self) -> None:
        """The kernel was given its variables and its directory, before the first cell. Of plain data only."""

    # Around a cell.

    def before(self, scope: Scope) -> None:
        """The cell is about to run: note how the things are that it may change."""

    def midway(self, scope: Scope) -> None:
        """The running cell has come to further code or libraries. It may have changed things already. Of members only."""

    def unchanged(self, scope: Scope) -> bool:
        """A quicker answer than `read`, where there is one."""
        return False

    def read(self) -> Any:
        """What the notebook made of it. Plain data is None, and a member empty, when that is nothing. A setting that overrides
        `members` is not asked."""
        return ()

    # Where it is to be the same.

    def write(self, value: Any) -> None:
        """Make it what was read elsewhere. A member gets an empty value when the notebook took away what it had there."""
        raise NotImplementedError

    def applied(self) -> None:
        """All that came with this setting is in place, and the notebook's streams are back. Of members only."""

    # As members. Most settings are one; modules, patches, tables and comms are one each.

    def look(self, scope: Scope) -> None:
        """The cell ran, and `members` is asked next."""
        if (not self.calls or scope.reaches(self.calls)) and not self.unchanged(scope):
            self._now = self.read()

    def members(self) -> dict[str, Any]:
        """What the notebook has put here, by member."""
        return {self.key: self._now} if self._now else {}

    def owns(self, member: str) -> bool:
        return member == self.key

    def hot(self, member: str, scope: Scope) -> bool:
        """Whether any code may have used what is in this member: true for callbacks, which run without being named."""
        return True

    def runs_unasked(self, member: str) -> bool:
        return self.unasked

    def same(self, member: str, value: Any) -> bool:
        """True when the member, although a cell could reach it, is surely as it was at the last capture."""
        return False

    def install(self, member: str, value: Any) -> None:
        if type(value) is not Placeholder:
            self.write(value)
            self._now = value

    def remove(self, member: str) -> None:
        """The notebook took it away."""
        self.write(())
        self._now = ()


Ask = Callable[[], Any]
Put = Callable[[Any], Any]


class Value(Setting):
    """Plain data with a function to ask and a function to set. It is sent from the moment on when it is another than at the start;
    `always` from the first cell on."""

    def __init__(self, key: str, get: Ask, put: Put, *, rank: int = 0, calls: Iterable[str] = (), always: bool = False) -> None:
        self.key, self.rank, self.calls = key, rank, frozenset(calls)
        self._get, self._put = get, put
        self._start = None if always else get()
        self._sent = always

    def read(self) -> Any:
        now = self._get()
        self._sent = self._sent or now != self._start
        return now if self._sent else None

    def write(self, value: Any) -> None:
        self._sent = True
        self._put(value)


Row = tuple[str, Ask, Put]


class Switches(Setting):
    """Plain data of many rows under one key: a name, a function to ask and a function to set. Those that are as at the start are
    not sent; those that the notebook set back are, once they have been sent. A row that this process lacks is passed over."""

    # Last: a low limit must not hinder an apply.
    rank = 4

    def __init__(self, key: str, table: Iterable[Row], calls: Iterable[str] = ()) -> None:
        self.key, self.calls = key, frozenset(calls)
        self.table = tuple(table)
        self._start = {name: _ask(get) for name, get, _ in self.table}
        self._sent: set[str] = set()

    def read(self) -> Any:
        now = {name: _ask(get) for name, get, _ in self.table}
        self._sent |= {name for name, value in now.items() if value != self._start[name]}
        return {name: now[name] for name in now if name in self._sent} or None

    def write(self, value: Any) -> None:
        problems = []
        for name, get, put in self.table:
            wanted = value.get(name, self._start[name])
            try:
                if _ask(get) != wanted:
                    put(wanted)
            except Exception as error:  # noqa: BLE001 - a setting that this host refuses must not cost the others
                problems.append(f"{name}: {error}")
        self._sent |= set(value)
        if problems:
            raise ValueError("; ".join(problems))


def _ask(get: Ask) -> Any:
    try:
        return get()
    except Exception:  # noqa: BLE001 - not on this system, not in this version
        return None


# Makers of rare settings, which files of ``extras`` add. They are part of every session that begins after that.
RARE: list[Callable[[], Setting]] = []
