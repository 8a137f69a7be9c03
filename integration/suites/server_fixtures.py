"""Takes the place of the server in jupyter_server's tests of its API: their requests go to the gateway."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import quote, urlencode

import pytest
from cluster import JUPYTER, NOTEBOOKS, TOKEN, URL, ask
from jupyter_server.utils import url_path_join
from tornado.httpclient import AsyncHTTPClient, HTTPRequest
from tornado.websocket import websocket_connect


def _request(base: str, *parts: str, headers: Any = None, params: Any = None, **options: Any) -> HTTPRequest:
    url = f"{url_path_join(base, quote(url_path_join(*parts)))}?{urlencode(params or {})}"
    return HTTPRequest(url, headers={"Authorization": f"token {TOKEN}", **(headers or {})}, **{**options, "request_timeout": 60})


@pytest.fixture
def jp_fetch(jp_asyncio_loop: Any) -> Callable[..., Any]:
    def fetch(*parts: str, raise_error: bool = True, **options: Any) -> Any:
        return AsyncHTTPClient().fetch(_request(URL, *parts, **options), raise_error=raise_error)

    return fetch


@pytest.fixture
def jp_ws_fetch() -> Callable[..., Any]:
    return lambda *parts, **options: websocket_connect(_request(URL.replace("http", "ws", 1), *parts, **options))


@pytest.fixture
def jp_serverapp() -> Any:
    """The tests read these settings of a server. Its kernels are pending, because a gateway answers before a kernel has started."""

    async def get_session(session_id: str) -> Any:
        return ask("GET", f"/api/sessions/{session_id}")

    kernels = SimpleNamespace(default_kernel_name="python3", use_pending_kernels=True, get_kernel=lambda _: None)
    return SimpleNamespace(root_dir=str(NOTEBOOKS), kernel_manager=kernels, session_manager=SimpleNamespace(get_session=get_session))


@pytest.fixture
def jp_auth_header() -> dict[str, str]:
    return {"Authorization": f"token {TOKEN}"}


@pytest.fixture
def jp_base_url() -> str:
    return "/"


@pytest.fixture
def jp_root_dir() -> Path:
    return NOTEBOOKS


@pytest.fixture
def jp_data_dir() -> Path:
    return JUPYTER


@pytest.fixture(autouse=True)
def jp_server_cleanup() -> Iterator[None]:
    """Each test expects a new server."""
    yield
    for kind in ("sessions", "kernels"):
        for each in ask("GET", f"/api/{kind}"):
            ask("DELETE", f"/api/{kind}/{each['id']}")
    for path in [*NOTEBOOKS.iterdir(), *JUPYTER.glob("kernels/*")]:
        shutil.rmtree(path) if path.is_dir() else path.unlink()
