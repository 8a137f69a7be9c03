"""transformers: a data set may have a tokenizer's result for each example, whose hooks only pass attributes."""

from __future__ import annotations

from nbos_kernel.kinds.pickle_hooks import ByAttributes


class Batch(ByAttributes):
    types = ("transformers.tokenization_utils_base.BatchEncoding",)
