"""A library's object that has noted its process or thread must not take a move for a fork."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import moving

pytestmark = pytest.mark.heavy

# Kernels with this variable do not come from one zygote, and so have different numbers for their main threads.
APART = {"NBOS_WITHOUT_KINDS": ""}
SOURCE = """
import os, random, threading
class Sampler:
    _pid = None
    def use(self):
        if self._pid != os.getpid(): self._pid, self.source = os.getpid(), random.Random(1)
        return self.source.random()
class InSlots:
    __slots__ = "_pid", "source"
    def __init__(self): self._pid = None
    use = Sampler.use
class Pool(Sampler, threading.local): pass
class Owned:
    def __init__(self): self.owner = threading.get_ident()
    def use(self): return self.owner == threading.current_thread().ident
class ByThread:
    def __init__(self): self.calls = {}
    def use(self):
        self.calls.setdefault(threading.get_ident(), []).append(1)
        return list(self.calls.values())
class Freeing(Sampler):
    def __del__(self): pass
class Starting(Sampler):
    def start(self): threading.Thread().start()
"""


@pytest.mark.parametrize("cls", ["Sampler", "InSlots", "Pool", "Owned", "ByThread"])
def test_the_copy_belongs_to_its_new_process(tmp_path, cls):
    steps = [f"it = lib.{cls}(); it.use()", MOVE, "it.use()", MOVE, MOVE, "it.use()", CRASH, "it.use()"]
    check_beside_plain([with_library(tmp_path, SOURCE), *steps], **APART)


@pytest.mark.parametrize("cls", ["Freeing", "Starting"])
def test_an_object_with_resources_of_its_process_sees_the_change(tmp_path, cls):
    with moving() as session:
        earlier = session.run(with_library(tmp_path, SOURCE), f"import os; it = lib.{cls}(); it.use(); os.getpid()")
        session.move()
        assert session.run("it._pid") == earlier != session.run("os.getpid()")
