"""A Debian machine without a network starts from the package, by the commands of its systemd unit."""

import configparser
import json
import os
import shlex
import time
from pathlib import Path

from stage import DEPLOY, HERE, NBOS, REPOSITORY, needs, run, start, until

needs("debootstrap", "dpkg-shlibdeps", "unshare", "nsenter", "ip", root=True)
run(DEPLOY / "package", "image", env={**os.environ, "NBOS": NBOS})
packages, root = REPOSITORY / "target/packages", HERE / "root"
root.mkdir()
run("tar", "-C", root, "-xf", packages / "debian-base.tar")
run("cp", packages / "nbos.deb", root / "tmp")
walls = f"mount --rbind /dev {root}/dev && mount -t proc proc {root}/proc && ip link set lo up && touch {root}/up && exec sleep 3600"
machine = start("machine", "unshare", "--net", "--mount", "--pid", "--kill-child", "sh", "-c", walls)
until("the machine is up", (root / "up").exists)
init = Path(f"/proc/{machine.pid}/task/{machine.pid}/children").read_text().strip()
inside = ["nsenter", "-t", init, "-n", "-m", "-p", "env", "-i", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "chroot", root]
try:
    run(*inside, "dpkg", "-i", "/tmp/nbos.deb")
    unit = configparser.ConfigParser(interpolation=None)
    unit.read(root / "lib/systemd/system/nbos.service")
    service = unit["Service"]

    def as_service(line):
        user = ["setpriv", "--reuid", service["User"], "--regid", service["User"], "--clear-groups"]
        script = f". {service['EnvironmentFile']} && cd {service['WorkingDirectory']} && HOME=/var/lib/nbos exec {line}"
        return [*inside, *user, "sh", "-c", script]

    run(*as_service(service["ExecStartPre"].removeprefix("-")))
    start("node", *as_service(service["ExecStart"]))
    until("all is well", lambda: run(*inside, "nbos", "status", check=False).returncode == 0)

    cell = {"cell_type": "code", "metadata": {}, "outputs": [], "execution_count": None, "source": "import pandas; print(6 * 7)"}
    (root / "tmp/a.ipynb").write_text(json.dumps({"cells": [cell], "metadata": {}, "nbformat": 4, "nbformat_minor": 4}))
    ran = json.loads(run(*inside, "nbos", "run", "/tmp/a.ipynb", "-o", "-").stdout)
    assert ran["cells"][0]["outputs"][0]["text"] == ["42\n"]
    address = run(*inside, "nbos", "open").stdout.strip()
    page = run(*inside, "python3", "-c", "import sys, urllib.request as it; print(it.urlopen(sys.argv[1]).read())", address)
    assert "jupyter-config-data" in page.stdout

    helper = shlex.split((root / "lib/systemd/system/nbos-helper.service").read_text().split("ExecStart=")[1].splitlines()[0])
    run(*inside, *helper, "--help")
    began = time.monotonic()
    run(*inside, "nbos", "stop")
    assert time.monotonic() - began < 60
    run(*inside, "dpkg", "-r", "nbos")
    assert (root / "var/lib/nbos/state/secrets/token").exists() and not (root / "usr/bin/nbos").exists()
finally:
    machine.kill()
