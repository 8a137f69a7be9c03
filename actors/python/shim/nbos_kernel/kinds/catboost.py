"""CatBoost: a saved model lacks the number of features and the predictions for test sets, and has rounded metrics.

Only a training can put these into the compiled model. So a copy has a derived class, which gives the answers of the original.
"""

from __future__ import annotations

import copy
import functools
from typing import TYPE_CHECKING, Any

import catboost.core

from nbos_kernel.internal.kinds.attributes import Attributes, Recent
from nbos_kernel.objects.digests import hash_of
from nbos_kernel.objects.kind import Found
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

_COMPILED: Any = catboost.core._CatBoost
_QUESTIONS = ("_get_n_features_in", "_get_test_evals", "_get_metrics_evals", "_get_best_score")


def _answer(model: Any, question: str) -> Any:
    """The compiled model answers again after a training, which gives it a number of features, and after it has loaded other metrics."""
    own, (at_load, of_original) = getattr(_COMPILED, question)(model), model.answers[question]
    return own if _COMPILED._get_n_features_in(model) or repr(own) != at_load else copy.deepcopy(of_original)


_Copy: Any = type(_COMPILED.__name__, (_COMPILED,), {it: functools.partialmethod(_answer, it) for it in _QUESTIONS})
_Copy.__module__ = _COMPILED.__module__
_UNTRAINED = _COMPILED()._serialize_model()


class Estimator(Attributes):
    types = (catboost.core._CatBoostBase,)


class Model(Recent):
    types = (_COMPILED,)

    def children(self, model: Any) -> tuple[()]:
        return ()

    def reduce(self, pickler: StatePickler, model: Any) -> Any:
        content = model._serialize_model()
        return (_COMPILED, ()) if content == _UNTRAINED else (model_of, (content, _answers(model)))

    def digest(self, model: Any) -> Found:
        """The bytes of a copy have the metadata in another order."""
        leaves = model._get_leaf_values().tobytes() if model._get_tree_count() else b""
        below = [("<answers>", _answers(model)), ("<metadata>", sorted(model._get_metadata_wrapper().items()))]
        return f"model of CatBoost {len(model._serialize_model())} {hash_of(leaves)}", below


def _answers(model: Any) -> dict[str, Any]:
    return {it: getattr(model, it)() for it in _QUESTIONS}


@stored("catboost.model_of")
def model_of(content: bytes, answers: dict[str, Any]) -> Any:
    model = _Copy()
    model._deserialize_model(content)
    model.answers = {question: (repr(getattr(_COMPILED, question)(model)), it) for question, it in answers.items()}
    return model
