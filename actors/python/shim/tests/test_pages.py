"""Written pages say which chunks are hashed. Every result is compared with a hash of all bytes."""

from __future__ import annotations

import ctypes
import mmap
import os
import platform
import random
import struct
import subprocess
import sys
import threading
import traceback
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from blake3 import blake3
from replica import Child, environment
from test_idle_threads import until
from xxhash import xxh3_128_digest

from nbos_kernel.internal.wire import pages
from nbos_kernel.wire.chunks import CHUNK, TRACKED, Chunks, Interrupted

PAGE = mmap.PAGESIZE
LIBC = ctypes.CDLL(None)
WORD = ctypes.c_size_t
USERFAULTFD = {"x86_64": 323, "aarch64": 282}.get(platform.machine(), -1)
MAP_FIXED, MADV_PAGEOUT, MREMAP_TO = 0x10, 21, 3
MADV_FREE = 8


def linux_can() -> bool:
    """The scanner is not asked, so that a fault in it cannot skip its tests."""
    if (faults := LIBC.syscall(USERFAULTFD, 1)) < 0:
        return False
    with open(faults):
        return LIBC.ioctl(faults, WORD(0xC018AA3F), (WORD * 3)(0xAA, 1 << 15)) == 0


pytestmark = [
    pytest.mark.skipif(not linux_can(), reason="this Linux does not track written pages"),
    pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning"),
]


def memory(size: int = 3 * CHUNK, *, is_huge: bool = False) -> mmap.mmap:
    made = mmap.mmap(-1, size, mmap.MAP_PRIVATE)
    with suppress(OSError):
        made.madvise(mmap.MADV_HUGEPAGE if is_huge else mmap.MADV_NOHUGEPAGE)
    ctypes.memset(address(made), 1, size)
    return made


def address(data: Any) -> int:
    return ctypes.addressof(ctypes.c_char.from_buffer(data))


def parts(data: Any) -> list[memoryview]:
    return [memoryview(data)[at : at + CHUNK] for at in range(0, len(data), CHUNK)]


def hashed(data: Any, chunks: Chunks | None = None) -> int:
    """Checks a buffer's digest, and gives the bytes that were hashed for it."""
    chunks = chunks or Chunks()
    before = chunks.hashed
    assert chunks.digest(data) == xxh3_128_digest(b"".join(map(xxh3_128_digest, parts(data))))
    return chunks.hashed - before


def tracked(size: int = 3 * CHUNK, *, is_huge: bool = False) -> mmap.mmap:
    made = memory(size, is_huge=is_huge)
    assert [hashed(made), hashed(made)] == [size, 0]
    return made


def in_fork(work: Callable[[], object]) -> None:
    if (pid := os.fork()) == 0:
        try:
            work()
            os._exit(0)
        finally:
            traceback.print_exc()
            os._exit(1)
    assert os.waitpid(pid, 0)[1] == 0


def drop_privileges() -> None:
    if os.getuid() == 0:
        os.setuid(65534)
        LIBC.prctl(4, WORD(1))  # PR_SET_DUMPABLE, as starting a program does


def map_anew(data: Any, at: int, size: int) -> None:
    LIBC.mmap(WORD(address(data) + at), WORD(size), 3, mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS | MAP_FIXED, -1, WORD(0))


@pytest.mark.parametrize("is_huge", [False, True])
def test_one_written_byte_costs_one_chunk(is_huge: bool) -> None:
    data, chunks = memory(is_huge=is_huge), Chunks()
    first = chunks.put(data)
    assert chunks.put(data) == first and (chunks.hashed, chunks.sent) == (3 * CHUNK, CHUNK)
    data[CHUNK + 5] = 2
    assert chunks.put(data)["chunks"] == [blake3(part).hexdigest() for part in parts(data)]
    assert hashed(data) == 0 and (chunks.hashed, chunks.sent) == (4 * CHUNK, 2 * CHUNK)
    chunks.distrusts = True
    assert hashed(data, chunks) == 3 * CHUNK
    data.close()  # fails while a view of it exists


def test_neighbours_on_the_same_pages_cost_nothing_but_the_edges_count() -> None:
    data = memory(1 << 20)
    inner = memoryview(data)[100:-100]
    hashed(inner)
    data[99] = data[-100] = 2
    assert hashed(inner) == 0
    for at in (0, -1):
        inner[at] = 2
        assert hashed(inner) == len(inner)


