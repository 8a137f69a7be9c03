"""ElementTree: the scanner takes the elements of large trees."""

from __future__ import annotations

import gc
from itertools import islice
from typing import TYPE_CHECKING, Any

from nbos_kernel.internal.objects.layouts import Described
from nbos_kernel.objects.survey import MANY
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler


class Element(Described):
    types = ("xml.etree.ElementTree.Element",)
    exact = True

    def reduce(self, pickler: StatePickler, element: Any) -> Any:
        return pickler.singleton(element) or pickler.whole(element)

    def is_entry(self, element: Any) -> bool:
        return next(islice(element.iter(), MANY, None), None) is not None

    def describe(self, element: Any) -> tuple[Any, ...]:
        """A question for its attributes would give each element a dictionary. The class in Python has the same name, and more state."""
        cls, children, held = type(element), element[:], gc.get_referents(element)
        attributes = element.attrib if len(held) - len(children) > 3 + (held[0] is cls) else None
        if cls.__dictoffset__ or (children and {*map(type, children)} != {cls}) or not (attributes is None or type(attributes) is dict):
            return ()
        return b"", (described_element, cls, element.tag, attributes, element.text, element.tail, *children)


@stored("xml.described_element")
def described_element(_memory: bytes, cls: Any, tag: Any, attributes: Any, text: Any, tail: Any, *children: Any) -> Any:
    made = cls(tag)
    made.text, made.tail = text, tail
    if attributes is not None:
        made.attrib = attributes
    made.extend(children)
    return made
