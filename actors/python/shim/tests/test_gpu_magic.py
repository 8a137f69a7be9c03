"""``%%gpu`` and ``%gpu`` as Python sees them: the replica has taken out those that stand in their place."""

from __future__ import annotations

import pytest
from replica import DEADLINE, Child


@pytest.mark.parametrize("code", ["x = 1\n%%gpu 1", "if True:\n    %gpu 2", "def f():\n    %gpu\nf()", "%%gpu 1\npass"])
def test_a_misplaced_line_says_where_it_belongs(child: Child, code: str) -> None:
    result = child.execute(code)
    assert result.status == "error" and "NB0414" in result.evalue and "at the top of the cell" in result.evalue


def test_both_have_help_and_are_completed(child: Child) -> None:
    for question, words in (("%%gpu?", "%%gpu [N] [--memory 40G] [--model A100]"), ("%gpu?", "for the rest of the notebook")):
        result = child.execute(question)
        assert words in result.reply["payload"][0]["data"]["text/plain"]
        assert not [group for group in result.delta["groups"] if "magics" in group["key"]], "they are no state of the notebook"
    assert {"%gpu", "%%gpu"} <= set(child.client.complete("%gp", reply=True, timeout=DEADLINE)["content"]["matches"])
