"""The memory of numpy's arrays: whose it is, how elements lie in it, and arrays made again over it."""

from __future__ import annotations

import ctypes
import functools
import warnings
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

import numpy

from nbos_kernel.internal.objects.heap import is_base
from nbos_kernel.internal.objects.layouts import likely_sort
from nbos_kernel.internal.objects.values import are_alike
from nbos_kernel.internal.project import renames
from nbos_kernel.internal.project.identity import DESCRIPTORS
from nbos_kernel.internal.settings.opened import OPENED
from nbos_kernel.objects.classify import ATOMS
from nbos_kernel.objects.filling import FILLING
from nbos_kernel.objects.pins import absent
from nbos_kernel.objects.survey import MANY
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.groups.walk import Walker

# What an array has of the mapped file that it lies in.
LENDER_ATTRIBUTES = ("_mmap",)
# A shorter array of objects is not worth a unit of a heap.
_SOME = 16


def root_of(array: Any) -> tuple[Any, Any]:
    """The outermost array below `array`, and what lends it the memory (None: it owns it)."""
    root, base = array, array.base
    while base is not None:
        if isinstance(base, numpy.ndarray):
            root, base = base, base.base
        elif isinstance(base, memoryview):
            base = base.obj
        # The first is what as_strided puts between, and the second is a row of a structured array.
        elif type(base).__name__ == "DummyArray" or (isinstance(base, numpy.void) and base.base is not None):
            base = base.base
        else:
            break
    return root, None if type(base) is bytes and owns(root) else base


def owns(array: Any) -> bool:
    """An array from a pickle or from ``loadmat`` has a private `bytes` as its base, and writes into it."""
    return bool(array.flags.owndata or (type(array.base) is bytes and is_writeable(array)))


def is_writeable(array: Any) -> bool:
    """``flags.writeable`` warns for a result of ``broadcast_arrays``. The number is that of numpy's ABI."""
    return bool(array.flags.num & 0x400)


def address(array: Any) -> int:
    if issubclass(type(array), numpy.ndarray):  # numpy's ABI fixes the place of this field, and the interface takes ten times as long
        return ctypes.c_size_t.from_address(id(array) + object.__basicsize__).value
    return int(array.__array_interface__["data"][0])


def elements_of(array: Any) -> list[Any]:
    """The objects in an array of objects. A row of records would have new views of the array, and so lead to it without an end."""
    if array.dtype.names:
        fields = (numpy.asarray(array)[name] for name in array.dtype.names if array.dtype[name].hasobject)
        return [it for field in fields for it in elements_of(field)]
    elements: list[Any] = array.ravel("K").tolist()
    return elements


def class_of(array: Any) -> type | None:
    """The class of an array, None for numpy's own: most are."""
    return None if type(array) is numpy.ndarray else type(array)


def state_of(array: Any) -> dict[str, Any] | None:
    attributes = getattr(array, "__dict__", None)
    if not attributes:
        return None
    return {name: value for name, value in attributes.items() if name not in LENDER_ATTRIBUTES}


def order_of(array: Any) -> Any:
    """How the axes lie in memory: "C", "F", or the strides themselves."""
    flags = array.flags
    if flags.c_contiguous:
        return "C"
    if flags.f_contiguous:
        return "F"
    return array.strides


def bytes_of(array: Any) -> Any:
    """The elements in the order of memory, as bytes; without a copy where they lie close."""
    plain = array.view(numpy.ndarray)
    if plain.dtype.itemsize == 0 or plain.size == 0:
        return numpy.empty(0, "u1")
    return numpy.ascontiguousarray(in_memory_order(plain)).reshape(-1).view("u1")


def in_memory_order(plain: Any) -> Any:
    """The array with its axes sorted by stride, the largest first."""
    if plain.flags.c_contiguous:
        return plain
    axes = sorted(range(plain.ndim), key=lambda axis: (-abs(plain.strides[axis]), axis))
    return plain.transpose(axes)


