"""protobuf, of which onnx's models consist: a part of a message stays a part.

A message and its parts lie in one *arena*. No part knows its parent, but a parent gives the same Python object for a part while that lives.
"""

from __future__ import annotations

import operator
import sys
from collections import deque
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any

from nbos_kernel.internal.kinds.parts import words_of
from nbos_kernel.objects.kind import Call, Kind

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler
    from nbos_kernel.internal.groups.walk import Walker

_CLASSES = "Message RepeatedCompositeContainer RepeatedScalarContainer MessageMapContainer ScalarMapContainer".split()


class Part(Kind):
    types = tuple(f"google._upb._message.{name}" for name in _CLASSES)

    def walk(self, walker: Walker, part: Any) -> None:
        walker.share(_arena(part))

    def reduce(self, pickler: StatePickler, part: Any) -> Any:
        arena = _arena(part)
        if relatives := pickler.relatives(part, arena):
            if (Part, arena) not in pickler.made:
                pickler.made[Part, arena] = _paths(relatives)
            if (path := pickler.made[Part, arena].get(id(part))) is not None:
                return path.function, path.arguments
        return pickler.whole(part)


def _arena(part: Any) -> int:
    return words_of(part)[0]


def _paths(relatives: dict[int, Any]) -> dict[int, Call]:
    """For each of these objects that lies in another one, the call that takes it from there."""
    found: dict[int, Call] = {}
    work = deque((it, it) for it in relatives.values())
    while work and len(found) < len(relatives) - 1:
        for part, path in _parts(*work.popleft()):
            if id(part) in relatives:
                found[id(part)] = path
            else:
                work.append((part, path))
    return found


def _parts(it: Any, path: Any) -> Iterator[tuple[Any, Call]]:
    if not hasattr(it, "DESCRIPTOR"):
        if "Scalar" not in type(it).__name__:
            yield from ((it[key], Call(operator.getitem, path, key)) for key in (it if isinstance(it, Mapping) else range(len(it))))
        return
    for field in it.DESCRIPTOR.fields:
        if _has_parts(field):
            # A field that is not set has fields without an end. It matters only if something holds it or one of its parts.
            pair = getattr(it, field.name), object()
            if sys.getrefcount(pair[0]) > sys.getrefcount(pair[1]) or (it.HasField(field.name) if field.has_presence else len(pair[0])):
                yield pair[0], Call(getattr, path, field.name)
    for field, part in it.ListFields() if it.DESCRIPTOR.extension_ranges else ():
        if field.is_extension and _has_parts(field):
            pool = Call(operator.attrgetter("DESCRIPTOR.file.pool"), path)
            key = Call(operator.methodcaller("FindExtensionByName", field.full_name), pool)
            yield part, Call(operator.getitem, Call(getattr, path, "Extensions"), key)


def _has_parts(field: Any) -> bool:
    return field.message_type is not None or type(field.default_value) is list
