"""Clients of web services, and writers of logs, move without a notice and go on working."""

from __future__ import annotations

import pytest
from beside import CRASH, MOVE, check_beside_plain
from moving import moving
from web import site  # noqa: F401 - a fixture

pytestmark = pytest.mark.heavy

TRUST = "import os; os.environ.update(SSL_CERT_FILE=certificate, REQUESTS_CA_BUNDLE=certificate, NO_PROXY='127.0.0.1')"
RESPONSE = "it.json(), it.history, it.http_version, it.elapsed.days, it.is_closed, it.close()"
ADAPTER = """
import requests, ssl
class Adapter(requests.adapters.HTTPAdapter):
    def __init__(self, context):
        self.context = context
        super().__init__()
    def init_poolmanager(self, *arguments, **keywords):
        super().init_poolmanager(*arguments, **keywords, ssl_context=self.context)
web = requests.Session(); web.mount('https://', Adapter(ssl.create_default_context()))
"""
CHAT = "chat.completions.create(model='m', messages=[])"
# Each makes a client, makes a request, and looks at the result.
CASES = {
    "httpx": ("import httpx; web = httpx.Client(follow_redirects=True)", "web.get(url + 'old')", RESPONSE),
    "httpx2": ("import httpx2; web = httpx2.Client(follow_redirects=True)", "web.get(url + 'old')", RESPONSE),
    "asynchronous": ("import httpx2; web = httpx2.AsyncClient()", "await web.get(url + 'missing')", "it.json(), it.status_code"),
    "adapter": (ADAPTER, "web.get(url)", "it.json()"),
    "openai": ("import openai; web = openai.OpenAI(api_key='a', base_url=url)", f"web.{CHAT}", "it.id"),
    "openai as a module": ("import openai; openai.api_key, openai.base_url = 'a', url", f"openai.{CHAT}", "it.id"),
}


@pytest.mark.parametrize("name", CASES)
def test_a_client_and_its_results_move(site, name):  # noqa: F811
    begin, request, look = CASES[name]
    check_beside_plain([site, TRUST, begin, *(step for change in (MOVE, MOVE, CRASH) for step in (f"it = {request}", change, look))])


def test_a_response_is_pinned_with_its_client_until_it_is_read(site):  # noqa: F811
    with moving() as session:
        session.run(site, TRUST, "import httpx2; web = httpx2.Client(); it = web.send(web.build_request('GET', url), stream=True)")
        assert session.pinned() == ["it", "web"]
        session.run("it.read()")
        session.move()
        assert session.pinned() == [] and session.run("it.status_code, web.get(url).status_code") == "(200, 200)"


def test_a_summary_writer_goes_on_in_its_run_and_loses_no_event():
    begin = """
from tensorboard.backend.event_processing.event_accumulator import EventAccumulator
from torch.utils.tensorboard import SummaryWriter
writer, step = SummaryWriter('run'), 0
"""
    write = "for step in range(step + 1, step + 30): writer.add_scalar('loss', 1 / step, step)"
    read = "writer.flush(); [it.step for it in EventAccumulator('run').Reload().Scalars('loss')]"
    check_beside_plain([begin, write, MOVE, write, MOVE, write, read, CRASH, write, read, "writer.close()", MOVE, write, read])
    check_beside_plain([begin, write, CRASH, read])


def test_a_class_that_registers_itself_with_yaml_is_known_after_a_move():
    made = "import yaml\nclass Point(yaml.YAMLObject):\n    yaml_tag, yaml_loader = '!Point', yaml.SafeLoader"
    look = "yaml.dump(yaml.safe_load('!Point {x: 1}'))"
    check_beside_plain([made, MOVE, look, CRASH, look])
