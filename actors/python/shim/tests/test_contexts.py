"""The context variables of a notebook."""

import pytest
from beside import CRASH, MOVE, check_beside_plain
from moving import moving


def test_a_value_of_none_is_not_taken_for_the_default():
    check_beside_plain(["import contextvars; x = contextvars.ContextVar('x', default=1); x.set(None);", CRASH, "print(x.get())"])


@pytest.mark.parametrize("made", ["held = decimal.getcontext()", "held = decimal.Context(); decimal.setcontext(held)"])
def test_a_variable_stays_the_context_of_decimals_while_that_has_its_first_options(made):
    check_beside_plain(["import decimal", made, MOVE, "held.prec = 6", "decimal.Decimal(1) / 3", CRASH, "held is decimal.getcontext()"])


def test_a_held_table_of_traps_is_pinned_and_the_rest_moves():
    with moving() as session:
        session.run("import decimal; traps = decimal.getcontext().traps; traps[decimal.Inexact] = True")
        session.crash()
        assert session.pinned() == ["traps"]
        assert session.run("decimal.getcontext().traps[decimal.Inexact]") == "True"