def is_dense(array: Any) -> bool:
    """Whether its elements fill their memory once and forwards, in any order of axes."""
    return bool(array.flags.forc or in_memory_order(numpy.asarray(array)).flags.c_contiguous)


def span(array: Any) -> Any:
    """The bytes of its memory, from the lowest element to the highest one."""
    forwards = numpy.asarray(array)[tuple(slice(None, None, -1 if it < 0 else 1) for it in array.strides)]
    last = sum((length - 1) * stride for length, stride in zip(forwards.shape, forwards.strides))
    first = forwards[(slice(1),) * array.ndim].reshape(1).view("u1")
    return numpy.lib.stride_tricks.as_strided(first, (last + array.itemsize,), (1,))


def elements_in_order(array: Any, part: slice = slice(None)) -> list[Any]:
    plain = array.view(numpy.ndarray)
    flat = in_memory_order(plain).reshape(-1)[part]
    is_nested = any(flat.dtype[it].kind == "V" for it in flat.dtype.names or ())
    elements: list[Any] = [_apart(it, flat.dtype) for it in flat.tolist()] if is_nested else flat.tolist()
    return elements


def _apart(value: Any, dtype: Any) -> Any:
    """A record or one of its fields, with copies in place of the views of its array."""
    if dtype.names:
        return tuple(_apart(it, dtype[at]) for at, it in enumerate(value))
    return value.copy() if dtype.shape else value


def is_cut(walker: Walker, root: Any) -> bool:
    """Has the walk cut an array of objects into segments, if it is large or one of many."""
    if root.size < _SOME or root.dtype != object or root.base is not None:
        return False
    elements = functools.partial(elements_in_order, root)
    return walker.cuts(root, elements) if root.size >= MANY else _is_one_of_many(walker, root) and walker.heaps(root, elements)


def _is_one_of_many(walker: Walker, root: Any) -> bool:
    """As the columns of lists in the groups of a frame. The walk would hand each list to the scanner by itself."""
    if id(root) in FILLING.filled:
        return True
    if (mark := ("one of many", id(root))) not in walker.made:
        classes, counted = set(map(type, elements_in_order(walker.keep(root)))), ("plain elements", id(walker.found))
        is_plain = not ATOMS.issuperset(classes) and all(map(likely_sort, classes)) and not is_base(root)
        walker.made[counted] = walker.made.get(counted, 0) + is_plain * root.size
        walker.made[mark] = is_plain and walker.made[counted] >= MANY
    return bool(walker.made[mark])


def walk_elements(walker: Walker, root: Any) -> None:
    """Thousands of views may lead to one array of objects."""
    if (mark := ("elements", id(root))) not in walker.passed and not is_cut(walker, root):
        walker.passed.add(mark)
        elements = elements_of(walker.keep(root))
        walker.elements(elements[:1] if are_alike(elements) else elements)


# What payloads call.


@stored("arrays.own")
def own(data: Any, cls: Any, dtype: Any, shape: tuple[int, ...], order: Any, writeable: bool) -> Any:
    """An array that owns its memory."""
    adopted = _adopt(data, dtype, shape) if cls is None and order == "C" else None
    array = _empty(cls, dtype, shape, order) if adopted is None else adopted
    if adopted is None and array.size and dtype.itemsize:
        plain = array.view(numpy.ndarray)
        in_memory_order(plain).reshape(-1).view("u1")[:] = numpy.frombuffer(data, "u1")
    if not writeable:
        array.flags.writeable = False
    return array


def _adopt(data: Any, dtype: Any, shape: tuple[int, ...]) -> Any:
    """Large memory was received into an array of bytes already: it becomes the array itself, without a copy."""
    memory: Any = data.obj if isinstance(data, memoryview) else data
    if type(memory) is not numpy.ndarray or not memory.flags.owndata or memory.dtype != "u1":
        return None
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # there is no other way to do this in place
        memory.dtype = dtype
        memory.shape = shape
    return memory


