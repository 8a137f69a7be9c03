"""history.py NBOS PYTHON: measures undo, forks and listings, and writes docs/internals/results/history.md. `just bench-history` runs it.

With NBOS_BENCH_MIB, the large array has so many MiB in place of 1024, fewer cells run, and the figures are only printed.
"""

from __future__ import annotations

import os
import shutil
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from statistics import median

import with_kishu
from page import ROOT, facts, write
from servers import Kernel, Server, cluster

IS_TRIAL = "NBOS_BENCH_MIB" in os.environ
MIB = int(os.environ.get("NBOS_BENCH_MIB", "1024"))
# The store compresses chunks and keeps equal ones once. Random numbers gain from neither.
LARGE = f"import numpy as np; x = 0; big = np.random.default_rng(0).integers(2**63, size={MIB << 17})"
POINTS, CHANGES, VARIABLES = 200, 100, 1000
CHUNK_MIB = 4

Row = tuple[str, str, str, str]


def row(what: str, measured: float, most: float | None = None, digits: int = 1) -> Row:
    verdict = "" if most is None else "met" if measured <= most else "**missed**"
    return what, f"{measured:.{digits}f}", "" if most is None else f"at most {most:g}", verdict


def ms(step: Callable[..., object], *arguments: object) -> float:
    start = time.perf_counter()
    step(*arguments)
    return (time.perf_counter() - start) * 1000


def require(is_true: bool, what: str) -> None:
    if not is_true:
        raise SystemExit(f"wrong: {what}")


def small_cells(kept: Server, plain: Server) -> Iterator[Row]:
    """Several kernels take turns in short runs, so that neither a slow moment nor a slow process favours one side."""
    pairs = [(Kernel(kept), Kernel(plain)) for _ in range(1 if IS_TRIAL else 3)]
    times: dict[Kernel, list[float]] = {kernel: [] for pair in pairs for kernel in pair}
    for code in ["x = 0", *["x += 1"] * (POINTS + 20)]:
        for kernel in times:
            kernel.run(code)
    for kernel in times:
        points = len(kernel.ask("/history")["points"])
        require(points == (POINTS if kernel.server is kept else 0), f"{points} points are kept")
    for turn in range(1 if IS_TRIAL else 40):
        for kernel in list(times)[:: 1 if turn % 2 else -1]:
            times[kernel] += [ms(kernel.run, "x += 1") for _ in range(25)]
    with_points, without = (median(time for pair in pairs for time in times[pair[side]]) for side in (0, 1))
    apart = [median(times[kernel]) for _, kernel in pairs]
    yield row("`x += 1` without history, ms", without, digits=2)
    yield row(f"`x += 1` with {POINTS} points kept, ms", with_points, digits=2)
    yield row("longer with the points, %", (with_points / without - 1) * 100, 2)
    yield row("noise: slowest against fastest of three kernels without history, %", (max(apart) / min(apart) - 1) * 100)
    for kernel in times:
        kernel.delete()


def listing(server: Server) -> Iterator[Row]:
    kernel = Kernel(server)
    kernel.run(f"import numpy as _np\nglobals().update({{f'v{{n}}': _np.zeros((n % 7, 3)) for n in range({VARIABLES})}})")
    kernel.server.rest()
    running = kernel.send("import time as _time; _time.sleep(2)")
    time.sleep(0.3)
    times = [ms(kernel.ask, "/variables") for _ in range(21)]
    require(len(kernel.ask("/variables")) == VARIABLES, "the number of variables")
    kernel.wait(running)
    kernel.delete()
    yield row(f"{VARIABLES} variables listed while a cell runs, ms", median(times), 20)


def undo(kernel: Kernel) -> Iterator[Row]:
    times = []
    for _ in range(9):
        kernel.run("x += 1")
        times.append(ms(kernel.run, "%undo"))
        require(kernel.run("print(x)").stdout == "0\n", "the value after an undo")
    yield row(f"undo of `x += 1` beside {MIB} MiB, ms", median(times), 50)


