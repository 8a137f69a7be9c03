"""Imports the modules that its arguments name, and forks a plain ipykernel for each folder that it reads. No part of nbos is loaded."""

import gc
import importlib
import os
import sys

from ipykernel.kernelapp import IPKernelApp


def main() -> None:
    sys.path[0] = ""
    answers = os.dup(1)
    os.dup2(2, 1)
    for name in ["ipykernel.debugger", *sys.argv[1:]]:
        importlib.import_module(name)
    gc.freeze()
    for line in sys.stdin:
        if os.fork() == 0:
            os.setsid()
            os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
            os.chdir(os.path.join(line.strip(), "work"))
            app = IPKernelApp.instance()
            app.initialize(["-f", os.path.join(line.strip(), "connection.json"), "--HistoryManager.hist_file=:memory:"])
            os.write(answers, b"%d\n" % os.getpid())
            app.start()
            return


if __name__ == "__main__":
    main()
