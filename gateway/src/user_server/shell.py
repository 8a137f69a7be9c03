"""Runs a shell on a pseudo-terminal for one connection, which sends terminado's messages as lines and gets the output as it is."""

# The imports must wait until the path is set.
# ruff: noqa: E402

import sys

shim, address, environment = sys.argv[1:]
# Files in the working directory must not take the place of modules.
sys.path = [shim, *filter(None, sys.path)]

import contextlib
import fcntl
import json
import os
import shutil
import signal
import socket
import struct
import termios
import threading

from nbos_kernel.packages.terminal import main


def resize(rows: int, columns: int) -> None:
    fcntl.ioctl(terminal, termios.TIOCSWINSZ, struct.pack("4H", rows, columns, 0, 0))


def pass_input() -> None:
    with contextlib.suppress(OSError, ValueError), open(terminal, "wb", closefd=False) as keys:
        for line in gateway.makefile("rb"):
            kind, *values = json.loads(line)
            if kind == "set_size":
                resize(*values)
            else:
                keys.write(values[0].encode())
                keys.flush()
    os.kill(shell, signal.SIGHUP)


def pass_output() -> None:
    with contextlib.suppress(OSError):
        while output := os.read(terminal, 65536):
            gateway.sendall(output)


with socket.socket(socket.AF_UNIX) as listener:
    listener.bind(address)
    listener.listen()
    gateway, _ = listener.accept()
shell, terminal = os.forkpty()
if shell == 0:
    # A node that a script has started in the background ignores these, and Ctrl-C would then end no program.
    for inherited in (signal.SIGINT, signal.SIGQUIT, signal.SIGHUP):
        signal.signal(inherited, signal.SIG_DFL)
    # The shell of a node's account is often nologin.
    os.environ["SHELL"] = shutil.which("bash") or "/bin/sh"
    main(environment, os.environ["SHELL"])
resize(24, 80)
threading.Thread(target=pass_input, daemon=True).start()
last_words = threading.Thread(target=pass_output, daemon=True)
last_words.start()
os.waitid(os.P_PID, shell, os.WEXITED | os.WNOWAIT)
# A job in the background may keep the terminal open.
last_words.join(1)
os._exit(0)
