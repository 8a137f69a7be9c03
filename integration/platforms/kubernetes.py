"""The chart on a real Kubernetes: a notebook in a browser outlives its executor's pod and an upgrade, and hosts follow the load."""

import base64
import json
import os
import sys
import threading
from pathlib import Path

from stage import DEPLOY, HERE, NBOS, REPOSITORY, Kernel, browser, http, needs, run, say, until

from notebook import Notebook  # isort: skip

os.environ["PATH"] = f"{REPOSITORY}/target/kubernetes/bin:{os.environ['PATH']}"
needs("kubelet", "helm", "etcd", "coredns", "containerd", "runc", "nft", "debootstrap", "chromium", root=True)


def build_and_enter():
    """Runs this script again inside the cluster's namespaces, in cgroups of its own."""
    image = REPOSITORY / "target/packages/nbos-image.tar"
    if not image.exists() or image.stat().st_mtime < Path(NBOS).stat().st_mtime:
        run(DEPLOY / "package", "image", env={**os.environ, "NBOS": NBOS})
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    groups = []
    for _, place, kind, options, *_ in map(str.split, Path("/proc/mounts").read_text().splitlines()):
        if kind.startswith("cgroup"):
            path = next((path for names, path in own.items() if names.split(",")[0] in options.split(",")), own.get(""))
            groups.append(Path(place + path, f"nbos-kubernetes-{os.getpid()}"))
            groups[-1].mkdir()
            for name in ("cpuset.cpus", "cpuset.mems") if "cpuset" in options else ():
                (groups[-1] / name).write_text((groups[-1].parent / name).read_text())

    def enter():
        for group in groups:
            (group / "cgroup.procs").write_text("0")

    walls = ["unshare", "--net", "--mount", "--pid", "--uts", "--ipc", "--cgroup", "--mount-proc", "--kill-child"]
    cluster = [Path(__file__).with_suffix(".sh"), image]
    ended = run(*walls, *cluster, sys.executable, "-B", __file__, NBOS, HERE, preexec_fn=enter, check=False)
    print(ended.stdout, ended.stderr)
    until("the cgroups are empty", lambda: not any(it.read_text() for group in groups for it in group.rglob("cgroup.procs")))
    run("find", *groups, "-depth", "-type", "d", "-delete")
    sys.exit(ended.returncode)


def kubectl(*words, **options):
    return run("kubectl", *words, **options).stdout


def pods(component):
    return kubectl("get", "pods", "-l", f"app.kubernetes.io/component={component}", "-o", "name").split()


def helm(*settings):
    values = ["hosts.simulated=true", "hosts.max=4", "hosts.coolDown=20", "hosts.resources.requests.cpu=10m", "baseUrl=/nbos/"]
    values += ["hosts.resources.requests.memory=256Mi", "ingress.enabled=true", "ingress.host=nbos.example.org", *settings]
    run("helm", "upgrade", "--install", "t", DEPLOY / "chart", "--set", ",".join(values))
    for name in ("control", "host"):
        kubectl("rollout", "status", f"statefulset/t-{name}", "--timeout=600s")


def scenario():
    real = run("helm", "template", "t", DEPLOY / "chart", "--set", "hosts.gpus=4,hosts.max=4").stdout
    assert real.count('"nvidia.com/gpu":4') == 2 and "nvml = true" in real
    kubectl("apply", "--dry-run=server", "-f", "-", input=real)
    for number in range(6):
        place = Path(f"volume-{number}").resolve()
        place.mkdir()
        spec = {"capacity": {"storage": "100Gi"}, "accessModes": ["ReadWriteOnce"], "local": {"path": str(place)}}
        spec["nodeAffinity"] = {
            "required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/os", "operator": "Exists"}]}]}
        }
        volume = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": place.name}, "spec": spec}
        kubectl("apply", "-f", "-", input=json.dumps(volume))
    helm()
    say("installed")
    token = base64.b64decode(kubectl("get", "secret", "t", "-o", "jsonpath={.data.token}")).decode()
    url = f"http://{kubectl('get', 'service', 't', '-o', 'jsonpath={.spec.clusterIP}')}/nbos"
    until("all is well", lambda: run(NBOS, "status", "--url", url, "--token", token, check=False).returncode == 0)

    with browser() as new_page:
        page = new_page()
        page.goto(f"{url}/lab?token={token}")
        page.get_by_role("button", name="Log in as admin").click()
        page.locator(".jp-LauncherCard[data-category=Notebook]").first.click()
        notebook = Notebook(page)
        notebook.says("import os; kept, count = 42, 0; print(os.listdir('/data/state/secrets'))", "['mesh']")
        kernel = Kernel(url, "Untitled.ipynb", token)
        executor = kernel.record()["executor"]
        cell = notebook.start("import time; print('began', flush=True); time.sleep(10); kept += 1")
        cell.get_by_text("began", exact=True).wait_for()
        kubectl("delete", "pod", executor)
        notebook.says("print(kept)", "43")
        assert kernel.record()["executor"] != executor
        say("the executor's pod let its cell end, and the session went on")
        page.close()

        acknowledged, stop = [], threading.Event()

        def count():
            while not stop.wait(0.5):
                acknowledged.append(kernel.run("count += 1; print(count)")[0])

        counter = threading.Thread(target=count)
        counter.start()
        try:
            helm("stopGrace=50")
            assert counter.is_alive()
        finally:
            stop.set()
            counter.join()
        assert acknowledged == [str(number + 1) for number in range(len(acknowledged))], acknowledged
        page = new_page()
        page.goto(f"{url}/lab/tree/Untitled.ipynb?token={token}")
        page.get_by_role("button", name="Log in as admin").click()
        Notebook(page).says("print(kept, count)", f"43 {len(acknowledged)}")
        say(f"an upgrade replaced all six pods during {len(acknowledged)} cells")

    others = [Kernel(url, f"{number}.ipynb", token) for number in range(4)]
    held = [other.send("%%gpu 1\nimport time; time.sleep(900)") for other in others]
    until("a fourth host runs the fourth cell", lambda: all(other.record()["resources"]["leased"] for other in others), 300)
    assert len(pods("added")) == 1 and held
    say("load has added a host")
    for other in others:
        assert http("DELETE", f"{url}/api/kernels/{other.id}", token=token)[0] == 204
    until("the added pod goes", lambda: not pods("added"), 600)
    assert kernel.run("print(kept)")[0] == "43"
    say("rest has removed it")


if os.environ.get("KUBECONFIG") != str(HERE / "kubeconfig"):
    build_and_enter()
try:
    scenario()
finally:
    logs = kubectl("logs", "-l", "app.kubernetes.io/name=nbos", "--prefix", "--tail=200", "--max-log-requests=9", check=False)
    Path("pods.log").write_text(logs + kubectl("get", "events,pods", check=False))