def fork(kernel: Kernel) -> Iterator[Row]:
    server, times, grown, pauses = kernel.server, [], 0, []
    for _ in range(3):
        before = sum(server.disks("objects"))
        # The source measures its own longest standstill while it is forked.
        running = kernel.send(
            "import time as _t\n_m, _l, _e = 0, _t.monotonic(), _t.monotonic() + 1.5\n"
            "while _l < _e:\n    _t.sleep(0.005); _n = _t.monotonic(); _m, _l = max(_m, _n - _l - 0.005), _n\nprint(_m)"
        )
        time.sleep(0.2)
        start = time.perf_counter()
        forked = Kernel(server, kernel.ask("/forks", {})["id"])
        printed = forked.run("print(x)").stdout
        times.append((time.perf_counter() - start) * 1000)
        pauses.append(float(kernel.wait(running).stdout) * 1000)
        require(
            printed + forked.run("print(int(big[-1]))").stdout == "0\n" + kernel.run("print(int(big[-1]))").stdout, "the values in a fork"
        )
        grown = max(grown, sum(server.disks("objects")) - before)
        forked.delete()
    yield row(f"fork of {MIB} MiB, until the reply to its first cell, ms", median(times), 250)
    yield row("new chunks on all hosts after a fork, MiB", grown / 2**20, 0)
    yield row("longest standstill of the source's running cell meanwhile, ms", max(pauses))


def disk(kernel: Kernel) -> Iterator[Row]:
    server, step = kernel.server, (MIB << 17) // CHANGES
    for change in range(CHANGES):
        kernel.run(f"big[{change * step}] = -1")
    kernel.server.rest()
    # The target of 1.5 GiB for 1 GiB leaves this much beside the array and one chunk for each change.
    most = MIB + CHANGES * CHUNK_MIB + 112
    yield row(f"chunks on the fullest host after {CHANGES} changes of one element, MiB", max(server.disks("objects")) / 2**20, most, 0)
    before = kernel.ask("/history")["points"]
    server.kill_and_start()
    kernel = Kernel(server, kernel.id)
    after = kernel.ask("/history")["points"]
    yield row("points that are missing after `kill -9` of all nodes", sum(point not in after for point in before), 0, 0)
    changes = [point["id"] for point in after if point["cell"] and point["cell"]["line"].startswith("big[")]
    require(len(changes) == CHANGES, f"{len(changes)} points for the changes")
    # The first state needs every replaced chunk, so no point between can lack one.
    kernel.run(f"%checkout {changes[0]}")
    require(kernel.run("print(int((big < 0).sum()))").stdout == "0\n", "the array at the first point")


def kishu(folder: Path) -> Iterator[Row]:
    try:
        cells, undos = with_kishu.measure(folder, LARGE, 3)
    except (ImportError, RuntimeError, TimeoutError) as error:
        yield "Kishu", f"not measured: {type(error).__name__}: {error}"[:80], "", ""
        return
    yield row(f"Kishu: `x += 1` beside {MIB} MiB, ms", median(cells) * 1000)
    yield row("Kishu: undo of it, ms", median(undos) * 1000)


def measure(nbos: Path, python: Path, folder: Path) -> Iterator[Row]:
    with cluster(nbos, python, folder / "kept") as server:
        with cluster(nbos, python, folder / "plain", "[history]\npoints = 0\n") as plain:
            yield from small_cells(server, plain)
        yield from listing(server)
        kernel = Kernel(server)
        kernel.run(LARGE)
        kernel.server.rest()
        for part in (undo, fork, disk):
            yield from part(kernel)
    shutil.rmtree(folder / "kept")
    yield from kishu(folder / "kishu")


def main(nbos: str, python: str) -> None:
    page = f"""# Undo and forks, measured

Three nodes share one machine, and a Python client asks the first one. Times are medians. Kishu runs in a plain
ipykernel on the same machine after the cluster has ended; it keeps one copy, on the local disk.

{facts("bench-history")}
| what | measured | target | |
|---|---|---|---|
"""
    start = time.monotonic()
    # The system's temporary directory may be in memory.
    with tempfile.TemporaryDirectory(dir=ROOT / "target") as folder:
        for figure in measure(Path(nbos).absolute(), Path(python).absolute(), Path(folder)):
            line = f"| {' | '.join(figure)} |\n"
            print(f"{time.monotonic() - start:4.0f} s {line}", end="", flush=True)
            page += line
    if not IS_TRIAL:
        write("history.md", page)


if __name__ == "__main__":
    main(*sys.argv[1:])
