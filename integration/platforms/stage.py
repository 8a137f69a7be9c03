"""The stage of the scenarios with other people's programs: `SCRIPT NBOS DIRECTORY`. Everything that they start ends with them."""

import atexit
import json
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import time
import urllib.error
import urllib.request
import uuid
from contextlib import contextmanager
from pathlib import Path

import websocket
from playwright.sync_api import expect, sync_playwright

REPOSITORY = Path(__file__).resolve().parents[2]
DEPLOY = REPOSITORY / "runtime/deploy"
sys.path.append(str(REPOSITORY / "integration/browser"))

NBOS = os.path.abspath(sys.argv[1])
HERE = Path(sys.argv[2]).resolve()
TOKEN = "the-token-of-the-stage"
os.chdir(HERE)
os.environ["PATH"] = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"], "/usr/sbin", "/sbin"])
_started = []
_began = time.monotonic()


def needs(*programs, root=False):
    missing = [name for name in programs if not shutil.which(name)] + (["root"] if root and os.geteuid() else [])
    if missing:
        print(f"skipped: it needs {', '.join(missing)}")
        sys.exit()


def say(text):
    print(f"{time.monotonic() - _began:5.0f} s  {text}", flush=True)


def run(*words, check=True, **options):
    ended = subprocess.run([str(word) for word in words], capture_output=True, text=True, timeout=1800, check=False, **options)
    assert not check or ended.returncode == 0, f"{words}: {ended.returncode}\n{ended.stdout}{ended.stderr}"
    return ended


def start(name, *words, **options):
    with (HERE / f"{name}.log").open("a") as log:
        words = [str(word) for word in words]
        process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log, **options)
    _started.append(process)
    return process


@atexit.register
def _end():
    for process in reversed(_started):
        process.send_signal(signal.SIGTERM)
    for process in _started:
        try:
            process.wait(5)
        except subprocess.TimeoutExpired:
            process.kill()


def until(what, look, seconds=120):
    """Gives the first true value of `look`. A server that does not listen yet counts as false."""
    deadline, last = time.monotonic() + seconds, None
    while time.monotonic() < deadline:
        try:
            if last := look():
                return last
        except OSError as error:
            last = error
        time.sleep(0.3)
    raise AssertionError(f"not within {seconds} s: {what} ({last!r})")


def free_port(_taken=set()):  # noqa: B006
    """A port below those that outgoing connections and the other scenarios get."""
    for port in random.sample(range(10_000, 19_000), 1_000):
        with socket.socket() as probe:
            if port not in _taken and probe.connect_ex(("127.0.0.1", port)):
                _taken.add(port)
                return port


def http(method, url, body=None, token=TOKEN):
    """Gives the status, and the answer as JSON or else as text."""
    headers = {"Content-Type": "application/json", **({"Authorization": f"token {token}"} if token else {})}
    request = urllib.request.Request(url, None if body is None else json.dumps(body).encode(), headers, method=method)
    try:
        answer = urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60)
    except urllib.error.HTTPError as error:
        answer = error
    text = answer.read().decode()
    return answer.status, json.loads(text) if "json" in answer.headers.get("Content-Type", "") else text


class Nodes:
    """`nbos node` processes h1, h2, … with all roles, each with a state directory of its own."""

    def __init__(self, count, config, gpus=2):
        self.names = [f"h{number}" for number in range(1, count + 1)]
        self.ports = {name: free_port() for name in self.names}
        self.running = {}
        text = f"{config}\n[python]\npackages = []\n"
        for name in self.names:
            text += f'[[node]]\nname = "{name}"\nroles = ["control", "host", "gateway"]\n'
            text += f'mesh = "127.0.0.1:{free_port()}"\ngateway = "127.0.0.1:{self.ports[name]}"\n'
            text += f"gpus = {{ simulated = {gpus} }}\n"
            Path(name, "secrets").mkdir(mode=0o700, parents=True, exist_ok=True)
            for secret, value in (("token", TOKEN), ("mesh", "the-mesh-secret-of-the-stage")):
                Path(name, "secrets", secret).write_text(value)
        Path("cluster.toml").write_text(text)
        Path("notebooks").mkdir(exist_ok=True)
        self.url = f"http://127.0.0.1:{self.ports['h1']}"

    def boot(self, *names):
        for name in names or self.names:
            words = ("node", name, "--config", HERE / "cluster.toml", "--state-dir", HERE / name)
            self.running[name] = start(name, NBOS, *words, cwd="notebooks")
        for name in names or self.names:
            until(f"{name} is ready", lambda name=name: self.is_ready(name), 300)
        return self

    def is_ready(self, name):
        return http("GET", f"http://127.0.0.1:{self.ports[name]}/readyz", token=None)[0] == 200

    def nbos(self, *words, check=True):
        return run(NBOS, *words, "--state-dir", HERE / "h1", check=check)


