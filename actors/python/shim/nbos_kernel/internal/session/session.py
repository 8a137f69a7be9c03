"""What this process knows of its session: shared by capture (what changed) and apply (what changed elsewhere)."""

from __future__ import annotations

import builtins
import gc
import sys
import warnings
import weakref
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from typing import Any

from nbos_kernel.compat import cloudpickle
from nbos_kernel.gpu.cuda import CUDA, CudaRandom
from nbos_kernel.internal.encode import pin_search, seals
from nbos_kernel.internal.encode.codec import Codec
from nbos_kernel.internal.groups.costs import Costs
from nbos_kernel.internal.groups.deferred import Deferred
from nbos_kernel.internal.groups.groups import CLASS_PREFIX, Group, Groups, is_class
from nbos_kernel.internal.groups.names import Bindings
from nbos_kernel.internal.groups.stale import Stale
from nbos_kernel.internal.groups.walk import nans_of
from nbos_kernel.internal.objects import by_class, folding, scanner
from nbos_kernel.internal.objects.by_class import module_name
from nbos_kernel.internal.packages.own import OwnPython
from nbos_kernel.internal.session.work import Work
from nbos_kernel.internal.settings.callbacks import Callbacks
from nbos_kernel.internal.settings.clock import Clock
from nbos_kernel.internal.settings.descriptors import BareDescriptors
from nbos_kernel.internal.settings.keras_seed import KerasSeed
from nbos_kernel.internal.settings.late_variables import LateVariables
from nbos_kernel.internal.settings.odd_names import OddNames
from nbos_kernel.internal.settings.process_groups import ProcessGroups
from nbos_kernel.internal.settings.referred import REFERRED
from nbos_kernel.kinds.cython_cells import CythonCells
from nbos_kernel.kinds.figures import Pyplot
from nbos_kernel.kinds.logs import Logging
from nbos_kernel.objects import rebuild
from nbos_kernel.objects.classify import is_notebook_class, nans
from nbos_kernel.objects.pins import BOOK, Pin, is_absent
from nbos_kernel.packages.baggage import Baggage
from nbos_kernel.project.directory import Project
from nbos_kernel.settings import collector, holders
from nbos_kernel.settings.ambient import providers
from nbos_kernel.settings.comms import Comms
from nbos_kernel.settings.extensions import Extensions
from nbos_kernel.settings.hidden import Hidden
from nbos_kernel.settings.history import History
from nbos_kernel.settings.hooks import hooks
from nbos_kernel.settings.imports import Imports
from nbos_kernel.settings.ipython_objects import Parts
from nbos_kernel.settings.jax_options import JaxConfig, JaxDevices, JaxTrees
from nbos_kernel.settings.libraries import libraries
from nbos_kernel.settings.library_state import HELD, LibraryState
from nbos_kernel.settings.magics import NotebookMagics
from nbos_kernel.settings.modules import Modules
from nbos_kernel.settings.options import settings
from nbos_kernel.settings.patches import Patches
from nbos_kernel.settings.paths import arguments
from nbos_kernel.settings.places import Places, is_place
from nbos_kernel.settings.registries import registries
from nbos_kernel.settings.setting import Setting
from nbos_kernel.settings.tables import Tables
from nbos_kernel.settings.torch_options import Torch, neutral
from nbos_kernel.wire.chunks import Chunks


