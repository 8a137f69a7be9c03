"""The global random generators of Python, numpy, torch, numba, TensorFlow and C. Generators that variables hold are ordinary objects."""

from __future__ import annotations

import collections
import ctypes
import functools
import importlib
import random
import sys
from typing import Any

from nbos_kernel.compat.numpy import global_generator
from nbos_kernel.internal.settings.tensorflow_seeds import Seeds
from nbos_kernel.settings.setting import Ask, Put, Setting, Value

# After everything that is imported or unpickled: either may draw.
_LAST = 4
KEYS = ("@random", "@numpy.random", "@torch.random", "@random.numba", "@tensorflow.random", "@keras.names", "@random.c")
_KERAS = "keras.src.backend.common.global_state"
# An index, 624 words, and a flag with a normal variate.
_NUMBA_STATE = ctypes.c_char * (4 + 624 * 4 + 4 + 8)
_C_STATE = ctypes.c_char * 128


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


@functools.cache
def _c_memory() -> tuple[Any, Any, Any]:
    """`setstate`, the memory behind glibc's ``rand``, and a spare one. A memory gets its position only when another takes its place."""
    libc, spare = ctypes.CDLL(None), _C_STATE()
    libc.initstate.restype = ctypes.c_void_p
    memory = _C_STATE.from_address(libc.initstate(1, spare, ctypes.c_size_t(len(spare))))
    libc.setstate(memory)
    return libc.setstate, memory, spare


def _c() -> Any:
    """Libraries draw from it for their own ends, so it travels only in sessions that can compile cells."""
    if "Cython.Build.IpythonMagic" not in sys.modules:
        return None
    use, memory, _ = _c_memory()
    use(memory)
    return memory.raw


def _set_c(value: Any) -> None:
    use, memory, spare = _c_memory()
    use(spare)
    memory.raw = value
    use(memory)


def generators() -> list[Setting]:
    # A reload gives ``random`` another generator.
    rows: list[tuple[Ask, Put]] = [(lambda: random.getstate(), lambda it: random.setstate(it)), (_numpy, _set_numpy), (_torch, _set_torch)]
    rows.append((lambda: tuple(map(bytes, _numba_memory())) or None, _set_numba))
    seeds = Seeds()
    rows += (seeds.read, seeds.write), (_keras_names, _set_keras_names), (_c, _set_c)
    return [Value(key, get, put, rank=_LAST, always=True) for key, (get, put) in zip(KEYS, rows)]