@stored("arrays.own_objects")
def own_objects(cls: Any, dtype: Any, shape: tuple[int, ...], order: Any, writeable: bool) -> Any:
    """An array of objects; they are set once they exist, for one of them may hold the array."""
    made = _empty(cls, dtype, shape, order)
    made.flags.writeable = writeable
    return made


@stored("arrays.set_objects")
def set_objects(array: Any, state: tuple[list[Any], Any]) -> None:
    elements, attributes = state
    writeable, array.flags.writeable = array.flags.writeable, True
    flat = in_memory_order(array.view(numpy.ndarray)).reshape(-1)
    if flat.dtype == object:
        flat[:] = numpy.fromiter(elements, object, len(elements))
        FILLING.moved(elements, array)
    else:
        for index, element in enumerate(elements):
            flat[index] = element
    array.flags.writeable = writeable
    set_state(array, attributes)


def _empty(cls: Any, dtype: Any, shape: tuple[int, ...], order: Any) -> Any:
    if isinstance(order, str):
        return numpy.empty(shape, dtype, order) if cls is None else numpy.ndarray.__new__(cls, shape, dtype, order=order)
    if cls is not None:
        return numpy.ndarray.__new__(cls, shape, dtype, strides=_empty(None, dtype, shape, order).strides)
    # Memory of the same order of axes; the size of the strides is that of a copy without gaps.
    axes = sorted(range(len(shape)), key=lambda axis: (-abs(order[axis]), axis))
    inner = numpy.empty([shape[axis] for axis in axes], "u1")
    return numpy.empty_like(inner.transpose(numpy.argsort(axes)), dtype, order="K")


@stored("arrays.set_state")
def set_state(array: Any, attributes: dict[str, Any] | None) -> None:
    if attributes:
        array.__dict__.update(attributes)


def _over(memory: Any, cls: Any, offset: int, shape: Any, strides: Any, dtype: Any, writeable: bool) -> Any:
    made = numpy.ndarray.__new__(cls or numpy.ndarray, shape, dtype, memory, offset, strides)
    if not writeable:
        made.flags.writeable = False
    return made


@stored("arrays.view")
def view(root: Any, cls: Any, offset: int, shape: Any, strides: Any, dtype: Any, writeable: bool) -> Any:
    """An array in the memory of another one."""
    frozen = writeable and root.flags.owndata and not is_writeable(root)  # after the view was made
    if frozen:
        root.flags.writeable = True
    if root.flags.forc and not root.dtype.hasobject:
        memory = root
    elif not (root.dtype.hasobject or is_dense(root)):
        memory = span(root)
        offset += address(root) - address(memory)
    else:  # without gaps, so these are views; numpy then names the root itself as the base of what lies in them
        memory = in_memory_order(root.view(numpy.ndarray)).reshape(-1)
        if not root.dtype.hasobject and root.size and root.dtype.itemsize:
            memory = memory.view("u1")
    made = _over(memory, cls, offset, shape, strides, dtype, writeable)
    if frozen:
        root.flags.writeable = False
    if isinstance(made, numpy.memmap) and isinstance(root, numpy.memmap):
        made._mmap = root._mmap
    return made


@stored("arrays.strings")
def strings(root: Any, first: int, shape: Any, strides: Any, writeable: bool) -> Any:
    size = 1
    for length in shape:
        size *= length
    made = in_memory_order(root).reshape(-1)[first : first + size]
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        made.shape = shape
        made.strides = strides
    if not writeable:
        made.flags.writeable = False
    return made


@stored("arrays.part_of_tree")
def part_of_tree(tree: Any, part: str) -> Any:
    return tree.__getstate__()[part]


@stored("arrays.void")
def void(root: Any, cls: Any, offset: int, dtype: Any) -> Any:
    """A row of a structured array in older state."""
    return view(root, None, offset, (), (), dtype, is_writeable(root))[()]


