"""The packages of a session's project, where hosts have disks of their own: what a cell installs is on every host before it is needed.

Kernels of a project share its environment on each host, and each session takes along what it finds there. Of two sessions
that install different versions the later one counts, on every host. A process that runs keeps the modules that it has imported.
What a session takes along is on the project's shelf too, for kernels on other hosts and for later ones.

Only clusters whose hosts are separate machines have this (`Environment.travels`). Elsewhere nothing is looked at.
"""

from __future__ import annotations

import csv
import importlib.util
import os
import shutil
import sys
import sysconfig
import tempfile
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

from nbos_kernel.packages import environment, parcel
from nbos_kernel.packages.environment import Environment
from nbos_kernel.packages.installed import Stamp, files, is_record, records, scan, version
from nbos_kernel.packages.notes import Note, Notes
from nbos_kernel.packages.parcel import KEY_PREFIX, Parcel, Unpacking
from nbos_kernel.packages.renewal import requirement
from nbos_kernel.packages.shelf import Shelf, Stock
from nbos_kernel.wire.chunks import Chunks
from nbos_kernel.wire.delta import Delta, pack
from nbos_kernel.wire.streams import Body

# Each host keeps a package twice, installed and in chunks; and a cell's reply waits until a majority has it.
MAX_PACKAGE = 1 << 30
MAX_BYTES = 4 << 30
# Before everything that may import them.
_RANK = 0
# Longest tick of the clock that gives directories their times (ns).
_TICK = 20_000_000
# While one state is applied, packages are waited for so long (s), and for as long as a slow link takes for their bytes (1/s).
_PATIENCE = 60.0
_SLOW = 30_000_000
# A process unpacks files into directories of this name before it moves them to their places. A directory that is so old (s) was left by a
# process that was killed.
_DRAFTS = ".nbos-part-"
_ABANDONED = 3600.0
# Pause before a package that could not be put here is tried again (s).
_PAUSE = 10.0


@dataclass
class _Lack:
    parcel: Parcel
    why: str
    retry_at: float


