"""The protocol of settings, and the keys under which released versions send them."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

import nbos_kernel.internal.encode.pickler  # noqa: F401 - it loads the rare settings
from nbos_kernel.settings.ambient import providers
from nbos_kernel.settings.libraries import libraries
from nbos_kernel.internal.settings.opened import Opened
from nbos_kernel.settings.places import PLACE_PREFIX, Places, Scope
from nbos_kernel.settings.registries import registries
from nbos_kernel.settings.setting import Setting, Switches, Value

DATA = "@python @cwd @debugger @environ @path @argv @future @timezone @csv @mimetypes @sources @random @numpy.random @torch.random @random.numba @gpu.askers @interpreter @limits"
# An older node passes over plain data whose key it does not know.
IGNORED_BY_RELEASES = ["@environ.bypassed", "@keras.names", "@tensorflow.random", "@random.c", "@polars.categories", "@pynvml"]
MEMBERS = (
    "gc.callbacks sys.meta_path sys.path_hooks mock.patches sys.modules abc copyreg codecs.errors codecs.search atexit signals warnings decimal "
    "numpy numpy.random pandas pandas.accessors tqdm.pandas pandas.types matplotlib matplotlib.names joblib sklearn scipy.special"
)


@pytest.mark.parametrize("is_understood", [False, True])
def test_the_record_of_open_files_is_not_sent_beside_older_nodes(is_understood: bool) -> None:
    opened = Opened()
    opened.is_understood = is_understood
    with open(__file__):
        opened.to_store(__file__)
        assert (opened.read() is not None) == is_understood


def test_nodes_of_other_versions_know_the_keys() -> None:
    shell = SimpleNamespace(compile=SimpleNamespace(flags=0), user_ns={})
    assert sorted(it.key for it in providers(shell)) == sorted([*DATA.split(), "@opened", *IGNORED_BY_RELEASES])
    # The shell's configuration and the lazy modules are not sent beside older nodes.
    members = [f"{PLACE_PREFIX}ipython.config", *(f"{PLACE_PREFIX}registry:{name}" for name in [*MEMBERS.split(), "sys.lazy_modules"])]
    assert sorted(it.key for it in [*registries(), *libraries()]) == sorted(members)


def test_a_value_is_sent_once_it_is_another_and_from_then_on() -> None:
    here = {"it": 1}
    setting = Value("@it", lambda: here["it"], lambda it: here.update(it=it))
    assert setting.read() is None
    here["it"] = 2
    assert setting.read() == 2
    here["it"] = 1
    assert setting.read() == 1
    setting.write(5)
    assert here["it"] == 5 and setting.read() == 5


def test_of_many_switches_those_are_sent_that_were_changed() -> None:
    here = {"a": 1, "b": 2}

    def refuse(_it: object) -> None:
        raise OSError("not here")

    rows = [("a", lambda: here["a"], lambda it: here.update(a=it)), ("b", lambda: here["b"], refuse), ("none", lambda: here["none"], refuse)]
    switches = Switches("@both", rows)
    assert switches.read() is None
    here["a"] = 3
    assert switches.read() == {"a": 3}
    with pytest.raises(ValueError, match="b: not here"):
        switches.write({"a": 4, "b": 5, "of a later version": 6})
    assert here == {"a": 4, "b": 2}


def test_a_setting_is_a_member_while_the_notebook_has_something_there() -> None:
    class Callbacks(Setting):
        key = PLACE_PREFIX + "test"
        there: tuple[object, ...] = ()

        def read(self) -> tuple[object, ...]:
            return self.there

        def write(self, value: tuple[object, ...]) -> None:
            self.there = value

    callbacks = Callbacks()
    places = Places([callbacks])
    assert places.look(Scope()) == {}
    callbacks.there = (len,)
    assert places.look(Scope()) == {callbacks.key: (len,)}
    places.remove(callbacks.key)
    assert callbacks.there == () and places.look(Scope()) == {}
    places.install(callbacks.key, (max,))
    assert callbacks.there == (max,)
