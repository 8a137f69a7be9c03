"""An object that cannot be made without a pinned part is a placeholder elsewhere. Its recipe still leads to all its parts."""

from moving import moving


def test_it_stays_pinned_while_cells_run_elsewhere():
    with moving() as session:
        session.run("import io; file = io.BytesIO(b'a'); view = file.getbuffer()")
        session.move()
        session.run("other = repr(io)")
        assert session.pinned() == session.touches("view[0]") == ["view"]
        session.move()
        assert session.run("view[0]") == "97"


def test_it_keeps_its_classes_and_the_objects_that_it_shares():
    making = """
import os
class Part: pass
class Local:
    def __init__(s, pid, *parts): assert pid == os.getpid(); s.parts, s.open = parts, __import__('socket').socket()
    def __reduce__(s): return Local, (os.getpid(), *s.parts)
rows = []; x = [Local(os.getpid(), rows, Part())]
"""
    with moving() as session:
        session.run(making)
        session.move()
        session.run("del Part; rows.append(1); x.append([])")
        session.move()
        assert session.run("x[0].parts[0] is rows, rows, type(x[0].parts[1]).__name__") == "(True, [1], 'Part')"
