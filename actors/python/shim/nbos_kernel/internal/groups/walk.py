"""Which variables share mutable objects?

Variables whose reachable mutable objects overlap must travel in one pickle, or an alias would become
two copies. The walk goes through every object that hangs from a variable, notes the identity of each
mutable one (a *token*) and joins the variables that meet at one. Classes are cut points: they are
members of their own, or all instances of a class would form one group.
"""

from __future__ import annotations

import collections
import gc
import itertools
from collections.abc import Callable, Container, Iterator
from typing import Any, TypeVar

from nbos_kernel.internal.groups.facts import Facts as Facts
from nbos_kernel.internal.groups.facts import OwnRef
from nbos_kernel.internal.kinds import class_data, concealed, crowds, handles, parts, private_globals, queues, unowned
from nbos_kernel.internal.kinds.identities import IDENTITIES
from nbos_kernel.internal.objects import folding, scanner, siblings, side_tables
from nbos_kernel.internal.objects.heap import Found, Scan, is_base
from nbos_kernel.internal.objects.layouts import Sort, described, likely_sort
from nbos_kernel.internal.objects.loading import items_of_queue
from nbos_kernel.objects.classify import ATOMS, SHARED_BYTES, allows_weak_references, is_notebook_class, nans, speaks_at_its_end
from nbos_kernel.objects.kind import Known, Sharing, known
from nbos_kernel.objects.segments import TABLES, AsLoaded, Cutter
from nbos_kernel.objects.singletons import Singletons
from nbos_kernel.objects.survey import MANY, is_large
from nbos_kernel.settings.modules import PREFIX as MODULE_PREFIX
from nbos_kernel.settings.modules import contents_of
from nbos_kernel.wire.streams import BUFFER_MIN

Made = TypeVar("Made")

_STRIDE = 4096
# An object that the scanner would hand back outweighs so many plain ones.
_ODD = 16
# An ordered table with more items may be an entry of a batch, as the saved state of a model.
_SHORT = 8
# So many bytes take as long to send as an object takes to pickle.
_HEAVY = 4096
_NOTHING, _PARTS, _INSTANCE, _DESCRIBED = Sharing.NOTHING, Sharing.PARTS, Sort.INSTANCE, Sort.DESCRIBED
# Most objects are in one of these: told apart here, and not by a kind, because that is faster.
_LIST, _DICT, _TUPLE = "list", "dict", "tuple"
_CONTAINERS: dict[type, str] = {list: _LIST, set: _LIST, collections.deque: _LIST, tuple: _TUPLE, frozenset: _TUPLE}
_CONTAINERS |= {dict: _DICT, collections.OrderedDict: _DICT}
# Their length is known without running code of the notebook.
_SIZED: tuple[type, ...] = (list, tuple, set, frozenset, type(dict[int, int]().values()))


class NeedsScan(Exception):
    """A walk without a scan has come to an entry."""


def nans_of(namespace: dict[str, Any]) -> frozenset[int]:
    """Not-a-number is found in a list or a dictionary only as the very same object: those of the libraries and of variables."""
    return frozenset(map(id, nans().values())).union(
        id(value) for value in list(namespace.values()) if type(value) is float and value != value
    )


