"""The description of variables for listings: what it says, and that it runs no code of the notebook."""

from __future__ import annotations

from collections import Counter
from typing import Any

import numpy as np
import pandas as pd
import pytest
from replica import Child

from nbos_kernel.internal.groups.about import line


@pytest.mark.parametrize(
    ("value", "fields"),
    [
        (7, "int|||7"),
        (10**5000, "int|||"),
        (0.5, "float|||0.5"),
        (None, "NoneType|||"),
        ("secret", "str||(6)|"),
        (Counter("aab"), "Counter||(2)|"),
        (np.zeros((3, 4), "f4"), "ndarray|float32|(3,4)|"),
        (np.array(True), "ndarray|bool|()|"),
        (np.float64(0.25), "float64|||0.25"),
        (pd.DataFrame({"a": [1, 2, 3]}), "DataFrame||(3,1)|"),
        (pd.DataFrame.__new__(pd.DataFrame), "DataFrame|||"),
        (type("a\tb\n", (), {})(), "?|||"),
    ],
    ids=lambda it: it if type(it) is str else "",
)
def test_fields(value: Any, fields: str) -> None:
    assert line(value).replace("\t", "|") == fields


def test_no_code_of_the_notebook_runs() -> None:
    calls: list[object] = []

    def loud(*arguments: object) -> None:
        calls.append(arguments[1:])
        raise RuntimeError

    hooks = dict.fromkeys(("__len__", "__repr__", "__str__", "__getattribute__", "__eq__", "__hash__", "__subclasscheck__"), loud)
    meta = type("Meta", (type,), hooks)
    kinds = [meta("Loud", (base,), hooks) for base in (object, list, dict, int, float)]
    values = [*(kind() for kind in kinds), np.zeros(3).view(type("Loud", (np.ndarray,), hooks)), kinds[0]]
    calls.clear()
    shapes = [line(value).split("\t")[2] for value in values]
    assert (calls, shapes) == ([], ["", "(0)", "(0)", "", "", "(3)", ""])


def test_a_mode_of_torch_hears_nothing() -> None:
    torch = pytest.importorskip("torch")
    calls = []
    mode = type("Mode", (torch.overrides.TorchFunctionMode,), {"__torch_function__": lambda *arguments, **_: calls.append(arguments)})
    weights = torch.nn.Parameter(torch.zeros(2, 5))
    with mode():
        assert line(weights) == "Parameter\tfloat32\t(2,5)\t"
    assert calls == []


def test_a_delta_has_a_line_for_each_name(child: Child) -> None:
    groups = child.execute("a = b = _c = [1, 2]; n = 3").delta["groups"]
    about = {tuple(group["names"]): group["about"] for group in groups if group["names"]}
    assert about == {("_c", "a", "b"): "\nlist\t\t(2)\t\nlist\t\t(2)\t", ("n",): "int\t\t\t3"}
