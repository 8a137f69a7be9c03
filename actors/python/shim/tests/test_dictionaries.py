"""The result of ``vars`` stays the dictionary of its object, whatever the pickle hooks of its class do."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library

SMALL = """
import ast, collections, concurrent.futures, functools, io, random, types
class Error(Exception): pass
class Space(types.SimpleNamespace): pass
objects = [types.SimpleNamespace(), Space(a=1), KeyError(1), Error(), functools.partial(len), collections.Counter('a'), ast.parse('1')]
objects += concurrent.futures.Future(), random.Random(1), io.StringIO()
"""
LARGE = """
import pandas as pd, torch, matplotlib.lines, sklearn.linear_model
objects = [pd.DataFrame({'a': [1]}), torch.nn.Linear(1, 1), torch.ones(2), torch.optim.SGD([torch.ones(1)])]
objects += matplotlib.lines.Line2D([1], [1]), sklearn.linear_model.LinearRegression()
"""


@pytest.mark.parametrize("making", [SMALL, pytest.param(LARGE, marks=pytest.mark.heavy)], ids=["small", "large"])
@pytest.mark.parametrize("name, more", [("a", 0), ("z", 2000)])
def test_a_write_to_it_is_an_attribute(making, name, more):
    holding = f"{name} = [*map(vars, objects), *({{}} for _ in range({more}))]"
    change = f"for table in {name}: table['note'] = table.get('note', 0) + 1"
    asking = "[getattr(it, 'note', None) for it in objects]"
    check_beside_plain([making, holding, MOVE, change, asking, CRASH, change, asking])


def test_a_partial_gets_no_dictionary():
    check_beside_plain(["from functools import partial; first = partial(max, [])", "partial(first, [1]).func is max"])


def test_an_output_shows_what_a_later_fit_has_found():
    making = "from sklearn.linear_model import Ridge; model = Ridge(); vars(model)"
    check_beside_plain([making, MOVE, "model.fit([[0], [1]], [0, 1]);", "print(Out[1]['coef_'], list(Out[1]))"])


def test_a_dictionary_that_a_hook_gives_to_others_stays_the_objects(tmp_path):
    source = """
class Viewed:
    def __init__(self): self.view = [vars(self)]
    def __setstate__(self, state): vars(self).update(state); self.__init__()
"""
    check_beside_plain([with_library(tmp_path, source), "x = lib.Viewed()", CRASH, "x.n = 1; x.view[0]['n']"])


def test_an_attribute_of_an_ordered_dictionary_stays_the_list_of_its_variable():
    making = "import collections; x = collections.OrderedDict(); x.notes = notes = []; own = vars(x)"
    check_beside_plain([making, "notes.append(1)", CRASH, "x.notes, x.notes is notes, own is vars(x)"])
