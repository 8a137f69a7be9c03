"""Values that a cell puts into ``get_ipython().config``. Without this file: objects that are made after a move do not get them."""

from __future__ import annotations

import functools
import operator
from collections.abc import Iterator
from copy import deepcopy
from typing import Any

from traitlets.config import Config

from nbos_kernel.objects import rebuild
from nbos_kernel.settings.options import is_plain
from nbos_kernel.settings.places import PLACE_PREFIX
from nbos_kernel.settings.setting import RARE, Setting

Path = tuple[str, ...]


class ShellConfig(Setting):
    key = PLACE_PREFIX + "ipython.config"
    unasked = False
    calls = frozenset({"config"})

    def ready(self) -> None:
        self._config = rebuild.Context.shell.config
        self._start = dict(_leaves(self._config, ()))

    def read(self) -> Any:
        return () if rebuild.Context.has_older_nodes else tuple(self._changes().items())

    def write(self, value: Any) -> None:
        wanted = self._start | dict(value)
        for path in self._changes() | dict(value):
            section = functools.reduce(operator.getitem, path[:-1], self._config)
            if path in wanted:
                section[path[-1]] = deepcopy(wanted[path])
            else:
                del section[path[-1]]

    def _changes(self) -> dict[Path, Any]:
        return {path: it for path, it in _leaves(self._config, ()) if self._start.get(path, self) != it}


def _leaves(section: Any, path: Path) -> Iterator[tuple[Path, Any]]:
    for name, it in list(section.items()):
        if isinstance(it, Config):
            yield from _leaves(it, (*path, name))
        elif is_plain(it):
            yield (*path, name), deepcopy(it)


RARE.append(ShellConfig)