def test_a_look_at_one_view_hides_no_write_from_another() -> None:
    data = tracked()
    inner = memoryview(data)[CHUNK + 7 : CHUNK + 300_000]
    inner[100_000] = 2
    assert [hashed(it) for it in (inner, data, inner, data)] == [len(inner), CHUNK, 0, 0]


@pytest.mark.parametrize("is_huge", [False, True])
def test_discarded_and_remapped_pages_count_as_written(is_huge: bool) -> None:
    data = tracked(is_huge=is_huge)
    data.madvise(mmap.MADV_DONTNEED, 0, CHUNK)
    assert hashed(data) == CHUNK
    map_anew(data, CHUNK, PAGE)
    assert hashed(data) == CHUNK
    data.madvise(MADV_FREE, 2 * CHUNK, CHUNK)
    data.madvise(MADV_PAGEOUT, 2 * CHUNK, CHUNK)
    hashed(data)


def test_protected_pages_that_move_onto_others_count_as_written() -> None:
    data = tracked()
    data[5] = 2
    hashed(data)
    LIBC.mremap(WORD(address(data)), WORD(CHUNK), WORD(CHUNK), MREMAP_TO, WORD(address(data) + CHUNK))
    map_anew(data, 0, CHUNK)
    assert data[CHUNK + 5] == 2 and hashed(data) >= 2 * CHUNK


def test_no_mapping_is_split() -> None:
    data = memory()
    for at in range(100, CHUNK, 4 * TRACKED):
        hashed(memoryview(data)[at : at + TRACKED])
    data.resize(4 * CHUNK)  # mremap refuses to grow several mappings
    hashed(data)


def test_writes_of_system_calls_succeed_and_count() -> None:
    data = tracked()
    with open("/dev/zero", "rb", buffering=0) as zeros:
        assert zeros.readinto(memoryview(data)[5000:25000]) == 20000
    assert hashed(data) == CHUNK


@pytest.mark.parametrize("flags", [mmap.MAP_SHARED, mmap.MAP_PRIVATE])
def test_the_mapping_of_a_new_file_is_always_hashed(tmp_path: Path, flags: int) -> None:
    with open(tmp_path / "file", "w+b", buffering=0) as file:
        file.truncate(1 << 20)
        data = mmap.mmap(file.fileno(), 0, flags)
        hashed(data)
        os.pwrite(file.fileno(), b"x", 50_000)
        assert hashed(data) == len(data)


def test_a_private_mapping_is_hashed_only_after_a_change_of_it_or_of_its_file(tmp_path: Path) -> None:
    if subprocess.check_output(["stat", "-fc%T", tmp_path]).strip() == b"tmpfs":
        pytest.skip("files in memory are not tracked")

    def mapped(name: str, flags: int = mmap.MAP_PRIVATE) -> mmap.mmap:
        with open(tmp_path / name, "r+b") as file:
            return mmap.mmap(file.fileno(), 0, flags)

    for name in (names := ("shared before", "own", "written", "shared later", "deleted")):
        (tmp_path / name).write_bytes(b"1" * 2 * CHUNK)
        if name == "shared before":
            (writer := mapped(name, mmap.MAP_SHARED))[9] = 2
    shared, own, written, later, deleted = map(mapped, names)
    until(lambda: not sum(map(hashed, (own, written, later, deleted))))
    own[CHUNK + 9] = 2
    assert [hashed(own), hashed(own)] == [CHUNK, 0]
    own.madvise(mmap.MADV_DONTNEED, CHUNK, PAGE)
    assert own[CHUNK + 9] == ord("1") and hashed(own) == CHUNK
    hashed(shared)
    writer[9] = mapped("shared later", mmap.MAP_SHARED)[9] = 3
    with open(tmp_path / "written", "r+b", buffering=0) as one, open(tmp_path / "deleted", "r+b", buffering=0) as other:
        (tmp_path / "deleted").unlink()
        for byte in b"x", b"y":
            one.write(byte), other.write(byte)
            assert [hashed(it) for it in (shared, written, later, deleted)] == [2 * CHUNK] * 4


def test_a_forked_child_changes_shared_memory_and_hides_nothing() -> None:
    shared, data = mmap.mmap(-1, 1 << 20), tracked()
    hashed(shared)
    data[5] = 2

    def work() -> None:
        shared[50_000] = data[CHUNK + 5] = 3
        assert [hashed(data), hashed(data)] == [len(data), 0]

    in_fork(work)
    assert [hashed(shared), hashed(data)] == [len(shared), CHUNK]


