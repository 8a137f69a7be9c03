"""A number that the notebook has got from ``id`` travels with its object, and loads as the address of the copy.

Fine-tuning code often has ``head = set(map(id, model.fc.parameters()))``. The same numbers would match no parameter after a move.
"""

from __future__ import annotations

import gc
import io
import itertools
import sys
from collections.abc import Iterable
from types import CodeType, FunctionType, ModuleType
from typing import Any

from nbos_kernel.internal.kinds.parts import ADDRESSES
from nbos_kernel.internal.objects.orders import own_parts
from nbos_kernel.objects.classify import ATOMS, is_a
from nbos_kernel.objects.pins import Placeholder
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.settings import statements
from nbos_kernel.stored import stored

# A variable is searched in full only if so many of its objects, and so many items at both ends of each container, have such a number.
_SAMPLE, _EDGE = 2000, 32
# The search for the objects gives up after so many.
_SEARCHED = 3_000_000
_ALIGNMENT = 16
# So many numbers are looked for in so many bytes of each text.
_TRIED, _START = 8, 1 << 16


class Identities:
    def __init__(self) -> None:
        self._is_used = False
        # The objects by their addresses. They are let go before the notebook's code runs.
        self._found: dict[int, Any] = {}
        self._missed: set[int] = set()

    def runs(self, codes: Iterable[CodeType]) -> None:
        """This code is about to run. A session pays nothing until it uses ``id``."""
        work = list(codes)
        for code in work:
            work += (it for it in code.co_consts if type(it) is CodeType)
            if "id" in code.co_names and any(it.names == ("id",) for it in statements.chains(code)):
                self._is_used, self._missed = True, set()

    def loaded(self, obj: Any) -> int:
        self._is_used, self._found[id(obj)] = True, obj
        self._missed.discard(id(obj))
        return id(obj)

    def let_go(self) -> None:
        self._found = {}

    def below(self, value: Any, namespace: dict[str, Any]) -> dict[int, Any]:
        """The objects whose numbers the value has."""
        if not self._is_used or Context.has_older_nodes or not self.objects(_numbers(value, is_sample=True), namespace):
            return {}
        found = self.objects(_numbers(value, is_sample=False), namespace)
        return {} if _are_labels(sorted(found), namespace) else found

    def objects(self, numbers: set[int], namespace: dict[str, Any]) -> dict[int, Any]:
        """An address may be free by now, so it is never read. The variables are searched for an object that has it."""
        wanted = numbers.difference(self._found, self._missed)
        level, seen = list(namespace.values()) if wanted else [], {id(namespace)}
        while wanted and level and len(seen) < _SEARCHED:
            new = {id(it): it for it in level if type(it) not in ATOMS and id(it) not in seen}
            seen.update(new)
            self._found.update((it, new[it]) for it in wanted.intersection(new))
            wanted = wanted.difference(new)
            level = [part for it in new.values() for part in _parts(it)] if wanted else []
        self._missed |= wanted
        return {it: self._found[it] for it in numbers if it in self._found}


IDENTITIES = Identities()


@stored("rebuild.identity_of")
def identity_of(obj: Any, at_home: str) -> int:
    """A pinned object keeps its address."""
    return int(at_home) if type(obj) is Placeholder else IDENTITIES.loaded(obj)


def _are_labels(numbers: list[int], namespace: dict[str, Any]) -> bool:
    """Whether a variable has one of them in a text, in bytes or in an array. That one cannot change, so the others have to stay too."""
    some = numbers[:: 1 + len(numbers) // _TRIED]
    forms = [form for it in some for form in (b"%d" % it, it.to_bytes(8, "little").rstrip(b"\0"))]
    work = [it for name, it in list(namespace.items()) if name[:1] != "_" and name not in ("In", "Out")]
    for it in itertools.islice(work, _SAMPLE):
        if type(it) in (list, tuple, dict):
            work += itertools.islice(it.values() if type(it) is dict else it, _EDGE)
        elif (data := _start_of(it)) and any(form in data for form in forms):
            return True
    return False


def _start_of(it: Any) -> bytes:
    if type(it) is str:
        return it[:_START].encode(errors="replace")
    if type(it) in (io.BytesIO, io.StringIO):
        return b"" if it.closed else _start_of(it.getvalue())
    if type(it) is getattr(sys.modules.get("numpy"), "ndarray", None) and it.dtype.kind in "iu":
        return bytes(it.flat[: _START // 8].data)
    return bytes(it[:_START]) if type(it) in (bytes, bytearray) else b""


def _parts(it: Any) -> Iterable[Any]:
    """Code of libraries would lead to all objects of the process."""
    return own_parts(it) if is_a(it, type, FunctionType, ModuleType) else gc.get_referents(it)


def _numbers(value: Any, *, is_sample: bool) -> set[int]:
    """The integers in the notebook's own data that can be addresses."""
    found, work, seen = set[int](), [value], {id(Context.namespace)}
    for it in itertools.islice(work, _SAMPLE if is_sample else None):
        if type(it) is int:
            if it in ADDRESSES and it % _ALIGNMENT == 0:
                found.add(it)
        elif type(it) not in ATOMS and id(it) not in seen and (it is value or not is_a(it, type)):
            seen.add(id(it))
            parts = it if type(it) in (list, tuple) else own_parts(it)
            work += (*parts[:_EDGE], *parts[-_EDGE:]) if is_sample and len(parts) > 2 * _EDGE else parts
    return found