class Baggage:
    def __init__(self, chunks: Chunks) -> None:
        self._chunks = chunks
        # Asks the replica for a group that is sent on request only.
        self.fetch: Callable[[str, float], Body]
        self.shelf = Shelf()
        # The version of the shelf, as the replica names it with each cell, and as it was when it was last read.
        self.shelved: object = None
        self._restocked: object = None
        self._environment: Environment | None = None
        self._notes: Notes
        self._python = f"{sys.implementation.cache_tag} {sysconfig.get_platform()}"
        # The time of the directory at the last look, and what was there.
        self._time = 0
        self._seen: dict[str, Stamp] = {}
        # Changed and not sent yet.
        self._unsent: set[str] = set()
        # What the session has.
        self._known: dict[str, Parcel] = {}
        self._lacking: dict[str, _Lack] = {}
        self._told: set[str] = set()

    def open(self) -> None:
        """The process knows its project."""
        here = environment.current()
        if here is not None and here.travels:
            self._environment, self._notes = here, Notes(here)

    # On the host that runs the cells.

    def before(self) -> None:
        """A cell is about to run: what is there now is not its work."""
        if self._environment is None:
            return
        if self.shelved != self._restocked:
            with suppress(Exception):  # a damaged environment must not cost the session; the next cell tries again
                self.restock()
                self._restocked = self.shelved
        if self._lacking:
            self._try_again(self._environment)
        self._look(self._environment)

    def changed(self, delta: Delta, closely: bool = False) -> list[str]:
        """Add what the cell has installed and uninstalled. Returns what the user is to be told. `closely`: and what other sessions have."""
        here = self._environment
        if here is None:
            return []
        before = self._seen
        if self._look(here):
            self._unsent |= {name for name in {*before, *self._seen} if before.get(name) != self._seen.get(name)}
            # The cell has installed what could not be brought here.
            self._lacking = {name: lack for name, lack in self._lacking.items() if not self._has(lack.parcel)}
        news = [f"NB0917: package '{name}' is not on this host: {lack.why}" for name, lack in self._lacking.items()]
        if self._unsent or closely:
            news += self._send_all(here, delta, closely)
        fresh = [text for text in news if text not in self._told]
        self._told.update(fresh)
        return fresh

    def unsent(self, key: str) -> None:
        """The session may lack this package."""
        for name in [name for name, it in self._known.items() if it.key == key]:
            del self._known[name]
            self._unsent.add(name)

    def _look(self, here: Environment) -> bool:
        """Look at what is installed, if that can have changed: pip and uv change the directory whenever they install or uninstall."""
        try:
            changed = os.stat(here.site).st_mtime_ns
        except OSError:
            changed = -1
        if changed == self._time:
            return False
        self._seen = scan(here)
        # What happens in the same tick would not change the time again.
        self._time = changed if time.time_ns() - changed > _TICK else 0
        return True

    def _has(self, it: Parcel) -> bool:
        return it.name in self._seen and version(self._seen[it.name]) == it.version

    def _send_all(self, here: Environment, delta: Delta, closely: bool) -> list[str]:
        notes, news = self._notes.read(), list[str]()
        for name in sorted({*self._seen, *self._known} if closely else self._unsent):
            stamp, known, note = self._seen.get(name), self._known.get(name), notes.get(name)
            if name in self._lacking and stamp is None:
                self._unsent.discard(name)
                continue
            if note is not None and note.stamp == stamp and known is not None and known.digest == note.digest:
                self._unsent.discard(name)
                continue
            self._unsent.add(name)  # until it is done: it may be interrupted
            stock: Stock = []
            made = self._gone(name, known) if stamp is None else self._send(here, delta, name, stamp, stock)
            if made is not None:
                # Clocks of hosts differ: what a session does later is later.
                earlier = max(known.when if known is not None else 0, note.when if note is not None else 0)
                own = note is not None and note.stamp == stamp and note.digest == made.digest
                made = replace(made, when=earlier if own else max(time.time_ns(), earlier + 1))
                try:
                    self.shelf.put(made, stock)
                except OSError as error:
                    news.append(f"NB0916: the change of package '{name}' stays on the hosts of this session: {error}")
                self._add(delta, made)
                with suppress(OSError), self._notes.lock():
                    self._notes.write({name: Note(stamp, made.when, made.digest)})
                if made.kind == "stays":
                    news.append(f"NB0916: package '{name}' stays on this host: {made.why}")
            self._unsent.discard(name)
        return news

    def _gone(self, name: str, known: Parcel | None) -> Parcel | None:
        return None if known is not None and known.kind == "gone" else Parcel(name, "gone")

    def _send(self, here: Environment, delta: Delta, name: str, stamp: Stamp, stock: Stock) -> Parcel:
        made = Parcel(name, "here", version(stamp), python=self._python, requirement=requirement(here, name, stamp))
        try:
            paths = files(here, stamp)
            made = replace(made, size=parcel.size(here, paths))
            return self._send_files(here, delta, made, stamp, paths, stock)
        except (OSError, csv.Error) as error:
            return replace(made, kind="stays", digest=repr(stamp), why=f"its files cannot be read: {error}")

    def _send_files(self, here: Environment, delta: Delta, made: Parcel, stamp: Stamp, paths: list[str], stock: Stock) -> Parcel:
        name = made.name
        others = sum(it.size for it in self._known.values() if it.name != name and it.kind == "here")
        if made.size > MAX_PACKAGE:
            why = f"it has {made.size / 1e9:.1f} GB, and {MAX_PACKAGE >> 30} GiB is the most that a session takes along of one"
            return replace(made, kind="stays", digest=repr(stamp), why=why)
        if others + made.size > MAX_BYTES:
            why = f"the packages of the session would take more than {MAX_BYTES >> 30} GiB"
            return replace(made, kind="stays", digest=repr(stamp), why=why)
        digest, parts = parcel.read(here, paths, self._chunks)
        made = replace(made, digest=digest, parts=len(parts))
        stock += [[self._chunks.put(b"".join(payload.inline())), *layouts] for payload, layouts in parts]
        known = self._known.get(name)
        if known is None or known.digest != digest:
            for key, (payload, layouts) in zip(made.part_keys, parts):
                delta.add(key, [], _RANK, pack(payload, layouts, self._chunks))
        return made

    def _add(self, delta: Delta, made: Parcel) -> None:
        known = self._known.get(made.name)
        if known is not None and known.digest != made.digest:
            delta.deleted += known.part_keys
        delta.add(made.key, [], _RANK, pack(made.pack(), [], self._chunks))
        self._known[made.name] = made

    # On the others.

    def take(self, parts: dict[str, tuple[dict[str, Any], Body]], failed: Callable[[str, Exception], None]) -> None:
        """Install and uninstall what cells on other hosts have."""
        here = self._environment
        parcels = [parcel.unpack(body) for key, (_, body) in parts.items() if key.startswith(KEY_PREFIX)]
        if here is None or not parcels:
            return
        self._known.update({it.name: it for it in parcels})
        self._put_all(here, parcels, failed)

    def restock(self) -> None:
        """Install and uninstall what other sessions of the project have."""
        if self._environment is not None and (news := self.shelf.news()):
            self._put_all(self._environment, news, lambda _key, _error: None)

    def of_other_pythons(self) -> dict[str, str]:
        """Requirements of the packages that this host lacks because they were installed for another Python."""
        lacking = [lack.parcel for lack in self._lacking.values() if lack.parcel.kind == "here"]
        return {it.name: it.requirement or f"{it.name}=={it.version}" for it in lacking if it.python != self._python}

    def _put_all(self, here: Environment, parcels: Iterable[Parcel], failed: Callable[[str, Exception], None]) -> None:
        seen, notes = scan(here), self._notes.read()
        wanted = [it for it in parcels if self._is_wanted(it, seen.get(it.name), notes.get(it.name))]
        gone = {it.name: Note(None, it.when, "") for it in wanted if it.kind == "gone" and it.name not in seen}
        if gone:  # only to be known, so that an older installation of another session does not come back
            wanted = [it for it in wanted if it.name not in gone]
            with suppress(OSError), self._notes.lock():
                self._notes.write(gone)
        end = time.monotonic() + _PATIENCE + sum(it.size for it in wanted) / _SLOW
        if wanted:
            _tidy(here)
        for it in wanted:
            try:
                self._put(here, it, end)
            except Exception as error:  # noqa: BLE001 - whatever is wrong with one package must not cost the session
                why = getattr(error, "strerror", None) or str(error)
                self._lacking[it.name] = _Lack(it, why, time.monotonic() + _PAUSE)
                failed(it.key, error)
        if wanted:
            importlib.invalidate_caches()

    def _is_wanted(self, it: Parcel, stamp: Stamp | None, note: Note | None) -> bool:
        """Whether this host is to be changed: not when it has the package already, and not when what it has is newer."""
        self._lacking.pop(it.name, None)
        if it.kind == "stays" or (it.kind == "here" and it.python != self._python):
            return stamp is None or version(stamp) != it.version
        if note is not None and note.stamp == stamp:
            return note.digest != it.digest and note.when <= it.when
        # Installed here a moment ago, and no session has looked yet.
        return stamp is None or max(changed for *_, changed in stamp) <= it.when

    def _put(self, here: Environment, it: Parcel, end: float) -> None:
        if it.kind == "stays":
            raise OSError(f"{it.why}. To have it here, too, install it again: %pip install {it.name}=={it.version}")
        if it.kind == "here" and it.python != self._python:
            raise OSError(f"it was installed for {it.python}, and this host has {self._python}. Install it again: %pip install {it.name}")
        if it.size * 1.1 > shutil.disk_usage(here.root).free:
            raise OSError("its disk is full")
        with tempfile.TemporaryDirectory(prefix=_DRAFTS, dir=here.root) as folder:
            unpacking = Unpacking(here, folder)
            is_own = self._known.get(it.name) == it or not self.shelf.has(it)
            for part in (self.fetch(key, end) for key in it.part_keys) if is_own else self.shelf.parts(it, end):
                unpacking.add(part)
            with self._notes.lock():
                # Kernels of a project that start together all bring it; a second exchange would disturb the first one's imports.
                if self._is_wanted(it, scan(here).get(it.name), self._notes.read().get(it.name)):
                    self._exchange(here, it, unpacking)

    def _exchange(self, here: Environment, it: Parcel, unpacking: Unpacking) -> None:
        """The old version's files for the new one's. Its record goes first and comes last: cut off between, it counts as not installed."""
        new, old = set(unpacking.paths()), scan(here).get(it.name, ())
        gone = [path for path in files(here, old) if path not in new]
        for record in records(here, old):
            os.unlink(record)
        for path in sorted(new, key=is_record):
            unpacking.place(path)
        _remove(here, gone)
        self._notes.write({it.name: Note(scan(here).get(it.name), it.when, it.digest)})

    def _try_again(self, here: Environment) -> None:
        now = time.monotonic()
        due = [lack.parcel for lack in self._lacking.values() if lack.parcel.kind != "stays" and lack.retry_at <= now]
        if due:
            self._put_all(here, due, lambda _key, _error: None)


def _tidy(here: Environment) -> None:
    with suppress(OSError), os.scandir(here.root) as entries:
        for entry in entries:
            if entry.name.startswith(_DRAFTS) and time.time() - entry.stat().st_mtime > _ABANDONED:
                shutil.rmtree(entry.path, ignore_errors=True)


def _remove(here: Environment, paths: list[str]) -> None:
    """With their bytecode, and the directories that are empty then."""
    folders = set()
    for path in paths:
        file = os.path.join(here.root, path)
        for it in (file, importlib.util.cache_from_source(file)) if file.endswith(".py") else (file,):
            with suppress(OSError):
                os.unlink(it)
            folders.add(os.path.dirname(it))
    for folder in sorted(folders, key=len, reverse=True):
        while folder.startswith(here.site + os.sep):
            try:
                os.rmdir(folder)
            except OSError:
                break
            folder = os.path.dirname(folder)
