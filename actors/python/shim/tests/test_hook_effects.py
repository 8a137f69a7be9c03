"""A plain kernel calls no pickle hooks, so those that nbos calls must leave no trace."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import moving

HOOKS = """
import logging, sys, warnings
class Deletes:
    def __init__(self, part=None): self.first, self.part, self.last = 1, part or [2], 3
    def __getstate__(self):
        state = self.__dict__
        del state["part"]
        return state
class Replaces(Deletes):
    def __getstate__(self):
        state = {"all": vars(self)}
        state["all"]["part"] = None
        return state
    def __setstate__(self, state): vars(self).update(state["all"])
class Fails(Deletes):
    def __reduce__(self): raise TypeError(vars(self).pop("part"))
class Assigns(Deletes):
    def __getstate__(self):
        self.part, self.last = None, None
        return self.__dict__.copy()
class Forgets(Deletes):
    def __getstate__(self):
        if self.part: del self.part
        return self.__dict__
class Empties(Deletes):
    def __getstate__(self):
        self.part = []
        return vars(self)
class ClosesAndNotes:
    def __init__(self): self.file, self.is_open = None, False
    def read(self):
        if not self.is_open: self.file, self.is_open = open(__file__), True
        return self.file.seek(0)
    def __getstate__(self):
        self.file.close()
        self.is_open = False
        return {"file": None, "is_open": False}
class Closes:
    file = None
    def read(self):
        self.file = self.file or open(__file__)
        return self.file.seek(0)
    def __getstate__(self):
        self.file = self.file and self.file.close()
        return self.__dict__
class ClosesInHelper(Closes):
    def close(self): return self.file and self.file.close()
    def __getstate__(self):
        self.file = self.close()
        return self.__dict__
class Shares:
    def __init__(self): self.settings = {"first": 1, "callback": len, "cache": [2], "last": 3}
    def __getstate__(self):
        state = self.__dict__.copy()
        state["settings"]["callback"] = None
        state["settings"].pop("cache", None)
        return state
class Converts(Shares):
    def __getstate__(self):
        self.settings["first"], self.settings["version"] = str(self.settings["first"]), 2
        return self.__dict__
    def __setstate__(self, state):
        self.settings = {**state["settings"], "first": int(state["settings"]["first"] + "")}
        del self.settings["version"]
class ClosesEntry:
    def __init__(self): self.files = {}
    def read(self):
        self.files["own"] = self.files.get("own") or open(__file__)
        return self.files["own"].seek(0)
    def __getstate__(self):
        if self.files.get("own"): self.files["own"].close()
        self.files["own"] = None
        return self.__dict__
class Speaks:
    def __getstate__(self):
        print("saving"); print("saving", file=sys.stderr); logging.warning("saving"); warnings.warn("saving")
        logging.getLogger("lib").error("saving")
        return {}
"""


@pytest.mark.parametrize("count", [1, pytest.param(1500, marks=pytest.mark.heavy)])
def test_a_hook_that_drops_attributes_through_self_damages_nothing(tmp_path, count):
    """The guides of Pyro drop their model in this way."""
    making = f"x = [it([n]) for n, it in enumerate((lib.Assigns, lib.Forgets, lib.Empties) * {count})]"
    asking = "print([sorted(vars(it).items()) for it in x[:3] + x[-3:]])"
    check_beside_plain([with_library(tmp_path, HOOKS), making, asking, MOVE, asking, CRASH, asking])


@pytest.mark.parametrize("count", [1, pytest.param(1500, marks=pytest.mark.heavy)])
def test_a_hook_that_edits_the_attributes_in_place_of_a_copy_damages_nothing(tmp_path, count):
    making, asking = f"x = [it() for it in (lib.Deletes, lib.Replaces) * {count}]", "{(it.first, str(it.part)) for it in x}"
    check_beside_plain([with_library(tmp_path, HOOKS), making, "[list(vars(it)) for it in x[:2]]", asking, MOVE, asking, CRASH, asking])


def test_the_same_holds_for_the_notebook_s_hooks_and_for_one_that_fails(tmp_path):
    with moving() as session:
        session.run(with_library(tmp_path, HOOKS), HOOKS, "import socket; a, b = Deletes(socket.socket()), lib.Fails()")
        assert session.run("type(a.part).__name__, b.part") == "('socket', [2])"


@pytest.mark.parametrize("cls", ["Shares", "Converts"])
def test_neither_does_a_hook_that_edits_a_dictionary_in_an_attribute(tmp_path, cls):
    """The results of statsmodels drop their callback in this way."""
    making, asking = f"x = lib.{cls}()", "print(x.settings); x.settings['last'] += 1"
    check_beside_plain([with_library(tmp_path, HOOKS), making, asking, asking, CRASH, asking, MOVE, asking])


@pytest.mark.parametrize("cls", ["Closes", "ClosesEntry", "ClosesAndNotes", "ClosesInHelper"])
def test_what_the_hook_sets_on_purpose_is_not_put_back(tmp_path, cls):
    check_beside_plain([with_library(tmp_path, HOOKS), f"it = lib.{cls}(); it.read()", "it.read()"])


def test_a_hook_prints_logs_and_warns_only_when_the_notebook_calls_it(tmp_path):
    with moving() as session:
        session.run(with_library(tmp_path, HOOKS) + ", logging, pickle", "logging.getLogger('lib').addHandler(logging.FileHandler('log'))")
        made = session.attempt("it = lib.Speaks()")
        assert made.text == made.stderr == ""
        assert session.run("logging.root.handlers, open('log').read()") == "([], '')"
        called = session.attempt("pickle.dumps(it);")
        assert called.text == "saving\n" and "WARNING:root:saving" in called.stderr


LAZY = """
ROWS = [1]
class Query:
    def __init__(self): self._result = None
    def _fetch(self):
        if self._result is None: self._result = list(ROWS)
    def __iter__(self):
        self._fetch()
        return iter(self._result)
    def __getstate__(self):
        self._fetch()
        return {**self.__dict__, "version": 1}
    def __setstate__(self, state):
        assert state["version"] == 1
        self.__dict__.update(state)
class Writer:
    def __init__(self): self.pending, self.batches = [], []
    def flush(self):
        if self.pending: self.batches.append(self.pending); self.pending = []
    def __getstate__(self):
        self.flush()
        return self.__dict__.copy()
class Packed:
    def __init__(self): self.rows, self.text = [1, 2], None
    def pack(self): self.text = repr(self.rows)
    def __getstate__(self):
        self.pack()
        return {**self.__dict__, "rows": None}
    def __setstate__(self, state): self.rows, self.text = eval(state["text"]), state["text"]
"""


@pytest.mark.parametrize("count", [1, pytest.param(1500, marks=pytest.mark.heavy)])
def test_a_lazy_object_does_its_work_only_when_the_notebook_asks(tmp_path, count):
    making = f"queries = [lib.Query() for _ in range({count})]; writer, packed = lib.Writer(), lib.Packed(); writer.pending.append(1)"
    asking = "{tuple(it) for it in queries}, writer.pending, writer.batches, packed.rows"
    check_beside_plain([with_library(tmp_path, LAZY), making, "len(queries)", MOVE, CRASH, "lib.ROWS.append(2)", asking, MOVE, asking])
