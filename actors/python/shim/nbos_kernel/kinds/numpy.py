"""numpy: one copy of an array's memory, views stay views.

numpy's own pickles lose the relation between an array and its views, and give back arrays that do not
own their memory. Both can be noticed by the next cell. The *root* of an array is the outermost array of
its chain of bases; the *lender* is what lends the root its memory, if that is not an array.
"""

from __future__ import annotations

import gc
import operator
import os
import pickle
import sys
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any

import numpy

from nbos_kernel.compat import numpy as compat
from nbos_kernel.internal.kinds import array_fields
from nbos_kernel.internal.objects import bindings, layouts, values
from nbos_kernel.internal.objects.by_class import module_name
from nbos_kernel.internal.project.identity import DESCRIPTORS
from nbos_kernel.internal.settings.opened import OPENED
from nbos_kernel.kinds import instances, numpy_small
from nbos_kernel.kinds import numpy_memory as arrays
from nbos_kernel.kinds.mapped_files import has_own_content
from nbos_kernel.objects import rebuild
from nbos_kernel.objects.classify import is_notebook_class
from nbos_kernel.objects.digests import Memory, Shown, attributes, hash_of
from nbos_kernel.objects.kind import Call, Child, Found, Kind, Sharing, Type, full_name
from nbos_kernel.objects.libraries import library_of
from nbos_kernel.objects.survey import MANY, is_value
from nbos_kernel.project.disks import DISKS

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler
    from nbos_kernel.internal.groups.walk import Walker
    from nbos_kernel.internal.reach.reach import Search

# A view of which nothing else is left travels without the rest of its root, if that saves this much.
_WORTH_CUTTING = 1 << 16
# A copy of so many bytes is pickled faster than a buffer over them.
_FEW_BYTES = 512


