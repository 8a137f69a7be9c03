"""A group's variables as plain data, with which another process can compare its copies.

The description has the attributes, slots and items of each object, whatever its pickle hooks say. An object of compiled code shows
itself only through its hooks, fields and ``repr``. The audit's digest asks for exact equality, whereas ``comparison`` has to allow for
the caches of libraries that it has never met. So it gets the graph itself.
"""

from __future__ import annotations

import collections
import gc
import itertools
import math
import re
import sys
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from nbos_kernel.audit.digest import Digest
from nbos_kernel.internal.audit import listeners
from nbos_kernel.internal.kinds.parts import ADDRESSES, fields_of
from nbos_kernel.internal.objects.by_class import module_name
from nbos_kernel.internal.objects.panics import as_errors
from nbos_kernel.kinds import classes
from nbos_kernel.kinds.pickle_hooks import contents, is_by_address, is_pointer
from nbos_kernel.objects.classify import ATOMS, is_notebook_class
from nbos_kernel.objects.digests import ADDRESS, Memory, hash_of
from nbos_kernel.objects.kind import Child, Found, full_name, known
from nbos_kernel.objects.libraries import library_of
from nbos_kernel.objects.pins import BOOK, Placeholder
from nbos_kernel.objects.singletons import Singletons

# A description of so many references takes about half a second. Those nearest to the variables come first.
_MOST = 60_000
# So many items of one container are described.
_ITEMS = 10_000
# A longer text is described by its hash.
_TEXT = 200
# The ``repr`` of a compiled object with so many bytes can take seconds, and cannot give way to a cell.
_SHOWN = 1 << 20
# A private attribute of such a name is filled or made anew by each process.
_CACHE = re.compile(r"\.(_.*(cache|memo(?!ry)|hash|(?<![a-z])r?lock|mutex).*|(.*_)?cache|cached_.*)", re.IGNORECASE)
_AT = re.compile(" at 0x[0-9a-f]+")

# The object is pinned, or every process has its own.
STAYS = "an object that does not travel"


class Node(NamedTuple):
    cls: str
    text: str
    # Each step leads to the text of a value, or to the number of a node. Nodes beyond the limit are missing.
    below: dict[str, str | int]


class Description(NamedTuple):
    variables: dict[str, str | int]
    nodes: list[Node]
    # The content of arrays, tables and compiled objects is left out.
    is_outline: bool