def tensor_bytes(lender: Any) -> Any:
    """The bytes of a tensor's storage, or of a storage, as an array in the same memory."""
    import torch

    storage = lender.untyped_storage() if isinstance(lender, torch.Tensor) else lender
    return torch.empty(0, dtype=torch.uint8).set_(storage, 0, (storage.nbytes(),), (1,)).numpy()


def bytes_for_now(storage: Any) -> Any:
    """The same, for an array that is let go of at once: torch then does not take the memory for one that can never be moved again."""
    if storage.device.type != "cpu" or (storage.nbytes() and not storage.data_ptr()):
        raise ValueError("its storage has no memory on this host")
    if not storage.nbytes():
        return numpy.empty(0, "u1")  # an older numpy takes the address zero for a sign to convert the object itself
    interface = {"version": 3, "typestr": "|u1", "shape": (storage.nbytes(),), "data": (storage.data_ptr(), False)}
    return numpy.asarray(SimpleNamespace(__array_interface__=interface, storage=storage))


@stored("arrays.borrow")
def borrow(lender: Any, cls: Any, offset: int, shape: Any, strides: Any, dtype: Any, writeable: bool, held: bool) -> Any:
    """An array in the memory of a bytearray, a tensor… `held`: which may not be moved while the array is there."""
    if type(lender).__module__.partition(".")[0] == "torch":
        return _over(tensor_bytes(lender), cls, offset, shape, strides, dtype, writeable)
    if type(lender) is bytes and writeable:  # only older state has this
        lender = bytearray(lender)
    # Some lenders of several axes, such as the pixels of matplotlib before 3.10, are refused by the constructor of arrays.
    if not (held or memoryview(lender).ndim > 1) or 0 in shape or not dtype.itemsize:
        return _over(lender, cls, offset, shape, strides, dtype, writeable)
    made = _over(numpy.frombuffer(lender, "u1"), cls, offset, shape, strides, dtype, writeable)
    if cls is not None or not made.flags.c_contiguous:
        return made
    made = numpy.frombuffer(lender, dtype, made.size, offset)
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # a view of it would have another base
        made.shape = shape
    if not writeable:
        made.flags.writeable = False
    return made


@stored("arrays.mapped")
def mapped(name: str, path: str, cls: Any, dtype: Any, mode: str, offset: int, shape: Any, order: str, content: Any) -> Any:
    try:
        made = numpy.memmap(OPENED.to_open(path), dtype, "r+" if mode == "w+" else mode, offset, shape, order)
    except (OSError, ValueError) as error:
        return absent(name, "memmap", f"{renames.to_open(path)}: {error}")
    DESCRIPTORS.note(made.base, str(made.filename))
    made.mode = mode
    if content is not None:
        plain = in_memory_order(made.view(numpy.ndarray)).reshape(-1)
        plain.view("u1")[:] = numpy.frombuffer(content, "u1")
    return made.view(cls) if cls is not numpy.memmap else made


@stored("arrays.global_bit_generator")
def global_bit_generator() -> Any:
    return numpy.random.get_bit_generator()


@stored("arrays.named")
def named(module: str, name: str) -> Any:
    import importlib

    return getattr(importlib.import_module(module), name)


@stored("arrays.from_function")
def from_function(function: Any, inputs: int, outputs: int, identity: Any) -> Any:
    return numpy.frompyfunc(function, inputs, outputs, identity=identity)


@stored("arrays.flat_iterator")
def flat_iterator(array: Any, index: int) -> Any:
    return advanced(array.flat, index)


@stored("arrays.broadcast")
def broadcast(arrays: tuple[Any, ...], index: int) -> Any:
    return advanced(numpy.broadcast(*arrays), index)


def advanced(iterator: Any, steps: int) -> Any:
    for _ in range(steps):
        next(iterator)
    return iterator
