"""transformers: a data set may have a tokenizer's result for each example, whose hooks only pass attributes."""

from __future__ import annotations

from nbos_kernel.internal.kinds.attributes import AllAttributes


class Batch(AllAttributes):
    types = ("transformers.tokenization_utils_base.BatchEncoding",)
