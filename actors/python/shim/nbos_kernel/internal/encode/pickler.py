"""How one object is pickled: as its kind says, else as the pickle protocol says, else, where it hangs, by a placeholder.

The payload of a group is ``u32le skeleton length | skeletons | state``. The skeletons are a pickled
list (empty for most groups), the state is one pickle of ``(variables, class states)``: one pickle, so
that aliases survive. Two further pickles may follow. After a ``u32le`` 1, one with the same memo lists objects with their
``dictionaries``. After a 0, the *appendix* has variables that refer to objects of the first.
"""

from __future__ import annotations

import copyreg
import functools
import operator
import pickle
import sys
import weakref
from collections import OrderedDict, deque
from collections.abc import Callable, Iterator
from types import CodeType
from typing import TYPE_CHECKING, Any

import cloudpickle as cloudpickle_package

import nbos_kernel.extras  # noqa: F401 - its files say what is known of their kinds
from nbos_kernel.compat import c_types, cloudpickle
from nbos_kernel.internal.encode import overwrites
from nbos_kernel.internal.groups.walk import Facts, Walker
from nbos_kernel.internal.kinds import additions, c_libraries, dictionaries, interned, protocol, queues, stamps, tls, unhooked, unowned  # noqa: F401 - the same
from nbos_kernel.internal.kinds.identities import IDENTITIES, identity_of
from nbos_kernel.internal.objects import covered, exports, folding, layouts, orders, scanner, side_tables
from nbos_kernel.internal.objects.by_class import module_name
from nbos_kernel.internal.objects.heap import Heap
from nbos_kernel.internal.objects.loading import fill_queue
from nbos_kernel.internal.objects.scanner import Refused
from nbos_kernel.kinds import (  # noqa: F401 - the same
    classes,
    compressed,
    containers,
    exceptions,
    files,
    functions,
    instances,
    lazy_imports,
    mapped_files,
    memory,
    pickle_hooks,
    references,
    suspended,
    syntax_trees,
    threads,
    tracebacks,
    unpicklable,
    values,
)
from nbos_kernel.objects import codes, originals, rebuild
from nbos_kernel.objects.classify import HEAP_TYPE, covers_attributes, defines, is_a, is_notebook_class, real_class
from nbos_kernel.objects.kind import Call, Kind, known
from nbos_kernel.objects.originals import ORIGINALS
from nbos_kernel.objects.pins import BOOK, Pin, PinKind, Placeholder, Recipe, absent, pin_of, recipe_of
from nbos_kernel.objects.segments import Cutting, Stored
from nbos_kernel.objects.singletons import Singletons
from nbos_kernel.wire.streams import Sink

if TYPE_CHECKING:
    from nbos_kernel.internal.reach.reach import Search

_WHY_LENGTH = 200  # an exception's text goes into the log and on the cell's stderr
# Most objects of a pickle have one of these classes, and none of them travels by name.
_UNNAMED = frozenset({str, int, bool, bytes, type(None)})


class Variable:
    """Marks in the pickled tree where a variable begins, so that a pin can name it."""

    __slots__ = ("name", "value")

    def __init__(self, name: str, value: Any) -> None:
        self.name = name
        self.value = value


class ClassPart:
    """One step of filling a class, done as soon as it is loaded."""

    __slots__ = ("name", "part")

    def __init__(self, name: str, part: tuple[Any, ...]) -> None:
        self.name = name
        self.part = part


class Orders:
    """Stands for the orders of all sets that come before it in the pickle."""


