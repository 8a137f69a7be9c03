"""Progress bars and widgets, with the libraries that a notebook uses for them: nothing is shown that they did not show, and
what the page shows goes on working after a hand-over."""

from __future__ import annotations

import json
from typing import Any

import pytest
from replica import DEADLINE, Child, Manifest, Result


class Session:
    """A notebook that changes hosts, and what its page is told."""

    def __init__(self, pair: tuple[Child, Child]) -> None:
        self.runner, self.other = pair
        self.manifest = Manifest()

    def run(self, code: str) -> Result:
        result = self.runner.execute(code)
        assert result.status == "ok" and result.stderr == "", (result.evalue, result.stderr)
        self.manifest.take(result, self.runner.host)
        assert self.manifest.follow(self.other) == []
        return result

    def hand_over(self) -> None:
        self.manifest.barrier(self.runner)
        assert self.manifest.follow(self.other) == []
        self.runner, self.other = self.other, self.runner

    def ask(self, kind: str, content: dict[str, Any], metadata: dict[str, Any] | None = None) -> list[dict[str, Any]]:
        """Send what the page would; returns all messages that it gets until the kernel is idle."""
        client = self.runner.client
        message = client.session.msg(kind, content, metadata=metadata)
        client.shell_channel.send(message)
        got = []
        while True:
            got.append(client.get_iopub_msg(timeout=DEADLINE))
            if got[-1]["parent_header"].get("msg_id") == message["header"]["msg_id"] and got[-1]["content"].get("execution_state") == "idle":
                return got

    def closed(self) -> list[str]:
        """The comms that the page was told to close: run code that gives every finalizer its chance, and look."""
        code = {"code": "import gc; gc.collect()", "silent": False, "store_history": False, "user_expressions": {}, "allow_stdin": False}
        got = self.ask("execute_request", code)
        assert self.runner.frame()[0]["kind"] == "cell"
        self.runner.client.get_shell_msg(timeout=DEADLINE)
        assert not [it["content"] for it in got if it["msg_type"] in ("stream", "error")]
        return [it["content"]["comm_id"] for it in got if it["msg_type"] == "comm_close"]


@pytest.fixture
def session(pair: tuple[Child, Child]) -> Session:
    return Session(pair)


@pytest.mark.parametrize("module", ["tqdm", "tqdm.notebook", "tqdm.auto"])
def test_a_progress_bar_shows_a_progress_bar(child: Child, module: str) -> None:
    child.execute(f"from {module} import tqdm")
    result = child.execute("for i in tqdm(range(2)): pass")
    assert result.status == "ok" and "Traceback" not in result.stderr and "__del__" not in result.stderr
    kept = child.execute("bar = tqdm(total=3); bar.update(1);")
    assert "Traceback" not in kept.stderr
    assert "Traceback" not in child.execute("bar.close(); del bar").stderr


def test_progress_bars_do_not_slow_down_what_follows(child: Child) -> None:
    child.execute("from tqdm.notebook import tqdm")
    child.execute("for epoch in range(30):\n    for batch in tqdm(range(2)): pass")
    # Its monitor thread, which goes on, is no code of the notebook that might change anything at any moment.
    child.send({"t": "touches", "id": 1, "code": "1", "of": []})
    assert child.frame()[0]["gpu"] == {"may": False, "why": None}
    bars = [child.execute("for batch in tqdm(range(2)): pass") for _ in range(3)]
    sent = [sum(group["size"] + sum(it["size"] for it in group["buffers"]) for group in bar.delta["groups"]) for bar in bars]
    # Now and then an object of a new bar has the address of one that is gone, and both bars are sent once.
    assert min(sent) < 20_000, "one bar takes 10 kB, all of them more than 100"
    assert [group["key"] for group in child.execute("x = 1").delta["groups"] if group["key"][0] != "@"] == ["x"]


def test_a_widget_is_itself_after_a_hand_over(session: Session) -> None:
    session.run("import ipywidgets\nseen = []\nslider = ipywidgets.IntSlider()\nslider.observe(lambda change: seen.append(change.new), 'value')\nslider")
    session.run("slider.value = 4")
    session.run("slider.value = 5")  # each time the other host gets a new copy, and lets go of one
    ident = session.run("print(slider.model_id)").text.strip()
    session.hand_over()
    assert session.closed() == []
    session.ask("comm_msg", {"comm_id": ident, "data": {"method": "update", "state": {"value": 7}}})
    assert session.run("print(slider.value, seen)").text == "7 [4, 5, 7]\n"
    session.hand_over()
    assert session.closed() == []
    assert session.run("print(slider.value, seen)").text == "7 [4, 5, 7]\n"
    # The notebook itself can still close it.
    session.run("slider.close()")
    assert session.run("print(slider.comm)").text == "None\n"


