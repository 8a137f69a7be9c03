"""The environment, as changes that the notebook made: the rest belongs to the host. And the time zone, which is set from it."""

from __future__ import annotations

import ctypes
import itertools
import os
import time
from typing import Any

from nbos_kernel.internal.project import renames
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.packages.environment import current
from nbos_kernel.settings.places import Scope
from nbos_kernel.settings.setting import Setting, Value
from nbos_kernel.settings.visible import NAME, VISIBLE


class Environment(Setting):
    key = "@environ"
    # A shell sets the first to the command that it starts, and the replica the others after a rename.
    _IGNORED = frozenset({"_", "JPY_SESSION_NAME", renames.VARIABLE})

    def __init__(self) -> None:
        self._seen = _variables()
        self._changes: dict[str, str | None] = {}
        self._raw: Any = None

    def moved(self) -> None:
        self._seen = _variables()

    def unchanged(self, scope: Scope) -> bool:
        raw = getattr(os.environ, "_data", None)  # the undecoded variables
        same = raw is not None and raw == self._raw and (not VISIBLE.is_on or VISIBLE.chosen == self._seen.get(NAME))
        self._raw = dict(raw) if raw is not None and not same else self._raw
        return same

    def read(self) -> Any:
        now = _variables()
        if now != self._seen:
            for name in self._seen.keys() - now.keys() - self._IGNORED:
                self._changes[name] = None
            for name, value in now.items():
                if self._seen.get(name) != value and name not in self._IGNORED:
                    self._changes[name] = value
            self._seen = now
        return {name: self._pack(text) for name, text in self._changes.items()}

    @staticmethod
    def _pack(text: str | None) -> str | None:
        """``PATH`` names the project's environment."""
        project = current()
        return text if text is None or project is None else project.without_place(text)

    @staticmethod
    def _unpack(text: str | None) -> str | None:
        project = current()
        return text if text is None or project is None else project.with_place(text)

    def write(self, value: Any) -> None:
        value = {name: self._unpack(text) for name, text in value.items()}
        for name, text in value.items():
            if name == NAME and VISIBLE.is_on:
                VISIBLE.choose(text)
            elif text is None:
                os.environ.pop(name, None)
            elif os.environ.get(name) != text:  # the same text again would undo a later ``putenv``
                os.environ[name] = text
        self._changes, self._seen = dict(value), _variables()


class _Bypassed(Setting):
    """The variables that ``os.putenv`` and ``os.unsetenv`` have changed. Children see them, but ``os.environ`` does not."""

    key = "@environ.bypassed"

    def __init__(self) -> None:
        self._names: set[bytes] = set()

    def unchanged(self, scope: Scope) -> bool:
        if not scope.names.isdisjoint(("putenv", "unsetenv")) and not Context.has_older_nodes:
            # Compiled libraries keep notes about their process in variables with an underscore.
            different = _of_process().items() ^ dict(os.environb).items()
            self._names.update(name for name, _ in different if name[:1] != b"_" and name != NAME.encode())
        return not self._names

    def read(self) -> Any:
        now = _of_process() if self._names else {}
        return {name: now.get(name) for name in sorted(self._names)} or None

    def write(self, value: Any) -> None:
        for name in self._names | value.keys():
            text = value.get(name, os.environb.get(name))
            os.unsetenv(name) if text is None else os.putenv(name, text)
        self._names = set(value)


def _of_process() -> dict[bytes, bytes]:
    table = ctypes.POINTER(ctypes.c_char_p).in_dll(ctypes.CDLL(None), "environ")
    return dict(it.partition(b"=")[::2] for it in itertools.takewhile(bool, map(table.__getitem__, itertools.count())))


def _variables() -> dict[str, str]:
    """The environment as the notebook has written it."""
    variables = dict(os.environ)
    if VISIBLE.is_on:
        variables.pop(NAME, None)
        if VISIBLE.chosen is not None:
            variables[NAME] = VISIBLE.chosen
    return variables


def _time_zone() -> Any:
    return time.tzname, time.timezone, time.altzone


def _set_time_zone(value: Any) -> None:
    """The variable that names it is set before."""
    if value != _time_zone():
        time.tzset()
    if value != _time_zone():  # the notebook has changed the variable since it was used
        (name, in_summer), west, west_in_summer = value
        kept = os.environ.get("TZ")
        os.environ["TZ"] = f"<{name}>{_clock(west)}" + (f"<{in_summer}>{_clock(west_in_summer)}" if in_summer != name else "")
        time.tzset()
        if kept is None:
            del os.environ["TZ"]
        else:
            os.environ["TZ"] = kept


def _clock(seconds: int) -> str:
    hours, rest = divmod(abs(seconds), 3600)
    return f"{'-' if seconds < 0 else ''}{hours}:{rest // 60:02}"


def environment() -> list[Setting]:
    askers = Value("@gpu.askers", lambda: sorted(VISIBLE.askers), VISIBLE.askers.update)
    return [askers, Environment(), _Bypassed(), Value("@timezone", _time_zone, _set_time_zone, rank=1)]
