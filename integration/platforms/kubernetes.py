"""The chart on a real Kubernetes: a notebook outlives its pod and an upgrade, users are kept apart, and hosts follow the load."""

import base64
import hashlib
import json
import os
import re
import sys
import threading
from pathlib import Path

import websocket
from stage import DEPLOY, HERE, NBOS, REPOSITORY, Kernel, browser, http, needs, run, say, until

from notebook import Notebook  # isort: skip

os.environ["PATH"] = f"{REPOSITORY}/target/kubernetes/bin:{os.environ['PATH']}"
needs("kubelet", "helm", "etcd", "coredns", "containerd", "runc", "nft", "debootstrap", "chromium", root=True)

# The guard is asked for, because it starts by itself only with cgroup v2.
ISOLATED = ("isolation=true", "hosts.resources.limits.memory=3Gi", "env.NBOS_MEMORY_GUARD=true", "env.NBOS_GATEWAY__USER_TERMINALS=true")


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


def install() -> tuple[str, str]:
    real = run("helm", "template", "t", DEPLOY / "chart", "--set", "hosts.gpus=4,hosts.max=4,antiAffinity=required").stdout
    assert real.count('"nvidia.com/gpu":4') == 2 and "nvml = true" in real and real.count("requiredDuringScheduling") == 3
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
    again = run("helm", "template", "t", DEPLOY / "chart", "--show-only", "templates/config.yaml").stdout
    assert "immutable" in run("kubectl", "apply", "--dry-run=server", "-f", "-", input=again, check=False).stderr
    renderings = {run("helm", "template", "t", DEPLOY / "chart", "--set", "existingSecret=own").stdout for _ in range(2)}
    assert len(renderings) == 1
    return url, token


def observe(url: str, token: str) -> None:
    def locations() -> list[dict[str, str]]:
        return list(http("GET", f"{url}/api/cluster/status", token=token)[1]["locations"].values())

    until("all nodes say where they are", lambda: locations() == [{"machine": "machine", "zone": "west"}] * 6)
    assert "Warning: The control nodes would lose" in run(NBOS, "status", "--url", url, "--token", token).stdout
    monitor = run("helm", "template", "t", DEPLOY / "chart", "--set", "baseUrl=/nbos/,metrics.tokenSecret=m").stdout
    address = kubectl("get", "pod", "t-control-0", "-o", "jsonpath={.status.podIP}")
    assert "nbos_kernels" in http("GET", f"http://{address}:8888{re.findall('path: (.*metrics)', monitor)[0]}", token=token)[1]


