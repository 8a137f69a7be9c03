"""Responses and sessions of requests, from a server of the test."""

from __future__ import annotations

import gzip
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from beside import CRASH, MOVE, check_beside_plain
from moving import moving

pytestmark = pytest.mark.heavy


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        body = gzip.compress(b"[1, 2]")
        self.send_response(302 if self.path == "/old" else 200)
        for header in {"Location": "/", "Set-Cookie": "a=b", "Content-Encoding": "gzip", "Content-Length": len(body)}.items():
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(body)


@pytest.fixture
def begin():
    pytest.importorskip("requests")
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"import gzip, requests; web = requests.Session(); web.trust_env = False; url = 'http://127.0.0.1:{server.server_port}/'"
        server.shutdown()


def test_a_response_and_its_session_move_without_a_notice(begin):
    look = "it.json(), it.history, it.raw.status, it.raw.closed, it.close(), web.get(url).request.headers['Cookie'], part.status_code"
    streamed = "with web.get(url, stream=True) as part: list(part.iter_content(2))"
    check_beside_plain([begin, "it = web.get(url + 'old')", streamed, MOVE, look, CRASH, look])


def test_a_stream_is_left_to_the_notebook(begin):
    with moving(NBOS_CHECK="on") as session:
        session.run(begin, "it = web.get(url, stream=True)")
        assert session.run("gzip.decompress(it.raw.read())") == "b'[1, 2]'"
        assert "NB0901" in session.notices[0] and session.pinned() == []
