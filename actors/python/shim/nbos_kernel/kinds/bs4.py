"""Beautiful Soup: its hook parses the document again, after which the tags that variables hold are no longer in it."""

from __future__ import annotations

from typing import Any

from nbos_kernel.internal.kinds.attributes import Attributes
from nbos_kernel.internal.objects.layouts import WithoutHooks
from nbos_kernel.kinds import instances
from nbos_kernel.objects.classify import is_a


class Element(WithoutHooks):
    types = ("bs4.element.PageElement", "bs4.element.NamespacedAttribute", "bs4.element.AttributeValueWithCharsetSubstitution")

    def reduce(self, pickler: Any, element: Any) -> Any:
        base = (str, str.__str__(element)) if is_a(element, str) else (object,)
        return instances.instance, (type(element), *base), (vars(element), None, None, True), None, None, instances.set_instance


class Builder(Attributes):
    """A builder keeps the parser of its last document, and makes a new one for the next."""

    types = ("bs4.builder.TreeBuilder",)

    def attributes(self, builder: Any) -> dict[str, Any]:
        return {name: it for name, it in vars(builder).items() if name not in ("parser", "underlying_builder")}
