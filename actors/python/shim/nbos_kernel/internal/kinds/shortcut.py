"""A quick walk through the thousands of small *parts* of a library's object, such as a figure."""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable
from typing import TYPE_CHECKING, Any

from nbos_kernel.objects.classify import ATOMS

if TYPE_CHECKING:
    from nbos_kernel.internal.groups.walk import Walker

# A longer container, or a longer run of containers, may be the user's data, which the walker can give to the scanner.
_SHORT, _RUN = 16, 256
# The walker takes over after so many objects, because only it gives way to an interrupt.
_STEPS = 2048


class Shortcut:
    """The walker asks its questions about the first part of each class. Later parts and their short containers skip them."""

    def __init__(self, constants: Container[int], stops: set[int]) -> None:
        """A part's reference to one of the `constants` does not count. The objects at the `stops` are left to the walker."""
        self._constants, self.stops = constants, stops
        # Each class has the function that gives the objects below a part from its attributes.
        self.classes: dict[type, Callable[[dict[str, Any]], Iterable[Any]]] = {}

    def walk(self, walker: Walker, first: Iterable[Any]) -> None:
        """Goes on from the objects below one part."""
        classes, constants, stops, ends, share = self.classes, self._constants, self.stops, walker.ends, walker.share
        stack, others, floats = [it for it in first if type(it) not in ATOMS and id(it) not in constants], {}, []
        steps = run = 0
        while stack and (steps := steps + 1) < _STEPS and run < _RUN:
            obj = stack.pop()
            cls, key = type(obj), id(obj)
            if key in stops or key in ends:
                others[key] = obj
            elif cls in classes:
                if share(key):
                    run = 0
                    walker.found.weight += 1
                    share(id(obj.__dict__))
                    stack += [it for it in classes[cls](obj.__dict__) if type(it) not in ATOMS and id(it) not in constants]
            elif (cls is not list and cls is not dict and cls is not tuple) or len(obj) > _SHORT:
                others[key] = obj
            elif (cls is tuple or share(key)) and obj:
                run += 1
                for it in (*obj, *obj.values()) if cls is dict else obj:
                    if type(it) not in ATOMS:
                        stack.append(it)
                    elif type(it) is float and it != it:
                        floats.append(it)
        walker.push(*stack, *others.values())
        walker.elements(floats)