class Describer(Digest):
    most = _ITEMS

    def __init__(self, namespace: dict[str, Any], named: dict[int, str], *, is_outline: bool) -> None:
        super().__init__(namespace, {}, dict.fromkeys(Singletons().of_any_class(), STAYS) | named)
        self._is_outline = is_outline
        self._identities: dict[type, str] = {}

    @as_errors
    def describe(self, names: Iterable[str], check: Callable[[], None]) -> Description:
        """`check` is called often and may raise."""
        self._check = check
        objects: list[Any] = []
        numbers: dict[int, int] = {}

        def refer(obj: Any) -> str | int:
            if type(obj) in ATOMS:
                return text_of(obj)
            if numbers.setdefault(id(obj), len(objects)) == len(objects):
                objects.append(obj)
            return numbers[id(obj)]

        found = Description({name: refer(self._namespace[name]) for name in names}, [], self._is_outline)
        pinned = {key for key, pin in BOOK.owned_ids().items() if pin.kind != "autograd"} - numbers.keys()
        left = _MOST
        try:
            for obj in objects:
                check()
                text, below = (STAYS, []) if id(obj) in pinned else self.look(obj)
                found.nodes.append(Node(full_name(type(obj)), text, {step: refer(it) for step, it in below}))
                if (left := left - len(below)) < 0:
                    break
        finally:
            Memory.forget()
        return found

    def look(self, obj: Any) -> Found:
        """The text of one object, and the objects below it."""
        cls: Any = type(obj)
        if cls in ATOMS:
            return text_of(obj), []
        if cls is Placeholder or id(obj) in self._named or is_pointer(obj):
            return STAYS, []
        try:
            text, below = self._by_address(obj, cls) or self._data(obj, cls) or self._look(obj, cls)
            below = [*below, *((f".{name}", it) for name, it in fields_of(obj).items() if type(it) in ATOMS and not self._is_outline)]
            below += listeners.counted(obj, below)
        except Exception as error:  # noqa: BLE001 - code of libraries
            return f"unreadable {full_name(cls)} {type(error).__name__}", []
        if cls not in self._identities:
            self._identities[cls] = f" (class {_mark_of(cls)[-8:]})" if library_of(cls) and is_notebook_class(cls) else ""
        text += "" if text.startswith("named ") else self._identities[cls]
        return text, [(step, it) for step, it in below[: 2 * _ITEMS] if not _CACHE.fullmatch(step) and not _is_named_key(step, it)]

    def _by_address(self, obj: Any, cls: type) -> Found | None:
        """The values of a dictionary with addresses as keys, and its other keys."""
        if cls not in (dict, collections.defaultdict, collections.OrderedDict):
            return None
        keys = list(itertools.islice(obj, _ITEMS))
        others = [it for it in keys if type(it) is not int or it not in ADDRESSES]
        if not (by_id := is_by_address(obj)) and len(others) == len(keys):
            return None
        below = [*itertools.islice(obj.values(), _ITEMS), *(() if by_id else others)]
        return f"dict by {'id' if by_id else 'address'} {len(obj)}", self._look(below, list)[1]

    def _data(self, obj: Any, cls: Any) -> Found | None:
        """An array or a table. Its place in memory is left out, because a library may copy it when it loads the object that has it."""
        if known(cls).digest is None or not hasattr(cls, "shape") or not (shape := tuple(obj.shape)):
            return None
        text = f"{full_name(cls)} {shape} {obj.dtype if hasattr(cls, 'dtype') else ''}"
        numpy = sys.modules.get("numpy")
        if self._is_outline:
            return text, []
        if numpy is None or not issubclass(cls, numpy.ndarray) or issubclass(cls, numpy.ma.MaskedArray):
            return (text, []) if math.prod(shape) > _MOST else None
        plain = numpy.ndarray.view(obj, numpy.ndarray)
        below: list[Child] = [(f".{name}", it) for name, it in getattr(obj, "__dict__", {}).items()]
        if plain.dtype.names:
            return text, below + [(f"[{name!r}]", plain[name]) for name in plain.dtype.names]
        if plain.dtype.hasobject:
            return text, [*below, (".flat", list(itertools.islice(plain.flat, _ITEMS)))]
        return f"{text} {hash_of(plain.tobytes())}", below

    def opaque(self, obj: Any, kind: Any) -> Found:
        if self._is_outline:
            return f"opaque {full_name(kind)}", []
        text, below = super().opaque(obj, kind)
        if kind.__repr__ is not object.__repr__ and module_name(kind).partition(".")[0] not in sys.stdlib_module_names:
            if sum(len(it) for _, state in below for it in contents(state, 3) if type(it) in (bytes, str)) < _SHOWN:
                shown = ADDRESS.sub("", repr(obj))
                # The letters are still compared if the class shows a table in a random order.
                below += [("<repr>", shown), ("<letters of repr>", repr(sorted(collections.Counter(shown).items())))]
        return text, below

    def hides(self, kind: type) -> bool:
        """The hooks of a class of Python say no more than its attributes do."""
        hooks = (getattr(kind, name, None) for name in ("__reduce_ex__", "__reduce__", "__getstate__"))
        return super().hides(kind) and not any(type(it) is type(text_of) for it in hooks)

    def _class(self, cls: type) -> Found:
        return f"class {full_name(cls)}", []

    def _shared_attributes(self, obj: Any) -> str:
        return ""


def _mark_of(cls: type) -> str:
    """A library may make a class for each of its registries, all with one name. A class that only has data, as that of a zone of
    pytz does, is as good as an equal one."""
    own = {name: it for name, it in list(vars(cls).items()) if name[:2] != "__" or callable(it)}
    if not own or any(callable(it) or library_of(it) for it in (*own.values(), *gc.get_referents(*own.values()))):
        return classes.identity(cls)
    return hash_of(repr(own).encode(errors="replace"))


def text_of(value: Any) -> str:
    cls = type(value)
    if cls in (str, bytes) and len(value) > _TEXT:
        return f"{cls.__name__} {len(value)} {hash_of(value if cls is bytes else value.encode('utf-8', 'surrogatepass'))}"
    return hex(value) if cls is int and value.bit_length() > _TEXT else _AT.sub("", repr(value))


def _is_named_key(step: str, key: Any) -> bool:
    """The step to its value has such a key already."""
    return step.startswith("<key ") and type(key) in (str, int, float, bool)
