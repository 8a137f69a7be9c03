"""The history of a tensor: the steps through which gradients flow back. It cannot leave its process.

A history is *used up* when ``backward()`` has freed values that its steps need, as with the ``loss`` and ``outputs`` that a training
loop leaves behind. Such a tensor is only a value, and nothing keeps the session with it. Any other history is *live* and is pinned,
without a notice. Elsewhere the tensor has one step in place of its history, which has the same name and refuses to go backward.
"""

from __future__ import annotations

import functools
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from typing import Any

from nbos_kernel.internal.objects import by_class
from nbos_kernel.objects.pins import Pin, PinnedError, describe

# A graph of more steps is not followed to the end: a pin needs no exact answer.
_MOST_STEPS = 20_000
# Nearly every step keeps a value, so `backward()` leaves its trace among the last few.
_LAST_STEPS = 64
# A history counts as live after so many steps that still have their values. A list of outputs has thousands of histories.
_STEPS_WITH_VALUES = 6
_USED_UP = (
    "NB0908: the history of this tensor is gone: backward() has already gone through it, and freed the values that it needs. "
    "Compute the tensor again, or give retain_graph=True to the first backward()"
)


def steps(last: Any, seen: set[Any]) -> Iterator[Any]:
    """The steps of a history that are not in `seen`, the latest first."""
    work = [] if last in seen else [last]
    seen.add(last)
    for step in islice(work, _MOST_STEPS):
        yield step
        for earlier, _ in step.next_functions:
            if earlier is not None and earlier not in seen:
                seen.add(earlier)
                work.append(earlier)


def leaves(last: Any, seen: set[Any]) -> list[Any]:
    """The tensors that gradients flow into. Steps in `seen` are passed over, and added to it."""
    return [leaf for step in steps(last, seen) if (leaf := getattr(step, "variable", None)) is not None]


def saved_values(last: Any, seen: set[Any]) -> Iterator[Any]:
    """The values that a history holds for ``backward()``, as it holds them: no hook is run. An older torch does not show them.
    Steps in `seen` are passed over, and added to it."""
    work = [] if last in seen else [last]
    seen.add(last)
    while work:
        step = work.pop()
        for name in _saved_by(step.__class__):
            with suppress(RuntimeError):  # it was freed
                saved = getattr(step, "_raw_saved_" + name)
                yield from (getattr(it, "data", None) for it in (saved if isinstance(saved, tuple) else (saved,)))
        yield getattr(step, "variable", None)
        # The step of a change to a view has the real one inside.
        new = {getattr(step, "_wrapped_node", None), *(earlier for earlier, _ in step.next_functions)} - seen - {None}
        seen |= new
        work += new


def is_used_up(last: Any) -> bool:
    return any(islice(_answers(last), _STEPS_WITH_VALUES))


def has_ended(last: Any) -> bool:
    """Whether ``backward()`` has gone through the newest step with values. One through older steps alone shows in the gradients."""
    return next(_answers(last), False)


def _answers(last: Any) -> Iterator[bool]:
    return (it for it in map(_is_freed, islice(steps(last, set()), _LAST_STEPS)) if it is not None)


def _is_freed(step: Any) -> bool | None:
    """None for a step that needs no values."""
    if hasattr(step, "nbos_pin"):
        return step.nbos_pin is None
    try:
        for name in _saved_by(step.__class__):
            saved = getattr(step, "_raw_saved_" + name)
            if type(saved) is tuple:
                continue
            # A value that is there is not unpacked: that may run a hook, which computes it again. A step frees all its values at once.
            if not _is_empty(saved):
                return False
            getattr(step, "_saved_" + name)
    except RuntimeError:
        return True
    return None


def _is_empty(saved: Any) -> bool:
    if hasattr(type(saved), "unpack_hook"):
        return saved.data is None and saved.unpack_hook is None
    from nbos_kernel.internal.kinds import torch_structs

    try:
        if torch_structs.is_without_tensor(saved):
            saved.register_hooks(id, id)  # torch refuses this, and names the reason
    except RuntimeError as error:
        return "freed" in str(error)
    return False


@by_class.cached
def _saved_by(cls: type) -> tuple[str, ...]:
    return tuple(name.removeprefix("_raw_saved_") for name in dir(cls) if name.startswith("_raw_saved_"))


def without(value: Any, step: str, pin: Pin | None) -> Any:
    """The value with one step of this name in place of its history. `pin`: where the history is; None when it is used up."""
    import torch

    with torch.inference_mode(False), torch.enable_grad():
        return _stand_in(step).apply(torch.zeros((), requires_grad=True, device="cpu"), (value, pin))


@functools.lru_cache(maxsize=1024)
def _stand_in(step: str) -> Any:
    import torch

    class Elsewhere(torch.autograd.Function):
        @staticmethod
        def forward(ctx: Any, _gate: Any, given: tuple[Any, Pin | None]) -> Any:
            # The value comes in a tuple: torch would refuse to change in place what it knows to be an input.
            value, ctx.nbos_pin = given
            return value

        @staticmethod
        def backward(ctx: Any, *_gradients: Any) -> Any:
            if ctx.nbos_pin is None:
                raise RuntimeError(_USED_UP)
            raise PinnedError(describe(ctx.nbos_pin), ctx.nbos_pin)

    Elsewhere._backward_cls.__name__ = step
    return Elsewhere
