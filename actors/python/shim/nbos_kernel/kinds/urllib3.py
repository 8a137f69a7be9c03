"""urllib3: idle connections stay behind, because a copy opens its own."""

from __future__ import annotations

from collections import OrderedDict
from typing import Any

from nbos_kernel.internal.kinds.attributes import Attributes
from nbos_kernel.objects.kind import Call


class Response(Attributes):
    types = ("urllib3.response.HTTPResponse",)

    def stays(self, response: Any) -> str | None:
        return None if response.closed else "its body has not been read"

    def attributes(self, response: Any) -> dict[str, Any]:
        return vars(response) | dict.fromkeys(("_fp", "_original_response", "_pool", "_connection", "_decoder", "_sock_shutdown"))

    def reduce(self, pickler: Any, response: Any) -> Any:
        return type(response), (), *super().reduce(pickler, response)[2:]


class Pools(Attributes):
    types = ("urllib3._collections.RecentlyUsedContainer",)

    def attributes(self, pools: Any) -> dict[str, Any]:
        return vars(pools) | {"_container": Call(OrderedDict)}