class Array(Kind):
    types: tuple[Type, ...] = ("numpy.ndarray",)

    def walk(self, walker: Walker, array: Any) -> None:
        """Arrays that lie in the same memory travel together."""
        root, lender = arrays.root_of(array)
        counts = walker.found.arrays
        counts[id(root)] = counts.get(id(root), 0) + 1  # `+=` would call Python code for each new key
        if root is not array:
            walker.ahead(root)
            if type(root) is not numpy.ndarray and getattr(root, "__dict__", None):
                walker.push(root)
            base = array.base
            if base is not root and isinstance(base, numpy.ndarray):
                walker.push(base)  # numpy leaves an array between only if it is of another class: it has attributes
        if lender is not None:
            walker.push(bindings.behind(lender))
        if not root.flags.owndata and (field := array_fields.under(walker, root, lender)) is not None:
            walker.push(field.owner)
        if root.dtype.hasobject and root.dtype.kind != "T":
            arrays.walk_elements(walker, root)
        if array.dtype.metadata:
            walker.push(array.dtype)
        if type(array) is not numpy.ndarray:
            own = getattr(array, "__dict__", None) or {}
            walker.push(*(value for name, value in own.items() if name not in arrays.LENDER_ATTRIBUTES))
        walker.writes(root)
        if root is array and type(array) is numpy.ndarray:
            walker.weighs(array.nbytes)

    def reduce(self, pickler: StatePickler, array: Any) -> Any:
        if not array.flags.owndata and (in_field := _in_field(pickler, array)) is not None:
            return in_field
        if type(array) is numpy.ndarray and array.base is None and array.dtype.kind in "biufc" and array.flags.carray and array.size:
            content = array.tobytes() if array.nbytes < _FEW_BYTES else pickle.PickleBuffer(array.reshape(-1).view("u1"))
            return arrays.own, (content, None, array.dtype, array.shape, "C", True)
        known = pickler.singleton(array) if type(array) is not numpy.ndarray else None
        if known is not None:  # numpy.ma.masked
            return known
        if type(array) is not numpy.ndarray and layouts.adds_fields(type(array), numpy.ndarray):
            return pickler.whole(array)
        root, lender = arrays.root_of(array)
        if array.dtype.kind == "T":  # strings of any length live in an arena that only numpy can take apart
            return _part_of_strings(pickler, array, root)
        if root is not array and (pickler.arrays_below(root) > 1 or lender is not None or not _cut(array, root)):
            under = _under(pickler, array, root)
            return _view(array, under, arrays.address(under))
        if root is array and lender is not None:
            borrowed = _borrowed(pickler, array, lender)
            if borrowed is not None:
                return borrowed
        if root is array and not (array.dtype.hasobject or arrays.is_dense(array)):  # its views rely on its gaps
            span = arrays.span(array)
            return _view(array, Call(arrays.own, pickle.PickleBuffer(span), None, span.dtype, span.shape, "C", True), arrays.address(span))
        layout = (arrays.class_of(array), array.dtype, array.shape, arrays.order_of(array), arrays.is_writeable(array))
        if array.dtype.hasobject:
            elements = pickler.elements(array) or arrays.elements_in_order(array)
            if type(elements) is list and (pickled := values.at_once(elements)):
                elements = Call(pickle.loads, pickled)
            return arrays.own_objects, layout, (elements, arrays.state_of(array)), None, None, arrays.set_objects
        return arrays.own, (pickle.PickleBuffer(arrays.bytes_of(array)), *layout), arrays.state_of(array), None, None, arrays.set_state

    def state(self, array: Any, digest: Callable[[Any], bytes]) -> Any:
        if type(array) is not numpy.ndarray or (kind := array.dtype.kind) not in "biufcmMO":
            return None
        if (base := array.base) is not None:
            is_simple = kind in "mM" and type(base) is numpy.ndarray and base.base is None
            return (base, arrays.address(array), array.dtype, array.shape, array.strides, arrays.is_writeable(array)) if is_simple else None
        if not array.flags.carray or not array.ndim:
            return None
        if kind != "O":
            return array.dtype, array.shape, array.size and digest(array.view("u1").data)
        elements: Any = array.ravel().tolist()
        # The scanner reads Python's own values by itself, but would ask about each of a library.
        is_asked = len(elements) >= MANY and not any(map(is_value, map(type, elements[:1])))
        return array.dtype, array.shape, (is_asked and values.at_once(elements)) or elements

    def digest(self, array: Any) -> Found:
        flags = f"{array.flags.c_contiguous}{array.flags.f_contiguous}{arrays.is_writeable(array)}"
        layout = f"{full_name(type(array))} {array.dtype.str} {array.dtype} {array.shape} {array.strides} {flags}"
        below: list[Child] = []
        if array.size and array.dtype.itemsize:
            memory = _memory_of(array)
            below.append(("<memory>", memory))
            layout += f" at {memory.offset(arrays.address(array))}"
        if array.dtype.names and array.dtype.hasobject:
            below.append(("<items>", array.tolist()))
        elif array.dtype.hasobject:
            below += [(f"[{i}]", it) for i, it in enumerate(array.ravel("K").tolist())]
        else:
            layout += " " + hash_of(_items_of(array) if array.size and array.dtype.itemsize else b"")
        return layout, below + (attributes(array, _OF_MASKED) if hasattr(array, "__dict__") else [])

    def reach(self, search: Search, array: Any) -> None:
        search.usual(array)
        if array.dtype.hasobject and not search.is_data(arrays.root_of(array)[0]):
            search.leads_to(arrays.elements_of(array))


# Masked arrays keep in it what they were made from.
_OF_MASKED = frozenset({"_basedict"})


class Masked(Array):
    types = ("numpy.ma.MaskedArray", "numpy.ma.core.MaskedArray")

    def digest(self, array: Any) -> Found:
        return f"masked {array.shape} {array.fill_value!r} {array.hardmask}", [(".data", array.data), (".mask", array.mask)]


class Scalar(Kind):
    types = ("numpy.generic",)
    is_value = True

    def sharing(self, cls: type) -> Sharing:
        return Sharing.OBJECT if is_notebook_class(cls) else Sharing.NOTHING

    def reduce(self, pickler: StatePickler, number: Any) -> Any:
        """One of a class of the notebook: numpy itself would give one of its own."""
        cls = type(number)
        if not is_notebook_class(cls):
            return pickler.ordinary(number)
        base = next(c for c in cls.__mro__ if issubclass(c, numpy.generic) and not is_notebook_class(c))
        # numpy would call the methods of a derived text.
        text = next((it for it in (str, bytes) if issubclass(cls, it)), None)
        plain = instances.IMMUTABLE[text](number) if text else numpy.asarray(number)[()]
        return instances.instance, (cls, base, plain), (instances.attributes_of(number) or None, None), None, None, instances.set_of_base

    def digest(self, value: Any) -> Found:
        return f"{type(value).__name__} {value.dtype} {value.tobytes().hex() if not value.dtype.hasobject else value!r}", []

    def reach(self, search: Search, value: Any) -> None:
        search.usual(value)
        if value.dtype.hasobject:
            search.leads_to((value.item(),))


