"""The shim's zygote, which first imports the modules that its arguments name. The processes that check copies are forks of it too."""

import gc
import importlib
import os
import socket
import sys

from nbos_kernel import zygote
from nbos_kernel.internal.audit import examiner, trial

ADDRESS = os.path.expanduser("~/examiners")


def spawn(_environment: dict[str, str], theirs: socket.socket) -> int:
    with socket.socket(socket.AF_UNIX) as server:
        server.connect(ADDRESS)
        socket.send_fds(server, [b"?"], [theirs.fileno()])
        return int(server.recv(16))


def serve(listener: socket.socket) -> None:
    """Returns in each new examiner."""
    while True:
        with listener.accept()[0] as kernel, socket.socket(fileno=socket.recv_fds(kernel, 1, 1)[1][0]) as theirs:
            if os.fork() == 0:
                os.setpgid(0, 0)
                os.dup2(theirs.fileno(), 0)
                kernel.sendall(b"%d" % os.getpid())
                return


def main() -> None:
    sys.path[0] = ""
    while len(sys.argv) > 2:
        importlib.import_module(sys.argv.pop(1))
    gc.freeze()
    with socket.create_server(ADDRESS, family=socket.AF_UNIX) as listener:
        if os.fork() == 0:
            serve(listener)
            examiner.main()
    trial.spawn = spawn
    zygote.main()


if __name__ == "__main__":
    main()
