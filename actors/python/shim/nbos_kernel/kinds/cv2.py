"""OpenCV has no pickle hooks. Key points and matches are only their fields."""

from __future__ import annotations

import operator
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import cv2

from nbos_kernel.objects.kind import Found, Kind

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

_OF_POINT = operator.attrgetter("size", "angle", "response", "octave", "class_id")
_OF_MATCH = operator.attrgetter("queryIdx", "trainIdx", "imgIdx", "distance")


class Record(Kind):
    types, exact = (cv2.KeyPoint, cv2.DMatch), True

    def reduce(self, pickler: StatePickler, record: Any) -> Any:
        return type(record), _arguments(record)

    def state(self, record: Any, digest: Callable[[Any], bytes]) -> Any:
        return _arguments(record) if type(record) in self.types else None

    def digest(self, record: Any) -> Found:
        return f"{type(record).__name__} {_arguments(record)}", []


def _arguments(record: Any) -> Any:
    return (*record.pt, *_OF_POINT(record)) if type(record) is cv2.KeyPoint else _OF_MATCH(record)
