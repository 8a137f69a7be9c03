"""Loading what can be loaded of a group that does not load as a whole.

The C unpickler ends at the first object that raises: the library that it needs is missing, or is of a version that cannot read it.
Here that object becomes a placeholder and the rest goes on: slower, and only used after the other has failed. The placeholder keeps the
object's `Recipe`. So the session can change what holds the object, and a host or a later version that can read it has it again.
"""

from __future__ import annotations

import pickle
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

from nbos_kernel.compat import stdlib
from nbos_kernel.internal.encode import destructors, overwrites
from nbos_kernel.internal.objects.panics import as_errors
from nbos_kernel.objects import codes, rebuild
from nbos_kernel.objects.pins import Pin, PinnedError, Placeholder, Recipe, absent, pin_of, recipe_of
from nbos_kernel.objects.rebuild import ClassNotReady

_Base: Any = stdlib.Unpickler
# Their functions that take an object and its state fill it in.
_FILL = ("nbos_kernel", "cloudpickle")


class Salvager(_Base):
    """An unpickler that replaces what raises."""

    dispatch = dict(_Base.dispatch)

    def __init__(self, file: Any, persistent: Callable[[Any], Any], buffers: Iterator[Any], name: str) -> None:
        super().__init__(file, buffers=buffers)
        self.persistent_load = persistent
        self._name = name
        # The pins of the placeholders that were made since the last variable was complete.
        self.unnamed: list[Pin] = []
        # How each object was made, with the object, so that no other one gets its identity.
        self.recipes: dict[int, tuple[Any, Recipe]] = {}

    def find_class(self, module: str, name: str) -> Any:
        if name == "_builtin_type":
            return codes.builtin_type
        try:
            return overwrites.meet(module, as_errors(super().find_class)(module, name))
        except Exception as error:  # a library that fails while it is imported
            if not self._name.isidentifier():
                raise  # Python itself would trip over a placeholder among its warning filters, handlers or hooks
            return self.lost(error, Recipe(rebuild.singleton, (module, name)))

    def lost(self, error: BaseException, recipe: Recipe) -> Placeholder:
        """What stands for an object that could not be made. It is not the pinned object that it needs: its home must not
        put that one in its place."""
        if isinstance(error, PinnedError):
            return self.absent(str(error), recipe, is_lost=error.pin is not None and error.pin.is_lost)
        return self.absent(f"{type(error).__name__}: {error}", recipe)

    def absent(self, why: str, recipe: Recipe, *, is_lost: bool = False) -> Placeholder:
        made = absent(self._name, "object", why, recipe, is_lost=is_lost)
        self.unnamed.append(pin_of(made))
        return made

    def replace(self, half_made: Any, instead: Placeholder) -> None:
        destructors.disarm([half_made])
        # Only its parts can refer back to it so far, and they were made after it.
        for key, known in reversed(self.memo.items()):
            if known is half_made:
                self.memo[key] = instead
                break
            _redirect(known, half_made, instead)
        for pile in (self.stack, *self.metastack):
            _redirect(pile, half_made, instead)

    def give_up(self, half_made: Any, cause: Pin) -> None:
        """The call for its state has failed. A class is in use in other groups, where no placeholder can take its place."""
        if id(half_made) in self.recipes and not issubclass(type(half_made), (type, Placeholder)):
            self.replace(half_made, self.absent(cause.why, self.recipe(half_made), is_lost=cause.is_lost))

    def name_placeholders(self, variable: str) -> None:
        for pin in self.unnamed if variable.isidentifier() else ():
            pin.name = variable
        self.unnamed.clear()

    def recipe(self, made: Any) -> Recipe:
        """How to write an object that has its content so far."""
        _, known = self.recipes.get(id(made), (None, Recipe(type(made), ())))
        known.items = list(made) if isinstance(made, (list, set)) else []
        known.pairs = list(made.items()) if isinstance(made, dict) else []
        return known


def _redirect(holder: Any, old: Any, new: Any) -> None:
    """Changes the items or the attributes of `holder`, without running its code."""
    if type(holder) in (list, dict):
        for key in [key for key, it in (enumerate(holder) if type(holder) is list else holder.items()) if it is old]:
            holder[key] = new
    elif type(holder).__dictoffset__:
        with suppress(AttributeError, TypeError):
            # A Bunch is its own `__dict__`.
            if type(attributes := object.__getattribute__(holder, "__dict__")) is dict:
                _redirect(attributes, old, new)