class Row(Scalar, Array):
    """A row of a structured array: a view, unlike numpy's other scalars."""

    types = ("numpy.void",)

    def sharing(self, cls: type) -> Sharing:
        return Sharing.OBJECT

    def reduce(self, pickler: StatePickler, row: Any) -> Any:
        if type(row) not in (numpy.void, numpy.record) or row.base is None or not row.dtype.names:
            return pickler.ordinary(row)
        if pickler.walked(row.base) and (described := numpy_small.describe_row(row)):
            return numpy.ndarray.__getitem__, (row.base, described[0][1])  # the way below gives it another `base`
        root, _ = arrays.root_of(row)
        layout = None, arrays.address(row) - arrays.address(root), (), (), row.dtype, arrays.is_writeable(row)
        return operator.getitem, (Call(arrays.view, root, *layout), ())


class DType(Shown):
    """Immutable, and shared by all arrays; not so what the notebook notes on one."""

    types = ("numpy.dtype",)

    def sharing(self, cls: type) -> Sharing:
        return Sharing.PARTS

    def children(self, dtype: Any) -> Iterable[Any]:
        return (dtype.metadata or {}).values()

    def state(self, dtype: Any, digest: Callable[[Any], bytes]) -> Any:
        return dtype.str if dtype.kind in "mM" and dtype.metadata is None and dtype.fields is None else None

    def digest(self, dtype: Any) -> Found:
        """A reader of files may spell out the machine's own byte order, and numpy's pickle does not."""
        return super().digest(dtype.newbyteorder("=") if dtype.isnative and dtype.byteorder in "<>" else dtype)


class UFunc(Shown):
    """A ufunc of a library by its name, one that was made from a function by that function."""

    types = ("numpy.ufunc",)

    def reduce(self, pickler: StatePickler, ufunc: Any) -> Any:
        name = ufunc.__name__
        for module in ("numpy", "scipy.special", "numpy._core.umath"):
            if getattr(sys.modules.get(module), name, None) is ufunc:
                return arrays.named, (module, name)
        made_from = _python_function(ufunc)
        if made_from is None:
            return pickler.ordinary(ufunc)
        return arrays.from_function, (made_from, ufunc.nin, ufunc.nout, ufunc.identity)

    def reach(self, search: Search, ufunc: Any) -> None:
        if "(vectorized)" in ufunc.__name__:
            search.doubt("hides a function")
        search.usual(ufunc)


class Function(Kind):
    types = ("numpy._ArrayFunctionDispatcher",)

    def digest(self, function: Any) -> Found:
        return f"function {function.__module__}.{function.__qualname__}", []


class Vectorized(Kind):
    types = ("numpy.vectorize",)

    def digest(self, function: Any) -> Found:
        """It keeps the function that it made for its last call."""
        return full_name(type(function)), attributes(function, frozenset({"_ufunc"}))


class Limits(Kind):
    types = ("numpy.finfo", "numpy.iinfo")
    exact = True

    def reduce(self, pickler: StatePickler, limits: Any) -> Any:
        return type(limits), (limits.dtype,)


class Polynomial(Kind):
    types = ("numpy.polynomial._polybase.ABCPolyBase",)

    def reduce(self, pickler: StatePickler, polynomial: Any) -> Any:
        """Its attributes are all there is. What the library says of it turns attributes of the class into its own."""
        return rebuild.bare, (type(polynomial),), dict(vars(polynomial)), None, None, rebuild.set_state


# Generators of random numbers.

_HAS_WHOLE_HOOKS = not numpy.__version__.startswith("1.")


class Random(Kind):
    """Compiled code that draws numbers and runs nothing else."""

    types: tuple[Type, ...] = ("numpy.random.bit_generator.SeedSequence",)

    def reach(self, search: Search, source: Any) -> None:
        pass


class Generator(Random):
    types = ("numpy.random._generator.Generator", "numpy.random.mtrand.RandomState")

    def digest(self, generator: Any) -> Found:
        state = generator.bit_generator.state if hasattr(generator, "bit_generator") else generator.get_state()
        return type(generator).__name__, [("<state>", state)]


class BitGenerator(Random):
    types = ("numpy.random.bit_generator.BitGenerator",)

    def digest(self, generator: Any) -> Found:
        return type(generator).__name__, [("<state>", generator.state)]


class Twister(BitGenerator):
    types = ("numpy.random._mt19937.MT19937",)
    exact = True

    def reduce(self, pickler: StatePickler, generator: Any) -> Any:
        """The one behind ``numpy.random``'s functions is every process's own, unless the notebook put another one there."""
        if generator is numpy.random.get_bit_generator():
            return arrays.global_bit_generator, ()
        return pickler.ordinary(generator) if _HAS_WHOLE_HOOKS else OlderGenerator().reduce(pickler, generator)


