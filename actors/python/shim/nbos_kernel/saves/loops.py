"""``nbos_kernel.save`` and ``nbos_kernel.steps``. Outside nbos both do nothing, so a notebook with them runs anywhere."""

from __future__ import annotations

import ast
import copy
import gc
import operator
import sys
from collections.abc import Iterable, Iterator
from dataclasses import replace
from types import FrameType, GeneratorType
from typing import Any, Generic, TypeVar

from nbos_kernel.saves.points import ITERATOR, Cell, Outcome, Point, cannot_resume
from nbos_kernel.saves.rest import Obstacle, Rest
from nbos_kernel.stored import stored

Item = TypeVar("Item")

_OF_RANGE = type(iter(range(0)))


@stored("saving.save")
def save() -> bool:
    """Commit the session as it is now, with its random generators and the files that were written so far.

    If the cell is cut later, the session is as it was here. Returns whether the save point was made; a failure only warns. Inside a loop
    over `steps` the save point is made when the iteration ends, and the result is False.
    """
    cell = Cell.current()
    if cell is None:
        return False
    if cell.is_in_loop:
        cell.is_wanted = True
        return False
    caller = sys._getframe(1)
    place = f"in line {caller.f_lineno}" if caller.f_locals is cell.shell.user_ns else f"in {caller.f_code.co_name}()"
    try:
        rest = Rest(cell)
        if not isinstance(rest.statement, ast.Expr) or (call := rest.call()) is None or rest.value_of(call.func) is not save:
            raise Obstacle("`save()` is not a statement of its own at the top level of the cell; loops go on with `steps`")
        point = Point(place, rest.after_statement())
    except Obstacle as obstacle:
        point = Point(place, None, str(obstacle))
    return cell.save(point) is Outcome.SAVED


@stored("saving.steps")
def steps(iterable: Iterable[Item], resume: bool = False) -> Iterable[Item]:
    """Iterate, with save points between the iterations: one at the beginning, and then as many as 3 % of the time allow.

    ::

      for epoch in nbos_kernel.steps(range(90)):
          train_one_epoch()

    If the cell is cut, ``%resume`` goes on from the last save point. With `resume` that happens by itself, three times at most. Either
    needs a ``for`` at the top level of the cell, and an iterator that can be replicated, such as that of a range or a list.

    With `resume` the loop also pauses at a save point while others have a turn on its GPUs.
    """
    cell = Cell.current()
    if cell is None:
        return iterable
    if cell.is_in_loop:
        if resume:
            cannot_resume("this loop is inside another one that makes the save points", resume=True)
        return iterable
    iterator, name = iter(iterable), "item"
    try:
        code, name = _rest_of_loop(cell, sys._getframe(1), resume)
        if (why := "it is a generator" if _draws_from_generator(iterator) else cell.why_it_stays(iterator)) is not None:
            raise Obstacle(f"the position in its {type(iterable).__name__} cannot be saved ({why}); loop over a range or a list")
    except Obstacle as obstacle:
        cannot_resume(str(obstacle), resume=resume)
        return _Steps(cell, iterator, name, Point("", None, str(obstacle), is_in_loop=True))
    return _Steps(cell, iterator, name, Point("", code, is_in_loop=True, resumes_unasked=bool(resume), yields=bool(resume)))


def _draws_from_generator(iterator: Any) -> bool:
    """A generator that can be replicated now may be pinned after its next step. A new one inside a wrapper passes, as released."""
    found = [iterator]
    for it in found:
        if type(it).__module__ == "torch.utils.data.dataloader":
            return True
        if type(it) is GeneratorType and (it is iterator or getattr(it, "gi_suspended", False)):
            return True
        parts, holder = gc.get_referents(it), tuple if type(it) in (zip, map) else dict if type(it).__dictoffset__ else None
        parts += gc.get_referents(*(part for part in parts if type(part) is holder))
        found += [part for part in parts if issubclass(type(part), Iterator) and id(part) not in map(id, found)]
    return False


def _rest_of_loop(cell: Cell, caller: FrameType, resume: bool) -> tuple[str, str]:
    """The code that goes on with the saved iterator, and the name of the loop's variable."""
    rest = Rest(cell)
    loop = rest.statement
    if rest.frame is not caller or not isinstance(loop, ast.For) or caller.f_lineno > (loop.iter.end_lineno or 0):
        raise Obstacle("its loop is not a `for` at the top level of the cell")
    call = loop.iter
    # Any other wrapper may have a position of its own, as `enumerate` has.
    if isinstance(call, ast.Call) and call.args and ast.unparse(call.func).rpartition(".")[2] == "tqdm":
        call = call.args[0]
    if not isinstance(call, ast.Call) or rest.value_of(call.func) is not steps:
        raise Obstacle("its loop does not go over `steps(…)` itself; write `steps(enumerate(…))`, not `enumerate(steps(…))`")
    call.args, call.keywords = [ast.Name(ITERATOR)], [ast.keyword("resume", ast.Constant(bool(resume)))]
    return rest.with_statement(), ast.unparse(loop.target)


class _Steps(Generic[Item]):
    def __init__(self, cell: Cell, iterator: Iterator[Item], name: str, point: Point) -> None:
        self._cell, self._iterator, self._name, self._point = cell, iterator, name, point

    def __len__(self) -> int:
        """For progress bars."""
        left = operator.length_hint(self._iterator, -1)
        if left < 0:
            raise TypeError("the number of steps is not known")
        return left

    def __iter__(self) -> Iterator[Item]:
        cell, iterator = self._cell, self._iterator
        if Cell.current() is not cell or cell.is_in_loop:
            yield from iterator
            return
        namespace: dict[str, Any] = cell.shell.user_ns if self._point.rest is not None else {}
        namespace[ITERATOR] = iterator
        cell.is_in_loop = cell.is_wanted = True
        try:
            while True:
                if cell.is_due() and Cell.current() is cell:
                    cell.save(replace(self._point, place=self._place()))
                try:
                    item = next(iterator)
                except StopIteration:
                    return
                yield item
        finally:
            cell.is_in_loop = False
            namespace.pop(ITERATOR, None)

    def _place(self) -> str:
        left = operator.length_hint(self._iterator, -1)
        if left == 0:
            return "at the end of its loop"
        if type(self._iterator) is _OF_RANGE:
            return f"before {self._name} = {next(copy.copy(self._iterator))}"
        return f"with {left} iterations to go" if left > 0 else "between two iterations"
