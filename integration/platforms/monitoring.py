"""A real Prometheus, the page in a browser and `nbos top` in a terminal watch a cluster, while five things go wrong with it."""

import json
import os
import re
import shutil
import signal
import sys
import time
from pathlib import Path
from urllib.parse import quote

from playwright.sync_api import expect
from stage import DEPLOY, HERE, NBOS, TOKEN, Kernel, Nodes, browser, free_port, http, needs, run, say, start, until

needs("prometheus", "promtool", "chromium", "tmux", "openssl", "unshare", root=True)
if not os.environ.get("HAS_OWN_MOUNTS"):
    os.execvpe("unshare", ["unshare", "--mount", sys.executable, "-B", *sys.argv], {**os.environ, "HAS_OWN_MOUNTS": "1"})

NASTY = '<img src=x onerror="document.title=1">\x1b[2J".ipynb'


def certificate(days):
    """The nodes' certificate, which began 400 days ago."""
    began, ends = (time.strftime("%y%m%d%H%M%SZ", time.gmtime(time.time() + 86400 * it)) for it in (-400, days))
    Path("ca.conf").write_text(
        "[ca]\ndefault_ca=own\n[own]\ndatabase=index\nnew_certs_dir=.\nrand_serial=yes\nunique_subject=no\ndefault_md=sha256\n"
        "policy=any\nx509_extensions=node\n[any]\ncommonName=supplied\n[node]\nsubjectAltName=DNS:nbos\n"
    )
    Path("index").touch()
    sign = "openssl ca -batch -notext -config ca.conf -cert ca.pem -keyfile ca.key -in node.csr -out node.pem"
    run(*sign.split(), "-startdate", began, "-enddate", ends)


def query(text):
    status, answer = http("GET", f"{prometheus}/api/v1/query?query={quote(text)}", token=None)
    assert status in (200, 503), (text, answer)
    return answer["data"]["result"] if status == 200 else []


def value(text):
    return float(next(iter(query(text)), {"value": [0, "nan"]})["value"][1])


def firing():
    return {it["metric"]["alertname"] for it in query('ALERTS{alertstate="firing"}')}


def screen():
    return run("tmux", "-S", "tmux", "capture-pane", "-p").stdout


def press(*keys, then):
    run("tmux", "-S", "tmux", "send-keys", *keys)
    until(f"the terminal shows {then}", lambda: re.search(then, screen()), 60)


def named(fault, words, alert, code=3):
    """The command, an alert and the page name the cause within 30 s."""
    fault()
    began = time.monotonic()
    until(f"the status says {words}", lambda: words in nodes.nbos("status", check=False).stdout, 30)
    assert nodes.nbos("status", check=False).returncode == code
    until(f"{alert} fires", lambda: alert in firing(), 30)
    expect(page.get_by_role("alert")).to_contain_text(words, timeout=30_000)
    assert time.monotonic() - began < 30
    say(f"{alert}: named by all three after {time.monotonic() - began:.0f} s")


def well():
    until("all is well", lambda: nodes.nbos("status", check=False).returncode == 0)
    until("no alert fires", lambda: not firing())
    expect(page.get_by_role("status")).to_have_text("All is well")


def renew(days):
    certificate(days)
    for node in nodes.running.values():
        node.send_signal(signal.SIGHUP)


def set_fault(fault):
    assert http("POST", f"{nodes.url}/api/cluster/hosts/h2/gpus/1/fault", {"fault": fault})[0] == 200


def large(overview):
    """The answer of a cluster with a hundred hosts and a thousand waiting kernels, made from a real one."""
    host, kernel = overview["hosts"][0], max(overview["kernels"], key=lambda it: bool(it.get("awaited")))
    hosts = [{**host, "name": f"gpu-{number}", "gpus": (host["gpus"] * 4)[:8]} for number in range(100)]
    kernels = [{**kernel, "id": f"{number:08}", "notebook": f"study-{number}.ipynb"} for number in range(1000)]
    return {**overview, "hosts": hosts, "kernels": kernels}


