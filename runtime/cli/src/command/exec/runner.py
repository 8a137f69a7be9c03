"""The one cell of `nbos exec`: runs a command, writes its log, and sends its output in numbered pieces.

Jupyter's streams would not do. They are text, and a client that comes back cannot tell which part it has.
"""

import base64
import itertools
import os
import select
import signal
import subprocess
import time
from typing import Any

PIECE = "application/vnd.nbos.script+json"
# The pause after each read joins small writes, and keeps a command from writing faster than a client reads.
PAUSE = 0.02
READ_BYTES = 1 << 16


def run(kernel: Any, command: list[str], log_name: str) -> None:
    numbers = itertools.count()

    def send(**piece: object) -> None:
        content = {"data": {PIECE: {"number": next(numbers), **piece}}, "metadata": {}, "transient": {}}
        kernel.send_response(kernel.iopub_socket, "display_data", content)

    def show(stream: str, data: bytes) -> None:
        send(**{stream: base64.b64encode(data).decode()})
        keep(data)

    def keep(data: bytes) -> None:
        try:
            while log and not log.closed and data:
                data = data[log.write(data) :]
        except OSError as error:
            assert log
            log.close()
            show("stderr", f"[nbos] {log_name} ends here, and the command goes on: {error}\n".encode())

    def follow(child: "subprocess.Popen[bytes]") -> int:
        assert child.stdout and child.stderr
        streams = {child.stdout.fileno(): "stdout", child.stderr.fileno(): "stderr"}
        has_ended = False
        # A daemon of the command may keep the pipes open. One more read empties them, because a pipe holds at most 1 MiB.
        while not has_ended:
            has_ended = child.poll() is not None
            for pipe in select.select(list(streams), [], [], 0 if has_ended else 0.1)[0]:
                if data := os.read(pipe, 1 << 20 if has_ended else READ_BYTES):
                    show(streams[pipe], data)
                else:
                    del streams[pipe]
            time.sleep(PAUSE)
        return child.returncode if child.returncode >= 0 else 128 - child.returncode

    log = open(log_name, "xb", buffering=0) if log_name else None  # noqa: SIM115
    try:
        variables = {"PYTHONUNBUFFERED": "1", **os.environ}
        # ipykernel sets these for a notebook's page, and a script has none.
        for name in ("CLICOLOR", "CLICOLOR_FORCE", "FORCE_COLOR"):
            variables.pop(name, None)
        if "inline" in variables.get("MPLBACKEND", ""):
            del variables["MPLBACKEND"]
        child = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, env=variables)
    except OSError as error:
        show("stderr", f"[nbos] {command[0]}: {error.strerror}\n".encode())
        code = 127 if isinstance(error, FileNotFoundError) else 126
    else:
        # An interrupt reaches the whole process group, and the command decides what it means.
        handler = signal.signal(signal.SIGINT, lambda *_: None)
        with child:
            send(begun=True)
            code = follow(child)
        signal.signal(signal.SIGINT, handler)
    keep(f"\n[nbos] exit code {code}\n".encode())
    if log:
        log.close()
    send(code=code)
