"""Starts the shell of a terminal with the ``python`` and ``pip`` that the notebooks of its folder have."""

from __future__ import annotations

import os
import shlex
import signal

from nbos_kernel.packages import environment


def main(root: str, shell: str) -> None:
    """`root` is the project's environment, which is made if no kernel has needed it yet. Does not return."""
    os.environ[environment.VARIABLE] = root
    environment.enter()
    arguments = [shell]
    if environment.current() is not None and os.path.basename(shell) == "bash":
        arguments += ["--rcfile", _start_file()]
    for ignored in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them, and all programs of the shell would inherit that
        signal.signal(ignored, signal.SIG_DFL)
    os.execvp(shell, arguments)


def _start_file() -> str:
    """The user's own ``.bashrc`` often puts the Python of conda or pyenv first, so the project's is put first again after it."""
    first = os.pathsep.join(os.environ["PATH"].split(os.pathsep)[:2])
    read, write = os.pipe()
    os.write(write, os.fsencode(f'exec {read}<&-\n[ -f ~/.bashrc ] && . ~/.bashrc\nPATH={shlex.quote(first)}:"$PATH"\n'))
    os.close(write)
    os.set_inheritable(read, True)
    return f"/dev/fd/{read}"