def test_tracking_goes_on_after_a_cell_has_closed_all_descriptors() -> None:
    def work() -> None:
        data = tracked()
        os.closerange(3, 1000)
        own = [os.open("/dev/zero", os.O_RDONLY) for _ in range(100)]
        data[5] = 2
        assert hashed(data) and not hashed(data)
        assert all(os.read(it, 1) == b"\0" for it in own)

    in_fork(work)


def test_an_account_without_privileges_tracks_pages() -> None:
    def work() -> None:
        drop_privileges()
        test_writes_of_system_calls_succeed_and_count()

    in_fork(work)


def test_everything_is_hashed_where_seccomp_refuses_the_call() -> None:
    def work() -> None:
        # The filter answers userfaultfd with EPERM, and allows all else.
        rules = [(0x20, 0, 0, 0), (0x15, 0, 1, USERFAULTFD), (6, 0, 0, 0x50001), (6, 0, 0, 0x7FFF0000)]
        code = bytearray(b"".join(struct.pack("HBBI", *rule) for rule in rules))
        assert LIBC.prctl(38, *map(WORD, (1, 0, 0, 0))) == LIBC.prctl(22, WORD(2), (WORD * 2)(len(rules), address(code))) == 0
        data = memory(1 << 20)
        assert hashed(data) == hashed(data) == len(data) and "not permitted" in pages.why_untracked()

    in_fork(work)


def test_a_written_buffer_is_hashed_while_a_direct_read_may_be_under_way() -> None:
    written, other = tracked(), tracked()
    try:
        direct = os.open(__file__, os.O_RDONLY | os.O_DIRECT)
    except OSError:
        pytest.skip("this file system has no direct reads")
    with open(direct):
        pages.code_runs()
        os.readv(direct, [memoryview(written)[PAGE : 2 * PAGE]])
        assert [hashed(written), hashed(written), hashed(other)] == [len(written), len(written), 0]
    assert hashed(written) and not hashed(written)


@pytest.mark.parametrize("keeps_privileges", [False, True])
def test_memory_that_io_uring_has_pinned_is_always_hashed(keeps_privileges: bool) -> None:
    def work() -> None:
        if not keeps_privileges:
            drop_privileges()  # Linux does not count what io_uring pins for root
        data, ring = tracked(1 << 20), LIBC.syscall(425, 1, (WORD * 15)())
        pages.code_runs()
        assert LIBC.syscall(427, ring, 0, (WORD * 2)(address(data) + 8 * PAGE, PAGE), 1) == 0  # io_uring_register
        assert hashed(data) == hashed(data) == len(data)

    if (ring := LIBC.syscall(425, 1, (WORD * 15)())) < 0:
        pytest.skip("io_uring is forbidden")
    os.close(ring)
    in_fork(work)


@pytest.mark.heavy
def test_memory_that_cuda_knows_is_always_hashed_and_a_suspended_driver_is_not_asked(tmp_path: Path) -> None:
    driver = "unsigned long at, calls; int cuPointerGetAttribute(void *o, int a, unsigned long p) { calls++; return p - at >= 1 << 20; }"
    subprocess.run("cc -shared -fPIC -xc - -o cuda -Wl,-soname,libcuda.so.1".split(), input=driver.encode(), cwd=tmp_path, check=True)
    code = f"""from test_pages import *
before_the_driver = tracked()
cuda = ctypes.CDLL({str(tmp_path / "cuda")!r})
known, other, calls = memory(), tracked(), WORD.in_dll(cuda, "calls")
WORD.in_dll(cuda, "at").value = address(known) + CHUNK
assert hashed(known) == hashed(known) == len(known)
pages.is_cuda_suspended, calls.value, other[5] = True, 0, 2
assert hashed(other) and not calls.value"""
    subprocess.run([sys.executable, "-c", code], cwd=Path(__file__).parent, env=environment(), check=True)


