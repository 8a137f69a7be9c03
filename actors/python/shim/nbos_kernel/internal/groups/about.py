"""Describes the variables of a delta, so that a replica can list them without Python.

A group's ``about`` has one line for each of its names, with four fields between tabs: the type, the type of the elements, the shape, and
the value of a number. ``actors/python/src/about.rs`` reads it. No code of the notebook runs here: no ``repr``, no property, no method of a
subclass or a metaclass. Texts show only their length, because they may be secrets.

One more line may follow. Its first field has the bytes that the group's objects take in memory, by which a standby decides whether to load
the group. The others are the places in the group, by which an undo knows that it changes a setting.
"""

from __future__ import annotations

import sys
from typing import Any

from nbos_kernel.compat import torch as compat_torch
from nbos_kernel.internal.groups.groups import Groups
from nbos_kernel.internal.groups.walk import Facts
from nbos_kernel.objects.pins import Placeholder
from nbos_kernel.settings.places import is_place
from nbos_kernel.wire.delta import Delta

# The descriptors of `type` itself read a class without asking its metaclass.
_NAME, _MODULE = type.__dict__["__name__"].__get__, type.__dict__["__module__"].__get__
_SIZED: tuple[Any, ...] = (list, dict, str, tuple, set, frozenset, bytes, bytearray)
# Classes of libraries whose `shape` is a stored tuple of numbers, or nearly so.
_TABLES = {("pandas", "DataFrame"), ("pandas", "Series"), ("polars", "DataFrame"), ("polars", "Series"), ("pyarrow", "Table")}
_MAX_NAME = 64
_MAX_BITS = 64
# Bytes in memory of a typical mutable object with its values, and of an item of a large container. Pickles take a tenth of that.
_PER_OBJECT, _PER_ITEM = 250, 50
# The same for a node of a heap without its values, and for each key or value.
_PER_NODE, _PER_REFERENCE = 100, 30
# A group that takes fewer bytes than this needs no line for its memory.
_NOTABLE = 1 << 20


def describe(delta: Delta, namespace: dict[str, Any], groups: Groups) -> None:
    """Gives its ``about`` to each group with variables or with several members."""
    for group in delta.groups:
        # Listings leave out names with an underscore in front, as `%who` does.
        lines = ["" if name[:1] == "_" else line(namespace.get(name)) for name in group["names"]]
        if (known := groups.by_key.get(group["key"])) is not None:
            size = _memory(known.facts) if group["buffers"] else 0
            places = [" ".join(it.split()) for it in known.members if is_place(it) and it != known.key]
            if size >= _NOTABLE or places:
                lines.append("\t".join([str(size), *places]))
        if lines:
            group["about"] = "\n".join(lines)


def _memory(facts: Facts) -> int:
    segments = (segment for cut in facts.cuts.values() for segment in cut.segments)
    heap = _PER_NODE * facts.nodes + _PER_REFERENCE * facts.items
    return heap + _PER_OBJECT * len(facts.tokens) + sum(_PER_OBJECT * len(it.ids) + _PER_ITEM * it.count for it in segments)


def line(value: Any) -> str:
    """The four fields for one value."""
    kind = type(value)
    if kind is Placeholder:
        return ""
    name = str.__getitem__(_NAME(kind), slice(_MAX_NAME))
    try:
        element, shape, number = _details(kind, name, value)
    except Exception:  # noqa: BLE001 - a half-made object of a library has its type at least
        element, shape, number = "", "", ""
    return f"{name if name.isprintable() else '?'}\t{element}\t{shape}\t{number}"


def _details(kind: type, name: str, value: Any) -> tuple[str, str, str]:
    if kind is int:
        return "", "", str(value) if value.bit_length() <= _MAX_BITS else ""
    if kind is float or kind is bool or kind is complex:
        return "", "", repr(value)
    for base in _SIZED:
        if issubclass(kind, base):
            return "", f"({base.__len__(value)})", ""
    module = _MODULE(kind)
    package = module.partition(".")[0] if type(module) is str else ""
    if package == "torch":
        return _tensor(kind, value)
    if (package, name) in _TABLES:
        return "", _shape(value.shape), ""
    return _array(kind, value) if "numpy" in sys.modules else ("", "", "")


def _array(kind: type, value: Any) -> tuple[str, str, str]:
    numpy = sys.modules["numpy"]
    if issubclass(kind, numpy.ndarray):
        return numpy.ndarray.dtype.__get__(value).type.__name__.rstrip("_"), _shape(numpy.ndarray.shape.__get__(value)), ""
    if issubclass(kind, (numpy.number, numpy.bool_)) and _MODULE(kind) == "numpy":
        return "", "", repr(value.item())
    return "", "", ""


def _tensor(kind: type, value: Any) -> tuple[str, str, str]:
    """The value of a tensor is never read: it may be on a GPU that the cell has given back."""
    torch = sys.modules["torch"]
    if kind not in (torch.Tensor, torch.nn.Parameter):
        return "", "", ""
    with compat_torch.without_overrides():
        return str(value.dtype).removeprefix("torch."), _shape(value.shape), ""


def _shape(lengths: Any) -> str:
    return f"({','.join([str(int(length)) for length in lengths])})"
