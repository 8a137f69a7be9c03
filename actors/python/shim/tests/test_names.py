"""The quick look at a namespace agrees with a look at every name."""

from __future__ import annotations

import random
from types import SimpleNamespace

import pytest

from nbos_kernel.internal.groups.names import Bindings


@pytest.mark.parametrize("seed", range(5))
def test_any_order_of_cells_applies_and_interrupted_captures(seed: int) -> None:
    chance, space, values = random.Random(seed), {}, [None, 1, "two", []]
    hidden = {}
    bindings = Bindings(SimpleNamespace(user_ns=space, user_ns_hidden=hidden), SimpleNamespace(managed=lambda *_: False))
    for step in range(5000):
        name, what = chance.choice("abcdef"), chance.randrange(9)
        if what < 3:
            space[name] = chance.choice(values)
        elif what == 3:
            space.pop(name, None)
        elif what == 4:
            space[f"_i{step % 40}"] = hidden[f"_i{step % 40}"] = "pass"
        elif what == 5:
            bindings.note(name, id(chance.choice(values)))
        elif what == 6:
            bindings.forget(name)
        else:
            names = {it for it in space if it[0] != "_"}
            rebound = {it for it in names if bindings.ids.get(it) != id(space[it])}
            assert bindings.look() == (names, rebound, [it for it in bindings.ids if it not in names])