class StatePickler(cloudpickle_package.Pickler):
    """cloudpickle with the notebook's rules."""

    def __init__(self, sink: Any, namespace: dict[str, Any], singletons: Singletons, facts: Facts) -> None:
        super().__init__(sink, protocol=5, buffer_callback=functools.partial(_take, sink))
        self.pins: dict[tuple[str, str], Pin] = {}
        self.name, self.sink = "", sink
        self.namespace = namespace
        # Cells that the function they belong to fills.
        self.filled_cells: set[int] = set()
        # Classes whose content is in this stream.
        self.classes: set[Any] = set()
        # Only that the classes exist, not their content.
        self.skeletons = False
        # Objects that reducers made and that must be the same each time they are asked for.
        self.made: dict[Any, Any] = {}
        self.of_libraries = singletons.of_libraries
        # The containers that travel in segments, by their identities.
        self.cuttings: dict[int, Cutting] = {}
        self.heap: Heap | None = None
        self.entries: dict[int, Any] = {}
        # Objects that lie in one block of compiled code, by its address: those met so far, and all that a first pass has met.
        self.families: dict[int, dict[int, Any]] = {}
        self.whole_families: dict[int, dict[int, Any]] = {}
        # The objects whose ``__dict__`` something else holds too, by their identities.
        self.lenders: dict[int, Any] = {}
        self._singletons = singletons
        self._facts = facts
        self._plain: dict[type, Callable[[StatePickler, Any], Any]] = {}
        self._of_notebook: dict[type, bool] = {}
        self._shapes: dict[type, instances.Shape] = {}
        # The entry of each class in the dispatch table, and whether `object` has the last word on its instances.
        self._reducers: dict[type, tuple[Any, bool]] = {}
        # Further instances of these classes skip all rules but that for additions, unless they may travel by name.
        self._usual, self._named = dict[type, bool](), set[int]()
        self._walked: frozenset[int] | None = None
        # The pickle may be loaded at any later time, when its old copy of a class must not overwrite the session's.
        self._finds_classes = False

    def reducer_override(self, obj: Any) -> Any:
        cls: Any = type(obj)
        if self.entries and id(obj) in self.entries:
            return self.entries[id(obj)]
        if cls in self._usual and id(obj) not in self._named and sys.getrefcount(obj.__dict__) <= folding.ALONE:
            try:
                return additions.with_them(obj, obj.__reduce_ex__(5)) if self._usual[cls] else obj.__reduce_ex__(5)
            except Exception:  # noqa: BLE001 - the long way makes a pin of it
                del self._usual[cls]
        if cls in self._plain:
            return self._entered(obj, self._plain[cls](self, obj))
        shape = self._shapes.get(cls)
        if shape is not None:
            return self._instance(obj, shape)
        if cls is Cutting:
            return obj.reduced()  # it sends chunks, and an interrupt must not become a pin
        if cls is Call:
            return obj.function, obj.arguments
        if cls is Orders:
            return list, (orders.of_pickled(self, self._is_copied_set, self.sink.check),)
        if cls is Heap:  # it follows its call
            obj.mark_written()
            return tuple, ()
        if id(obj) in ORIGINALS.names:
            return originals.original, ORIGINALS.names[id(obj)]
        if id(obj) in ORIGINALS.back and ORIGINALS.is_back(obj):
            return originals.original, ORIGINALS.back[id(obj)][1]
        special = (kind := known(cls)).reduce
        if special is not None and not (callable(obj) and exports.instance(obj)):
            try:
                if dictionaries.can_be_set(cls) and not exports.is_bare_partial(obj) and instances.shares_attributes(obj):
                    self.lenders[id(obj)] = obj
                reduced = additions.with_slots(obj, special(self, obj)) if kind.added_slots else special(self, obj)
                return interned.with_side_entries(obj, reduced) if side_tables.of(cls) else reduced
            except (RecursionError, MemoryError):
                raise
            except Exception as error:  # noqa: BLE001 - libraries and user code run in there
                return self.pin(obj, f"{type(error).__name__}: {error}")
        if issubclass(cls, type):
            return self._class(obj)
        if cls is object and obj is functions.keywords_mark():
            return functions.keywords_mark, ()
        found = self._singletons.find(obj)
        if found is not None:
            return rebuild.singleton, found
        if cls is OrderedDict and not (obj or instances.shares_attributes(obj) or vars(obj)):
            return cls, ()  # each module of torch has ten of these, and the hook searches for slots every time
        if cls in unhooked.SHAPES and (reduced := unhooked.reduce(obj)) is not NotImplemented:
            return interned.with_side_entries(obj, reduced)
        if self.heap is not None and (cls is deque or cls is OrderedDict) and (items := self.heap.elements(obj)) is not None:
            return cls, ((), obj.maxlen) if cls is deque else (), items, None, None, fill_queue
        if additions.value_base(cls) and (reduced := additions.as_value(obj)):
            return self._entered(obj, reduced)
        shape = pickle_hooks.container_shape(cls)
        if shape is not None:
            return self._instance(obj, shape)
        if not self._is_notebook_class(cls):
            if protocol.hides_its_hooks(obj) or (covers_attributes(cls) and instances.Shape(cls).raw):
                return self._instance(obj, instances.Shape(cls))
            is_first, reduced = cls not in self._reducers, self.whole(obj)
            if is_first and self._reducers.get(cls) == (None, True) and protocol.are_all_alike(cls) and not side_tables.are_used(cls):
                self._usual[cls] = additions.can_be_lost(cls)
                self._named.update(self._singletons.of_class(cls), self._singletons.of_any_class())
            return self._entered(obj, reduced)
        if pickle_hooks.of(cls) is not None and pickle_hooks.applies(obj):
            return interned.with_side_entries(obj, self.whole(obj))
        if suspended.is_run_by_generator(cls):
            return self.pin(obj, unpicklable.WORKS_HERE)
        shape = instances.Shape(cls)
        if pickle_hooks.of(cls) is not None or cls in unhooked.SHAPES:  # another instance may own something
            return self._instance(obj, shape) if shape.raw else interned.with_side_entries(obj, self.ordinary(obj))
        if shape.raw:
            self._shapes[cls] = shape
            return self._instance(obj, shape)
        # None of the above can hold for another instance.
        self._plain[cls] = StatePickler.derived if additions.is_derived(cls) else StatePickler.ordinary
        return self._entered(obj, self._plain[cls](self, obj))

    def derived(self, obj: Any) -> Any:
        """As `ordinary`, for a class that has inherited the hooks of a library."""
        if additions.loses_class(type(obj), reduced := self.ordinary(obj)):
            return self.pin(obj, "the pickle hook of its base class would give it another class")
        return additions.with_slots(obj, additions.with_them(obj, reduced))

    def _is_notebook_class(self, cls: type) -> bool:
        if cls not in self._of_notebook:
            self._of_notebook[cls] = is_notebook_class(cls)
        return self._of_notebook[cls]

    def _is_copied_set(self, members: Any) -> bool:
        cls: Any = type(members)
        if cls is set or cls is frozenset:
            return True
        if id(members) in self.entries:
            return False  # its island has the order
        return (cls in self._shapes or cls.__reduce__ in (set.__reduce__, frozenset.__reduce__)) and self.singleton(members) is None

    def _instance(self, obj: Any, shape: instances.Shape) -> Any:
        reduced = instances.reduce(obj, shape, shared=instances.shares_attributes(obj))
        if self.heap is not None and (items := self.heap.elements(obj)) is not None:
            return queues.with_items(reduced, items)
        return self._entered(obj, self.ordinary(obj) if reduced is NotImplemented else reduced)

    def _entered(self, obj: Any, reduced: Any) -> Any:
        if not weakref.getweakrefcount(obj):
            return reduced
        if pickle_hooks.is_freed_by_finalizer(obj):  # a class of the notebook does not pass `whole`
            return self.pin(obj, pickle_hooks.OWNS_NATIVE)
        return interned.with_side_entries(obj, interned.with_entry(obj, reduced, self.of_libraries))

    def pin(self, obj: Any, why: str) -> Any:
        """Replace an object by a placeholder."""
        return rebuild.pinned, self.pinned(obj, why).travelling()

    def stay(self, obj: Any, why: str) -> Any:
        """The reduce value of an object that cannot leave this process: every process may have its own under the same name."""
        own = self.singleton(obj)
        return self.pin(obj, why) if own is None else own

    def pinned(self, obj: Any, why: str, kind: PinKind = "object") -> Pin:
        """The pin of an object that stays here."""
        if self.heap is not None and not self.heap.is_written and (is_a(obj, type) or layouts.can_lend(type(obj))):
            raise Refused  # no node can be made of its placeholder
        return self.note(BOOK.pin(obj, self.name, " ".join(why.split())[:_WHY_LENGTH], kind))

    def note(self, pin: Pin) -> Pin:
        """A pin below the variable that is being pickled."""
        if self.heap is not None and not self.heap.is_written:
            self.heap.note(pin)
        return self.pins.setdefault((self.name, pin.id), pin)

    def received(self, pin: Pin) -> Pin:
        """The pin of an object that lives on another host. Like those of this one it goes by the variable's present name."""
        pin.name = self.name
        return self.note(pin)

    def whole(self, obj: Any) -> Any:
        """As `ordinary`, with the rules for what the hooks of libraries leave out."""
        cls: Any = type(obj)
        if unowned.stays(self, obj):
            return self.pin(obj, unowned.WHY)
        if pickle_hooks.is_freed_by_finalizer(obj):
            return self.pin(obj, pickle_hooks.OWNS_NATIVE)
        if (hooks := pickle_hooks.of(cls)) is not None:
            return pickle_hooks.reduce(self, obj, hooks)
        if additions.of_base(cls) is not None:
            return additions.beside_base(obj, self.ordinary(obj))
        if additions.can_be_lost(cls):
            return additions.with_them(obj, self.ordinary(obj))
        reduced = self.ordinary(obj)
        is_copied = type(reduced) is tuple and reduced[0] is not rebuild.pinned
        return additions.with_these(reduced, renewed) if is_copied and (renewed := stamps.of(obj)) else reduced

    def ordinary(self, obj: Any) -> Any:
        """What the pickle protocol says, asked here so that a refusal costs only this object."""
        try:
            return self.ordinary_or_raise(obj)
        except (RecursionError, MemoryError):
            raise
        except Exception as error:  # noqa: BLE001 - user code
            cls: Any = type(obj)
            # A library that only has no format yet does not say that a copy would be wrong. The check of copies decides that.
            if type(error) is NotImplementedError and pickle_hooks.of(cls) and layouts.is_only_attributes(cls):
                return pickle_hooks.by_attributes(obj)
            return self.pin(obj, str(error) or type(error).__name__)

    def ordinary_or_raise(self, obj: Any) -> Any:
        cls: Any = type(obj)
        if cls in self._reducers:
            by_type, is_usual = self._reducers[cls]
        else:
            by_type = self.dispatch_table.get(cls)
            if getattr(by_type, "__globals__", None) is self.namespace and cls.__flags__ & HEAP_TYPE:
                by_type = None  # what the notebook registered with copyreg would run on other hosts
            is_usual = by_type is None and protocol.is_usual(cls)
            self._reducers[cls] = by_type, is_usual
        shared = instances.shares_attributes(obj)
        if is_usual and not shared:
            return obj.__reduce_ex__(5)
        if shared and by_type is None and (of_class := pickle_hooks.shared_with_class(obj)) is not None:
            return of_class
        if shared and dictionaries.can_be_set(cls):
            self.lenders[id(obj)] = obj
        reduced = by_type(obj) if by_type is not None else protocol.reduce_value(obj)
        if isinstance(reduced, str):
            if cloudpickle.lookup_module_and_qualname(obj, name=reduced) is None:
                if self.namespace.get("__name__") == instances.all_attributes(obj).get("__module__") and layouts.is_only_attributes(cls):
                    # A decorator has given its object the name of the notebook's function.
                    return pickle_hooks.by_attributes(obj)
                raise pickle.PicklingError(f"it is not found as {reduced}")
        elif not isinstance(reduced, tuple) or not 2 <= len(reduced) <= 6:
            raise pickle.PicklingError("its __reduce__ does not give a tuple")
        elif reduced[0] is copyreg.__newobj__:  # type: ignore[attr-defined]
            if is_a(obj, tuple) and not isinstance(cls.__new__, protocol.BUILTIN_NEW):
                # A constructor may read meaning into the content that it does not have any more: mock's calls do.
                protocol.PROVEN.add(cls)
                reduced = (instances.instance, (cls, tuple, tuple.__getitem__(obj, slice(None))), *reduced[2:])
            reduced = protocol.constructed(cls, reduced)
            if reduced[0] is copyreg.__newobj__ and protocol.answers_for_its_class(cls):  # type: ignore[attr-defined]
                # The C pickler asks the object for its class before it writes this call.
                reduced = (instances.instance, (cls, *reduced[1]), *reduced[2:])
            if shared and len(reduced) <= 5 and not defines(cls, "__setstate__"):
                make, arguments, state, items, pairs = (*reduced, None, None, None)[:5]
                own = instances.attributes_of(obj)
                if state is None and not own:
                    state = own  # the protocol leaves out what is empty
                if own is not None and (state[0] if isinstance(state, tuple) else state) is own:
                    self.lenders.pop(id(obj), None)
                    return make, arguments, state, items, pairs, instances.share_attributes
            return reduced
        elif reduced[0] is cls and self._is_notebook_class(cls):
            return instances.made_by_base(obj, reduced)
        elif reduced[0] is cls and by_type is None and len(reduced) == 2 and (base := additions.compiled_base(cls)) is not None:
            return additions.with_these((instances.of_base, (cls, base, True, *reduced[1])), instances.all_attributes(obj))
        return reduced

    def apart(self, obj: Any, *, finds_classes: bool = True) -> bytes:
        """A pickle of its own, which `pickle.loads` can read in any process of the session."""
        other = StatePickler(sink := Sink(whole=True), self.namespace, self._singletons, Facts())
        other._finds_classes = finds_classes
        other.dump(obj)
        if other.pins:
            raise pickle.PicklingError("a part of it cannot be copied")
        return b"".join(sink.parts)

    def by_reference(self, func: Any) -> Any:
        """A function that a module shows under its name."""
        return cloudpickle.function_reduce(self, func)

    def singleton(self, obj: Any) -> Any:
        """The reduce value of an object that every process has, or None."""
        found = self._singletons.find(obj)
        return (rebuild.singleton, found) if found is not None else None

    def relatives(self, obj: Any, block: int) -> dict[int, Any]:
        """All objects of this stream in one block, by their identities. Empty in the first pass; a second follows if there are several."""
        self.families.setdefault(block, {})[id(obj)] = obj
        return self.whole_families.get(block, {})

    def walked(self, obj: Any) -> bool:
        """Whether the walk met this mutable object in the group."""
        if self._walked is None:
            self._walked = frozenset(self._facts.tokens)
        return id(obj) in self._walked

    def elements(self, array: Any) -> Any:
        """The object that stands for the elements of a large array, if one does."""
        return (self.heap and self.heap.elements(array)) or self.cuttings.get(id(array))

    def arrays_below(self, root: Any) -> int:
        """How many arrays of this group lie in the memory of `root`."""
        return self._facts.arrays[id(root)]

    def _class(self, cls: type) -> Any:
        if real_class(cls) is not cls:
            return operator.getitem, ((real_class(cls),), 0)
        if is_notebook_class(cls):
            if self.skeletons and cls in self.classes:
                return classes.make, classes.skeleton(cls)
            tracker_id = classes.identity(cls)
            if tracker_id in self._facts.classes:
                return rebuild.class_by_id, (tracker_id,)
            if self._finds_classes:
                return rebuild.class_or, (tracker_id, self.apart(cls, finds_classes=False))
            return super().reducer_override(cls)  # nothing else brings it: it is a part of what holds it
        if cls is CodeType:
            return rebuild.singleton, ("types", "CodeType")  # cloudpickle's name for it means code of an earlier release
        if (derived := c_types.recipe(cls)) is not None:
            return derived
        found = self._elsewhere(cls)
        if found is not None:
            return found
        if getattr(cls, "__module__", None) in ("builtins", "types") or cloudpickle.should_pickle_by_reference(cls):
            if type(module_name(cls)) is not str and is_a(module_name(cls), str):  # pickle writes a derived text, but refuses to read it
                return rebuild.singleton, (str.__str__(module_name(cls)), cls.__qualname__)
            return super().reducer_override(cls)
        return self.pin(cls, "its module does not show it under its name")

    def _elsewhere(self, cls: type) -> Any:
        """A class that its module shows under another name than its own, or whose module is only an attribute of another."""
        home = sys.modules.get(module_name(cls))
        if home is None:
            return (found := exports.below_parent(cls, module_name(cls))) and (rebuild.singleton, found)
        if getattr(home, cls.__name__, None) is cls or cloudpickle.should_pickle_by_reference(cls):
            return None
        if covered.is_covered(cls):
            return covered.find, (module_name(cls), cls.__qualname__)
        name = next((name for name, value in list(vars(home).items()) if value is cls), None)
        found = (module_name(cls), name) if name is not None else exports.find(cls, module_name(cls))
        return found and (rebuild.singleton, found)