key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
run(*f"openssl req -x509 {key} -keyout ca.key -out ca.pem -days 999 -subj /CN=authority".split())
run(*f"openssl req {key} -keyout node.key -out node.csr -subj /CN=nbos".split())
certificate(300)
Path("h3").mkdir()
run("mount", "-t", "tmpfs", "-o", "size=400m,mode=700", "small", "h3")
tls = f'[mesh.tls]\ncert = "{HERE}/node.pem"\nkey = "{HERE}/node.key"\nca = "{HERE}/ca.pem"\n'
nodes = Nodes(3, f'{tls}[gateway]\nlab = false\n[prices]\ngpu_hour = 2.5\ncurrency = "EUR"').boot()

for name in ("alerts.yml", "prometheus.yml"):
    shutil.copy(DEPLOY / "monitoring" / name, name)
targets = json.dumps([f"127.0.0.1:{port}" for port in nodes.ports.values()])
Path("prometheus.yml").write_text(Path("prometheus.yml").read_text().replace('["127.0.0.1:8888"]', targets))
reader = nodes.nbos("token", "add", "prometheus", "--role", "metrics").stdout.strip()
Path("nbos-token").write_text(reader)
prometheus = f"http://127.0.0.1:{free_port()}"
start("prometheus", "prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address={prometheus[7:]}")
run("promtool", "test", "rules", Path(__file__).with_name("alerts_test.yml"))
run("promtool", "check", "metrics", input=http("GET", f"{nodes.url}/metrics", token=reader)[1])

tokens = {user: nodes.nbos("token", "add", user).stdout.strip() for user in ("ada", "bob", "chen")}
work = [("ada", "resnet.ipynb", 2), ("bob", "finetune.ipynb", 2), ("chen", "diffusion.ipynb", 2), ("ada", "sweep.ipynb", 1)]
kernels = [Kernel(nodes.url, path, tokens[user]) for user, path, _ in work]
for kernel, (*_, gpus) in zip(kernels, work):
    kernel.run(f"%%gpu {gpus}\nimport time; time.sleep(2)")

