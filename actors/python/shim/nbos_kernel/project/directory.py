"""The directory in which a session works, as far as the session's cells have written there.

What changes while this host runs the cells is found by size, times and inode, also when a child process wrote it; whatever was there
before belongs to the host. So a home directory is not swept up. The replica brings what is found to the other hosts, and puts what others
have written into the directory before a cell runs.

Only clusters whose hosts are separate machines have this: the node sets ``NBOS_SEPARATE_HOSTS``. Elsewhere nothing is looked at.
"""

from __future__ import annotations

import errno
import os
import stat
import time
from collections.abc import Callable, Container
from contextlib import suppress

from nbos_kernel.project.disks import DISKS
from nbos_kernel.project.tree import FOLDER, MAX_FILES, Check, Stat, Tree, facts, is_left_out, look, why_it_stays, why_kept_back
from nbos_kernel.project.watch import Watch
from nbos_kernel.wire.questions import Ask, unanswered

# A look at so many files takes 0.1 ms, and each cell takes two.
FEW = 10
# Linux's CLOCK_REALTIME_COARSE: what files get as their times.
_FILE_CLOCK = 5
# Longest tick of that clock (s); a server's clock may differ by more, and is not waited for.
_TICK = 0.02
_SECOND = 10**9
# One cell is told of so many entries that stay on this host.
_MOST_NAMED = 5

# Has other hosts take in the files at these paths. Returns what the user is to be told, and whether they have to be sent again.
Publish = Callable[[list[str]], tuple[list[str], bool]]
# Picks among changed paths, given all that is there now.
Choose = Callable[[list[str], Tree], list[str]]


