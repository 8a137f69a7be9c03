"""The idioms with which notebooks begin behave as in a plain kernel, also in another process."""

import re

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import moving
from stock import StockKernel

# Each has a first cell, and one that shows its effect.
IDIOMS = {
    "type of the shell": (
        "from ipykernel.zmqshell import ZMQInteractiveShell; cls = type(get_ipython())",
        "print(cls, cls is ZMQInteractiveShell is type(get_ipython()))",
    ),
    "arguments": (
        "import argparse, sys; parser = argparse.ArgumentParser(); parser.add_argument('-f'); parser.add_argument('--side', default=3);",
        "print(parser.parse_args().side, parser.prog, get_ipython().config['IPKernelApp']['connection_file'][-5:])",
    ),
    # IPython leaves a cell with a magic and the word "paste" out of its history.
    "a patch beside its import": (
        "import doctest, unittest\n%precision 3\nunittest.TestCase.maxDiff = None; palette = 'pastel'",
        "print(unittest.TestCase.maxDiff)",
    ),
    "other names of modules": (
        "import sys, json, csv, types; kept = sys.modules['missing'] = types.SimpleNamespace(n=1)\n"
        "sys.modules['simplejson'] = sys.modules['csv'] = json; sys.modules.update({'json.old': json.decoder})\n"
        "__import__('colorsys'); sys.modules['colours'] = sys.modules.pop('colorsys')",
        "import simplejson, missing, colours, csv as now; from json.old import JSONDecoder\n"
        "print(simplejson is now is json, missing is kept, colours.rgb_to_hsv(1, 0, 0), csv.__name__)",
    ),
    "a font that matplotlib has found": (
        "import matplotlib.font_manager as fonts; fonts.fontManager.addfont(fonts.findfont('DejaVu Serif'))",
        "len(fonts.fontManager.ttflist), fonts.fontManager.ttflist[-1].name",
    ),
}


@pytest.mark.parametrize("name", IDIOMS)
def test_an_idiom_survives(name):
    first, shown = IDIOMS[name]
    check_beside_plain([first, CRASH, shown, MOVE, shown])


def test_a_computed_name_of_a_module_can_be_taken_back():
    given, taken = "import sys, json; sys.modules['rehto'[::-1]] = json", "del sys.modules['other']"
    check_beside_plain([given, MOVE, taken, MOVE, "'other' in sys.modules"])


def test_texts_and_numbers_whose_constructors_want_more_are_copied(tmp_path):
    body = "    def __new__(cls, value, unit): it = super().__new__(cls, value); it.unit = unit; return it\n"
    library = "".join(f"class {it.title()}({it}):\n{body}" for it in ("str", "int", "float", "bytes"))
    made = "x = [lib.Str('a', 1), lib.Int(2, [2]), lib.Float(3, 'm'), lib.Bytes(b'b', 4)]"
    check_beside_plain([with_library(tmp_path, library), made, MOVE, CRASH, "[(type(it), it, it.unit) for it in x]"])


def test_colour_maps_of_a_library_travel_only_once_the_notebook_changes_them(tmp_path):
    library = "import matplotlib as m\nfor name in 'abc': m.colormaps.register(m.colors.ListedColormap(['red'], name))"
    own = "maps = lib.m.colormaps; maps.unregister('a'); maps.unregister('b')\nfor it in 'bd': maps.register(maps['gray'], name=it)"
    shown = "print([(it, lib.m.colormaps[it].N) for it in 'abcd' if it in lib.m.colormaps])"

    def are_left_out(session):
        assert "@place:registry:matplotlib.names" not in session.manifest.groups

    check_beside_plain([with_library(tmp_path, library), MOVE, shown, are_left_out, own, MOVE, shown, CRASH, shown])


def test_the_compiler_warns_as_often_as_in_a_plain_kernel(tmp_path):
    cells = [
        "x = 1; x is 1",
        "import warnings; warnings.simplefilter('always')",
        r"%time '\d'",
        r"import wave; wave.x = '\d'",
        "exec('x is 2')",
    ]
    plain = StockKernel(str(tmp_path))
    try:
        with moving() as session:
            for cell in cells:
                session.touches(cell)
                ours, theirs = (re.findall(r"\w+Warning", run(cell).stderr) for run in (session.attempt, plain.execute))
                assert ours == theirs, cell
    finally:
        plain.end()


def test_the_builtins_of_a_running_cell_are_not_taken_for_patches():
    made = "import builtins, getpass; builtins.mine = getpass.mine = 1"
    shown = "%precision 2\nprint(mine, builtins.get_ipython() is input.__self__.shell is getpass.getpass.__self__.shell)"
    check_beside_plain([made, MOVE, shown, MOVE, shown, CRASH, shown])


def test_a_first_cell_sends_no_arguments_of_its_host():
    with moving() as session:
        session.run("import sys; sys.argv[0]")
        assert "@argv" not in session.manifest.groups


def test_a_patch_of_the_shells_class_keeps_its_original():
    made = "from ipykernel.zmqshell import ZMQInteractiveShell as Z; old = Z.get_parent; Z.get_parent = lambda it: dict(old(it), n=1)"
    check_beside_plain([made, MOVE, "get_ipython().get_parent()['n']", CRASH, "get_ipython().get_parent()['n']"])
