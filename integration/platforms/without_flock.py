"""Two first starts share a cache on which `flock` fails, as it does on some mounts of Lustre."""

import os
from pathlib import Path

from stage import DEPLOY, HERE, NBOS, run, start

Path("flock.c").write_text(r"""
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>
int flock(int file, int operation) {
    char link[64], path[4096] = "";
    sprintf(link, "/proc/self/fd/%d", file);
    if (readlink(link, path, sizeof path - 1) > 0 && strstr(path, "/lustre/")) return errno = ENOSYS, -1;
    return syscall(SYS_flock, file, operation);
}
""")
run("cc", "-shared", "-fPIC", "flock.c", "-o", "flock.so")
Path("lustre").mkdir()
env = os.environ | {"XDG_CACHE_HOME": str(HERE / "lustre"), "LD_PRELOAD": str(HERE / "flock.so")}
assert run("flock", "lustre/probe", "true", env=env, check=False).returncode != 0

Path("cluster.toml").write_text("gateway.lab = false\npython.packages = []\n" + (DEPLOY / "debian/cluster.toml").read_text())
starts = [start("starts", NBOS, "prepare", "--config", "cluster.toml", "--state-dir", name, env=env) for name in "ab"]
assert [it.wait(900) for it in starts] == [0, 0]
assert Path("starts.log").read_text().count("(first start only)") == 1
(python,) = Path("lustre").glob("nbos/python-*/bin/python")
run(python, "-c", "import ipykernel")
assert not list(Path("lustre").glob("nbos/*.lock.*"))
