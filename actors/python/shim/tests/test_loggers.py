"""A logger keeps its set-up in another process, also if one cell has both made it and set it up."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library

LIBRARY = """
import logging, sys
def to_screen(name):
    logging.getLogger(name).addHandler(logging.StreamHandler(sys.stdout))
    logging.getLogger(name).setLevel(10)
to_screen("lib"), to_screen("OtherName")
"""
OWN = "import logging, sys; log = logging.getLogger(__name__); log.addHandler(logging.StreamHandler(sys.stdout)); log.setLevel(10)"
ADDED = "logging.getLogger(name).addHandler(logging.StreamHandler(sys.stdout)); logging.getLogger(name).addFilter(logging.Filter())"
NAMES = ["__main__", "__main__.part", "json", "app", "lib", "lib.part", "OtherName", "mine"]
SHOWN = f"for it in map(logging.getLogger, {NAMES}): it.error(it.name); print(it.level, it.handlers, len(it.filters))"
CELLS = {
    "by the cell": f"for name in {NAMES}: {ADDED}",
    "by a library": "for name in (__name__, 'app', 'lib', 'OtherName'): lib.to_screen(name)",
    "a library's handler": "(logging.getLogger('lib').handlers[0].setFormatter(logging.Formatter('%(name)s!')), "
    "logging.getLogger('OtherName').handlers[0].setLevel(50))",
    "by imports": f"print({OWN!r}, file=open('mine.py', 'w'), flush=True); import mine",
}


@pytest.mark.parametrize("way", CELLS)
def test_each_handler_is_there_once(tmp_path, way):
    check_beside_plain([f"{with_library(tmp_path, LIBRARY)}, logging\n{CELLS[way]}", CRASH, SHOWN, MOVE, SHOWN])


def test_a_handler_of_a_library_gets_its_level_back(tmp_path):
    level = "logging.getLogger('lib').handlers[0].setLevel({})".format
    check_beside_plain([f"{with_library(tmp_path, LIBRARY)}, logging", level(50), MOVE, SHOWN, level(0), MOVE, SHOWN])


def test_the_handler_of_last_resort_keeps_its_level():
    level, shown = "import logging; logging.lastResort.setLevel({})".format, "logging.lastResort.level"
    check_beside_plain([level(50), CRASH, shown, level(30), MOVE, shown])


def test_a_logger_outside_the_registry_is_an_ordinary_object():
    making = """import io, logging
class Own(logging.Logger): pass
text = io.StringIO(); loggers = [logging.Logger('a'), Own('a', 30), logging.RootLogger(10)]
for it in loggers: it.addHandler(logging.StreamHandler(text))"""
    using = "[it.info('x') for it in loggers]; text.getvalue(), loggers, 'a' in logging.root.manager.loggerDict"
    check_beside_plain([making, MOVE, using, CRASH, using])


def test_a_file_handler_keeps_a_stream_that_is_not_only_its_own():
    making = """import io, logging
one, other, text = logging.FileHandler('a.log', 'w'), logging.FileHandler('b.log'), io.StringIO()
file = one.stream; other.setStream(text).close()
log = logging.getLogger('mine'); log.addHandler(one); log.addHandler(other)"""
    using = "log.error('a'); print('b', file=file, flush=True); open('a.log').read(), text.getvalue()"
    check_beside_plain([making, MOVE, using, CRASH, using])


def test_a_logger_that_a_constructor_has_set_up_travels_with_its_object(tmp_path):
    solver = """
import logging, sys
class Solver:
    def __init__(self):
        self.log = logging.getLogger("lib.solver")
        self.log.handlers, self.log.level = [logging.StreamHandler(sys.stdout)], 10
    def run(self): self.log.info("runs")
"""
    check_beside_plain([with_library(tmp_path, solver), "x = [lib.Solver()]", MOVE, "x[0].run()", CRASH, "x[0].run(); lib.Solver().run()"])
