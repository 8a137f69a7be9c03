"""An object whose state cannot be set is absent. An empty one would give wrong values, and its next capture would replace the real one."""

from __future__ import annotations

import pytest
from beside import with_library
from moving import moving

LIBRARY = """
import os
def fill(it, state):
    if os.path.exists(FLAG): raise OSError('no licence')
    vars(it).update(state)
class Base:
    weight = 0
    def __init__(self): self.weight = 7
class Setter(Base):
    def __reduce__(self): return object.__new__, (type(self),), dict(vars(self)), None, None, fill
class Hooks(Base):
    def __getstate__(self): return dict(vars(self))
    __setstate__ = fill
class Forgetful(Hooks):
    def __init__(self): self.weight, self.note = 7, [1]
    def __getstate__(self): return {'weight': self.weight}
class Items(Base, list):
    def __reduce__(self): return list.__new__, (type(self),), dict(vars(self)), iter(self), None, fill
"""


@pytest.mark.parametrize("cls", ["Setter", "Hooks", "Forgetful", "Items"])
def test_it_raises_at_its_use_and_returns_where_it_loads(tmp_path, cls):
    flag = tmp_path / "flag"
    with moving() as session:
        session.run(with_library(tmp_path, f"FLAG = {str(flag)!r}{LIBRARY}"))
        flag.touch()
        session.run(f"box = [lib.{cls}()] * 2")
        session.crash()
        for code in ("box[0].weight", "box[1].weight"):
            assert "no licence" in session.attempt(code).reply.get("evalue", "")
        flag.unlink()
        session.run("box.append(3)")
        session.crash()
        assert session.run("print(box[0].weight, box[0] is box[1], box[2])") == "7 True 3"


@pytest.mark.parametrize("cls", ["Setter", "Hooks"])
def test_its_parts_do_not_lead_back_to_the_empty_object(tmp_path, cls):
    flag, ways = tmp_path / "flag", ("part.owner", "part.all[0]", "part.named['a']")
    with moving() as session:
        session.run(with_library(tmp_path, f"FLAG = {str(flag)!r}{LIBRARY}"))
        flag.touch()
        session.run(f"it = lib.{cls}(); part = it.part = lib.Base(); part.owner, part.all, part.named = it, [it], dict(a=it)")
        session.crash()
        for way in ways:
            assert "no licence" in session.attempt(f"{way}.weight").reply.get("evalue", "")
        flag.unlink()
        session.run("part.weight = 3")
        session.crash()
        assert session.run(f"print(it.weight, it.part.weight, it is {' is '.join(ways)})") == "7 3 True"


def test_a_class_raises_and_a_setting_is_named(tmp_path):
    flag = tmp_path / "flag"
    with moving() as session:
        session.run(with_library(tmp_path, f"FLAG = {str(flag)!r}{LIBRARY}"))
        flag.touch()
        session.run("import json; json.own = lib.Setter()", "class Own: it = lib.Setter()")
        session.crash()
        assert "no licence" in session.attempt("Own.it.weight").evalue
        assert [it for it in session.notices if "json.own could not be loaded" in it and "no licence" in it], session.notices
        flag.unlink()
        session.run("json.other = 1")
        session.crash()
        assert session.run("print(json.own.weight, json.other, Own.it.weight)") == "7 1 7"
