"""What lies below a project directory, as one pass of ``os.scandir`` finds it."""

from __future__ import annotations

import os
import stat
from collections import deque
from collections.abc import Callable

# A look at more takes longer than many cells do (some 4 µs a file), and all nodes keep a list of the files.
MAX_FILES = 10_000
# What tools make again by themselves, or what belongs to one host. Names that begin with a dot are left out, too: caches, repositories,
# environments, checkpoints, and in a home directory keys and the histories of shells.
LEFT_OUT = frozenset({"__pycache__", "node_modules", "lost+found"})
# In the names of other versions that are kept beside a file: `KEPT` in `actors/files/src/index.rs`.
KEPT = ".kept-"
# A directory with this file is a virtual environment: it holds paths and libraries of its host.
ENVIRONMENT = "pyvenv.cfg"
FOLDER = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC

# Mode, size, times of the last change of the content and of anything (ns), and inode. Only files and links have a size and times here.
Stat = tuple[int, int, int, int, int]
Tree = dict[str, Stat]
Check = Callable[[], None]
_BETWEEN_CHECKS = 200
_SPECIAL = {stat.S_IFSOCK: "it is a socket", stat.S_IFIFO: "it is a pipe", stat.S_IFCHR: "it is a device", stat.S_IFBLK: "it is a device"}


def facts(found: os.stat_result) -> Stat:
    """What tells a change of an entry."""
    if stat.S_IFMT(found.st_mode) in (stat.S_IFREG, stat.S_IFLNK):
        return (found.st_mode, found.st_size, found.st_mtime_ns, found.st_ctime_ns, found.st_ino)
    return (found.st_mode, 0, 0, 0, found.st_ino)


def why_it_stays(root: int, path: str, found: Stat) -> str | None:
    """For what no other host can have, whatever its size."""
    kind = stat.S_IFMT(found[0])
    if kind == stat.S_IFDIR and not os.access(path, os.R_OK | os.X_OK, dir_fd=root) and os.access(path, os.F_OK, dir_fd=root):
        return "what is in it cannot be read"
    return _SPECIAL.get(kind)


def is_left_out(name: str) -> bool:
    return name[0] == "." or name in LEFT_OUT or KEPT in name


def look(root: int, enters: Callable[[str], bool], enter: Callable[[int, str], None], check: Check) -> tuple[Tree, bool]:
    """All below the directory, which is open as `root`, what is nearest to it first; and whether that was all. Neither symbolic links nor
    mounts are followed. `enter` is told of each directory before it is read; `check` is called every millisecond or so, and may raise."""
    tree: Tree = {}
    waiting = deque([""])
    while waiting:
        folder = waiting.popleft()
        inside = _read(root, folder, MAX_FILES - len(tree), enter, check)
        if inside is None:
            tree.pop(folder, None)
            continue
        tree.update(inside)
        if len(tree) >= MAX_FILES:
            return tree, False
        waiting.extend(path for path, seen in inside.items() if stat.S_ISDIR(seen[0]) and enters(path))
    return tree, True


def _read(root: int, folder: str, most: int, enter: Callable[[int, str], None], check: Check) -> Tree | None:
    """So many entries of one directory at most; none of one that cannot be read, and None for a virtual environment."""
    inside: Tree = {}
    try:
        opened = os.open(folder or ".", FOLDER, dir_fd=root)
    except OSError:
        return inside
    try:
        check()
        enter(opened, folder)
        device = os.fstat(root).st_dev
        with os.scandir(opened) as entries:
            for entry in entries:
                name = entry.name
                if is_left_out(name):
                    continue
                if name == ENVIRONMENT and folder:
                    return None
                try:
                    found = entry.stat(follow_symlinks=False)
                except OSError:
                    continue
                if found.st_dev == device:
                    inside[f"{folder}/{name}" if folder else name] = facts(found)
                    if len(inside) >= most:
                        break
                    if len(inside) % _BETWEEN_CHECKS == 0:
                        check()
    finally:
        os.close(opened)
    return inside
