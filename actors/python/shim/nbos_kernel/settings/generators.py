"""The global random generators of Python, numpy, torch, numba and TensorFlow. Generators that variables hold are ordinary objects."""

from __future__ import annotations

import collections
import ctypes
import importlib
import random
import sys
from typing import Any

from nbos_kernel.compat import tensorflow
from nbos_kernel.compat.numpy import global_generator
from nbos_kernel.settings.setting import Ask, Put, Setting, Value

# After everything that is imported or unpickled: either may draw.
_LAST = 4
KEYS = ("@random", "@numpy.random", "@torch.random", "@random.numba", "@tensorflow.random", "@keras.names")
_KERAS = "keras.src.backend.common.global_state"
# An index, 624 words, and a flag with a normal variate.
_NUMBA_STATE = ctypes.c_char * (4 + 624 * 4 + 4 + 8)


def _numpy() -> Any:
    generator = global_generator()
    if generator is None:
        return None
    state = generator.get_state(legacy=False)
    if state["bit_generator"] != "MT19937":
        return None  # the notebook has put a generator of its own there, which travels as an object
    return state["state"]["key"].tobytes(), state["state"]["pos"], state["has_gauss"], state["gauss"]


def _set_numpy(value: Any) -> None:
    import numpy

    keys, *rest = value
    if numpy.random.get_bit_generator().state["bit_generator"] != "MT19937":
        numpy.random.set_bit_generator(numpy.random.MT19937())
    numpy.random.set_state(("MT19937", numpy.frombuffer(keys, "u4"), *rest))


def _torch() -> Any:
    """Of the CPU."""
    generator = getattr(sys.modules.get("torch"), "default_generator", None)
    return None if generator is None else generator.get_state().numpy().tobytes()


def _set_torch(value: Any) -> None:
    import torch

    torch.default_generator.set_state(torch.frombuffer(bytearray(value), dtype=torch.uint8))


def _numba_memory() -> list[Any]:
    """Compiled functions have generators of their own. numba's function to read one leaves out a waiting normal variate."""
    it = sys.modules.get("numba._helperlib")
    return [_NUMBA_STATE.from_address(find()) for find in (it.rnd_get_py_state_ptr, it.rnd_get_np_state_ptr)] if it else []


def _set_numba(value: Any) -> None:
    for memory, state in zip(_numba_memory(), value):
        memory.raw = state


def _keras_names() -> Any:
    """Keras numbers its layers, and refuses a model with two of one name."""
    find = getattr(sys.modules.get(_KERAS), "get_global_attribute", None)
    return None if find is None else dict(find("object_name_uids", {}))


def _set_keras_names(value: Any) -> None:
    importlib.import_module(_KERAS).set_global_attribute("object_name_uids", collections.defaultdict(int, value))


def generators() -> list[Setting]:
    rows: list[tuple[Ask, Put]] = [(random.getstate, random.setstate), (_numpy, _set_numpy), (_torch, _set_torch)]
    rows.append((lambda: tuple(map(bytes, _numba_memory())) or None, _set_numba))
    rows += (tensorflow.seeds, tensorflow.set_seeds), (_keras_names, _set_keras_names)
    return [Value(key, get, put, rank=_LAST, always=True) for key, (get, put) in zip(KEYS, rows)]
