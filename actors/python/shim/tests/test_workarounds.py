"""The ways in which notebooks bend libraries, and take that back."""

import pytest
from beside import CRASH, MOVE, check_beside_plain


@pytest.mark.parametrize("leave", [MOVE, CRASH])
def test_a_reload_ends_the_patches_of_a_library(leave) -> None:
    patched = "string.capwords = 'typo'; string.digits = '01'; string.Template.delimiter = '%'; string.own = 1"
    asking = "print(callable(string.capwords), string.digits, string.Template.delimiter, string.own)"
    again = "importlib.reload(string); string.digits = '012'"
    steps = ["import importlib, string", patched, leave, "importlib.reload(string);", leave, asking]
    check_beside_plain([*steps, patched, leave, asking, again, leave, asking])


def test_arguments_and_search_paths_need_not_be_texts() -> None:
    steps = ["import pathlib, sys; sys.path.append(pathlib.Path('/a'))"]
    for value in ("''", "['a', 3, pathlib.Path('b')]", "()", "[]", "('a',)", "['b']"):
        asking = "print(repr(sys.argv), kept, sys.path[-1:])"
        steps += [f"sys.argv = {value}; kept = [sys.argv]", MOVE, asking]
    check_beside_plain([*steps, CRASH, asking])


def test_the_process_that_patched_a_library_right_after_its_import_gets_the_original_back() -> None:
    patched = "import importlib, colorsys\nfrom sched import scheduler\ncolorsys.ONE_THIRD = colorsys.rgb_to_hls = scheduler.empty = 0"
    reloaded = "import sched; importlib.reload(colorsys); importlib.reload(sched);"
    check_beside_plain([patched, MOVE, reloaded, MOVE, "colorsys.ONE_THIRD, colorsys.rgb_to_hls(1, 0, 0), sched.scheduler().empty()"])


def test_the_generator_of_a_reloaded_random_moves() -> None:
    seeded = "importlib.reload(random); random.seed(1)"
    check_beside_plain(["import importlib, random; random.seed = 1", MOVE, seeded, MOVE, "random.random()", CRASH, "random.random()"])


def test_the_default_arguments_of_a_librarys_function_move() -> None:
    changed = "np.load.__defaults__ = None, True, True, 'ASCII'; fill.__defaults__ = (1,); pprint.pformat.__kwdefaults__['sort_dicts'] = 0"
    asking = "np.load('a.npy'), fill('a b'), pprint.pformat({2: 0, 1: 0})"
    made = "import numpy as np, pprint; from textwrap import fill; np.save('a', [{}])"
    check_beside_plain([made, changed, MOVE, asking, "fill.__defaults__ = (70,)", CRASH, asking])


def test_a_module_that_is_put_into_a_library_moves() -> None:
    made = "import builtins, csv, warnings, numpy as np; np.warnings = warnings; builtins.numeric = np; setattr(csv, 'np', np)"
    asking = "hasattr(np, 'warnings') and np.warnings is warnings, numeric is csv.np is np"
    check_beside_plain([made, CRASH, asking, MOVE, "del np.warnings", MOVE, asking])


def test_a_list_of_fonts_that_is_changed_in_place_moves() -> None:
    made = "import matplotlib as mpl\nmpl.rcParams['font.sans-serif'].insert(0, 'Own')"
    changed = "mpl.rcParams['font.sans-serif'].pop(0); mpl.rcParams['figure.figsize'][0] = 9.0"
    asking = "mpl.rcParams['font.sans-serif'][:2], mpl.rcParams['figure.figsize']"
    check_beside_plain([made, MOVE, asking, changed, MOVE, asking, CRASH, asking])


def test_an_attribute_moves_with_a_logger_that_has_no_other_setting() -> None:
    made = "import logging; logger = logging.getLogger('own'); logger.success = lambda: 7"
    check_beside_plain([made, MOVE, "logger.success()", CRASH, "logger.success()"])


@pytest.mark.parametrize("is_one_cell", [True, False])
@pytest.mark.parametrize("leave", [MOVE, CRASH])
def test_a_variable_keeps_the_table_that_a_patch_replaces(is_one_cell, leave) -> None:
    kept, patched = "old = client.responses", "client.responses = {200: 'fine'}"
    asking = "old[200], len(old), client.responses[200], len(client.responses), old is client.responses"
    steps = [f"{kept}; {patched}"] if is_one_cell else [kept, leave, patched]
    back = ["old[1] = 'a'", leave, asking, "client.responses = old", leave, asking]
    check_beside_plain(["from http import client", *steps, leave, asking, *back])
