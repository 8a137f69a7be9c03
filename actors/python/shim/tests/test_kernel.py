"""The rules of the side channel around a cell: one delta each, before the reply, whatever happens."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

import psutil
import pytest
from replica import DEADLINE, Child, Manifest


def names(delta: dict) -> set[str]:
    return {name for group in delta["groups"] for name in group["names"]}


def wait_for(path: Path) -> None:
    end = time.monotonic() + DEADLINE
    while not path.exists():
        assert time.monotonic() < end, f"{path} did not appear"
        time.sleep(0.005)


def test_silent_and_failing_and_empty_cells_have_one_delta_each(child: Child) -> None:
    assert names(child.execute("quiet = 1", silent=True).delta) == {"quiet"}
    failing = child.execute("kept = 1\n1/0")
    assert failing.status == "error" and names(failing.delta) == {"kept"}
    for nothing in ("", "   ", "# only a comment", "def broken(:"):
        assert names(child.execute(nothing).delta) == set()
    assert child.execute("unstored = 2", store_history=False).delta["execution_count"] == child.execute("").delta["execution_count"]


def test_a_request_without_code_is_answered(child: Child) -> None:
    message = child.client.session.msg("execute_request", {"silent": False})
    child.client.shell_channel.send(message)
    result = child.result(message["header"]["msg_id"])
    assert result.status == "error" and names(result.delta) == set()
    assert child.execute("1").text == "1"


def test_aborted_requests_have_no_delta(child: Child) -> None:
    first = child.client.execute("import time; time.sleep(0.3); 1/0")
    second = child.client.execute("never = 1")
    assert child.result(first).status == "error"
    aborted = child.result(second, delta=False)
    assert aborted.status == "aborted" and not child.pending()
    assert child.execute("'never' in globals()").text == "False"


def test_unchanged_groups_are_not_sent(child: Child) -> None:
    child.execute("a = [1]; b = {'x': 1}")
    assert names(child.execute("a.append(2)").delta) == {"a"}
    assert names(child.execute("len(a), len(b)").delta) == {"_3"}
    assert names(child.execute("exec('pass')").delta) == set()
    assert child.execute("del b").delta["deleted"] == ["b"]


def test_a_large_untouched_object_is_not_looked_at(child: Child) -> None:
    child.execute("big = bytearray(200_000_000); small = [1]")
    took = min(child.execute("small.append(1)").delta["took_us"] for _ in range(5))
    assert took < 20_000, f"{took} µs: looking at 200 MB takes longer than that"


def test_a_tiny_cell_beside_a_hundred_variables_is_cheap(child: Child) -> None:
    child.execute("\n".join(f"v{i} = {i if i % 2 else [i]}" for i in range(100)))
    took = sorted(child.execute("v3 = 1").delta["took_us"] for _ in range(30))
    # The target is 1 ms; the bound leaves room for a loaded machine.
    assert took[len(took) // 4] < 2_500, took


def test_interrupt_in_a_cell(child: Child, tmp_path: Path) -> None:
    mark = tmp_path / "running"
    code = f"before = [1]\nopen({str(mark)!r}, 'w').close()\nwhile True: pass"
    result = child.execute(code, interrupt_when=lambda: wait_for(mark))
    assert result.ename == "KeyboardInterrupt" and names(result.delta) == {"before"}
    assert child.execute("before").text == "[1]"


def test_interrupt_in_an_async_cell(child: Child, tmp_path: Path) -> None:
    mark = tmp_path / "running"
    code = f"import asyncio; before = 1\nopen({str(mark)!r}, 'w').close()\nawait asyncio.sleep(60)"
    result = child.execute(code, interrupt_when=lambda: wait_for(mark))
    assert result.status == "error" and "before" in names(result.delta)
    assert child.execute("before").text == "1"


def test_interrupt_during_capture_changes_nothing(child: Child, tmp_path: Path) -> None:
    mark = tmp_path / "captured"
    child.execute(
        "import pathlib, socket, time\n"
        "class Slow:\n"
        "    def __init__(self): self.socket = socket.socket()  # makes its hooks count\n"
        "    def __reduce__(self):\n"
        f"        pathlib.Path({str(mark)!r}).touch(); end = time.monotonic() + 0.3\n"
        "        while time.monotonic() < end: pass\n"
        "        return Slow, ()\n")
    result = child.execute("slow = Slow(); other = [1]", interrupt_when=lambda: wait_for(mark))
    assert result.status == "ok" and result.delta["pinned"] == [] and {"slow", "other"} <= names(result.delta)
    assert child.execute("other").text == "[1]"


def test_interrupt_between_cells_is_ignored(child: Child) -> None:
    os.kill(child.pid, signal.SIGINT)
    assert child.execute("1 + 1").text == "2"


def test_a_client_that_looks_does_not_move_the_random_numbers(child: Child) -> None:
    child.execute("import random; random.seed(1)")
    for ask in (child.client.kernel_info, lambda: child.client.complete("ran"), lambda: child.client.inspect("random"),
                lambda: child.client.is_complete("x"), lambda: child.client.history(hist_access_type="tail", n=2)):
        msg_id = ask()
        while child.client.get_shell_msg(timeout=DEADLINE)["parent_header"]["msg_id"] != msg_id:
            pass
    assert child.execute("random.random() == random.Random(1).random()").text == "True"
    assert "@random" not in {g["key"] for g in child.execute("pass").delta["groups"]}


def test_history_request_answers_for_the_session_on_every_replica(pair: tuple[Child, Child]) -> None:
    executor, standby = pair
    manifest = Manifest()
    for cell in ("x = 1", "y = 2"):
        result = executor.execute(cell)
        manifest.take(result, "h1")
        assert manifest.follow(standby) == []
    standby.execute("z = 3")
    msg_id = standby.client.history(hist_access_type="tail", n=3, raw=True, output=False)
    while (reply := standby.client.get_shell_msg(timeout=DEADLINE))["parent_header"]["msg_id"] != msg_id:
        pass
    assert [text for _, _, text in reply["content"]["history"]] == ["x = 1", "y = 2", "z = 3"]


def test_input_is_asked_of_the_client(child: Child) -> None:
    msg_id = child.client.execute("answer = input('who? ')", allow_stdin=True)
    assert child.client.get_stdin_msg(timeout=DEADLINE)["content"]["prompt"] == "who? "
    child.client.input("me")
    assert names(child.result(msg_id).delta) == {"answer"}
    assert child.execute("answer").text == "'me'"


def test_outputs_wait_for_a_reader_that_pauses(child: Child) -> None:
    # More than ZeroMQ and the system keep of them on the way.
    msg_id = child.client.execute("for number in range(2500): display({'data': {}, 'text/plain': f'{number} ' + '.' * 1000}, raw=True)")
    process, used = psutil.Process(child.pid), -1.0
    while used != (used := sum(process.cpu_times()[:2])):  # until it has sent them all, or waits
        time.sleep(0.3)
    assert child.result(msg_id).text.replace(".", "").split() == [str(number) for number in range(2500)]


def test_user_expressions_count(child: Child) -> None:
    child.execute("seen = []")
    result = child.execute("pass", user_expressions={"e": "seen.append(1)"})
    assert names(result.delta) == {"seen"}


def test_subshell_cells_are_captured(child: Child) -> None:
    client = child.client
    client.control_channel.send(client.session.msg("create_subshell_request"))
    reply = client.get_control_msg(timeout=DEADLINE)
    message = client.session.msg("execute_request", {"code": "from_subshell = [1]", "silent": False, "store_history": True,
                                                     "user_expressions": {}, "allow_stdin": False, "stop_on_error": True})
    message["header"]["subshell_id"] = reply["content"]["subshell_id"]
    client.shell_channel.send(message)
    child.result(message["header"]["msg_id"], delta=False)
    assert any("from_subshell" in names(header) for header, _ in child.execute("pass").deltas)


def test_comm_handlers_are_covered_by_the_next_cell(child: Child) -> None:
    child.execute("got = []\nget_ipython().kernel.comm_manager.register_target('t', lambda comm, msg: got.append(1))")
    message = child.client.session.msg("comm_open", {"comm_id": "c", "target_name": "t", "data": {}})
    child.client.shell_channel.send(message)
    assert "got" in names(child.execute("pass").delta)


def test_threads_and_tasks_of_the_notebook_are_watched(child: Child) -> None:
    child.execute("import threading, asyncio; shared = []; go = threading.Event()\n"
                  "def work():\n    go.wait(); shared.append(1); done.set(); stop.wait()\n"
                  "done = threading.Event(); stop = threading.Event()\n"
                  "thread = threading.Thread(target=work, daemon=True); thread.start()")
    child.execute("go.set(); done.wait();")
    child.execute("stop.set(); thread.join()")
    child.execute("box = []\nasync def later():\n    await asyncio.sleep(0.05); box.append(1); await asyncio.sleep(5)\ntask = asyncio.create_task(later())")
    assert "box" in names(child.execute("await asyncio.sleep(0.2)").delta)


def test_the_replica_says_which_pins_are_files(child: Child) -> None:
    for files in (["./big.bin"], []):
        child.send({"t": "touches", "id": 1, "code": "path = 'big.bin'", "of": ["./big.bin"], "files": files})
        assert child.frame()[0]["names"] == files


def test_the_replica_says_which_notices_of_files_come_with_every_cell(child: Child) -> None:
    told = {"nbos": {"files": ["NB0938: once", "always"], "repeated": ["always"]}}
    said = ""
    for _ in range(2):
        message = child.client.session.msg("execute_request", {"code": "1", "silent": False}, metadata=told)
        child.client.shell_channel.send(message)
        said += child.result(message["header"]["msg_id"]).stderr
    assert (said.count("once"), said.count("always")) == (1, 2)


def test_what_is_pinned_is_named_once(child: Child) -> None:
    first = child.execute("import socket; gen = socket.socket(); d = {'deep': [gen]}; fine = [1]")
    assert "NB0901" in first.stderr and "'gen'" in first.stderr and "socket" in first.stderr
    entry = next(e for e in first.delta["pinned"] if e["name"] == "gen")
    assert entry["type"] == "socket" and entry["why"] and entry["home"] is None and entry["cell"] is None
    again = child.execute("fine.append(2)")
    assert "NB0901" not in again.stderr and {e["name"] for e in again.delta["pinned"]} >= {"gen"}
    assert "gen" not in names(again.delta)
    gone = child.execute("del gen, d")
    assert gone.delta["pinned"] == []


def test_a_pinned_variable_that_comes_home_is_itself_again(pair: tuple[Child, Child]) -> None:
    home, away = pair
    manifest = Manifest()
    made = home.execute("import socket; gen = socket.socket(); holder = {'g': gen, 'n': 0}")
    manifest.take(made, "h1")
    assert manifest.follow(away) == []
    refused = away.execute("gen.fileno()")
    assert refused.ename == "PinnedError" and "'gen'" in refused.evalue and "h1" in refused.evalue and "[1]" in refused.evalue
    manifest.take(refused, "h2")
    manifest.follow(home)
    changed = away.execute("holder['n'] = 1")
    assert {(e["name"], e["home"], e["cell"]) for e in changed.delta["pinned"]} == {("gen", "h1", 1), ("holder", "h1", 1)}
    manifest.take(changed, "h2")
    assert manifest.follow(home) == []
    assert home.execute("holder['n'], holder['g'].fileno() > 0, holder['g'] is gen").text == "(1, True, True)"


@pytest.mark.parametrize(("cells", "check"), [
    (["class Stream:\n    def __init__(self):\n        self.at = 0\n        self.steps = self.run()\n"
      "    def run(self):\n        while True:\n            self.at += 1\n            yield self.at",
      "s = Stream(); next(s.steps)"], "next(s.steps), s.at"),
    (["def run(seen):\n    while True:\n        seen.append(1)\n        yield len(seen)", "seen = []; steps = run(seen); next(steps)"], "next(steps), len(seen)"),
    (["seen = []\ndef run():\n    while True:\n        seen.append(1)\n        yield len(seen)", "steps = run(); other = steps; next(steps)"], "next(other), len(seen)"),
])
def test_what_a_generator_works_with_stays_the_same_object(pair: tuple[Child, Child], cells: list[str], check: str) -> None:
    """Another host sees a placeholder, not what it refers to, and sends nothing back for that."""
    home, away = pair
    manifest = Manifest()
    for code in cells:
        manifest.take(home.execute(code), home.host)
    assert manifest.follow(away) == []
    elsewhere = away.execute("import os")
    assert names(elsewhere.delta) == {"os"}
    manifest.take(elsewhere, away.host)
    manifest.barrier(away)
    assert manifest.follow(home) == []
    assert home.execute(check).text == "(2, 2)"


def test_a_pin_is_at_home_where_it_was_under_another_name_too(child: Child, pair: tuple[Child, Child]) -> None:
    (home, away), third = pair, child
    third.host = "h3"
    manifest = Manifest()
    manifest.take(home.execute("import socket; gen = socket.socket(); holder = {'g': gen}"), home.host)
    manifest.follow(away)
    manifest.take(away.execute("other = gen; box = [holder]; del gen, holder"), away.host)
    manifest.restore(third)
    manifest.take(third.execute("other.fileno()"), third.host)
    assert {(name, entry["home"], entry["cell"]) for name, entry in manifest.pinned.items()} == {("other", "h1", 1), ("box", "h1", 1)}
    manifest.follow(home)
    assert home.execute("other is box[0]['g'], other.fileno() > 0").text == "(True, True)"


def test_what_is_changed_back_to_what_came_is_sent(pair: tuple[Child, Child]) -> None:
    home, away = pair
    manifest = Manifest()
    manifest.take(home.execute("a = {'deep': [1]}"), home.host)
    assert manifest.follow(away) == []
    for code in ("a['deep'].append(2)", "a['deep'].pop()"):
        manifest.take(away.execute(code), away.host)
        assert manifest.follow(home) == []
    assert home.execute("print(a)").text == "{'deep': [1]}\n"


def test_a_failing_capture_pins_and_says_so(child: Child) -> None:
    child.execute("old = [1]; kept = [2]")
    child.execute("look = __import__('sys').modules['nbos_kernel.internal.detect.look'].Look; real = look.run\n"
                  "def broken(*a):\n    look.run = real; raise RuntimeError('broken on purpose')")
    result = child.execute("look.run = broken; old.append(2)")
    assert result.status == "ok" and "NB0904" in result.stderr
    assert "old" in {e["name"] for e in result.delta["pinned"]}
    repaired = child.execute("pass")
    assert "old" not in {e["name"] for e in repaired.delta["pinned"]} and "old" in names(repaired.delta)


def test_a_group_that_cannot_be_applied_is_reported_and_not_spread(pair: tuple[Child, Child]) -> None:
    executor, standby = pair
    manifest = Manifest()
    manifest.take(executor.execute("x = [1, 'mark', 2]; y = [1]"), "h1")
    frame, body = manifest.rebuild()
    failed = standby.apply(frame, body.replace(b"mark", b"m\xffrk"))
    assert [f["key"] for f in failed] == ["x", "@in:0"] and "decode" in failed[0]["why"]
    touched = standby.execute("y.append(2); x.anything")
    assert touched.ename == "PinnedError" and names(touched.delta) == {"y"} and touched.delta["deleted"] == []


def test_tcp_transport_and_a_process_of_its_own() -> None:
    child = Child(transport="tcp", fork=False).ready()
    try:
        assert child.execute("import sys; sys.stdin.read() if False else 6 * 7").text == "42"
        assert child.execute("open(0).read()").text in ("", "''")
    finally:
        child.close()
        shutil.rmtree(child.dir, ignore_errors=True)


def test_debugging_still_works(child: Child) -> None:
    client = child.client
    assert child.execute("import sys; 'debugpy' in sys.modules").text == "False"
    client.kernel_info()
    while (reply := client.get_shell_msg(timeout=DEADLINE))["msg_type"] != "kernel_info_reply":
        pass
    assert "debugger" in reply["content"].get("supported_features", []) or reply["content"].get("debugger")
    for sequence, command in ((1, "debugInfo"), (2, "initialize")):
        client.control_channel.send(client.session.msg("debug_request", {
            "seq": sequence, "type": "request", "command": command, "arguments": {"adapterID": "t", "pathFormat": "path"}}))
        while (answer := client.get_control_msg(timeout=DEADLINE))["msg_type"] != "debug_reply":
            pass
        assert answer["content"]["success"], answer["content"]
    assert not [g for g in child.execute("pass").delta["groups"] if "debugpy" in g["key"]]


GARBAGE = {
    "not a length": b"\xff" * 64,
    "http": b"GET / HTTP/1.1\r\nHost: nbos\r\n\r\n",
    "not json": b"\x04\x00\x00\x00" + bytes(8) + b"abcd",
    "no type": b"\x02\x00\x00\x00" + bytes(8) + b"{}",
    "unknown type": b"\x0b\x00\x00\x00" + bytes(8) + b'{"t":"boo"}',
    "an apply without its fields": b"\x0d\x00\x00\x00" + bytes(8) + b'{"t":"apply"}',
    "an apply with another length": b"\x65\x00\x00\x00" + bytes(8)
    + b'{"t":"apply","id":1,"groups":[{"key":"a","names":["a"],"rank":3,"size":9,"buffers":[]}],"deleted":[]}',
    "cut in the middle": b"\x50\x00\x00\x00" + bytes(8) + b'{"t":',
}


@pytest.mark.parametrize("kind", GARBAGE)
def test_garbage_ends_the_process_with_a_message(kind: str) -> None:
    child = Child()
    child.frame()
    child.side.sendall(GARBAGE[kind])
    if kind == "cut in the middle":
        child.side.shutdown(1)
    wait_until_gone(child)
    assert "nbos_kernel: NB0903: " in child.log()
    child.close()


def test_the_end_of_the_side_channel_ends_the_process(child: Child) -> None:
    child.client.execute("import time\nwhile True: time.sleep(1)")
    child.side.close()
    wait_until_gone(child)
    assert "NB0902" in child.log()


def test_a_missing_socket_is_one_sentence() -> None:
    done = subprocess.run([sys.executable, "-m", "nbos_kernel", "-f", "x", "--side", "/nonexistent"],
                          env={**os.environ, "PYTHONPATH": str(Path(__file__).parents[1])}, capture_output=True, text=True, timeout=60)
    assert done.returncode == 75 and done.stderr.startswith("nbos_kernel: NB0902: ") and len(done.stderr.splitlines()) == 1


def wait_until_gone(child: Child) -> None:
    end = time.monotonic() + DEADLINE
    while is_there(child.pid):
        assert time.monotonic() < end, "the process is still there"
        time.sleep(0.01)


def is_there(pid: int) -> bool:
    """Neither gone nor waiting to be collected; it may go at any moment, also between open and read."""
    try:
        return bool(Path(f"/proc/{pid}/cmdline").read_bytes())
    except (FileNotFoundError, ProcessLookupError):
        return False


def test_a_pass_finds_nothing_of_what_was_applied(pair: tuple[Child, Child]) -> None:
    """A standby whose pass finds something is taken for one that has changed the session by itself, and is replaced."""
    executor, standby = pair
    manifest = Manifest()
    for code in ("x = [1]", "import json; print(json.dumps(len(x)))", "import sys, os.path as path", "y = {'x': 'json'}"):
        manifest.take(executor.execute(code), "h1")
        assert manifest.follow(standby) == []
    (found, _), *_ = standby.scrub()
    assert (found["groups"], found["deleted"]) == ([], [])


def test_a_mock_keeps_its_class_on_every_host(pair: tuple[Child, Child]) -> None:
    """`unittest.mock` derives a class for each instance, also when one is made from a pickle."""
    manifest = Manifest()
    manifest.take(pair[0].execute("from unittest import mock; seq = mock.Mock(side_effect=range(9))"), "h1")
    depth = pair[0].execute("len(type(seq).__mro__)").text
    for here, there in (pair, pair[::-1], pair):
        assert manifest.follow(there) == []
        manifest.take(there.execute("last = seq()"), there.host)
        manifest.barrier(there)
        assert manifest.follow(here) == []
        assert here.execute("len(type(seq).__mro__)").text == depth
    assert pair[0].execute("last, seq.call_count").text == "(2, 3)"


@pytest.mark.parametrize(
    ("channel", "kind", "content"),
    [
        ("shell", "kernel_info", {}),
        ("control", "kernel_info", {}),
        ("shell", "comm_info", {}),
        ("shell", "is_complete", {"code": "if x:"}),
        ("shell", "inspect", {"code": "len", "cursor_pos": 3}),
    ],
)
def test_a_question_is_answered_again(child: Child, channel, kind, content) -> None:
    way, request = getattr(child.client, f"{channel}_channel"), child.client.session.msg(f"{kind}_request", content)
    for _ in range(2):
        way.send(request)
        while (reply := way.get_msg(timeout=DEADLINE))["parent_header"]["msg_id"] != request["msg_id"]:
            pass
        assert reply["msg_type"] == f"{kind}_reply"


def test_the_copy_of_a_cell_does_not_run(child: Child) -> None:
    child.execute("runs = 0")
    request = child.client.session.msg("execute_request", {"code": "runs += 1", "silent": False})
    child.client.shell_channel.send(request)
    child.result(request["msg_id"])
    child.client.shell_channel.send(request)
    assert child.execute("print(runs)").text == "1\n"
