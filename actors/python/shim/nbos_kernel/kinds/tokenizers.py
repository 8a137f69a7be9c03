"""Hugging Face's tokenizers: a batch has one compiled object for each of its texts."""

from __future__ import annotations

from typing import Any

from nbos_kernel.objects.kind import Kind


class Encoding(Kind):
    types = ("tokenizers.Encoding",)

    def state(self, encoding: Any, digest: Any) -> Any:
        return encoding.__getstate__()
