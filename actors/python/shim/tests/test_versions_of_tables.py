"""The census and several caches trust the version of a dictionary in place of its content."""

import sys
import types

import built_scanner  # noqa: F401 - before the shim loads it
import pytest

from nbos_kernel.compat import tables
from nbos_kernel.internal.settings.census import _sign
from nbos_kernel.objects.singletons import Singletons

WRITES = [
    "own['a'] = new",
    "own.update(a=new)",
    "own |= {'a': new}",
    "own.clear(); own.update({'a': new})",
    "own.setdefault(str(id(new)), new)",
    "own.pop('a', 0); own['a'] = new",
    "holder.a = new",
    "setattr(holder, 'a', new)",
]


def with_own_keys():
    holder = type("Options", (), {})()
    holder.__dict__ = {"a": 0}
    return holder


@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize("make", [lambda: types.ModuleType("lib"), lambda: type("Options", (), {})(), with_own_keys])
def test_each_write_changes_the_signature_also_once_python_has_specialised_it(make, write):
    holder, space, values = make(), {}, [object() for _ in range(200)]
    holder.a, own = 0, vars(holder)
    exec(f"def write(holder, own, new): {write}", space)
    for new in values:
        before = _sign([own]), tables.version(own)
        assert _sign([own]) == before[0]
        space["write"](holder, own, new)
        assert _sign([own]) != before[0]
        assert type(holder) is not types.ModuleType or tables.version(own) != before[1]


def test_the_supported_versions_of_python_have_versions_until_they_were_removed():
    assert tables.HAS_VERSIONS == (sys.version_info < (3, 14))


def test_an_object_travels_by_name_only_while_its_module_holds_it(monkeypatch):
    monkeypatch.setitem(sys.modules, "lib", lib := types.ModuleType("lib"))
    exec("class Mode: pass\nDEFAULT = Mode()", vars(lib))
    first, second = lib.DEFAULT, lib.Mode()
    assert [Singletons().find(it) for it in (first, second)] == [("lib", "DEFAULT", "Mode"), None]
    lib.DEFAULT = second
    assert [Singletons().find(it) for it in (first, second)] == [None, ("lib", "DEFAULT", "Mode")]
