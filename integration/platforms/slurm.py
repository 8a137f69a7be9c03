"""Hosts are jobs of a real Slurm: they fail, wait in the queue, are killed, drain and stop before their limit, and end when unneeded."""

import os
import socket
from pathlib import Path

from stage import HERE, Kernel, Nodes, free_port, http, needs, run, say, start, until

needs("slurmctld", "slurmd", "sbatch", "munged", root=True)


def jobs():
    """The name and the state of each job."""
    return dict(line.split() for line in run("squeue", "--noheader", "--format=%j %T").stdout.splitlines())


def added(status):
    hosts = http("GET", f"{nodes.url}/api/cluster/hosts")[1]
    return [host["name"] for host in hosts if host["added"] and host["status"] == status]


def status():
    return nodes.nbos("status", check=False).stdout


def limit(host, minutes):
    job = run("squeue", "--noheader", f"--name=nbos-{host}", "--format=%i").stdout.strip()
    run("scontrol", "update", f"JobId={job}", f"TimeLimit={minutes}")


def in_job(code):
    """Runs a cell that needs more GPUs than the fixed hosts have, and gives its output and its host."""
    printed, meta = kernel.run(f"%%gpu 2\nimport os; assert os.environ['SLURM_JOB_NAME'].startswith('nbos-auto-')\n{code}")
    return printed, meta["host"]


machine = socket.gethostname().split(".")[0]
Path("slurm.conf").write_text(
    f"""
ClusterName=test
SlurmctldHost={machine}(127.0.0.1)
SlurmctldPort={free_port()}
SlurmdPort={free_port()}
SlurmUser=root
AuthInfo=socket={HERE}/munge.socket
StateSaveLocation={HERE}/controller
SlurmdSpoolDir={HERE}/spool
SlurmctldPidFile={HERE}/controller.pid
SlurmdPidFile={HERE}/%n.pid
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
SelectType=select/cons_tres
SlurmdParameters=config_overrides
SchedulerParameters=batch_sched_delay=0,sched_interval=2
GresTypes=gpu
NodeName=n1 NodeAddr=127.0.0.1 CPUs=4 Gres=gpu:4
PartitionName=gpu Nodes=ALL Default=YES State=UP
"""
)
Path("gres.conf").write_text(f"Name=gpu File={HERE}/gpu[0-3]\n")
for number in range(4):
    run("mknod", f"gpu{number}", "c", 1, 3)
os.environ["SLURM_CONF"] = str(HERE / "slurm.conf")
run("mungekey", "-c", "-k", "munge.key")
start(
    "munged",
    "munged",
    "-F",
    "-f",
    *(f"--{it}={HERE}/munge.{it}" for it in ("socket", "pid-file", "seed-file")),
    f"--key-file={HERE}/munge.key",
)
until("munged listens", Path("munge.socket").exists)
start("slurmctld", "slurmctld", "-D")
start("slurmd", "slurmd", "-D", "-N", "n1")
until("the machine is idle", lambda: run("sinfo", "--noheader", "--format=%T", check=False).stdout.strip() == "idle")

