"""A web server of the test, with TLS and a certificate of its own."""

from __future__ import annotations

import gzip
import json
import shutil
import ssl
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        seen = [self.headers.get("Cookie"), self.headers.get("Authorization"), self.connection.selected_alpn_protocol()]
        body = gzip.compress(json.dumps({"id": str([*seen, self.connection.version(), self.connection.cipher()[0]])}).encode())
        self.send_response({"/old": 302, "/missing": 404}.get(self.path, 200))
        headers = {"Location": "/", "Set-Cookie": "a=b", "Content-Encoding": "gzip", "Content-Type": "application/json"}
        for header in (*headers.items(), ("Content-Length", len(body))):
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET


@pytest.fixture
def site(tmp_path):
    """The cell that sets `url`, `certificate` and `key`."""
    if shutil.which("openssl") is None:
        pytest.skip("openssl makes the certificate")
    certificate, key = tmp_path / "certificate.pem", tmp_path / "key.pem"
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1".split()
    subprocess.run([*request, "-keyout", key, "-out", certificate], check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    context.set_alpn_protocols(["other", "http/1.1"])
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever).start()
        yield f"url, certificate, key = 'https://127.0.0.1:{server.server_port}/', {str(certificate)!r}, {str(key)!r}"
        server.shutdown()
