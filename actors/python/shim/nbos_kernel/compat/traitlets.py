"""traitlets: the values and the observers of widgets and of IPython's parts."""

from __future__ import annotations

from typing import Any

from nbos_kernel.compat.library import Library

LIBRARY = Library(
    "traitlets",
    checked={"traitlets.traitlets": "HasTraits._add_notifiers"},
    unchecked="_trait_notifiers _trait_values",
    files="kinds/traitlets.py",
)


def values_of(it: Any) -> Any:
    """The dictionary in which an object keeps its traits, or None. A change there notifies no observer."""
    return getattr(it, "_trait_values", None)


def observers_of(it: Any) -> dict[Any, dict[Any, list[Any]]]:
    """The functions that observe an object, by trait and by kind of event."""
    return it._trait_notifiers
