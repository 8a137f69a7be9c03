"""An interrupt as Jupyter sends it, SIGINT to the kernel's process group: it ends what a cell started, and nothing else."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Any

import psutil
import pytest
from replica import DEADLINE, Child

pytestmark = pytest.mark.versions

# Each would go on for longer than a test may take.
STARTED = {
    "a loop": "while True: time.sleep(0.05)",
    "os.system": "os.system('sleep 60')",
    "subprocess.run": "subprocess.run(['sleep', '60'])",
    "a shell command": "!sleep 60",
    "a cell of bash": "%%bash\nsleep 60",
    "a process pool": "with concurrent.futures.ProcessPoolExecutor(2) as pool: list(pool.map(time.sleep, [60, 60]))",
    "multiprocessing": "with multiprocessing.Pool(2) as pool: pool.map(time.sleep, [60, 60])",
    "an import": "import sleeps",
    "an awaited coroutine": "await asyncio.sleep(60)",
}
# Those that start processes, with the number that must be there before the interrupt.
PROCESSES = {"os.system": 1, "subprocess.run": 1, "a shell command": 1, "a cell of bash": 2, "a process pool": 2, "multiprocessing": 2}
# The command ends, and Python goes on after it: so it is with a plain ipykernel.
GOES_ON = {"os.system", "a shell command"}


@pytest.mark.parametrize("kind", STARTED)
def test_what_a_cell_started_ends_with_it(child: Child, kind: str, tmp_path: Path) -> None:
    (tmp_path / "sleeps.py").write_text("import time; time.sleep(60)")
    child.execute(f"import asyncio, concurrent.futures, multiprocessing, os, subprocess, sys, time; sys.path.append({str(tmp_path)!r})")
    child.execute("multiprocessing.set_start_method('fork')")  # the default of Python 3.14 leaves a server running
    kernel = psutil.Process(child.pid)

    def started() -> None:
        until(lambda: len(kernel.children(recursive=True)) >= PROCESSES.get(kind, 0))
        time.sleep(0.2)  # a child resets its handlers between fork and exec

    begun = time.monotonic()
    result = child.execute(STARTED[kind], interrupt_when=started)
    assert time.monotonic() - begun < 30
    assert (result.status == "ok") == (kind in GOES_ON)
    until(lambda: not [it for it in kernel.children(recursive=True) if it.status() != psutil.STATUS_ZOMBIE])
    told = "\n".join(result.reply.get("traceback", []))
    assert "nbos_kernel" not in told
    assert child.execute("6 * 7").text == "42"


def test_a_callback_and_a_question_that_hang_can_be_interrupted(child: Child) -> None:
    child.execute("import time\n"
                  "get_ipython().kernel.comm_manager.register_target('t', lambda comm, msg: time.sleep(60))\n"
                  "class Slow:\n    def __dir__(self): time.sleep(60)\n"
                  "    @property\n    def __doc__(self): time.sleep(60)\nslow = Slow()")
    client = child.client

    def asked(kind: str, content: dict[str, Any]) -> None:
        message = client.session.msg(kind, content)
        client.shell_channel.send(message)
        while (status := client.get_iopub_msg(timeout=DEADLINE))["parent_header"].get("msg_id") != message["header"]["msg_id"]:
            pass
        assert status["content"] == {"execution_state": "busy"}
        time.sleep(0.3)  # until the notebook's code runs
        child.interrupt()

    begun = time.monotonic()
    asked("comm_open", {"comm_id": "c", "target_name": "t", "data": {}})
    asked("complete_request", {"code": "slow.a", "cursor_pos": 6})
    asked("inspect_request", {"code": "slow", "cursor_pos": 4, "detail_level": 0})
    assert child.execute("6 * 7").text == "42" and time.monotonic() - begun < 30


def test_input_that_is_interrupted(child: Child) -> None:
    msg_id = child.client.execute("input('who? ')", allow_stdin=True)
    child.client.get_stdin_msg(timeout=DEADLINE)
    time.sleep(0.2)  # until it waits for the answer
    child.interrupt()
    result = child.result(msg_id)
    assert (result.ename, result.evalue) == ("KeyboardInterrupt", "Interrupted by user")
    assert "nbos_kernel" not in "\n".join(result.reply["traceback"])


def test_helpers_of_the_kernel_are_not_interrupted() -> None:
    audited = Child(arguments=["--audit"]).ready()
    audited.interrupt()
    audited.execute("x = [1]")
    audited.interrupt()
    assert "NB0905" not in audited.execute("x.append(2)").stderr
    (scratch,) = psutil.Process(audited.pid).children()
    assert scratch.status() != psutil.STATUS_ZOMBIE
    audited.end()
    another = Child().ready()  # of the same zygote
    assert another.execute("6 * 7").text == "42"
    another.end()


def until(holds: Any) -> None:
    end = time.monotonic() + DEADLINE
    while not holds():
        assert time.monotonic() < end, "it does not come to that"
        time.sleep(0.02)