def keep_apart(url: str, token: str) -> None:
    ada, bob = (http("POST", f"{url}/api/cluster/tokens", {"user": name}, token)[1]["token"] for name in ("ada", "bob"))
    hers, his = Kernel(url, "a.ipynb", ada), Kernel(url, "b.ipynb", bob)
    # Without the affinity the pieces go to all gateways, as behind an ingress that has none.
    kubectl("patch", "service", "t", "--field-manager=helm", "-p", '{"spec": {"sessionAffinity": "None"}}')
    pieces = [os.urandom(1 << 20) for _ in range(50)]
    for number, piece in zip([*range(1, 50), -1], pieces, strict=True):
        body = {"type": "file", "format": "base64", "chunk": number, "content": base64.b64encode(piece).decode()}
        status, answer = http("PUT", f"{url}/api/contents/data.bin", body, ada)
        assert status in (200, 201), answer
    digest = hers.run("import hashlib; print(hashlib.sha256(open('data.bin', 'rb').read()).hexdigest())")[0]
    assert digest == hashlib.sha256(b"".join(pieces)).hexdigest()
    kubectl("patch", "service", "t", "--field-manager=helm", "-p", '{"spec": {"sessionAffinity": "ClientIP"}}')
    say("an upload of 50 MiB has reached a cell whole")

    host, her_file = hers.record()["executor"], hers.run("import os; print(os.path.abspath('data.bin'))")[0]
    his_file, ran = his.run("import os; open('own', 'w').close(); print(os.path.abspath('own'))")[0], his.record()["executor"]
    if ran != host:
        run(NBOS, "handover", his.id, "--to", host, "--url", url, "--token", token)
    files = [her_file, his_file, "/data/state/secrets/mesh"]
    for kernel, own in ((hers, her_file), (his, his_file)):
        assert kernel.run(f"print(os.uname().nodename, *(it for it in {files} if os.access(it, os.R_OK)))")[0] == f"{host} {own}"
    kubectl("exec", host, "--", "ls", *files)
    assert http("GET", f"{url}/api/contents/data.bin", token=bob)[0] == 404

    gateway = f"{kubectl('get', 'pod', 't-control-0', '-o', 'jsonpath={.status.podIP}')}:8888/nbos"
    files += ["/data/state/secrets/token", "/run/secrets/kubernetes.io/serviceaccount/token"]
    for name, user in (("data.bin", ada), ("own", bob)):
        assert http("GET", f"http://{gateway}/api/contents/{name}?content=0", token=user)[0] == 200
    until("the gateway has all files", lambda: run("kubectl", "exec", "t-control-0", "--", "ls", *files, check=False).returncode == 0)
    name = http("POST", f"http://{gateway}/api/terminals", {}, bob)[1]["name"]
    terminal = websocket.create_connection(f"ws://{gateway}/terminals/websocket/{name}?token={bob}", timeout=120)
    terminal.send(json.dumps(["stdin", f"echo $((6 * 7)): $(find -L {' '.join(files)} -readable 2>/dev/null) end\n"]))
    shown = ""
    while not (readable := re.search("42:(.*) end", shown)):
        shown += str(json.loads(terminal.recv())[1])
    terminal.close()
    assert readable[1].split() == [his_file], shown
    say("cells and terminals read their own files, and neither another user's nor a secret")

    pid = his.run("print(os.getpid())")[0]
    _, reply = hers.outcome(hers.send("x = [b'x' * (1 << 20) for _ in range(4000)]", "greedy"), "greedy")
    assert "NB0440" in reply["content"]["evalue"] and "the largest kernel ends" in kubectl("logs", host), reply
    assert his.run("print(os.getpid())")[0] == pid and hers.run("print(hashlib.__name__)")[0] == "hashlib"
    say("a cell beyond the pod's memory has ended alone")

    # The library stands for the driver, in the place where GKE mounts it.
    build = "echo '#include <Python.h>' | g++ -shared $(python3-config --includes) -x c++ -o libdriver.so - && git --version"
    his.run(f"assert os.system({build!r}) == 0")
    kubectl("exec", host, "--", "install", "-D", "-t", "/usr/local/nvidia/lib64", Path(his_file).with_name("libdriver.so"))
    assert his.run("""print(os.system('python3 -c "import ctypes, sys; ctypes.CDLL(sys.argv[1])" libdriver.so'))""")[0] == "0"
    for kernel in (hers, his):
        assert http("DELETE", f"{url}/api/kernels/{kernel.id}", token=token)[0] == 204


def change_prices(url: str, token: str) -> None:
    before = kubectl("get", "pods", "-o", "jsonpath={.items[*].metadata.uid}")
    helm(*ISOLATED, "existingSecret=second", "liveConfig=[prices]\ngpu_hour = 7.25")
    until("the price counts", lambda: "7.25" in run(NBOS, "settings", "show", "--url", url, "--token", token).stdout, 300)
    assert kubectl("get", "pods", "-o", "jsonpath={.items[*].metadata.uid}") == before
    say("a new price has replaced no pod")


def upgrade(token: str) -> None:
    """Changes the mesh secret in the manual's two steps, and turns isolation on in the second."""
    in_pod = ("exec", "t-control-0", "--")
    kubectl(*in_pod, "nbos", "next-secret", "--state-dir", "/data/state")
    old, new = (kubectl(*in_pod, "cat", f"/data/state/secrets/{name}") for name in ("mesh", "mesh.next"))
    for name, keys in (("first", [f"mesh={old}", f"mesh.next={new}"]), ("second", [f"mesh={new}"])):
        kubectl("create", "secret", "generic", name, *(f"--from-literal={key}" for key in [f"token={token}", *keys]))
    for settings in (["existingSecret=first"], ["existingSecret=second", *ISOLATED]):
        helm(*settings)
        until("the pods that stood in for restarting hosts go", lambda: not pods("added"), 600)
    assert kubectl("exec", "t-host-0", "--", "sh", "-c", "cat /data/state/secrets/*") == new


def scenario():
    url, token = install()
    observe(url, token)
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
            upgrade(token)
            assert counter.is_alive()
        finally:
            stop.set()
            counter.join()
        assert acknowledged == [str(number + 1) for number in range(len(acknowledged))], acknowledged
        page = new_page()
        page.goto(f"{url}/lab/tree/Untitled.ipynb?token={token}")
        page.get_by_role("button", name="Log in as admin").click()
        Notebook(page).says("print(kept, count)", f"43 {len(acknowledged)}")
        say(f"two upgrades replaced all six pods during {len(acknowledged)} cells")

    keep_apart(url, token)
    change_prices(url, token)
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
