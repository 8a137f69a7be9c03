"""A small private mapping of a file travels with its content. Any other mapping stays."""

from __future__ import annotations

import pytest
from beside import CRASH, MOVE, check_beside_plain
from moving import moving

BEGIN = "import mmap, os, numpy as np; open('a', 'wb').write(bytes(range(256)) * 64); file = open('a', 'r+b')"


def test_a_private_mapping_moves_with_its_position_and_its_arrays():
    made = "it = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY); it.read(6); rows = np.ndarray((4, 4), 'u1', it, 4); row = rows[1]"
    asked = "it.tell(), it[:12], it.size(), row, rows.base is it, open('a', 'rb').read(12)"
    ended = "del rows, row; it.close()"
    check_beside_plain([BEGIN, made, MOVE, "row[0] = 99", CRASH, asked, "it[9] = 77", CRASH, asked, ended, MOVE, "it.closed"])


@pytest.mark.parametrize(
    "made",
    [
        "it = mmap.mmap(file.fileno(), 0)",
        "it = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)",
        "it = mmap.mmap(file.fileno(), 100, access=mmap.ACCESS_COPY)",
        "it = mmap.mmap(file.fileno(), 100, access=mmap.ACCESS_COPY, offset=4096)",
        "file.truncate(1 << 30); it = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY)",
        "it = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY); file.truncate(0)",
    ],
)
def test_a_mapping_stays_if_it_is_shared_or_partial_or_large_or_has_lost_its_content(made):
    with moving() as session:
        session.run(BEGIN, made)
        assert session.pinned() == ["it"]
