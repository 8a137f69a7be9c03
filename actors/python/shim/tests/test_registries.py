"""The user's code in the tables of known libraries, for which nbos has no rule."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import moving

POINT = "import dataclasses\n@dataclasses.dataclass\nclass {}:\n    x: int\n"
IN_TORCH = {
    POINT.format("A") + "trees.register_pytree_node(A, lambda it: ([it.x], None), lambda x, _: A(*x))": "trees.tree_map(abs, A(-1))",
    POINT.format("B") + "torch.export.register_dataclass(B)": "trees.tree_map(abs, B(-2))",
    "class Base:\n    def __init_subclass__(cls): trees.register_pytree_node(cls, lambda it: ([3], None), max)\nclass C(Base): pass": (
        "trees.tree_leaves(C())"
    ),
    "@torch._dynamo.register_backend\ndef mine(graph, inputs): return graph": "'mine' in torch._dynamo.list_backends()",
    "@flops.register_flop_formula(torch.ops.aten.sin)\ndef count(*_, **__): return 7": "flops.flop_registry[torch.ops.aten.sin]()",
}
IMPORTS = "import torch, torch.utils._pytree as trees, torch.utils.flop_counter as flops"


@pytest.mark.heavy
@pytest.mark.parametrize("is_in_file", [False, True])
def test_code_that_a_call_a_decorator_or_a_base_registers_moves(is_in_file) -> None:
    pytest.importorskip("torch")
    cells, asking = [IMPORTS, *IN_TORCH], f"print({', '.join(IN_TORCH.values())})"
    if is_in_file:
        cells = ["\n".join(["%%writefile own.py", *cells]), "from own import *"]
    check_beside_plain([*cells, CRASH, asking, MOVE, asking])


def test_an_entry_moves_with_an_object_as_its_key() -> None:
    made = "import email.contentmanager as mail\nclass Key: pass\nkey = Key()"
    registered = "mail.raw_data_manager.add_set_handler(key, lambda: 7)"
    asking = "mail.raw_data_manager.set_handlers[key](), len(mail.raw_data_manager.set_handlers)"
    check_beside_plain([made, registered, CRASH, asking, MOVE, asking, registered.replace("7", "8"), MOVE, asking])


def test_an_entry_that_cannot_move_is_named_in_the_next_process() -> None:
    with moving() as session:
        session.run("import email.contentmanager as mail, functools, socket")
        session.run("mail.raw_data_manager.add_get_handler('a/b', functools.partial(lambda it: 7, socket.socket()))")
        assert session.pinned() == ["email.contentmanager.*"]
        session.crash()
        session.run("mail.raw_data_manager")
        assert "ran without the state of email.contentmanager" in session.notices[-1]


def test_ordinary_definitions_register_nothing() -> None:
    source = """
import abc, contextlib, dataclasses, enum, functools, typing, unittest
@dataclasses.dataclass(slots=True)
class A(typing.Generic[typing.AnyStr]): x: int
@enum.unique
class B(enum.Flag): ONE = 1
@functools.total_ordering
class C(abc.ABC):
    def __lt__(self, other): ...
class D(unittest.TestCase): pass
@functools.singledispatch
@contextlib.contextmanager
def f(it): yield
"""
    with moving() as session:
        names = [name for group in session.attempt(source).delta["groups"] for name in group["names"]]
        assert "f" in names and [it for it in names if "state:" in it] == session.notices == []


def test_a_variable_stays_a_table_that_is_private_or_empty_or_has_handlers() -> None:
    bound = """
import gettext, matplotlib.units as units, sklearn.metrics as metrics
from gettext import _localedirs as folders
from sklearn.metrics._scorer import _SCORERS as scorers
converters = units.registry
"""
    changed = "folders['a'] = '/b'; scorers['own'] = metrics.make_scorer(lambda a, b: 1); converters[complex] = units.DecimalConverter()"
    asking = "gettext.bindtextdomain('a'), 'own' in metrics.get_scorer_names(), type(units.registry.get_converter(1j))"
    check_beside_plain([bound, MOVE, changed, asking, CRASH, asking, "del scorers['own']", MOVE, asking])


def test_a_class_that_is_defined_again_leaves_the_entry_of_the_old_one(tmp_path) -> None:
    importing = with_library(tmp_path, "handlers = {}\ndef register(cls, handler): handlers[cls] = handler")
    made = "class A: pass\nlib.register(A, lambda: {0}); a{0} = A()"
    asking = "[lib.handlers[type(it)]() for it in (a1, a2, a3)]"
    check_beside_plain([importing, made.format(1), made.format(2), CRASH, made.format(3), CRASH, asking, MOVE, asking])