def _making(opcode: bytes, arguments: int) -> None:
    """An opcode that calls something and leaves its result."""
    original = as_errors(_Base.dispatch[opcode[0]])

    def load(self: Any) -> None:
        parts = self.stack[-arguments:]
        maker, given = parts[:2]
        recipe = Recipe(maker, given) if opcode == pickle.REDUCE else Recipe(rebuild.new, (maker, given, *parts[2:]))
        depth = len(self.stack) - arguments
        if maker is rebuild.value and depth and type(self.stack[depth - 1]) is str:
            self.name_placeholders(self.stack[depth - 1])  # the key of a variable lies below its mark
        if isinstance(maker, Placeholder) or opcode == pickle.REDUCE and _fills_unread(maker, given):
            cause = pin_of(maker if isinstance(maker, Placeholder) else given[0])
            self.stack[depth:] = [self.absent(cause.why, recipe, is_lost=cause.is_lost)]
            return
        try:
            original(self)
        except ClassNotReady:
            raise
        except Exception as error:  # noqa: BLE001 - constructors of the notebook and of libraries
            self.stack[depth:] = [self.lost(error, recipe)]
        else:
            self.recipes[id(self.stack[-1])] = (self.stack[-1], recipe)

    Salvager.dispatch[opcode[0]] = load


def _fills_unread(maker: Any, given: Any) -> bool:
    """Whether this call would give its state to an object that is not here."""
    is_state = len(given) == 2 and isinstance(given[0], Placeholder) and recipe_of(given[0]) is not None
    return is_state and str(getattr(maker, "__module__", "")).startswith(_FILL)


def _filling(opcode: bytes, marked: bool) -> None:
    """An opcode that puts something into what is below it on the stack."""
    original = as_errors(_Base.dispatch[opcode[0]])
    count = 2 if opcode == pickle.SETITEM else 1

    def load(self: Any) -> None:
        stack = self.metastack[-1] if marked else self.stack
        place = -1 if marked else -1 - count
        target, given = stack[place], list(self.stack if marked else self.stack[-count:])
        if isinstance(target, Placeholder):
            if marked:
                self.pop_mark()
            else:
                del self.stack[-count:]
            _note(recipe_of(target), opcode, given)
            return
        try:
            original(self)
        except ClassNotReady:
            raise
        except Exception as error:  # noqa: BLE001
            recipe = self.recipe(target)
            _note(recipe, opcode, given)
            instead = self.lost(error, recipe)
            self.replace(target, instead)
            del self.stack[next(at for at, it in enumerate(self.stack) if it is instead) + 1 :]

    Salvager.dispatch[opcode[0]] = load


def _note(recipe: Recipe | None, opcode: bytes, given: list[Any]) -> None:
    """What would have been put into an object that is not here."""
    if recipe is None:
        return  # it lives on another host
    if opcode == pickle.BUILD:
        recipe.state = given[0]
    elif opcode in (pickle.SETITEM, pickle.SETITEMS):
        recipe.pairs += zip(given[::2], given[1::2])
    else:
        recipe.items += given


def _pop(self: Any) -> None:
    """A call whose result is not wanted gave an object its state."""
    top = self.stack[-1] if self.stack else None
    call = recipe_of(top) if isinstance(top, Placeholder) else None
    if call is not None and len(call.arguments) == 2 and len(self.stack) > 1 and self.stack[-2] is call.arguments[0]:
        self.give_up(self.stack[-2], pin_of(self.stack[-1]))
        target = recipe_of(self.stack[-2]) if isinstance(self.stack[-2], Placeholder) else None
        if target is not None:
            target.fill, target.state = call.make, call.arguments[1]
    _Base.dispatch[pickle.POP[0]](self)


_making(pickle.REDUCE, 2)
_making(pickle.NEWOBJ, 2)
_making(pickle.NEWOBJ_EX, 3)
_filling(pickle.BUILD, False)
_filling(pickle.APPEND, False)
_filling(pickle.SETITEM, False)
_filling(pickle.APPENDS, True)
_filling(pickle.SETITEMS, True)
_filling(pickle.ADDITEMS, True)
Salvager.dispatch[pickle.POP[0]] = _pop
