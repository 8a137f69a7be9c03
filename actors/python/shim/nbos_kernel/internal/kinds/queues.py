"""A long instance of a class that is derived from `deque` or `OrderedDict`, such as a replay buffer, has its items in the heap."""

from __future__ import annotations

from collections import OrderedDict, deque
from typing import TYPE_CHECKING, Any

from nbos_kernel.internal.objects.loading import fill_queue, items_of_queue
from nbos_kernel.kinds import instances, pickle_hooks
from nbos_kernel.objects.classify import is_notebook_class
from nbos_kernel.objects.kind import known
from nbos_kernel.objects.survey import MANY
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.groups.walk import Walker


def walk(walker: Walker, obj: Any) -> bool:
    """False for any other object, and for one whose pickle may come from a hook."""
    cls: Any = type(obj)
    base: Any = deque if issubclass(cls, deque) else OrderedDict
    if not issubclass(cls, base) or base.__len__(obj) < MANY or known(cls).reduce or pickle_hooks.of(cls):
        return False
    shape = instances.Shape(cls) if is_notebook_class(cls) else pickle_hooks.container_shape(cls)
    if shape is None or not shape.raw or shape.hooks or shape.base is not base or not walker.heaps(obj, lambda: items_of_queue(obj)):
        return False
    walker.push(instances.attributes_of(obj), *instances.all_attributes(obj).values())
    return True


def with_items(reduced: tuple[Any, ...], items: Any) -> tuple[Any, ...]:
    """Takes the answer of `instances.reduce`, in which a `deque` has its limit beside its items."""
    attributes, slots, content, shared = reduced[2]
    return *reduced[:2], ((attributes, slots, (content[0], ()) if type(content) is tuple else None, shared), items), None, None, fill


@stored("rebuild.derived_queue")
def fill(queue: Any, state: tuple[Any, list[Any]]) -> None:
    instances.set_instance(queue, state[0])
    fill_queue(queue, state[1])