class Kernel:
    """The kernel of a notebook. A cell is sent again under its id when the connection breaks, so it runs once."""

    def __init__(self, url, path, token=TOKEN):
        def session():
            status, answer = http("POST", f"{url}/api/sessions", {"path": path}, token)
            return status == 201 and answer

        self.url, self.token = url, token
        self.id = until(f"a kernel for {path}", session)["kernel"]["id"]

    def send(self, code, msg_id=None):
        address = f"ws{self.url[4:]}/api/kernels/{self.id}/channels?token={self.token}"
        connection = websocket.create_connection(address, timeout=240, http_no_proxy=["*"])
        header = {"msg_id": msg_id or uuid.uuid4().hex, "msg_type": "execute_request", "session": self.id, "version": "5.3"}
        content = {"code": code, "silent": False}
        message = {"header": header, "parent_header": {}, "metadata": {}, "content": content, "channel": "shell"}
        connection.send(json.dumps(message))
        return connection

    def run(self, code):
        """Gives what the cell printed, and `metadata.nbos` of its reply."""
        msg_id = uuid.uuid4().hex

        def attempt():
            try:
                return self.outcome(self.send(code, msg_id), msg_id)
            except (websocket.WebSocketException, json.JSONDecodeError):
                return None

        printed, reply = until(f"the reply to {code}", attempt, 300)
        assert reply["content"]["status"] == "ok", reply["content"]
        return printed, reply["metadata"].get("nbos")

    @staticmethod
    def outcome(connection, msg_id):
        printed, reply, is_idle, heard = "", None, False, []
        while not (reply and is_idle):
            message = json.loads(connection.recv())
            heard.append((message["header"].get("date"), message["header"]["msg_type"], str(message["content"])[:120]))
            if message["parent_header"].get("msg_id") == msg_id:
                content = message["content"]
                printed = "" if message["header"]["msg_type"] == "clear_output" else printed
                printed += content["text"] if content.get("name") == "stdout" else ""
                reply = message if message["header"]["msg_type"] == "execute_reply" else reply
                is_idle |= content.get("execution_state") == "idle"
        connection.close()
        if not printed:
            print("a cell has printed nothing:", *heard, sep="\n  ")
        return printed.strip(), reply

    def record(self):
        return http("GET", f"{self.url}/api/cluster/kernels/{self.id}", token=self.token)[1]


@contextmanager
def browser():
    """Gives a function that opens a page without cookies. Pictures of all pages are left behind."""
    from notebook import FLAGS, PATIENCE

    expect.set_options(timeout=PATIENCE)
    with sync_playwright() as playwright:
        chromium = playwright.chromium.launch(
            executable_path=shutil.which("chromium"), args=[*FLAGS, "--no-proxy-server"], chromium_sandbox=os.geteuid() != 0
        )
        pages = []

        def new_page(**options):
            pages.append(chromium.new_context(**{"viewport": {"width": 1200, "height": 900}, **options}).new_page())
            pages[-1].set_default_timeout(PATIENCE)
            return pages[-1]

        try:
            yield new_page
        finally:
            for number, page in enumerate(pages):
                if not page.is_closed():
                    page.screenshot(path=f"{Path(sys.argv[0]).stem}-{number}.png")
            chromium.close()