def test_the_page_follows_a_checkout(session: Session) -> None:
    session.run("import ipywidgets; slider = ipywidgets.IntSlider(value=3)")
    slider = session.run("print(slider.model_id)").text.strip()
    then = dict(session.manifest.groups)
    button = session.run("slider.value = 8; button = ipywidgets.Button(); print(button.model_id)").text.strip()
    now = session.manifest.groups
    parts = [(group, body) for key, (changed, group, body) in then.items() if key[:4] != "@in:" and now.get(key, (0,))[0] != changed]
    for key, body in ("@checkout", b""), ("@restored", json.dumps([group["key"] for group, _ in parts]).encode()):
        parts.append(({"key": key, "names": [], "rank": 0, "size": len(body), "buffers": []}, body))
    frame = {**session.manifest.rebuild()[0], "groups": [group for group, _ in parts], "deleted": sorted(now.keys() - then.keys())}
    assert session.runner.apply(frame, b"".join(body for _, body in parts)) == []
    got = session.ask("comm_info_request", {})
    closed = [it["content"]["comm_id"] for it in got if it["msg_type"] == "comm_close"]
    states = {it["content"]["comm_id"]: it["content"]["data"]["state"] for it in got if it["msg_type"] == "comm_msg"}
    assert button in closed and slider not in closed
    assert states[slider]["value"] == 3


def test_widgets_come_back_where_nothing_was_before(session: Session) -> None:
    session.run("import ipywidgets; seen = []; slider = ipywidgets.IntSlider(); slider.observe(lambda change: seen.append(change.new), 'value')")
    session.run("from tqdm.notebook import tqdm; bar = tqdm(total=3); bar.update(1);")
    session.run("slider.value = 3")
    fresh = Child("h3").ready()
    assert session.manifest.restore(fresh) == []
    assert fresh.execute("slider.value = 5; bar.update(1); print(seen, bar.n)").text.endswith("[3, 5] 2\n")
    fresh.end()


def test_progress_of_pandas_after_a_hand_over(session: Session) -> None:
    session.run("import pandas; from tqdm.notebook import tqdm; tqdm.pandas(desc='rows'); frame = pandas.DataFrame({'a': [1, 1, 2]})")
    session.hand_over()
    assert "rows:" in session.run("print(frame.progress_apply(len)['a'], len(frame.groupby('a')[['a']].progress_apply(len)))").text
    assert session.run("print(frame.a.progress_map(abs).sum())").text.endswith("4\n")


def test_a_figure_of_plotly_is_itself_after_a_hand_over(session: Session) -> None:
    session.run("import plotly.graph_objects as go\n"
                "shown = go.FigureWidget(data=[go.Scatter(y=[1])]); plain = go.Figure(data=[go.Scatter(y=[1])]); line = plain.data[0]")
    comm = session.run("print(shown.model_id)").text.strip()
    session.hand_over()
    assert session.run("line.y = [2]; print(plain.data[0].y, line is plain.data[0])").text == "(2,) True\n"
    code = {"code": "shown.data[0].y = [2]", "silent": False, "store_history": False, "user_expressions": {}, "allow_stdin": False}
    got = session.ask("execute_request", code)
    updates = [it["content"] for it in got if it["msg_type"] == "comm_msg" and "_py2js_restyle" in it["content"]["data"]["state"]]
    assert updates[0]["comm_id"] == comm and updates[0]["data"]["state"]["_py2js_restyle"]["restyle_data"] == {"y": [[2]]}


def test_a_page_that_is_loaded_again_gets_its_widgets(session: Session) -> None:
    session.run("import ipywidgets; slider = ipywidgets.IntSlider(value=3)")
    session.hand_over()
    session.ask("comm_open", {"comm_id": "page", "target_name": "jupyter.widget.control", "data": {}}, {"version": "1.0.0"})
    got = session.ask("comm_msg", {"comm_id": "page", "data": {"method": "request_states"}})
    states = [it["content"]["data"]["states"] for it in got if it["msg_type"] == "comm_msg"]
    assert 3 in [it["state"].get("value") for it in states[0].values()]


def test_a_comm_that_spoke_from_a_subshell_is_heard_where_that_subshell_is_not(session: Session) -> None:
    session.run("import comm\nc = comm.create_comm(comm_id='c')\nc.on_msg(lambda message: c.send({'echo': 1}))")
    client = session.runner.client
    client.control_channel.send(client.session.msg("create_subshell_request"))
    message = client.session.msg("execute_request", {"code": "c.send({})", "silent": False})
    message["header"]["subshell_id"] = client.get_control_msg(timeout=DEADLINE)["content"]["subshell_id"]
    client.shell_channel.send(message)
    session.runner.result(message["header"]["msg_id"], delta=False)
    session.hand_over()
    got = session.ask("comm_msg", {"comm_id": "c", "data": {}})
    assert [it["content"]["data"] for it in got if it["msg_type"] == "comm_msg"] == [{"echo": 1}]