def _take(sink: Any, buffer: pickle.PickleBuffer) -> bool:
    """The buffer callback. The mark of a stored segment never stays in the stream."""
    view = memoryview(buffer)
    if type(view.obj) is not Stored:
        return bool(sink.take(buffer))
    sink.buffers.append(view)
    return False


class _OfVariable(Kind):
    types = (Variable,)

    def reduce(self, pickler: StatePickler, variable: Any) -> Any:
        pickler.name = variable.name
        return rebuild.value, (variable.value,)


class _OfClassPart(Kind):
    types = (ClassPart,)

    def reduce(self, pickler: StatePickler, part: Any) -> Any:
        pickler.name = part.name
        return classes.fill_part, part.part


class _OfPlaceholder(Kind):
    types = (Placeholder,)

    def walk(self, walker: Walker, placeholder: Any) -> None:
        recipe = recipe_of(placeholder)
        if recipe is None:
            walker.found.stand_ins.append(placeholder)
        else:
            walker.push(*recipe.parts())

    def reach(self, search: Search, placeholder: Any) -> None:
        search.doubt("is not on this host")

    def reduce(self, pickler: StatePickler, placeholder: Any) -> Any:
        recipe = recipe_of(placeholder)
        return recipe.reduced() if recipe is not None else (rebuild.pinned, pickler.received(pin_of(placeholder)).travelling())