class OlderGenerator(Kind):
    """The hooks of numpy 1 give each generator a source of its own, and that source a new seed for `spawn`."""

    types = () if _HAS_WHOLE_HOOKS else (*Generator.types, *BitGenerator.types)

    def reduce(self, pickler: StatePickler, generator: Any) -> Any:
        cls = type(generator)
        if not module_name(cls).startswith("numpy."):
            return pickler.derived(generator)
        return pickler.singleton(generator) or (cls, (compat.source_of(generator),), generator.__getstate__())


# Iterators over arrays.


class Calendar(Kind):
    types = ("numpy.busdaycalendar",)

    def reduce(self, pickler: StatePickler, days: Any) -> Any:
        return numpy.busdaycalendar, (days.weekmask, days.holidays)

    def digest(self, days: Any) -> Found:
        return f"calendar {days.weekmask} {hash_of(days.holidays.tobytes())}", []


class Flat(Kind):
    types = ("numpy.flatiter",)

    def children(self, flat: Any) -> Iterable[Any]:
        return (flat.base,)

    def reduce(self, pickler: StatePickler, flat: Any) -> Any:
        return arrays.flat_iterator, (flat.base, flat.index)


class Broadcast(Kind):
    types = ("numpy.broadcast",)

    def children(self, several: Any) -> Iterable[Any]:
        return tuple(it.base for it in several.iters)

    def reduce(self, pickler: StatePickler, several: Any) -> Any:
        return arrays.broadcast, (tuple(it.base for it in several.iters), several.index)


class Iterator(Kind):
    types = ("numpy.nditer",)

    def children(self, iterator: Any) -> Iterable[Any]:
        """It stays where it is, and works on these."""
        return tuple(iterator.operands)


# How an array travels.


def _memory_of(array: Any) -> Memory:
    """For the audit: the memory by the address where it starts, or by the buffer of another kind that it is."""
    owner = array
    while True:
        base = getattr(owner, "base", None)
        base = base.obj if isinstance(base, memoryview) else base
        if base is None or not hasattr(base, "__array_interface__"):
            break
        owner = base
    return Memory.of(base) if isinstance(base, (bytes, bytearray)) else Memory.at(arrays.address(owner))


def _items_of(array: Any) -> Any:
    """Its bytes, without those between the fields of a record."""
    if array.dtype.names:
        return b"".join(bytes(_items_of(numpy.asarray(array[name]))) for name in array.dtype.names)
    return numpy.ascontiguousarray(array).view("u1").reshape(-1).data


def _view(array: Any, under: Any, start: int) -> Any:
    layout = arrays.class_of(array), arrays.address(array) - start, array.shape, array.strides, array.dtype, arrays.is_writeable(array)
    return arrays.view, (under, *layout), arrays.state_of(array), None, None, arrays.set_state


def _under(pickler: StatePickler, array: Any, root: Any) -> Any:
    """The array that a view is made over: its base where variables hold that, too. numpy names the root itself as the
    base unless a class of arrays lies between."""
    base = array.base
    if base is root or not isinstance(base, numpy.ndarray) or not pickler.walked(base):
        return root
    return base if base.flags.forc and not base.dtype.hasobject and arrays.is_writeable(base) >= arrays.is_writeable(array) else root


def _part_of_strings(pickler: StatePickler, array: Any, root: Any) -> Any:
    """A view is made by slicing: numpy makes no array of such strings over given memory."""
    if array is root or type(array) is not type(root) or array.dtype is not root.dtype or pickler.arrays_below(root) < 2:
        return pickler.ordinary(array)
    first, past = divmod(arrays.address(array) - arrays.address(root), root.itemsize)
    if past or first + array.size > root.size or any(stride < 0 for stride in array.strides):
        return pickler.ordinary(array)
    return arrays.strings, (root, first, array.shape, array.strides, arrays.is_writeable(array))


def _in_field(pickler: StatePickler, array: Any) -> Any:
    """A reduce value for a root in a field of a compiled object. The walk has not met a root that a pickle hook has made."""
    root, lender = arrays.root_of(array)
    field = array_fields.under(pickler, root, lender) if root is array and pickler.arrays_below(root) else None
    if field is None or not array_fields.is_loaded_first(pickler, field.owner):
        return None
    source = Call(getattr, field.owner, field.name)
    return (source.function, source.arguments) if array is field.array else _view(array, source, field.start)


