"""Which names of the namespace are the notebook's, and which of them are bound to other objects than at the last capture.

IPython adds a name or two with every cell, so a namespace grows all day. Only names whose values have changed are looked at in
Python; finding them is left to comparisons of whole lists.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from itertools import compress, filterfalse
from operator import ne
from typing import Any

from nbos_kernel.compat.torch import is_of_compiler
from nbos_kernel.internal.analyse.plan import Plan
from nbos_kernel.internal.settings.odd_names import is_odd
from nbos_kernel.objects.classify import defines, is_notebook_class
from nbos_kernel.objects.pins import is_absent
from nbos_kernel.settings.history import OUTPUT_NAME, History

_INPUT_NAME = re.compile(r"_i\d+\Z")
# Files say in one of these ways that they are closed.
_CLOSED = {"closed": True, "_closed": True, "is_open": False, "fp": None}

# The notebook's names, those bound to other objects than at the last look, and those that are gone.
Names = tuple[set[str], set[str], list[str]]


class Bindings:
    def __init__(self, shell: Any, history: History) -> None:
        self._shell = shell
        self._namespace: dict[str, Any] = shell.user_ns
        self._history = history
        self._ids: dict[str, int] = {}
        # Names that IPython itself puts into a namespace.
        self._own: frozenset[str] = frozenset()
        # Names that are not the notebook's, with their values; saves asking again.
        self._passed: dict[str, Any] = {}
        # The namespace at the last look: all its names, the identities of their values, and the notebook's names.
        self._keys: list[str] = []
        self._seen: list[int] = []
        self._current: set[str] = set()
        # Names that the next look examines even if their values are the same.
        self._doubtful: set[str] = set()
        self._leftovers: set[str] = set()

    def ready(self) -> None:
        """The kernel serves: what IPython holds now is the kernel's own."""
        self._own = frozenset(self._shell.user_ns_hidden)

    @property
    def ids(self) -> Mapping[str, int]:
        """Identity of every variable's value at the last capture or apply."""
        return self._ids

    @property
    def passed(self) -> Mapping[str, Any]:
        return self._passed

    def note(self, name: str, identity: int) -> None:
        if self._ids.get(name) != identity:
            self._ids[name] = identity
            self._doubtful.add(name)

    def forget(self, name: str) -> None:
        self._ids.pop(name, None)
        self._doubtful.add(name)

    def look(self) -> Names:
        """The first set is valid until the next look."""
        namespace = self._namespace.copy()  # threads may change it
        keys, seen, known = list(namespace), list(map(id, namespace.values())), len(self._keys)
        names: Iterable[str] = keys
        if keys[:known] == self._keys:
            names = {*compress(keys, map(ne, seen, self._seen)), *keys[known:], *(namespace.keys() & self._doubtful)}
        else:
            self._current = set()
        current, ids, rebound, doubtful = self._current, self._ids, set[str](), set[str]()
        for name in names:
            value = namespace[name]
            if ids.get(name) == id(value):
                current.add(name)
            elif (value is not None and self._passed.get(name) is value) or not self._is_variable(name, value):
                # An output has to end when IPython lets it go.
                self._passed[name] = None if name in ("_", "__", "___") and type(value) is not str else value
                current.discard(name)
                if self._passed[name] is None:
                    doubtful.add(name)
            else:
                self._passed.pop(name, None)
                current.add(name)
                rebound.add(name)
        self._keys, self._seen, self._doubtful = keys, seen, doubtful | rebound
        any_gone = len(ids) > len(current) - sum(name not in ids for name in rebound)
        return current, rebound, list(filterfalse(current.__contains__, ids)) if any_gone else []

    def pass_over_new(self) -> None:
        """What is new in the namespace now is the kernel's own doing and not the notebook's."""
        for name in self.look()[1]:
            if name not in self._ids:
                self._passed[name] = self._namespace[name]

    def note_uses(self, plan: Plan, reads: set[str]) -> None:
        """The running cell can call functions with these `reads`."""
        self._leftovers = (self._leftovers - (plan.names - plan.attributes) - reads) | plan.leftovers

    def matters(self, name: str) -> bool:
        """Whether the user is to hear that this variable is pinned: not of a leftover, a library's private name or a closed file."""
        if name in self._leftovers:
            return False
        if name.startswith("__") and not any(name in cell for cell in self._shell.history_manager.input_hist_raw):
            return False
        value = self._namespace.get(name)
        if defines(type(value), "__exit__") and not is_notebook_class(type(value)):
            with suppress(Exception):  # code of a library
                return not any(getattr(value, mark, self) is it for mark, it in _CLOSED.items())
        return True

    def _is_variable(self, name: Any, value: Any) -> bool:
        if is_odd(name) or is_absent(value) or is_of_compiler(self._namespace, name):
            return False
        # Each process gets `__session__` from its replica, which knows the notebook's present path.
        if name[:1] == "_" and (name in ("__session__", "_i", "_ii", "_iii") or self._history.managed(name, value)):
            return False
        is_of_shell = name in self._own or _INPUT_NAME.match(name)
        return not (is_of_shell and self._shell.user_ns_hidden.get(name, self) is value and not OUTPUT_NAME.match(name))