class Substitutes:
    """Gives the persistent ids of the objects of builtin type that are not pickled as they are: those that travel by name (the namespace
    itself, ``sys.path``), in segments, in a heap, or as an address."""

    def __init__(self, namespace: dict[str, Any], facts: Facts, instead: dict[int, Any], heap: Heap | None = None) -> None:
        """`instead` has the persistent ids, by the identities of the objects."""
        self._instead, self._heap, self._has_nans = instead, heap, facts.by_name
        self._nans: dict[int, float] = {}
        self._identities = IDENTITIES.objects(facts.identities, namespace)

    def for_pickler(self) -> Callable[[Any], Any]:
        """A pickler asks about every object, and few have an id."""
        if self._identities or not scanner.IS_LOADED:
            return self.of
        found: Callable[[Any], Any] = scanner.only_for(self.of, self._instead, nans=self._has_nans, nodes=self._heap is not None)
        return found

    def of(self, obj: Any) -> Any:
        if (cls := type(obj)) in _UNNAMED:
            return Call(identity_of, self._identities[obj], str(obj)) if cls is int and obj in self._identities else None
        if self._heap is not None and (node := self._heap.reference(obj)) is not None:
            return node
        found = self._instead.get(id(obj))
        if found is None and cls is float and obj != obj and self._has_nans:
            self._nans[id(obj)] = obj
            return f"nan:{list(self._nans).index(id(obj))}"
        return found