class Walker:
    """One walk over any number of members; valid for one capture.

    It asks the kind of each object what hangs from it. A kind that knows more than that tells it by the methods below `push`.
    """

    def __init__(
        self,
        namespace: dict[str, Any],
        by_name: dict[int, str],
        singletons: Singletons,
        owner: dict[int, Any],
        nans: frozenset[int] | None = None,
        check: Callable[[], None] | None = None,
        cutter: Cutter | AsLoaded | None = None,
    ) -> None:
        """Without a `cutter` it meets every object of a large container, too."""
        self.namespace = namespace
        self.facts: dict[str, Facts] = {}
        self.met: list[Any] = []  # known groups, not walked yet, that share an object with a walked member
        # Asked every few thousand objects; it may raise to give up.
        self._check = check
        self._cutter = cutter
        self._by_name = by_name
        self._singletons = singletons
        self._owner = owner
        self.seen: dict[int, str] = {}  # by token, the first member or part that has met it
        self._parent: dict[str, str] = {}
        self._keep: list[Any] = []  # ids must stay unique during the walk
        self._notebook_classes: dict[type, bool] = {}
        self._nans = nans
        self._ahead: set[int] = set()  # objects that are shared and not looked at yet
        self._copies: dict[int, list[str]] = {}  # memory that behaves as a copy, and the members that have it
        # The member at hand, what was found below it, and what is still to be looked at.
        self._member, self.found = "", Facts()
        self._stack: list[Any] = []
        # For kinds: things that are no tokens, and that the walk of this member has gone through.
        self.passed: set[Any] = set()
        # For kinds: answers that hold for the whole walk.
        self.made: dict[Any, Any] = {}
        # The walk ends at these objects: the entries that an earlier walk or a load has found.
        self.ends: Container[int] = ()
        # The walk leaves out the elements of these arrays and queues.
        self.unopened: Container[int] = ()
        # Says of a variable whether the scanner is to take its many plain objects. Without a `scan`, that raises `NeedsScan`.
        self.is_scanned: Callable[[str], bool] = lambda _: False
        self.scan: Scan | None = None
        self.follows_ids = True
        # If this is set, it gets the objects that may be entries of ``islands``, each with the members that hold it.
        self.put_off: dict[int, tuple[Any, list[str]]] | None = None
        # If this is set, it is `Batches.takes`.
        self.batches: Callable[[str, Any, bool, bool], bool] | None = None
        self._is_in_batch = self._may_enter = False
        self._in_batches: dict[type, list[Any]] = collections.defaultdict(list)
        # By member, the earlier members whose objects it has met.
        self.leads_to: dict[str, set[str]] = {}
        # No guess joins these members to others, as no cell has reached them here (`Groups.unreached`).
        self.unreached: Container[str] = ()
        self._outside: list[Any] = []
        self._nodes: set[int] = set()  # the tokens that are nodes of a heap, too

    def find(self, member: str) -> str:
        parent = self._parent
        while parent[member] != member:
            parent[member] = parent[parent[member]]
            member = parent[member]
        return member

    def groups(self) -> dict[str, list[str]]:
        """The walked members, joined; keyed by any one of them."""
        joined: dict[str, list[str]] = {}
        for member in self.facts:
            joined.setdefault(self.find(member), []).append(member)
        return joined

    def tie(self, members: tuple[str, ...]) -> None:
        """Joins walked members that share an object which the walk cannot see."""
        for member in members:
            self._parent.setdefault(member, member)
            self._parent[self.find(member)] = self.find(members[0])

    def variable(self, name: str, value: Any) -> Facts:
        kind, facts = type(value), self._start(name)
        self._identities(value)
        if kind is float and value != value:
            self._nan((value,))
            return facts
        if kind in ATOMS and not (kind in (str, bytes) and len(value) >= SHARED_BYTES):
            return facts
        if kind in ATOMS or kind is tuple or kind is frozenset:
            self.meet(value)
        self._walk_and_scan([*parts.relatives(value, self.namespace.values()), value])
        if owners := unowned.owners(self, value):
            self.outside(owners)
        return facts

    def entry(self, name: str, obj: Any, facts: Facts) -> Facts:
        """Walks an object that was put off, under a name that is no member's."""
        self._start(name)
        del self.facts[name]
        self.found, put_off, self.put_off = facts, self.put_off, None
        try:
            self._walk_and_scan([obj])
        finally:
            self.put_off = put_off
        return facts

    def batch(self, name: str, objects: Iterator[Any], facts: Facts, *, may_enter: bool) -> int:
        """As `entry`. The next object is asked for when the walk has finished the last one. Gives the number of steps."""
        self._start(name)
        del self.facts[name]
        self.found, put_off, self.put_off, self._is_in_batch, self._may_enter = facts, self.put_off, None, True, may_enter
        try:
            steps = self._walk([], objects)
            if self._outside:
                self.outside(self._outside)
            if self._check is not None:
                self._check()
            return steps
        finally:
            self.put_off = put_off

    def is_new(self, key: int) -> bool:
        return key not in self.seen or key in self._ahead

    def finish_with(self, obj: Any) -> None:
        """The object is not new any more, whatever the walk has made of it."""
        self.meet(obj)
        self._ahead.discard(id(obj))

    def has_met(self, tokens: frozenset[int]) -> bool:
        is_scanned = self.scan is not None and self.scan.has_begun and self.scan.met(list(tokens))
        return bool(is_scanned) or not (self.seen.keys().isdisjoint(tokens) and self._copies.keys().isdisjoint(tokens))

    def with_copies(self) -> set[str]:
        """The members that have told of `copies`."""
        return set[str]().union(*self._copies.values())

    def _walk_and_scan(self, starts: list[Any]) -> None:
        self._may_enter = self.is_scanned(self._member) and not self.found.identities
        self._walk(starts)
        if self._outside:
            self.outside(self._outside)

    def outside(self, objects: list[Any]) -> None:
        """The heap of the member at hand refers to these objects. No entry lies below them."""
        self._may_enter, self._stack = False, []
        self.elements(objects)
        self._walk(self._stack)

    def join_heaps(self) -> None:
        """The member at hand may share an object that one walk has taken for a token, and another one for a node."""
        facts, scan = self.found, self.scan
        assert scan is not None
        own = [*facts.tokens, *facts.arrays]
        self.met += filter(None, map(self._owner.get, scanner.tokens_at(own)))
        for token in scan.met(own):
            self.share(scanner.token_at(token))
            self._nodes.add(token)
        for token in scan.met([*self.seen, *self._owner, *self._copies]) if facts.nodes else ():
            if token not in self._nodes:
                self._nodes.add(token)
                self.share(token)
                for other in self._copies.get(token, ()):
                    self._join(other)

    def place(self, member: str, value: Any) -> Facts:
        """As a variable whose value is made anew each time: its own identity means nothing."""
        facts = self._start(member)
        # An `AttributeError` holds the object that lacks the attribute, which may be a large variable.
        is_error = type(value) is tuple and len(value) == 1 and issubclass(type(value[0]), BaseException)
        if is_error or (member.startswith(MODULE_PREFIX) and type(value) is tuple):
            # Its own tuples must not become nodes, whose numbers last.
            self._stack = []
            self.elements([*value] if is_error else contents_of(value))
            self._walk_and_scan(self._stack)
        else:
            self._walk([value])
        return facts

    def pass_over(self, obj: Any) -> None:
        """As if another variable led to this object."""
        self._parent[""] = ""
        self.seen[id(obj)] = ""

    def notebook_class(self, member: str, cls: type) -> Facts:
        facts = self._start(member)
        self._identities(cls)
        rest, data = class_data.below(cls)
        private_globals.note(rest)
        self._may_enter = False
        self._walk(rest)
        self._walk_and_scan(data)
        return facts

    def _start(self, member: str) -> Facts:
        self._parent[member], self._is_in_batch = member, False
        self._member, self.passed, self._outside, self._may_enter = member, set(), [], False
        self.found = self.facts[member] = Facts()
        return self.found

    def _identities(self, value: Any) -> None:
        """A member shares the objects whose ``id`` it has. Only the pickler can replace a number, so it has no segments and no heap."""
        if self.follows_ids and (objects := IDENTITIES.below(value, self.namespace)):
            for it in (it for it in objects.values() if type(it) in (tuple, frozenset)):
                self.meet(it)
            if IDENTITIES.is_only_numbers(value, objects, self.namespace):
                self._walk_and_scan(list(objects.values()))
            self.found.identities, self.found.by_name = set(objects), True
            self._walk(list(objects.values()))

    def _walk(self, stack: list[Any], more: Iterator[Any] | None = None) -> int:
        self._stack, facts = stack, self.found
        atoms, containers, by_name, share = ATOMS, _CONTAINERS, self._by_name, self.share
        frozen: set[int] = set()
        has_destructor: dict[type, bool] = {}
        walked = self._in_batches if self._is_in_batch else collections.defaultdict(list)
        takes = self.batches if self.put_off is not None and (self._may_enter or self._outside) else None
        steps = run = 0
        while stack or (more is not None and stack.__iadd__(itertools.islice(more, 1))):
            steps += 1
            if steps % _STRIDE == 0:
                if self._check is not None:
                    self._check()
                self._find_crowds(walked)
            obj = stack.pop()
            cls: Any = type(obj)
            if cls in atoms:
                continue
            container = containers.get(cls)
            if container is None:
                facts.types.add(cls)
                kind = known(cls)
                if kind.sharing is _NOTHING:
                    run += kind.is_value
                    continue
                if kind.forms_islands and self._may_enter and self.put_off is not None:
                    self.put_off.setdefault(id(obj), (obj, []))[1].append(self._member)
                    continue
            if self._may_enter:
                # A graph of small objects has no large container. It shows by a long run of mostly plain ones.
                sort = likely_sort(cls)
                run = run + 1 if sort else run if id(obj) in self.seen or id(obj) in frozen else max(0, min(run, MANY) - _ODD)
                is_long = is_large if container or cls in TABLES else crowds.is_long
                if sort >= _INSTANCE and (run >= MANY or is_long(obj)) and self._enters(obj):
                    continue
                if sort is _DESCRIBED and (tree := described(cls)) is not None and tree.is_entry(obj) and self._enters(obj):
                    continue
            if id(obj) in by_name:
                facts.by_name = True
                facts.types.add(object)
            elif id(obj) in self.ends:
                self._ends_at(obj)
            elif container is _LIST:
                if share(id(obj)) and obj and not (len(obj) >= MANY and self._cuts_builtin(obj)):
                    if cls is set and len(obj) > 1:
                        facts.has_sets = True
                    types_in = set(map(type, obj))
                    if not atoms.issuperset(types_in):
                        stack.extend(obj)
                    if float in types_in and self._has_nan(obj):
                        self._nan(obj)
            elif container is _DICT:
                if cls is not dict and takes and _SHORT < len(obj) < MANY and id(obj) not in self.seen:
                    if takes(self._member, obj, self._may_enter, True):
                        continue
                if cls is not dict and obj.__dict__ and id(obj) not in self.seen:
                    stack.append(obj.__dict__)
                if share(id(obj)) and obj and not (len(obj) >= MANY and self._cuts_builtin(obj)):
                    self._values(obj.values())
                    self._values(obj)
            elif container is _TUPLE:  # no token of its own, but visited once for each member
                if id(obj) not in frozen:
                    frozen.add(id(obj))
                    if cls is frozenset and len(obj) > 1:
                        facts.has_sets = True
                    stack.extend(obj)
                    if self._has_nan(obj):
                        self._nan(obj)
            elif kind.sharing is _PARTS:
                if id(obj) not in frozen:
                    frozen.add(id(obj))
                    if kind.walk is not None:
                        kind.walk(self, obj)
                    else:
                        self._below(kind, obj)
            elif self._is_notebook_class(cls) or self._singletons.find(obj) is None:
                if takes and id(obj) not in self.seen:
                    # The scanner is faster for plain instances, unless other objects keep their run short.
                    is_plain = self._may_enter and sort >= _INSTANCE
                    if takes(self._member, obj, self._may_enter, not is_plain or run < facts.weight):
                        run -= is_plain
                        continue
                if not share(id(obj)):
                    if id(obj) not in self._ahead:
                        continue
                    self._ahead.discard(id(obj))
                walked[cls].append(obj)
                facts.weight += 1
                handles.note(obj)
                if cls not in has_destructor:
                    has_destructor[cls] = speaks_at_its_end(cls)
                    self.has_class(cls)
                    facts.speaks |= has_destructor[cls]
                    facts.has_sets |= issubclass(cls, (set, frozenset))
                if has_destructor[cls]:
                    facts.mortals.append(OwnRef(obj) if allows_weak_references(cls) else id(obj))
                if (entries := side_tables.of(cls) and side_tables.entries(obj)) or kind.added_slots:
                    facts.speaks |= bool(entries)
                    self._values([*kind.in_added_slots(obj).values(), *(value for _, value in entries)])
                if kind.walk is not None:
                    kind.walk(self, obj)
                elif kind.children is not None:
                    self._below(kind, obj)
                elif cls in TABLES and len(obj) >= MANY and not getattr(obj, "__dict__", None) and self.cuts(obj):
                    stack.append(getattr(obj, "default_factory", None))
                elif folding.folds(cls):  # its dictionary comes and goes, so it must not be a token
                    self._values([it for it in gc.get_referents(scanner.fold(obj)) if it is not cls])
                elif not queues.walk(self, obj):
                    stack += concealed.all_below(obj)
        self._find_crowds(walked)
        return steps

    def _find_crowds(self, walked: dict[type, list[Any]]) -> None:
        if walked and self.scan is not None and (self._is_in_batch or (self._member in self.facts and (self._may_enter or self._outside))):
            crowds.find(walked)

    def _cuts_builtin(self, obj: Any) -> bool:
        """A large queue is no node, but its items go into the heap as those of an array do."""
        if type(obj) is list or type(obj) is dict:
            return self.cuts(obj)
        is_queue = type(obj) is not set and not getattr(obj, "__dict__", None)
        return is_queue and self.heaps(obj, lambda: items_of_queue(obj))

    def heaps(self, container: Any, items: Callable[[], list[Any]]) -> bool:
        """As `cuts`, for a container that can have its items in a heap, but has no segments."""
        return (self._may_enter or isinstance(self._cutter, AsLoaded)) and self.cuts(container, items)

    def _enters(self, obj: Any) -> bool:
        """False for an object that the scanner does not take for a node, or to which a cycle has led the walk back."""
        if id(obj) in self._by_name or self._is_of_island(obj):
            return False
        # A variable's own tuple is met before the walk.
        if self.seen.get(id(obj)) is self._member and (type(obj) not in (tuple, frozenset) or ATOMS.issuperset(map(type, obj))):
            return False
        if self.scan is None:
            raise NeedsScan
        found = self.scan.enter(self._member, [obj])
        if found.blocks:
            self._ends_at(obj)
            self._scanned(found)
        return bool(found.blocks)

    def _is_of_island(self, obj: Any) -> bool:
        """A figure has no heap and no segments. An object that a variable has too keeps its own."""
        if self._is_in_batch or self._member in self.facts or self.seen.get(id(obj)) in self.facts or id(obj) in self._copies:
            return False
        return id(obj) not in self._owner and scanner.token_at(id(obj)) not in self._owner and scanner.met(id(obj)) is None

    def _ends_at(self, obj: Any) -> None:
        self.found.entries.add(id(obj))
        if type(obj) is not tuple and type(obj) is not frozenset:
            self.share(id(obj))

    def _scanned(self, found: Found) -> None:
        facts = self.found
        facts.nodes, facts.items = facts.nodes + found.nodes, facts.items + found.items
        facts.has_outside |= not ATOMS.issuperset(map(type, found.outside))
        self._outside += found.outside
        for block in found.blocks:
            self.share(~block)

    def _values(self, values: Any) -> None:
        """Those of a dictionary. Most hold nothing but what cannot change."""
        types_in = set(map(type, values))
        if not ATOMS.issuperset(types_in):
            self._stack.extend(values)
        if float in types_in and self._has_nan(values):
            self._nan(values)

    def _below(self, kind: Known, obj: Any) -> None:
        try:
            below = tuple(kind.children(obj))  # type: ignore[misc]
        except Exception:  # noqa: BLE001 - a proxy of something that is gone, a closed connection
            return
        self._keep.append(below)
        self._stack += below

    def _has_nan(self, values: Any) -> bool:
        """An apply makes a walker for each group, so the namespace is searched only when that is needed or costs less than the values."""
        if self._nans is None:
            if type(values) in _SIZED and len(values) < len(self.namespace) and not any(type(it) is float and it != it for it in values):
                return False
            self._nans = nans_of(self.namespace)
        return not self._nans.isdisjoint(map(id, values))

    def _nan(self, values: Any) -> None:
        self.found.by_name = True
        for value in values:
            if id(value) in (self._nans or ()) and id(value) not in self._by_name:
                self.meet(value)

    # What kinds tell about the object at hand.

    def push(self, *below: Any) -> None:
        """These objects hang from it."""
        self._stack += below

    def keep(self, made: Made) -> Made:
        """These objects were made to be looked at: they must live as long as the walk, which tells objects apart by their identity."""
        self._keep.append(made)
        return made

    def let_go(self) -> None:
        """The scan knows objects that were made for the walk by being their last holder."""
        self._keep.clear()
        self._in_batches.clear()
        self.batches = None

    def elements(self, values: list[Any]) -> None:
        """The objects in memory that lies beside Python's objects."""
        if not ATOMS.issuperset(map(type, values)):
            self._stack += self.keep(values)
        if self._has_nan(values):
            self._nan(values)

    def cuts(self, container: Any, values: Callable[..., list[Any]] | None = None) -> bool:
        """The walk has met a large list or dictionary, or an array with these `values`. False when that does not travel in segments."""
        if values is not None and any(id(container) in it for it in (self.found.entries, self.found.cuts, self.unopened)):
            return True  # thousands of views may lead to one array
        if self._is_of_island(container):
            return False
        # An array that an outside object has led to is loaded before the heap.
        is_early = is_base(container) or (isinstance(self._cutter, Cutter) and self._cutter.cuttings([id(container)]))
        if values is not None and self._may_enter and not is_early:
            if self.scan is None:
                raise NeedsScan
            for found in self.scan.enter_array(self._member, container, values):
                self._scanned(found)
            self.found.entries.add(id(container))
            return True
        if self._cutter is None or self.found.identities:
            return False
        if self._nans is None:
            self._nans = nans_of(self.namespace)
        cutting = self._cutter.cut(container, values, self._nans)
        if cutting is None:
            return False
        self.found.cuts[id(container)] = cutting.cut
        for cls in cutting.cut.types - {object}:
            self.found.types.add(cls)
            self.has_class(cls)
        for objects in cutting.left_out():
            self.elements(objects)
        if values is not None and any(segment.ids for segment in cutting.cut.segments):
            self.share(id(container) + 1)  # frames that have the array as a copy still share the objects in it
        return True

    def named(self, cls: type) -> list[int]:
        """The addresses of the containers, and of the instances of this class, that may travel by name."""
        return [*self._by_name, *self._singletons.of_any_class(), *self._singletons.of_class(cls)]

    def meet(self, obj: Any) -> bool:
        """It shares this mutable object; False when another visit has been there."""
        return self.share(id(obj))

    def ahead(self, obj: Any) -> None:
        """It shares this object, which is to be looked at only if something else leads to it as well."""
        self._keep.append(obj)
        if self.meet(obj):
            self._ahead.add(id(obj))

    def weighs(self, size: int) -> None:
        """The object has memory of so many bytes. Larger memory has chunks of its own, and costs the pickle nothing."""
        if size < BUFFER_MIN:
            self.found.weight += size // _HEAVY

    def lies_at(self, memory: int) -> bool:
        """As `meet`, for memory that is known by its address."""
        self.found.addresses.add(memory)
        return self.share(memory)

    def share(self, memory: int) -> bool:
        """Notes a token; False when another visit has been there."""
        member = self._member
        other = self.seen.get(memory)
        if other is not None:
            if other is not member:
                self._join(other)
                if self._is_in_batch:
                    self.found.borrowed.add(memory)
            return False
        self.seen[memory] = member
        self.found.tokens.append(memory)
        if (group := self._owner.get(memory)) is not None:
            self.met.append(group)
        return True

    def writes(self, memory: Any) -> None:
        """It can write into the memory of this object, also of those that have it as a copy."""
        if self._copies:
            for other in self._copies.get(id(memory), ()):
                self._join(other)

    def copies(self, memory: Any) -> None:
        """It has the memory of this object as a copy: a reason to join only those that write into it directly."""
        key = id(self.keep(memory))
        self.found.weight += 1
        self._copies.setdefault(key, []).append(self._member)
        if key in self.seen:
            self._join(self.seen[key])
        if (group := self._owner.get(key)) is not None:
            self.met.append(group)

    def _join(self, other: str) -> None:
        if other is not self._member:
            self._parent[self.find(other)] = self.find(self._member)
            self.leads_to.setdefault(self._member, set()).add(other)

    def _is_notebook_class(self, cls: type) -> bool:
        if (known := self._notebook_classes.get(cls)) is None:
            known = self._notebook_classes[cls] = is_notebook_class(cls)
        return known

    def uses(self, identity: str | None) -> None:
        """It needs this module, if that travels by value."""
        if identity is not None:
            self.found.uses.add(MODULE_PREFIX + identity)

    def calls(self, home: Any, name: Any) -> None:
        """A cell that reaches it may call this part of a library without naming it."""
        if type(name) is str:
            self.found.calls.add((home if type(home) is str else "", name))

    def has_class(self, cls: type) -> None:
        """It needs this class, if that is the notebook's. Classes are members of their own."""
        if self._is_notebook_class(cls):
            self.found.classes[siblings.identity(cls)] = cls
