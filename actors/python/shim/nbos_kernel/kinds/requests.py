"""requests: the hook of a response would download the rest of its body, which the notebook may want to read itself."""

from __future__ import annotations

from typing import Any

from nbos_kernel.internal.kinds.attributes import Attributes
from nbos_kernel.kinds import pickle_hooks
from nbos_kernel.objects.digests import attributes
from nbos_kernel.objects.kind import Found, Kind, full_name, stays
from nbos_kernel.objects.rebuild import Context


class Response(Attributes):
    types = ("requests.models.Response",)

    def stays(self, response: Any) -> str | None:
        return "its body has not been read" if stays(vars(response).get("raw")) else None


class Adapter(Kind):
    types = ("requests.adapters.HTTPAdapter",)

    def reduce(self, pickler: Any, adapter: Any) -> Any:
        """The hook of the base calls methods that a derived class overrides, before the copy has the attributes that these read."""
        is_derived = full_name(type(adapter)) not in self.types and not Context.has_older_nodes
        return pickle_hooks.by_attributes(adapter) if is_derived else pickler.whole(adapter)

    def digest(self, adapter: Any) -> Found:
        """An adapter makes the manager for a proxy on demand."""
        return full_name(type(adapter)), attributes(adapter, frozenset({"proxy_manager"}))
