"""Pickle hooks that pack an object's parts separately, and those that a library's class has inherited."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, in_a_heap, with_library

PACKING = """
import pickle
class Trainer:
    def __init__(self, model): self.model, self.fitted, self.updated = model, model, [model]
    def __getstate__(self): return {"model": self.model, "rest": pickle.dumps({"fitted": self.fitted, "updated": self.updated})}
    def __setstate__(self, state): vars(self).update(pickle.loads(state.pop("rest")), **state)
class Pair:
    def __init__(self, it): self.left = self.right = it
    def __getstate__(self): return pickle.dumps(self.left), pickle.dumps(self.right)
    def __setstate__(self, state): self.left, self.right = map(pickle.loads, state)
def single(): return _ONE[0]
_ONE = [type("One", (), {"__module__": None, "__reduce__": lambda self: (single, ())})()]
"""


def test_attributes_that_a_hook_packs_apart_stay_one_object(tmp_path):
    making = "import random; trainer = lib.Trainer([0]); one = lib.single()"
    training = "trainer.updated[0][0] += 1; trainer.fitted, one is lib.single()"
    drawing = ["pair = lib.Pair(random.Random(1))", MOVE, "pair.left.random(), pair.right.random()"]
    check_beside_plain([with_library(tmp_path, PACKING), making, CRASH, training, *drawing])


def test_a_derived_value_keeps_the_fields_that_its_own_hook_forgets(tmp_path):
    source = """
import datetime, decimal
class Moment(datetime.datetime):
    def __reduce_ex__(self, protocol): return type(self), (*self.timetuple()[:6], self.microsecond, self.tzinfo)
class Price(decimal.Decimal):
    def __reduce__(self): return Price, (float(self),)
class Span(datetime.timedelta):
    def __init__(self, days): self.steps = (it for it in ())
    def __reduce__(self): return Span, (self.days,)
"""
    making = """import datetime, zoneinfo
class Time(datetime.time):
    def __reduce_ex__(self, protocol): return Time, (self.hour,)
late = lib.Moment(2024, 10, 27, 2, 30, tzinfo=zoneinfo.ZoneInfo('Europe/Berlin'), fold=1); late.label = 'second'
x = [lib.Price('0.10'), Time(2, 30, fold=1), lib.Span(3)]; many = [late.replace(second=n % 60) for n in range(2000)]"""
    asking = "late.isoformat(), late.label, many[-1].isoformat(), x"
    check_beside_plain([with_library(tmp_path, source), making, CRASH, asking, in_a_heap("x"), MOVE, asking])


def test_a_derived_value_that_its_library_finds_again_stays_that_object(tmp_path):
    source = """
import datetime, decimal
class Day(datetime.date):
    known = {}
    def __new__(cls, *parts): return cls.known.setdefault(parts, super().__new__(cls, *parts))
    def __reduce__(self): return Day, (self.year, self.month, self.day)
class Rate(decimal.Decimal):
    def __reduce__(self): return rate, (str(self),)
RATES = {"0.5": Rate("0.5")}
def rate(text): return RATES[text]
"""
    making, asking = "x = [lib.Day(2024, 1, 2), lib.rate('0.5')]", "x[0] is lib.Day(2024, 1, 2), x[1] is lib.rate('0.5')"
    check_beside_plain([with_library(tmp_path, source), making, CRASH, asking, MOVE, asking])


def test_a_value_keeps_the_attributes_that_the_hook_of_its_base_leaves_out(tmp_path):
    source = """
import datetime, decimal
class Span(datetime.timedelta):
    def __new__(cls, days=0, seconds=0, microseconds=0, *, months=0):
        made = super().__new__(cls, days + 30 * months, seconds, microseconds)
        made._months = months
        return made
class Price(decimal.Decimal):
    __slots__ = ("currency",)
    def __new__(cls, currency, amount):
        made = super().__new__(cls, amount)
        made.currency = currency
        return made
"""
    making, asking = "span, price = lib.Span(1, months=2), lib.Price('EUR', '1.5')", "span, span._months, price, price.currency"
    check_beside_plain([with_library(tmp_path, source), making, CRASH, asking, MOVE, asking])


def test_a_hook_may_note_the_id_of_its_process(tmp_path):
    source = """
import os
class Store:
    def __init__(self, name): self.name, self.pid = name, os.getpid()
    def __getstate__(self): return self.name
    def __setstate__(self, name): self.__init__(name)
"""
    check_beside_plain([with_library(tmp_path, source), "import os; store = lib.Store('a')", MOVE, "store.name, store.pid == os.getpid()"])


WRAPPER = """
import torch
class Clipped(torch.optim.Optimizer):
    def __init__(self, inner): self.inner = inner
    defaults, state, param_groups = (property(lambda self, it=it: getattr(self.inner, it)) for it in ("defaults", "state", "param_groups"))
    def step(self): self.inner.step()
"""


@pytest.mark.heavy
def test_an_optimizer_that_wraps_another_one_moves(tmp_path):
    making = "import torch; weight = torch.ones(1, requires_grad=True); it = lib.Clipped(torch.optim.SGD([weight], 0.1, momentum=0.9))"
    training = "weight.sum().backward(); it.step(); weight"
    check_beside_plain([with_library(tmp_path, WRAPPER), making, training, CRASH, training, MOVE, training])


COUNTED = """
class counted:
    def __init__(self, function): self.function = function
    def __set_name__(self, owner, name): self.owner, self.name = owner, name
    def __get__(self, it, cls=None): return self if it is None else vars(it).setdefault(self.name, Bound(self, it))
    def __reduce__(self): return getattr, (self.owner, self.name)
class Bound:
    def __init__(self, descriptor, it): self.descriptor, self.it, self._cache_hits = descriptor, it, 0
    def __call__(self): self._cache_hits += 1; return self.descriptor.function(self.it), self._cache_hits
    def __reduce__(self): return self.descriptor.__get__, (self.it,)
"""


def test_a_descriptor_whose_hook_looks_into_the_notebook_s_class_travels_with_it(tmp_path):
    making, asking = "class K:\n  @lib.counted\n  def f(self): return 7\nk = K(); k.f()", "k.f(), K().f(), k.f.descriptor is K.f"
    check_beside_plain([with_library(tmp_path, COUNTED), making, CRASH, asking, MOVE, asking])


def test_a_table_with_a_hash_for_its_frozen_instances_has_no_excuse_for_a_lost_attribute(tmp_path):
    source = """
class Table(dict):
    def __init__(self, parent=None): self._links = {"parent": parent, "size": 1}
    def __hash__(self): raise TypeError("it is not frozen")
    def __getstate__(self): return {"_links": {"size": 1}}
"""
    check_beside_plain([with_library(tmp_path, source), "x = lib.Table([1])", MOVE, "x._links"])
