"""Variables whose names IPython or nbos use too."""

import pytest
from beside import CRASH, MOVE, check_beside_plain


@pytest.mark.parametrize("value", ["[1, 2]", "5", "type('A', (), {})"])
def test_a_variable_may_have_a_name_of_the_history(value) -> None:
    names = "In, Out, _dh, _i0, _i1, _i99"
    made = f"kept = [{value} for _ in range(6)]; {names} = kept"
    asking = f"print({names}, kept, Out is kept[1])"
    check_beside_plain(["pass", made, MOVE, asking, CRASH, asking, "Out = _i1 = 'text'", MOVE, asking, CRASH, asking])


def test_an_input_takes_its_name_from_a_variable() -> None:
    check_beside_plain(["_i2 = [1]", MOVE, "pass", MOVE, "print(_i2)", CRASH, "print(_i2)"])


def test_the_history_stays_the_shells_own_under_another_name() -> None:
    check_beside_plain(["inputs, outputs = In, Out; In = Out = 0", "7", CRASH, "8", MOVE, "print(inputs[2:4], outputs, In)"])


def test_the_namespace_may_have_any_keys() -> None:
    made = "keys = 2024, (1, 'a'), None, '@cwd', '@place:x'\nfor key in keys: globals()[key] = [key]\nfirst = globals()[2024]"
    asking = "print([globals().get(it) for it in keys], first is globals().get(2024))"
    changed = "globals()[None].append(2); del globals()[2024]"
    check_beside_plain([made, MOVE, asking, "first.append(1)", CRASH, asking, changed, MOVE, asking, CRASH, asking])