class Persistent:
    """Loads what `Substitutes` have stood for."""

    def __init__(self, named: dict[str, Any]) -> None:
        self._named = named
        self._nans: dict[str, float] = {}
        # Gives the object that an appendix or a batch refers to.
        self.resolve: Callable[..., Any] | None = None

    def __call__(self, pid: Any) -> Any:
        if type(pid) is str:
            return self._nans.setdefault(pid, float("nan")) if pid.startswith("nan:") else self._named[pid]
        if type(pid) is tuple and self.resolve is not None:
            return self.resolve(*pid)
        return pid  # a node of the heap, an address, or a container that was made of its segments


class StateUnpickler(pickle.Unpickler):
    def __init__(self, file: Any, persistent: Persistent, buffers: Iterator[Any]) -> None:
        super().__init__(file, buffers=buffers)
        self._persistent = persistent

    def find_class(self, module: str, name: str) -> Any:
        if name == "_builtin_type":
            return codes.builtin_type
        try:
            return overwrites.meet(module, super().find_class(module, name))
        except AttributeError as error:
            # A class that has one method from a newer version of the standard library is whole without it, and others wait for the class.
            if module.partition(".")[0] not in sys.stdlib_module_names:
                raise
            return absent(name, "object", str(error), Recipe(rebuild.singleton, (module, name)))

    def persistent_load(self, pid: Any) -> Any:
        return self._persistent(pid)