class Project:
    def __init__(self) -> None:
        self.publish: Publish = lambda _paths: ([], False)
        self.ask: Ask = unanswered
        self._root: int | None = None
        # Its device and inode, and the path by which it was opened.
        self._identity, self._path = (0, 0), ""
        # In a home directory and above only what lies there directly, and the folders that cells have made, on any host.
        self._shallow = False
        self._made: set[str] = set()
        # What was below the directory at the last look; None when another host has run cells since.
        self._seen: Tree | None = None
        # What was there when the cell began: the replica may have put files there since the last look.
        self._begun: Tree = {}
        # When this host began to run cells (ns), and whether all files have been seen since: else a file that comes into sight may be old.
        self._since, self._complete = 0, True
        # A kernel with its project's own Python may work so many folders below the project, whose files all travel.
        self.depth = int(os.environ.pop("NBOS_PROJECT_DEPTH", 0))
        # In a directory with many files.
        self._watch: Watch | None = None
        self._watchable = True
        # Files that have changed and were not sent yet; None when it may be any.
        self._unsent: set[str] | None = set()
        # The time at which the cell began (ns), and whether a file may have come and gone since then. The replica knows which.
        self._began, self._stirred = 0, False
        # For the cell's stderr, each once.
        self._news: list[str] = []
        self._told: set[str] = set()
        # Of the files that the last cell has written: those that other hosts can have, the newest last, and the others.
        self.saved: dict[str, None] = {}
        self.unsaved: list[str] = []

    @property
    def is_open(self) -> bool:
        """Whether files go to other hosts."""
        return self._root is not None

    @property
    def is_behind(self) -> bool:
        """Whether the last look has left changes on this host that are to go to others."""
        return bool(self._unsent)

    def top(self, directory: str) -> str:
        return os.path.normpath(os.path.join(directory, *[os.pardir] * self.depth)) if self.depth else directory

    def renamed(self, here: str) -> None:
        """The directory has another path, where this host may have a copy of it."""
        if self._root is not None and os.path.samestat(os.stat(here), os.fstat(self._root)):
            self._path = here
        elif self._root is not None:
            self.open(here)
            self.moved_on()

    def open(self, here: str | None = None) -> None:
        """The process has its directory. It keeps this one, whatever is mounted or linked over it later."""
        if self._root is not None:
            os.close(self._root)
            self._root = None
        self._unwatch()
        if "NBOS_SEPARATE_HOSTS" not in os.environ:
            return
        here = here or self.top(os.getcwd())
        try:
            self._root = os.open(here, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        except OSError:
            return  # a directory that may not be read: its files cannot be found
        found = os.fstat(self._root)
        self._identity, self._path = (found.st_dev, found.st_ino), here
        self._shallow = os.path.commonpath([here, os.path.realpath(os.path.expanduser("~"))]) == here
        DISKS.carries = self._carries

    def _carries(self, path: str) -> bool:
        """Whether the file at this real path is among those that go to other hosts."""
        parts = os.path.relpath(path, self._path).split(os.sep)
        if parts[0] == os.pardir or (self._shallow and len(parts) > 1 and parts[0] not in self._made):
            return False
        return not any(is_left_out(part) or self._is_kept_back("/".join(parts[:end])) for end, part in enumerate(parts, 1))

    def _is_kept_back(self, path: str) -> bool:
        return why_kept_back(path, (self._seen or {}).get(path), self._shallow) is not None

    def _held(self) -> int | None:
        """The directory, opened again when the notebook has closed a descriptor too many: the number may mean another file by now."""
        if self._root is None:
            return None
        if self._is_meant(self._root):
            return self._root
        root = os.open(self._path, FOLDER)
        if self._is_meant(root):
            self._root = root
            return root
        os.close(root)
        raise OSError(errno.EBADF, "the notebook has closed the descriptor of its directory, which is elsewhere now")

    def _is_meant(self, descriptor: int) -> bool:
        try:
            found = os.fstat(descriptor)
        except OSError:
            return False
        return (found.st_dev, found.st_ino) == self._identity

    def before(self) -> None:
        """A cell is about to run."""
        if (root := self._held()) is None:
            return
        self.saved, self.unsaved = {}, []
        self._began, self._stirred = time.clock_gettime_ns(_FILE_CLOCK), False
        if self._seen is not None:
            self._begun = self._now(root, self._seen)
        else:
            if self._shallow:
                self._made.update(map(os.fsdecode, self.ask({"for": "folders"}).texts))
            self._since, self._complete = time.clock_gettime_ns(_FILE_CLOCK), True
            self._begun = self._seen = self._look(root, _go_on)
            # A file that the cell wrote within the same tick would look old.
            _let_tick(self._since)

    def changed(self, check: Check | None = None, choose: Choose | None = None) -> list[str]:
        """Publish what has changed since the last look. Returns what the user is to be told. With `check`, each file is looked at, also
        where there are many: what is written through mapped memory is told by nothing but a file's time. With `choose`, only some
        changes go now."""
        root, seen = self._held(), self._seen
        if root is None or seen is None or not os.fstat(root).st_nlink:
            return []  # a directory that was deleted tells nothing of its files
        now = self._now(root, seen, check)
        begun = self._begun
        changed: list[str] = []
        if now is not seen and now != seen:
            changed = self._written(root, seen, now)
        if now is not seen or begun is not seen:
            gone = [path for path in {**seen, **begun} if path not in now and self._is_gone(root, path)]
            for path in gone:
                if self._is_kept_back(path):
                    seen.pop(path, None)
                else:
                    changed.append(path)
        self._unsent = set(changed)
        chosen = changed if choose is None else choose(changed, now)
        self._stirred = self._stirred or bool(changed) or (now is not seen and self._has_changed_folder(root, now))
        if chosen or (self._stirred and choose is None):
            news, again = self.publish(chosen)
            for text in news:
                self._tell(text)
            if not again:
                self._unsent.difference_update(chosen)
                for path in chosen:
                    self._learn(seen, path, now.get(path))
        self.unsaved = [path for path in changed if path in self._unsent and path in now and not stat.S_ISDIR(now[path][0])]
        if not self._unsent:
            self._begun = seen
        news, self._news = self._news, []
        return news

    def _has_changed_folder(self, root: int, now: Tree) -> bool:
        folders = (".", *(path for path, found in now.items() if stat.S_ISDIR(found[0])))
        try:
            times = [os.lstat(folder, dir_fd=root).st_ctime_ns for folder in folders]
        except OSError:
            return True
        # Some file systems keep whole seconds.
        return any(changed >= self._began - (0 if changed % _SECOND else 2 * _SECOND) for changed in times)

    def _written(self, root: int, seen: Tree, now: Tree) -> list[str]:
        """The new and changed entries that other hosts are to hear of. The user is told of those that stay."""
        written, staying = [], []
        for path in [path for path, found in now.items() if seen.get(path) != found and self._is_new(path, found, seen)]:
            why = why_kept_back(path, now[path], self._shallow)
            if why is None:
                written.append(path)
                why = why_it_stays(root, path, now[path])
            else:
                seen[path] = now[path]
            if why:
                staying.append(f"NB0914: {path!r} stays on this host: {why}")
        for text in [text for text in staying if text not in self._told][:_MOST_NAMED]:
            self._tell(text)
        _let_tick(max((now[path][3] for path in written), default=0))
        for path in written:
            earlier = (seen.get(path, ()), self._begun.get(path, ()))
            if any(found[:3] == now[path][:3] and found != now[path] for found in earlier):
                self._tell_apart(root, now, path)
        return written

    def _tell_apart(self, root: int, now: Tree, path: str) -> None:
        """Another file of the same size and time has taken the place of this one. Elsewhere nothing but these tells versions apart."""
        with suppress(OSError):
            found = os.lstat(path, dir_fd=root)
            if stat.S_ISREG(found.st_mode):
                os.utime(path, ns=(found.st_atime_ns, found.st_mtime_ns + 1), dir_fd=root, follow_symlinks=False)
                now[path] = facts(os.lstat(path, dir_fd=root))

    def _learn(self, seen: Tree, path: str, found: Stat | None) -> None:
        self.saved.pop(path, None)
        if found is None:
            seen.pop(path, None)
        else:
            if not stat.S_ISDIR(found[0]):
                self.saved[path] = None
            elif path not in seen:
                self._made.add(path)
            seen[path] = found

    def _now(self, root: int, seen: Tree, closely: Check | None = None) -> Tree:
        changed = None
        if self._watch is not None:
            try:
                changed = self._watch.changed()
            except OSError:
                self._watch = None  # its descriptor is another file's
        self._unsent = None if changed is None or self._unsent is None else self._unsent | changed
        if closely is not None or self._unsent is None:
            return self._look(root, closely or _go_on)
        return self._look_again(root, seen, self._unsent)

    def _look(self, root: int, check: Check) -> Tree:
        tree, complete = look(root, self._enters, self._enter, check)
        if len(tree) > FEW and self._watch is None and self._watchable:
            try:
                self._watch = Watch()
            except OSError:
                self._watchable = False
            else:
                tree, complete = look(root, self._enters, self._enter, check)
        if not complete:
            self._complete = False
            self._tell(f"NB0914: this directory has more than {MAX_FILES} files: those deepest in it stay on their host")
        return tree

    def _look_again(self, root: int, seen: Tree, paths: set[str]) -> Tree:
        """What is below the directory, when only these files have changed."""
        if not paths:
            return seen
        now = dict(seen)
        for path in paths:
            now.pop(path, None)
            with suppress(OSError):
                now[path] = facts(os.lstat(path, dir_fd=root))
        # Beside more files than a look takes, those that cells write are the ones that matter.
        return now if len(now) <= MAX_FILES * (1 if self._complete else 2) else self._look(root, _go_on)

    def _enter(self, opened: int, folder: str) -> None:
        if self._watch is not None:
            try:
                self._watch.add(opened, folder)
            except OSError:
                self._watchable = False
                self._unwatch()

    def _unwatch(self) -> None:
        if self._watch is not None:
            self._watch.close()
            self._watch = None

    def _is_new(self, path: str, found: Stat, seen: Tree) -> bool:
        return self._complete or path in seen or found[3] > self._since

    def _enters(self, folder: str) -> bool:
        if why_kept_back(folder, None, self._shallow) is not None:
            return False
        return not self._shallow or folder.partition("/")[0] in self._made or (self._seen is not None and folder not in self._seen)

    def _is_gone(self, root: int, path: str) -> bool:
        """It may also be out of sight: behind more files than are looked at, or in a directory that cannot be read now."""
        try:
            os.lstat(path, dir_fd=root)
        except (FileNotFoundError, NotADirectoryError):
            return True
        except OSError:
            pass
        return False

    def _tell(self, text: str) -> None:
        if text not in self._told:
            self._told.add(text)
            self._news.append(text)

    def fresh(self, news: list[str], repeated: Container[str] = ()) -> list[str]:
        """Those of the replica's news about files that the user was not told yet, or is to be told with every cell."""
        fresh = [text for text in news if text not in self._told or text in repeated]
        self._told.update(fresh)
        return fresh

    def moved_on(self) -> None:
        """Another host has run a cell: what differs here by now is not the work of this host's next one."""
        self._seen, self._begun = None, {}
        self._unwatch()


def _go_on() -> None:
    pass


def _let_tick(newest: int) -> None:
    """Wait until a change would give a file another time than it has now: only then do size and time tell versions apart."""
    end = time.monotonic() + _TICK
    while time.clock_gettime_ns(_FILE_CLOCK) <= newest and time.monotonic() < end:
        time.sleep(0.0005)
