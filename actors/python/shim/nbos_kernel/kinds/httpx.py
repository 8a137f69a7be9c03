"""httpx: a closed response still leads to its connection, which stays behind."""

from __future__ import annotations

import sys
from contextlib import suppress
from typing import Any

from nbos_kernel.internal.kinds.attributes import Attributes
from nbos_kernel.objects import digests
from nbos_kernel.objects.kind import Call, Found, full_name

_REPLACED = frozenset({"stream", "extensions", "_decoder", "_elapsed"})


class Response(Attributes):
    types = ("httpx.Response", "httpx2.Response")

    def stays(self, response: Any) -> str | None:
        return "its body has not been read" if _is_connected(response) and not response.is_closed else None

    def attributes(self, response: Any) -> dict[str, Any]:
        own = {name: it for name, it in vars(response).items() if name != "_decoder"}
        # The notebook itself uses the connection after a change of protocol.
        if _is_connected(response) and response.is_closed and response.status_code != 101:
            package = next(it.__module__ for it in type(response).__mro__ if full_name(it) in self.types)
            own["stream"] = Call(sys.modules[f"{package}._content"].UnattachedStream)
            own["extensions"] = Call(dict, tuple(it for it in response.extensions.items() if it[0] != "network_stream"))
            with suppress(RuntimeError):  # it has not come through a client
                own["_elapsed"] = response.elapsed
        return own

    def digest(self, response: Any) -> Found:
        extensions = [(f".extensions[{name!r}]", it) for name, it in response.extensions.items() if name != "network_stream"]
        return full_name(type(response)), [*digests.attributes(response, _REPLACED), *extensions]


def _is_connected(response: Any) -> bool:
    return "network_stream" in vars(response).get("extensions", ())
