"""What lies below a project directory, as one pass of ``os.scandir`` finds it."""

from __future__ import annotations

import os
import stat
from collections import deque
from collections.abc import Callable

# A look at more takes longer than many cells do (some 4 µs a file), and all nodes keep a list of the files.
MAX_FILES = 10_000
# What tools make again by themselves, and what nbos, Jupyter and file systems keep beside a user's files. Nobody is told of these.
LEFT_OUT = frozenset(
    "__pycache__ lost+found .cache .ipynb_checkpoints .virtual_documents .mypy_cache .pytest_cache .ruff_cache .DS_Store .snapshot".split()
)
_LEFT_OUT_PREFIXES = (".nbos", ".~", ".nfs", ".fuse_hidden", ".Trash")
# Keys and passwords of an account, wherever they are.
_CREDENTIALS = frozenset(".ssh .gnupg .aws .azure .kube .docker .kaggle .netrc .git-credentials .pypirc .pgpass".split())
# Libraries make these in a home directory without being asked, so nobody is told that they stay.
_OF_LIBRARIES = frozenset(".config .local .ipython .jupyter .keras .matplotlib .nv .triton .npm .conda .wget-hsts".split())
# In the names of other versions that are kept beside a file: `KEPT` in `actors/files/src/index.rs`.
KEPT = ".kept-"
# A directory with one of these is a virtual environment: it holds paths and libraries of its host.
_ENVIRONMENT = frozenset({"pyvenv.cfg", "conda-meta"})
# A directory with both of these may be the state directory of a node: `DIRECTORIES` in `runtime/src/state_dir.rs`.
_STATE = frozenset({"nodes", "secrets"})
SIGNS = _ENVIRONMENT | _STATE
# Such a directory has one of these numbers in the place of its mode.
_IS_ENVIRONMENT, _IS_STATE = 0, 1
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


def why_kept_back(path: str, found: Stat | None, in_home: bool) -> str | None:
    """Why other hosts must not have an entry, with all that is in it; empty if nobody is to be told. None for an entry that may travel."""
    folder, _, name = path.rpartition("/")
    if name in _CREDENTIALS:
        return "it holds keys or passwords"
    if in_home and not folder and name[0] == ".":
        return "" if name in _OF_LIBRARIES else "it is a hidden name in a home directory"
    if name == "node_modules" or (found and found[0] == _IS_ENVIRONMENT):
        return "it holds packages that were installed for this host"
    return "it is the state directory of a node" if found and found[0] == _IS_STATE else None


def is_left_out(name: str) -> bool:
    return name in LEFT_OUT or KEPT in name or name.startswith(_LEFT_OUT_PREFIXES)


def look(root: int, enters: Callable[[str], bool], enter: Callable[[int, str], None], check: Check) -> tuple[Tree, bool]:
    """All below the directory, which is open as `root`, what is nearest to it first and hidden directories last; and whether that was
    all. Neither symbolic links nor mounts are followed. `enter` is told of each directory before it is read; `check` is called every
    millisecond or so, and may raise."""
    tree: Tree = {}
    waiting, hidden = deque([""]), deque[str]()
    while waiting or hidden:
        folder = (waiting or hidden).popleft()
        inside = _read(root, folder, MAX_FILES - len(tree), enter, check)
        if isinstance(inside, int):
            tree[folder] = (inside, *tree[folder][1:])
            continue
        tree.update(inside)
        if len(tree) >= MAX_FILES:
            return tree, False
        for path, seen in inside.items():
            if stat.S_ISDIR(seen[0]) and enters(path):
                (hidden if "/." in f"/{path}" else waiting).append(path)
    return tree, True


def _read(root: int, folder: str, most: int, enter: Callable[[int, str], None], check: Check) -> Tree | int:
    """So many entries of one directory at most; none of one that cannot be read, and a number for one that belongs to its host."""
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
                if folder and name in _ENVIRONMENT:
                    return _IS_ENVIRONMENT
                if folder and name in _STATE and _is_state(opened):
                    return _IS_STATE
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


def _is_state(opened: int) -> bool:
    return all(os.access(path, os.F_OK, dir_fd=opened) for path in ("nodes", "secrets/mesh"))