Path("jobs").mkdir()
config = f"""
kernel = {{ take_files = true, gpus = 1 }}
gateway.lab = false
cells.stop_grace = 2
scheduler.hosts = {{ provider = "slurm", max = 5, gpus = {{ simulated = 2 }}, mesh = "127.0.0.1:{free_port() + 100}", within = 60 }}
slurm.options = ["--partition=gpu", "--gres=gpu:2", "--time=60", "--ntasks=2", "--output={HERE}/%x.log"]
slurm.drain_before = 600
slurm.prologue = "export GREETING='a b' TMPDIR={HERE}/jobs; test ! -e {HERE}/broken || exit 7"
"""
os.environ["NBOS_ZONE"] = "office"
nodes = Nodes(3, config, gpus=0).boot()
try:
    kernel = Kernel(nodes.url, "a.ipynb")
    kernel.run("count = 1")
    assert not jobs()

    Path("broken").touch()
    waiting = kernel.send("%%gpu 2\ncount += 1", "waits")
    until("the status names the failed job", lambda: "An added host has not started" in status())
    until("the waiting cell names it", lambda: "NB0720: no host could be started: auto-" in waiting.recv())
    until("its host is given up", lambda: "auto-1" not in added("starting"))
    say(status())

    run("sbatch", "--job-name=other", "--gres=gpu:4", "--time=20", "--wrap=sleep 900")
    until("another job has all GPUs", lambda: jobs().get("other") == "RUNNING")
    Path("broken").unlink()
    name = until("the waiting cell causes a job", lambda: next((name for name, it in jobs().items() if it == "PENDING"), None), 240)
    order = run("squeue", "--noheader", f"--name={name}", "--format=%i").stdout
    run("scontrol", "hold", order.strip())
    until("the status names the held job", lambda: "Slurm holds its job back (JobHeldAdmin)" in status())
    run("scontrol", "release", order.strip())
    until("a plain wait is no problem", lambda: nodes.nbos("status", check=False).returncode == 0)
    until("the job has waited longer than `within`", lambda: int(run("squeue", "-h", "-n", name, "-O", "PendingTime").stdout) > 65)
    assert run("squeue", "--noheader", f"--name={name}", "--format=%i").stdout == order
    run("scancel", "--name=other")
    reply = Kernel.outcome(waiting, "waits")[1]
    assert (reply["content"]["status"], reply["metadata"]["nbos"]["host"]) == ("ok", name.removeprefix("nbos-")), reply
    say("a cell has waited for its job, and ran in it")

    printed, host = in_job("count += 1; open('kept', 'w').write('x'); print(os.environ['GREETING'])")
    assert printed == "a b"
    location = until("the job says where it is", lambda: http("GET", f"{nodes.url}/api/cluster/status")[1]["locations"].get(host))
    assert (location["machine"], location.get("zone")) == (socket.gethostname(), None), location
    assert in_job("print([name for name in os.environ if name.startswith(('SLURM_NTASKS', 'SLURM_PROCID'))])")[0] == "[]"
    # The first directory is that of a job that was killed, the second that of a queued job, and the third is another cluster's.
    living = run("sbatch", "--parsable", "--job-name=other", "--hold", "--wrap=true").stdout.strip()
    left = [HERE / f"jobs/nbos-{name}.abcdef/secrets" for name in ("test-job-1", f"test-job-{living}", "far-job-1")]
    for directory in left:
        directory.mkdir(parents=True)
    run("scancel", f"--name=nbos-{host}")
    until("the job has ended", lambda: f"nbos-{host}" not in jobs())
    printed, host = in_job("count += 1; print(count, open('kept').read())")
    assert printed == "4 x"
    assert [directory.exists() for directory in left] == [False, True, True]
    run("scancel", living)
    say("scancel lost nothing")

    long = kernel.send(f"%%gpu 2\nimport os, time\nwhile not os.path.exists('{HERE}/go'): time.sleep(0.1)\ncount += 1", "long")
    host = until("the long cell runs", lambda: (it := kernel.record())["resources"]["leased"] and it["executor"])
    limit(host, 10)
    until("the host drains before its time limit", lambda: host in added("draining"))
    Path("go").touch()
    assert Kernel.outcome(long, "long")[1]["content"]["status"] == "ok"
    until("the drained job ends", lambda: f"nbos-{host}" not in jobs(), 180)
    assert kernel.run("print(count)")[0] == "5"
    say("a job drained before its time limit")

    loop = "for step in nbos_kernel.steps(range(10**6), resume=True):\n    if os.environ['SLURM_JOB_ID'] != first: break"
    work = f"    print(step, file=open('{HERE}/steps', 'a'), flush=True); time.sleep(0.2)"
    host = in_job("import nbos_kernel, time; first = os.environ['SLURM_JOB_ID']")[1]
    training = kernel.send(f"%%gpu 2\n{loop}\n{work}", "training")
    until("the training runs", Path("steps").exists)
    limit(host, 3)
    assert Kernel.outcome(training, "training")[1]["content"]["status"] == "ok"
    assert int(kernel.run("print(step)")[0]) == len(Path("steps").read_text().split())
    until("its job has ended", lambda: f"nbos-{host}" not in jobs())
    assert run("squeue", "--noheader", "--states=all", f"--name=nbos-{host}", "--format=%T").stdout.strip() in ("COMPLETED", "CANCELLED")
    say("a training went on in the next job before the time limit, and lost no step")

    nodes.nbos("shutdown", "a.ipynb")
    until("no job is left when none is needed", lambda: not jobs(), 600)
    say("the last job has ended")
finally:
    for node in nodes.running.values():
        node.kill()
    run("scancel", "--user=root", "--signal=KILL", "--full", check=False)
