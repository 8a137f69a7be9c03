"""Large chunks reach the node without a copy into the socket."""

import errno
import fcntl
import mmap
import os
import random
import socket
from concurrent.futures import ThreadPoolExecutor

import built_scanner  # noqa: F401 - before the shim loads it
import pytest

from nbos_kernel.internal.wire import splice
from nbos_kernel.wire import frames
from nbos_kernel.wire.chunks import CHUNK

NOISE = random.Random(0).randbytes(CHUNK)
HEADER = {"t": "chunk"}


@pytest.fixture
def ends():
    kernel, node = socket.socketpair()
    kernel.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, CHUNK)
    node.settimeout(60)
    with ThreadPoolExecutor(1) as pool, kernel, node:
        yield kernel, node, pool


@pytest.mark.skipif(not hasattr(os, "splice"), reason="this Python was built without splice")
def test_the_node_reads_the_memory_itself(ends):
    kernel, node, pool = ends
    data, size, files = bytearray(NOISE), kernel.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF), len(os.listdir("/proc/self/fd"))
    sending = pool.submit(splice.send, kernel, memoryview(data))
    assert node.recv(1, socket.MSG_PEEK) == NOISE[:1]
    data[0] ^= 1
    assert frames.read_body(node, CHUNK) == data
    assert sending.result(60) == CHUNK
    assert kernel.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF) == size
    assert len(os.listdir("/proc/self/fd")) <= files


@pytest.mark.parametrize("seed", range(20))
def test_a_write_after_the_frame_does_not_reach_the_node(ends, seed):
    (kernel, node, pool), draw = ends, random.Random(seed)
    start, size = draw.randrange(4096), draw.choice([splice.LARGE, splice.LARGE + 1, draw.randrange(splice.LARGE, CHUNK - 4096)])
    data = memoryview(bytearray(NOISE))[start : start + size]

    def send_and_write():
        frames.write_frame(kernel, HEADER, [data])
        data[:] = bytes(size)

    sending, got = pool.submit(send_and_write), bytearray()
    assert frames.read_head(node) == (HEADER, size)
    while len(got) < size:
        got += node.recv(draw.randint(1, 2000))
    sending.result(60)
    assert got == NOISE[start : start + size]


@pytest.mark.parametrize("module, call, works", [(os, "pipe", 0), (fcntl, "fcntl", 0), (os, "splice", 0), (os, "splice", 2)])
def test_what_linux_refuses_is_copied(ends, monkeypatch, module, call, works):
    (kernel, node, pool), real = ends, [getattr(module, call, None)] * works

    def refused(*arguments):
        if real and real[-1]:
            return real.pop()(*arguments)
        raise OSError(errno.EPERM, "refused")

    monkeypatch.setattr(module, call, refused, raising=False)
    sending = pool.submit(frames.write_frame, kernel, HEADER, [NOISE])
    assert frames.read_frame(node) == (HEADER, NOISE)
    sending.result(60)


def test_mapped_and_untouched_memory_arrives(ends, tmp_path):
    kernel, node, pool = ends
    (tmp_path / "file").write_bytes(NOISE)
    with open(tmp_path / "file") as file:
        for data in mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ), mmap.mmap(-1, CHUNK), mmap.mmap(-1, CHUNK, mmap.MAP_PRIVATE):
            sending = pool.submit(frames.write_frame, kernel, HEADER, [data])
            assert frames.read_frame(node) == (HEADER, data[:])
            sending.result(60)


def test_the_end_of_the_node_ends_the_wait(ends):
    kernel, node, pool = ends
    sending = pool.submit(frames.write_frame, kernel, HEADER, [NOISE])
    frames.read_head(node)
    frames.read_body(node, CHUNK - 10_000)
    node.close()
    assert isinstance(sending.exception(60), OSError | None)
    with pytest.raises(OSError):
        frames.write_frame(kernel, HEADER, [NOISE])
