"""Enthought's traits keeps handlers in compiled code, where its pickle hooks leave them."""

import pytest
from beside import CRASH, MOVE, check_beside_plain
from moving import moving

pytestmark = pytest.mark.heavy

IMPORTS = "from traits.api import Event, Float, HasTraits, Int, List, Property, TraitError, cached_property, observe"


def test_the_handlers_and_typed_properties_of_a_class_move():
    making = """
class Base(HasTraits):
    x, log, reset, size, _size = Int(1), List(), Event(), Property(Float), Float(1.0)
    def _x_changed(self, old, new): self.log.append((old, new))
    def _reset_fired(self): self.x = 0
    def _get_size(self): return self._size
    def _set_size(self, value): self._size = value
class Model(Base):
    twice = Property(Int, observe='x')
    @cached_property
    def _get_twice(self): return 2 * self.x
    def _x_changed(self, old, new): super()._x_changed(old, -new)
    @observe('_size')
    def resized(self, event): print('size', event.new)
model = Model()
"""
    use = "model.x += 3; model.size += 1; print(model.twice, model.size); model.reset = True; Model(x=7).twice"
    refusal = "try: model.size = 'large'\nexcept TraitError as error: print(error)"
    check_beside_plain([IMPORTS, making, CRASH, "model.x = 2; print(model.log)", refusal, MOVE, use, MOVE, use, refusal])


@pytest.mark.parametrize(
    "listening",
    ["model.observe(seen.append, 'x')", "model.on_trait_change(lambda: seen.append(1), 'x')", "model.on_trait_change(model.note)"],
)
def test_a_listener_of_one_object_pins_it(listening):
    with moving(NBOS_CHECK="on") as session:
        session.run(IMPORTS, "class Model(HasTraits):\n    x = Int()\n    def note(self): seen.append(1)\nmodel, seen = Model(), []")
        session.move()
        session.run(listening)
        session.manifest.barrier(session.here)
        assert session.pinned() == ["model"]
        assert session.run("model.x = 1; len(seen)") == "1" and "NB0905" in session.notices[0]
