"""When the files of a running cell go to other hosts."""

from __future__ import annotations

import stat
from collections.abc import Callable

from nbos_kernel.project.ripeness import LONGEST, QUIET, RESTLESS, Ripeness
from nbos_kernel.project.tree import Tree

# The files at a second: for each its size, and whether it is open.
Files = dict[str, tuple[int, bool]]


def sent(files_at: Callable[[int], Files], seconds: int, before: Files | None = None) -> dict[str, list[int]]:
    """The seconds at which each path goes."""

    def tree(files: Files) -> Tree:
        folders = {path[:at] for path in files for at, letter in enumerate(path) if letter == "/"}
        found = {path: (stat.S_IFREG, size, 0, 0, hash(path)) for path, (size, _) in files.items()}
        return {**found, **dict.fromkeys(folders, (stat.S_IFDIR, 0, 0, 0, 0))}

    ripeness, seen, times = Ripeness(), tree(before or {}), dict[str, list[int]]()
    for second in range(seconds):
        files = files_at(second)
        now = tree(files)
        changed = [path for path in {**seen, **now} if seen.get(path) != now.get(path)]
        for path in ripeness.choose(changed, now, {hash(path) for path, (_, is_open) in files.items() if is_open}, second):
            times.setdefault(path, []).append(second)
            seen.pop(path, None)
            seen.update({path: now[path]} if path in now else {})
    return times


def test_a_closed_file_goes_soon_and_an_open_one_never() -> None:
    assert sent(lambda _: {"a": (1, False), "log": (1, True)}, 100) == {"a": [QUIET]}


def test_a_checkpoint_goes_whole_and_not_after_the_deletion_of_the_one_before() -> None:
    def files(second: int) -> Files:
        new = {"out/2/model": (1, False), "out/2/shard/0": (1, False), "out/2/optimizer": (min(second, 20), second < 20)}
        return {**new, "out/3/state": (1, False), **({"out/1/model": (1, False)} if second < 1 else {})}

    times = sent(files, 40, before={"out/1/model": (1, False)})
    assert times.pop("out/3") == times.pop("out/3/state") == [QUIET]
    assert len(times) == 7 and all(it == [20 + QUIET] for it in times.values())


def test_a_log_holds_its_neighbours_back_only_at_first() -> None:
    for is_open in (True, False):
        times = sent(lambda second, it=is_open: {"run/log": (second, it), f"run/{second // 100}.ckpt": (1, False)}, 150)
        assert (times["run/0.ckpt"][0], times["run/1.ckpt"]) == (LONGEST, [100 + QUIET])


def test_a_file_that_is_written_again_and_again_goes_now_and_then() -> None:
    assert sent(lambda second: {"last.ckpt": (second, False)}, 25) == {"last.ckpt": [RESTLESS, 2 * RESTLESS + 1]}
