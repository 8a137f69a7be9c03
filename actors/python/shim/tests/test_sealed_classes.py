"""A class of the user's module is compared by its seal, which has to show every change."""

from beside import CRASH, check_beside_plain

MODULE = """
def counted():
    count = 0
    def step(self):
        nonlocal count
        count += 1
        return count
    return step
class Base: pass
class Other: pass
class Shape(Base):
    rate, size, table, other = 0.0, -1, {"a": 1}, {}
    step = counted()
    def area(self, side=1, *, unit="m"): return side, unit
    @property
    def name(self): return "shape"
def show():
    it = Shape
    print(it, it.__bases__, it.rate, it.size, it.table, it.other, it().area(), it().name, vars(it.area), it.area.__annotations__)
    print(it.step.__closure__[0].cell_contents)
"""
CHANGES = [
    "it.rate = -it.rate",
    "it.size -= 1",
    "it.other['a'] = it.table.pop('a')",
    "it.other['b'] = it.other.pop('a')",
    "it().step()",
    "it.area.__defaults__ = (2,)",
    "it.area.__kwdefaults__['unit'] = 'km'",
    "it.area.calls = 1",
    "it.area.__annotations__['side'] = int",
    "it.name.fget.__code__ = (lambda self: 'new').__code__",
    "it.__bases__ = (shapes.Other,)",
    "it.__qualname__ = 'Form'",
]


def test_each_change_is_safe_at_its_reply():
    made = f"print({MODULE!r}, file=open('shapes.py', 'w'), flush=True); import shapes; it = shapes.Shape; shapes.show()"
    check_beside_plain([made, *(step for change in CHANGES for step in (change, CRASH, "shapes.show()"))])
