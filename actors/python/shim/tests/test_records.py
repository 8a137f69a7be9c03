"""Thousands of records, tensors or images: a cell costs what it changes, and their copies are whole."""

from __future__ import annotations

import pytest
from test_heaps import fails
from test_reading import Watched, needs_torch, session  # noqa: F401

# ruff: noqa: F811 - the fixture is imported

LIBRARY = """
import dataclasses, os
@dataclasses.dataclass(slots=True, frozen=True)
class Frozen:
    n: list
class Slots:
    __slots__ = ('n', 'pid')
    def __init__(self, n): self.n, self.pid = n, os.getpid()
    def __getstate__(self): return self.n, self.pid
    def __setstate__(self, state): self.n, self.pid = state
class Renewed(Slots):
    def __setstate__(self, state): self.n, self.pid = state[0], os.getpid()
class Reset(Slots):
    def __setstate__(self, state): self.n, self.pid = state[0], None
class Listed(Slots):
    loaded = []
    def __setstate__(self, state): self.n, self.pid = state; self.loaded.append(1)
"""
CLASSES = """
import collections, os, types, lib
class Dotted(dict):
    __getattr__ = dict.get
    def __setitem__(self, *_): 1 / 0
class Same(dict):
    def __init__(self, **own): super().__init__(own); self.__dict__ = self
class Made:
    def __new__(cls, n): return object.__new__(cls)
    def __init__(self, n): self.n = n
"""
# The maker of a record with a list, and the way to that list.
RECORDS = {
    "lib.Frozen([i])": ".n",
    "lib.Slots([i])": ".n",
    "Dotted(n=[i])": ".n",
    "Same(n=[i])": ".n",
    "Made([i])": ".n",
    "types.SimpleNamespace(n=[i])": ".n",
    "collections.OrderedDict(z=1, n=[i])": "['n']",
    "collections.deque([[i]], 3)": "[0]",
}


@pytest.fixture
def records(session: Watched) -> Watched:
    (session.folder / "lib.py").write_text(LIBRARY)
    session.run(CLASSES)
    return session


def test_records_with_needless_hooks_are_scanned(records: Watched) -> None:
    checks = []
    for n, (make, way) in enumerate(RECORDS.items()):
        records.run(f"a{n} = [{make} for i in range(3000)]")
        records.reads(f"b{n} = a{n}[7]{way}; b{n}.append(1)", 400_000)
        checks += f"a{n}[7]{way} is b{n} == [7, 1]", f"[type({make}) for i in 'i'] == [type(a{n}[0])]"
    records.run("a6[1].move_to_end('z'); a2.append(Dotted(zip(range(9000), a2 * 3))); own = vars(a5[0]); a7[2].append((a7[2],))")
    checks += "list(a6[1]) == ['n', 'z']", "a7[0].maxlen == 3", "a2[-1][8999] is a2[2999]", "vars(a3[0]) is a3[0]", "a5[0].n is own['n']"
    assert fails(records, checks) == "[]"


def test_hooks_that_do_more_than_pass_slots_still_run(records: Watched) -> None:
    records.run("a, b, c = ([cls(i) for i in range(1500)] for cls in (lib.Renewed, lib.Reset, lib.Listed))")
    assert records.run("lib.Listed.loaded").text == "[]"
    assert fails(records, ["a[9].pid == os.getpid()", "b[9].pid is None", "len(lib.Listed.loaded) == 1500"]) == "[]"


TENSORS = """
import torch, numpy as np
table = torch.arange(6000.).reshape(2000, 3)
data = [(torch.tensor([i, 1]), torch.full((1, 2), i)[0], row) for i, row in enumerate(table)]
with torch.inference_mode(): inferred = torch.ones(2)
odd = [torch.tensor(1.5), torch.zeros(0), torch.rand(2, 3).T, torch.ones(1).expand(3), torch.ones(2, dtype=torch.bfloat16), inferred]
odd += [torch.tensor([1j]).conj(), torch.ones(2, requires_grad=True), torch.eye(2).to_sparse(), torch.ones(2).view(torch.int32)]
odd += [torch.arange(9)[4::2].detach(), torch.empty(1, device='meta'), torch.ones(1), *range(1000)]
odd[12].label = 'named'
"""


@needs_torch
def test_small_tensors_are_scanned_and_keep_their_memory_in_common(session: Watched) -> None:
    session.run(TENSORS)
    session.reads("first = data[0][0]")
    session.reads("data[5][0].data[1] = -1; data[6][1][0] = -2", 400_000)
    # So many objects of compiled code give the group a seal, which must not hide a new holder of some memory.
    session.run("data.append([bytearray(1) for _ in range(9000)])")
    for cell in ("a = data[1][0].detach()", "b = data[2][1]._base", "c = data[3][0].numpy()", "d = data[4][0].untyped_storage()"):
        session.run(cell)
        assert {"data", cell[0]} <= set(session.manifest.groups["a"][1]["names"])
    show = "print([(it, it.stride(), it.is_inference(), it._base, vars(it)) for it in odd[:13]], data[5:7])"
    assert session.after_a_crash(show) == session.run(show).text.strip()
    checks = ["first is data[0][0]", "a.data_ptr() == data[1][0].data_ptr()", "b is data[2][1]._base", "data[9][2]._base is table._base"]
    assert fails(session, [*checks, "c.ctypes.data == data[3][0].data_ptr()", "d.data_ptr() == data[4][0].data_ptr()"]) == "[]"


def test_small_images_are_scanned(session: Watched) -> None:
    session.run("""
from PIL import Image
images = [Image.new('RGB', (5, 3), (i % 256, 1, 2)) for i in range(3000)]
images[:0] = [Image.frombytes(mode, (3, 2), bytes(range(9, 99))) for mode in Image.MODES] + [Image.new('L', (0, 0))]
""")
    session.reads("info = images[30].info; info['dpi'] = 7", 400_000)
    session.reads("images[31].putpixel((1, 1), (9, 9, 9))", 400_000)
    show = "print([(it.mode, it.size, it.tobytes(), it.info, it.readonly) for it in images[:32]], info is images[30].info)"
    assert session.after_a_crash(show) == session.run(show).text.strip()