with browser() as new_page:
    page = new_page()
    page.goto(f"{nodes.url}/cluster?token={TOKEN}")
    page.get_by_label("Time", exact=True).select_option("10")
    well()
    run(
        "tmux",
        "-S",
        "tmux",
        "new-session",
        "-d",
        "-x",
        150,
        "-y",
        40,
        f"timeout 900 {NBOS} top --state-dir h1",
        env={**os.environ, "LANG": "C.UTF-8"},
    )
    until("the terminal shows the hosts", lambda: "Hosts: 3" in screen())
    press("2", "/", "resnet", "Enter", then="Kernels: 1")
    before = kernels[0].record()["executor"]
    press("h", "y", then="Done: hand over")
    assert kernels[0].record()["executor"] != before
    expect(page.locator("#moves")).to_contain_text(f"no longer on {before}")
    press("l", then=f"kernel={kernels[0].id}")
    press("4", "/", "h2/monitor", "Enter", then="Tree: 1 ")
    press("r", "y", then="monitor +1 restart")
    press("1", "G", "d", "y", then="h3 +draining")
    press("d", "y", then="h3 +up")

    held = []
    for kernel, (*_, gpus) in zip(kernels, work):
        held.append(kernel.send(f"%%gpu {gpus}\nimport time; time.sleep(600)"))
        until("the cell holds or waits", lambda it=kernel: any(it.record()["resources"][key] for key in ("leased", "awaited")))
    press("3", then=r"ada +sweep.ipynb +1 +no\. 1 on")
    press("5", then=r"leased .*\d s +bob +finetune.ipynb")
    Path("top.txt").write_text(screen())
    expect(page.locator("#line")).to_contain_text("sweep.ipynb")
    expect(page.locator("#gpus")).to_contain_text("6 of 6")
    expect(page.locator("#legend span:has-text('chen')")).to_be_visible()
    until("Prometheus knows who waits", lambda: value('nbos_cells_waiting{user="ada"}') == 1)
    assert (value("sum(nbos_kernels)"), value("count(nbos_gateway_bridges)"), value('sum(nbos_gpus{state="leased"})')) == (4, 3, 6)
    assert value("sum(nbos_cell_duration_seconds_count)") >= 4 and value("sum(nbos_control_leader)") == 1

    own = new_page(color_scheme="dark")
    own.goto(f"{nodes.url}/cluster?token={tokens['bob']}")
    own.get_by_role("button", name="Log in as bob").click()
    expect(own.locator("#kernels")).to_contain_text("finetune.ipynb")
    expect(own.locator("#legend")).to_have_text("bob")
    seen = json.dumps([http("GET", f"{nodes.url}/api/cluster/{it}", token=tokens["bob"]) for it in ("overview", "timeline")])
    # A lease names its user, as the notice of a waiting cell does. Nothing else names her.
    expect(own.locator("#hosts")).to_contain_text("ada")
    seen = seen.replace('"user": "ada"', "")
    assert not any(text in seen for text in ('"ada"', "resnet", kernels[0].id)), seen

    many = new_page(viewport={"width": 1400, "height": 1500})
    answer = large(http("GET", f"{nodes.url}/api/cluster/overview")[1])
    many.route("**/overview", lambda route: route.fulfill(json=answer))
    many.goto(f"{nodes.url}/cluster?token={TOKEN}")
    expect(many.locator("#kernels")).to_contain_text("and 960 more")
    assert many.evaluate("document.documentElement.scrollWidth <= innerWidth && document.body.scrollHeight < 2400")
    many.screenshot(path="cluster-large.png")
    many.get_by_label("Filter").fill("study-777")
    expect(many.locator("#kernels tr")).to_have_count(2)
    many.close()
    page.screenshot(path="cluster.png", full_page=True)

    for kernel in reversed(kernels):
        nodes.nbos("interrupt", kernel.id)
    Kernel(nodes.url, NASTY)
    expect(page.locator("#kernels")).to_contain_text("<img src=x")
    assert page.title() == "nbos cluster" and page.locator("img").count() == 0
    press("2", then=r"<img src=x.*\?\[2J")

    named(lambda: set_fault("fall_off"), "GPU 1 of h2 has failed", "NbosGpuFailed")
    set_fault("repair")
    named(lambda: renew(3), "mesh certificate of h1 ends", "NbosCertificateEnding")
    renew(300)
    room = shutil.disk_usage("h3").free - (30 << 20)
    named(lambda: run("fallocate", "-l", room, "h3/ballast"), "state of h3 is nearly full", "NbosDiskNearlyFull")
    Path("h3/ballast").unlink()
    well()

    for panel in json.loads((DEPLOY / "monitoring/dashboard.json").read_text())["panels"]:
        for target in panel["targets"]:
            until(f"the query of {panel['title']} has a result", lambda it=target: query(it["expr"]), 30)
    rules = http("GET", f"{prometheus}/api/v1/rules", token=None)[1]["data"]["groups"][0]["rules"]
    assert {rule["health"] for rule in rules} == {"ok"}, rules
    asked = {name for rule in rules for name in re.findall(r"nbos_\w+", rule["query"])}
    assert all(query(f"last_over_time({name}[1h])") for name in asked), asked

    named(nodes.running["h3"].kill, "too few replicas: those on h3", "NbosTooFewReplicas")
    named(nodes.running["h2"].kill, "no majority", "NbosNoMajority", code=4)
    # People's tokens end after 15 s without a majority. The metrics go on, with the users' sums.
    until("a user is refused", lambda: http("GET", f"{nodes.url}/api/me", token=tokens["ada"])[0] == 503)
    assert 'nbos_gpu_leases_total{user="ada"}' in http("GET", f"{nodes.url}/metrics", token=reader)[1]
    page.screenshot(path="cluster-ill.png")
    press("1", then="cannot serve")
    run("tmux", "-S", "tmux", "send-keys", "q")

nodes.boot("h2", "h3")
nodes.running["h1"].kill()
second = f'nbos_kernels{{instance="127.0.0.1:{nodes.ports["h2"]}"}}'
until("the next gateway describes the cluster, alone", lambda: value(second) == value("sum(nbos_kernels)") == 5)