def _borrowed(pickler: StatePickler, array: Any, lender: Any) -> Any:
    """A reduce value for an array in memory that something else owns; None if that cannot be told apart
    from memory of its own."""
    if isinstance(array, numpy.memmap):
        return _mapped(pickler, array, lender)
    if module_name(type(lender)) == "mmap" and not has_own_content(lender):
        return pickler.pin(array, "it lies in mapped memory")
    if module_name(type(lender)) == "_nrt_python":
        is_alone = lender.refcount == 1 and memoryview(lender).nbytes >= array.nbytes
        return None if is_alone else pickler.pin(array, "numba hides the array that it is a view of")
    if (owner := bindings.behind(lender)) is not lender:
        is_own = type(owner).__name__ == "PyCapsule" or not pickler.arrays_below(array)
        return None if is_own else pickler.pin(array, "it lies in a compiled object")
    if library_of(lender) is not None and not pickler.arrays_below(array):
        return None  # a pickle hook has made it, perhaps as the very state that the lender is loaded from
    if full_name(type(lender)) == "sklearn.tree._tree.Tree":
        return _of_a_tree(array, lender)
    try:
        if "torch" in sys.modules and isinstance(lender, sys.modules["torch"].Tensor):
            start = lender.untyped_storage().data_ptr()
        else:
            start = arrays.address(numpy.frombuffer(lender, "u1"))
    except Exception:  # noqa: BLE001 - a lender that only C code knows how to ask
        return None
    if module_name(type(lender)).partition(".")[0] in ("sklearn", "pandas", "scipy"):
        return None
    layout = (arrays.class_of(array), arrays.address(array) - start, array.shape, array.strides, array.dtype, arrays.is_writeable(array))
    return arrays.borrow, (lender, *layout, type(array.base) is memoryview), arrays.state_of(array), None, None, arrays.set_state


def _of_a_tree(array: Any, lender: Any) -> Any:
    """A decision tree shows its own memory as arrays, made anew each time."""
    shown = lender.__getstate__()
    same = [part for part in ("nodes", "values") if shown[part].__array_interface__ == array.__array_interface__]
    return (arrays.part_of_tree, (lender, same[0])) if same else None


def _mapped(pickler: StatePickler, array: Any, mapping: Any) -> Any:
    """A memory-mapped file: mapped again where it is loaded. A private mapping brings its content."""
    path = DESCRIPTORS.path_of(mapping, os.path.abspath(array.filename)) if isinstance(array.filename, (str, os.PathLike)) else None
    if path is None or not os.path.isfile(path):
        return pickler.pin(array, "the file it maps has no name")
    if (why := DISKS.why_it_stays(path)) is not None:
        return pickler.pin(array, why)
    if array.mode in ("r+", "w+"):
        array.flush()
    order = "F" if array.flags.f_contiguous and not array.flags.c_contiguous else "C"
    content = pickle.PickleBuffer(arrays.bytes_of(array)) if array.mode == "c" else None
    path, cls = OPENED.to_store(path), arrays.class_of(array)
    made = (pickler.name, path, cls, array.dtype, array.mode, array.offset, array.shape, order, content)
    return arrays.mapped, made, arrays.state_of(array), None, None, arrays.set_state


def _cut(array: Any, root: Any) -> bool:
    """Whether to send a lone view without its root."""
    if type(array) is not numpy.ndarray or array.dtype.hasobject or root.nbytes <= _WORTH_CUTTING:
        return False
    if array.flags.forc:
        return bool(root.nbytes - array.nbytes > _WORTH_CUTTING)
    low, high = _bounds(array)
    return root.nbytes - (high - low) > _WORTH_CUTTING and not _overlaps_itself(array)


def _bounds(array: Any) -> tuple[int, int]:
    bounds: tuple[int, int] = getattr(numpy.lib, "array_utils", numpy).byte_bounds(array)
    return bounds


def _overlaps_itself(array: Any) -> bool:
    return any(stride == 0 and length > 1 for stride, length in zip(array.strides, array.shape)) or (
        array.nbytes > _bounds(array)[1] - _bounds(array)[0]
    )


def _python_function(ufunc: Any) -> Any:
    """The function in a ufunc made by ``numpy.frompyfunc``. numpy keeps it as a plain object that only
    the garbage collector shows."""
    found = [it for it in gc.get_referents(ufunc) if callable(it)]
    return found[0] if len(found) == 1 else None