class Session:
    def __init__(self, shell: Any) -> None:
        self.shell = shell
        self._parts: Parts | None = None
        self._hidden: Hidden | None = None
        self.namespace: dict[str, Any] = shell.user_ns
        rebuild.Context.namespace = self.namespace
        rebuild.Context.shell = shell
        self.history = History(shell)
        self.imports = Imports()
        self.callbacks, self.descriptors = Callbacks(), BareDescriptors(self.namespace)
        self.late_variables, self.clock = LateVariables(), Clock()
        self.ambient: list[Setting] = [self.late_variables, *providers(shell), CythonCells(), JaxConfig(), Torch(), CudaRandom(CUDA)]
        self.ambient += [self.callbacks, self.descriptors, self.clock]
        patches = Patches(self.namespace)
        self.libraries = LibraryState(shell, self.why_it_stays, lambda: self.groups.owner, self._with_pins, lambda: self.chunks.check())
        self.libraries.listen(patches)
        of_libraries = [*libraries(), KerasSeed(), JaxDevices(), JaxTrees(self.libraries), ProcessGroups(self.libraries), self.libraries]
        self.places = Places([Modules(), patches, Tables(patches), Logging(), *registries(), *of_libraries, Pyplot()])
        # The environment and sys.path are changes already; everything else is sent once, so that replicas start alike.
        self.ambient_seen: dict[str, Any] = {}
        # What travels by name, and what it was made from.
        self._tagged: tuple[Any, list[int]] = (None, [])
        self._tags: dict[str, Any] = {}
        self.codec = Codec(self.namespace, self._by_name)
        self.groups = Groups()
        self.stale = Stale(self.groups)
        self.chunks = Chunks()
        self.costs = Costs(self.chunks)
        # Nodes of an older version cannot load a heap. A cell or a loaded heap shows that the cluster has none.
        self.may_scan = False
        self.project = Project()
        self.packages = Baggage(self.chunks)
        self.python = OwnPython()
        self.deferred = Deferred()
        self.work = Work()
        self.bindings = Bindings(shell, self.history)
        # Names and keys that a save point has deleted which may not be in the log.
        self.undeleted: list[str] = []
        # Placeholders that the cell's stderr has told about.
        self.announced: set[str] = set()
        # Variables with objects that no library here could read, groups that could not be loaded at all, and when the project's
        # packages had changed before that.
        self.unread: set[str] = set()
        self.unloaded: dict[str, Any] = {}
        self.unread_since = 0
        # Classes whose newest version is stored with these variables, which are not loaded here.
        self.outdated: dict[str, list[str]] = {}
        # Functions that this version of Python cannot have, by name, with the reason. The next cell's stderr tells about them.
        self.lost: dict[str, str] = {}
        self._outdated: weakref.WeakSet[type] = weakref.WeakSet()
        # The keys of the groups whose heaps Python has read or loaded since `fold`. The scanner leaves no dictionaries there.
        self.unfolded: set[str] = set()

    def ready(self) -> None:
        """The kernel serves: what IPython holds now is the kernel's own."""
        shell = self.shell
        self.bindings.ready()
        self.project.open()
        self.packages.open()
        for place in (*hooks(shell, self.history), Comms(shell), NotebookMagics(shell), OddNames(self.namespace)):
            self.places.add(place)
        self._hidden = Hidden(shell)
        self.ambient += [Extensions(shell), *settings(shell), self._hidden]
        self._parts = Parts(shell)
        self.codec.refresh()

    def moved(self) -> None:
        """The kernel was given its variables and its directory, before its first cell."""
        for provider in self.ambient:
            provider.moved()
        self.project.open()
        self.packages.open()

    def settle(self) -> None:
        """After an apply."""
        self.history.settle()
        if self._hidden is not None:
            self._hidden.settle()

    def learn(self, group: Group) -> None:
        """Before a cell touches a group that came from elsewhere: what are our own bytes for it?"""
        try:
            # Segments and units are too many to pickle ahead. One that comes out differently here is sent once more.
            is_large = bool(group.facts.cuts or group.facts.entries)
            if group.came_with_islands and scanner.IS_LOADED and not group.pins:
                # This process would cut other islands, so only a seal can show that nothing has changed.
                with neutral(), collector.held():
                    is_large, group.seal = True, seals.of(self, group, nans_of(self.namespace))
            group.fingerprint = group.received if is_large else self.codec.dump(self.values(group), group.facts).fingerprint()
            self.groups.unknown.pop(group.key, None)
        except Exception:  # noqa: BLE001 - not knowing them, it is sent once more
            group.fingerprint = None

    def let_go(self, members: Iterable[str]) -> None:
        """The classes among these that have no group now can end at the next collection, as in any Python."""
        if left := [it.removeprefix(CLASS_PREFIX) for it in members if is_class(it) and it not in self.groups.by_member]:
            by_class.forget([cls for cls in map(cloudpickle.DYNAMIC_CLASS_TRACKER_BY_ID.get, left) if cls is not None])
            self.codec.refresh()
            for tracker_id in left:
                rebuild.Context.classes.pop(tracker_id, None)

    def learn_those(self, members: Collection[str]) -> None:
        """Every group that came from elsewhere and has one of these."""
        for group in list(self.groups.unknown.values()):
            if any(member in members for member in group.members):
                self.learn(group)

    def fold(self, groups: Iterable[Group]) -> None:
        """Takes back the dictionaries that nbos has given to instances."""
        chosen, classes, ends = [], set[Any](), list(self.codec.by_name)
        for group in groups:
            facts, with_heap = group.facts, group.key in self.unfolded
            self.unfolded.discard(group.key)
            with suppress(Exception):  # a metaclass may refuse to be hashed
                if any(map(folding.folds, own := {*facts.types, *facts.classes.values()} if with_heap else facts.types)):
                    chosen.append(group)
                    classes |= own
                    ends += () if with_heap else facts.entries
                    ends += (entry for it in group.islands if not it.is_batch for entry in it.entries)
        if chosen:
            values = (value for it in chosen for value in self.values(it).values())
            folding.fold_below(values, classes, ends + self.codec.singletons.of_any_class())

    def is_outdated(self, member: str) -> bool:
        """Whether this class must not be sent, because it would replace a newer version."""
        names = self.outdated.get(member)
        if names is not None and (member in self.groups.by_member or not all(is_absent(self.namespace.get(it)) for it in names)):
            del self.outdated[member]
        return member in self.outdated

    def values(self, group: Group) -> dict[str, Any]:
        return {member: self._value(member, group) for member in group.members}

    def _value(self, member: str, group: Group) -> Any:
        if is_class(member):
            return group.facts.classes[member[len(CLASS_PREFIX) :]]
        return self.places.now[member] if is_place(member) else self.namespace[member]

    def pinned_below(self, group: Group, pins: list[Pin]) -> list[tuple[str, Pin]]:
        """For each of its variables and classes one of `pins` that hangs from it, if any does; that of a history only if no other does."""
        return pin_search.one_each(pin_search.holders(self, group, pins), group, pins)

    def _by_name(self) -> dict[str, Any]:
        # The notebook may have variables of its own that are named ``In`` and ``Out``.
        history = self.shell.history_manager
        tagged = {
            "namespace": self.namespace,
            "In": history.input_hist_parsed,
            "Out": history.output_hist,
            "_dh": history.dir_hist,
            "In.raw": history.input_hist_raw,
            "builtins": vars(builtins),
            "sys.path": sys.path,
            "sys.modules": sys.modules,
            "warnings.filters": warnings.filters,
            "sys.argv": arguments(),
            "sys.meta_path": sys.meta_path,
            "sys.path_hooks": sys.path_hooks,
            "gc.garbage": gc.garbage,
            "gc.callbacks": gc.callbacks,
            **nans(),
            **self.libraries.referred.tags,
            **self.libraries.held,
        }
        parts = None if self._parts is None else self._parts.tags()
        ids = list(map(id, tagged.values()))
        if parts is not self._tagged[0] or ids != self._tagged[1]:
            self._tagged = (parts, ids)
            self._tags = _Tags(self._hold, {**(parts or {}), **{tag: obj for tag, obj in tagged.items() if obj is not None}})
        return self._tags

    def with_outdated_names(self) -> set[str]:
        """The members whose stored groups may have an object of a library by name that now travels by value, or the reverse."""
        referred = self.libraries.referred
        groups = [it for it in self.groups.by_key.values() if it.facts.by_name] if referred.has_dropped else []
        groups += filter(None, map(self.groups.owner.get, (*referred.new, *map(scanner.token_at, referred.new))))
        referred.has_dropped, referred.new = False, []
        return {member for it in groups for member in it.members}

    def with_outdated_classes(self) -> set[str]:
        """The members with instances of a class whose module was imported anew. That class now travels by value, which no seal shows."""
        outdated = set[type]()
        groups = [it for it in self.groups.by_key.values() if it.facts.types and it.key not in self.groups.unreached]
        with suppress(Exception):  # a metaclass may refuse anything
            classes = set[type]().union(*(it.facts.named_classes | it.facts.types - {*it.facts.classes.values()} for it in groups))
            outdated = {it for it in classes if not _is_at_home(it) and it not in self._outdated and is_notebook_class(it)}
        self._outdated.update(outdated)
        groups = [it for it in groups if not outdated.isdisjoint(it.facts.types | it.facts.named_classes)]
        for group in groups:
            group.seal = group.core = group.routes = None
        return {member for it in groups for member in it.members}

    def _hold(self, tag: str) -> Any:
        found = self.libraries.hold(tag)
        self.codec.by_name[id(found)] = tag  # the walk that follows the load must know it
        return found

    def _with_pins(self) -> list[str]:
        groups = filter(None, map(self.groups.by_member.get, self.libraries.members()))
        return [
            member
            for it in groups
            if any(pin.kind != "autograd" and BOOK.owned(pin.id) is not None for pin in it.pins)
            for member in it.members
        ]

    def why_it_stays(self, value: Any) -> str | None:
        self.codec.refresh()
        try:
            return next((f"{pin.type}: {pin.why}" for pin in self.codec.dump_value(value).pins.values()), None)
        except Exception as error:  # noqa: BLE001 - code of libraries
            return f"{type(error).__name__}: {error}"


class _Tags(dict[str, Any]):
    """The objects that travel by name. One of a library is found when a pickle first names it."""

    def __init__(self, hold: Callable[[str], Any], tags: dict[str, Any]) -> None:
        super().__init__(tags)
        self._hold = hold

    def __missing__(self, tag: str) -> Any:
        if tag.startswith((HELD, REFERRED)):
            return self._hold(tag)
        # Released versions also name the formatters that an extension has added.
        return {f"formatter.{type(it).__name__}": it for it in self.get("formatters", {}).values()}[tag]


def _is_at_home(cls: type) -> bool:
    return holders.attributes(sys.modules.get(str(module_name(cls)))).get(cls.__name__) is cls