def is_protected(at: int) -> bool:
    with open("/proc/self/pagemap", "rb") as pagemap:
        return bool(struct.unpack("Q", os.pread(pagemap.fileno(), 8, at // PAGE * 8))[0] >> 57 & 1)


def test_a_buffer_that_every_cell_rewrites_has_no_protection_until_a_cell_leaves_it_alone() -> None:
    def work() -> None:
        data, seen = tracked(1 << 20), []
        for value in (2, 3, 4, 5, None, None):
            pages.code_runs()
            seen.append(is_protected(address(data)))
            if value:
                ctypes.memset(address(data), value, len(data))
            hashed(data)
            assert hashed(data) == 0
        assert seen == [True, True, False, False, False, True]

    in_fork(work)


def test_a_pickle_is_not_protected() -> None:
    data = b"p" * (1 << 20)
    Chunks().put(data)
    assert not is_protected(id(data) + 3 * PAGE)


def test_an_edge_that_a_thread_changes_and_restores_during_a_look_leaves_no_wrong_fingerprint() -> None:
    inner = memoryview(memory(1 << 20))[100:]
    _, note = pages.look(inner, 1)
    copy = memoryview(b"\2" + bytes(inner[1:]))
    note(0, copy, xxh3_128_digest(copy))
    assert hashed(inner) == len(inner)


def test_a_kernel_hashes_one_chunk_for_one_written_element(child: Child) -> None:
    count = "print(get_ipython().kernel._state.chunks.hashed)"
    child.execute(f"import numpy; a = numpy.ones({4 * CHUNK}, 'u1')")
    before = int(child.execute(count).text)
    assert len(child.execute("a[50_000] = 2").chunks) == 1
    assert CHUNK <= int(child.execute(count).text) - before < 3 * CHUNK


class World:
    """Mapped and allocated buffers, each with views that overlap."""

    def __init__(self, seed: int) -> None:
        self.random, self.chunks = random.Random(seed), Chunks()
        self.chunks.send = self.verify
        self.buffers = [self.make() for _ in range(5)]

    def verify(self, name: str, data: memoryview) -> None:
        assert blake3(data).hexdigest() == name

    def make(self) -> Any:
        # There are few sizes, so that new buffers get the addresses of old ones.
        size, kind = self.random.choice([40 * PAGE, 40 * PAGE, 200 * PAGE, CHUNK + 40 * PAGE]), self.random.randrange(4)
        return memory(size, is_huge=kind == 1) if kind < 2 else bytearray(self.random.randbytes(1)) * size

    def view(self, data: Any) -> memoryview:
        return memoryview(data)[self.random.choice([slice(None), slice(None), slice(5000, -77), slice(-TRACKED - 9, None)])]

    def place(self, view: memoryview) -> int:
        near = self.random.choice([0, CHUNK, self.random.randrange(len(view))])
        return (near + self.random.randrange(-PAGE, PAGE)) % len(view)

    def step(self) -> None:
        number = self.random.randrange(len(self.buffers))
        if self.random.random() < 0.1:
            self.buffers[number] = None
            if self.random.random() < 0.5 and hasattr(LIBC, "malloc_trim"):
                LIBC.malloc_trim(0)
            self.buffers[number] = self.make()
        steps = [self.write, self.write, self.stride, self.discard, self.interrupt, self.race, self.name, lambda _: pages.code_runs()]
        self.random.choice(steps)(self.view(self.buffers[number]))
        hashed(self.view(self.random.choice(self.buffers)))

    def write(self, view: memoryview) -> None:
        view[self.place(view)] ^= 1

    def stride(self, view: memoryview) -> None:
        for at in range(0, len(view), self.random.choice([PAGE, 2 * PAGE])):
            view[at] ^= 2

    def discard(self, view: memoryview) -> None:
        if isinstance(data := view.obj, mmap.mmap):
            at = self.random.randrange(0, len(data), PAGE)
            size = self.random.choice([PAGE, len(data) - at])
            data.madvise(mmap.MADV_DONTNEED, at, size) if self.random.random() < 0.5 else map_anew(data, at, size)

    def name(self, view: memoryview) -> None:
        layout = self.chunks.put(view)
        assert layout["chunks"] == [blake3(part).hexdigest() for part in parts(view)]
        self.chunks.hold([{"key": str(self.random.randrange(5)), "names": [], "buffers": [layout]}], [])

    def interrupt(self, view: memoryview) -> None:
        def check() -> None:
            if self.random.random() < 0.4:
                raise Interrupted

        chunks = Chunks()
        chunks.check = check
        with suppress(Interrupted):
            self.random.choice([chunks.put, chunks.digest])(view)

    def race(self, view: memoryview) -> None:
        places, ended = [address(view) + self.place(view) for _ in range(3)], threading.Event()

        def write(own: random.Random) -> None:
            while not ended.is_set():
                ctypes.memset(own.choice(places), own.randrange(2), 1)

        thread = threading.Thread(target=write, args=(random.Random(self.random.random()),))
        self.chunks.copies = True
        thread.start()
        try:
            for look in self.random.choices([self.chunks.put, self.chunks.digest], k=2):
                look(view)
        finally:
            ended.set()
            thread.join()
        self.chunks.copies = False


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.heavy) for seed in range(1, 40))])
def test_no_change_is_missed(seed: int) -> None:
    world = World(seed)
    for _ in range(400):
        world.step()
