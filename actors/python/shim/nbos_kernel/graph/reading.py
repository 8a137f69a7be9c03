"""Which large groups has a cell left as they were, although it could reach them?

There are two ways to tell without a look at all of a group.

- **The code proves it.** The cell has no statement or call that writes (``readers``), and every variable that it names is *inert*: it
  consists of objects that run no code of the notebook and change nothing when they are read.
- **A snapshot shows it.** The cell looks like a read or an inference, but runs code that is not known: a property, a model. The group's
  objects are compared before and after it (``snapshot``). Large tensors count as unchanged if their version counters are. A write that
  gets around the counters is found by the idle pass.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Collection, Iterable
from types import FunctionType
from typing import Any

from nbos_kernel.graph.appendix import Spared
from nbos_kernel.graph.base import LARGE
from nbos_kernel.graph.groups import Group
from nbos_kernel.graph.readers import METHODS, Syntax, Writes
from nbos_kernel.graph.session import Session
from nbos_kernel.graph.snapshot import Snapshot, Unknown
from nbos_kernel.graph.static import Plan
from nbos_kernel.graph.walk import Walker
from nbos_kernel.kinds.tensor_device import HOMES
from nbos_kernel.objects.classify import ATOMS
from nbos_kernel.objects.kind import full_name
from nbos_kernel.objects.segments import Cut
from nbos_kernel.objects.survey import is_record, is_value
from nbos_kernel.settings import collector

_INERT = frozenset(
    "builtins.bytearray builtins.dict_keys builtins.dict_values builtins.dict_items builtins.slice collections.Counter numpy.ndarray "
    "torch.Tensor torch.nn.parameter.Parameter torch.Size torch.dtype".split()
)
# The classes that numpy and pandas themselves derive from these are inert, too.
_INERT_BASES = frozenset("generic dtype NDFrame Index ExtensionArray _Timestamp _Timedelta _NaT NAType BaseOffset".split())
_CONTAINERS: tuple[type, ...] = (list, dict, set, tuple, str, bytes, bytearray)
# Special methods of a record that no reading cell calls.
_NOT_CALLED = frozenset("__init__ __post_init__ __setattr__ __delattr__ __setitem__ __delitem__ __call__ __replace__".split())
# With one of these names a function trains, or gets at the memory of a tensor behind its version counter.
_WRITING = frozenset(
    "data numpy asarray array __array__ data_ptr storage untyped_storage from_dlpack to_dlpack step backward fit train update "
    "load_state_dict".split()
)
# A variable in a group with other kinds of objects is looked through up to so many objects.
_MOST = 2000


class Reading:
    """For one cell: asked before it runs, and after it ran."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._spared: Spared | None = None
        self._snapshots: dict[str, Snapshot] = {}
        self._is_first = True

    def begin(self) -> None:
        self._spared, self._snapshots, self._is_first = None, {}, True

    def planned(self, plan: Plan, reached: set[str], hot: Collection[str], *, is_open: bool, is_plain: bool) -> None:
        """Code is about to run that can reach these members. `hot` ones run unasked, and with `is_open` anything may."""
        groups = self._session.groups
        is_first = self._is_first
        self._spared, self._snapshots, self._is_first = None, {}, False
        large = {group.key: group for member in reached if (group := groups.by_member.get(member)) is not None and group.base is not None}
        # A proof is of use to the groups that the cell cannot reach, too: the idle pass leaves them out.
        is_of_use = bool(large) or (groups.cost >= LARGE and not is_plain)
        if is_of_use and is_first and not is_open and not self._session.codec.distrusted:
            try:
                self._spared = self._plan(plan, large.values(), hot)
            except Writes:
                self._snapshots = {}
        if self._spared is None:
            for group in large.values():
                if group.base is not None and group.base.replaced:
                    group.base = None  # the cell may count on their memory being free

    def with_gpus(self) -> None:
        """The cell has GPUs. Tensors that arrive there leave the addresses that the last looks found."""
        for group in self._session.groups.by_key.values() if list(HOMES) else ():
            if group.facts.addresses:
                group.base = None

    def ended(self, rebound: set[str], gone: list[str], *, is_open: bool) -> Spared | None:
        spared, snapshots, session = self._spared, self._snapshots, self._session
        self._spared, self._snapshots = None, {}
        if spared is None or is_open or not session.shell.last_execution_succeeded:
            return None
        spared.rebound = rebound
        unchanged = {key for key, snapshot in snapshots.items() if snapshot.holds()}
        spared.groups = [
            group
            for group in spared.groups
            if session.groups.by_key.get(group.key) is group
            and set(gone).isdisjoint(group.members)
            and spared.before.keys() >= rebound.intersection(group.members)
            and (spared.is_proved or group.key in unchanged)
        ]
        spared.is_proved = spared.is_proved and not session.history.loose()  # an output without a name may be an alias, too
        return spared

    def _plan(self, plan: Plan, large: Iterable[Group], hot: Collection[str]) -> Spared:
        session, groups = self._session, self._session.groups
        syntax = Syntax(plan.statements, session.namespace)
        of_hooks: set[str] = set()
        hooked = groups.closure(hot, of_hooks)
        large = [group for group in large if hooked.isdisjoint(group.members) and not syntax.stored.issuperset(group.members)]
        is_proved = not syntax.infers and not of_hooks and all(self._is_inert(name, syntax) for name in syntax.variables)
        if not is_proved:
            reads = set(of_hooks)
            groups.closure(plan.names, reads)
            if not large or not reads.isdisjoint(_WRITING):
                raise Writes
            with collector.held():
                large = [group for group in large if self._snapshot(group)]
        before = {name: session.namespace[name] for group in large for name in syntax.stored.intersection(group.names)}
        return Spared(large, before=before, is_proved=is_proved)

    def _snapshot(self, group: Group) -> bool:
        try:
            self._snapshots[group.key] = Snapshot(self._session, group)
        except (Unknown, KeyError):
            return False
        return True

    def _is_inert(self, name: str, syntax: Syntax) -> bool:
        session = self._session
        value = session.namespace[name]
        if type(value) in ATOMS:
            return _allows(type(value), syntax)
        group = next((it for member in (name, *session.history.behind({name})) if (it := session.groups.by_member.get(member))), None)
        if group is None or name in ("Out", "_oh"):
            return False
        if not all(_allows(cls, syntax) for cls in _CONTAINERS):
            return False
        if _are_inert(group.facts.types, syntax):
            return True
        try:
            return _are_inert(_Glance(session, group.facts.cuts, syntax).variable(name, value).types, syntax)
        except Unknown:
            return False


class _Glance(Walker):
    """Finds the classes below one variable, and takes those in segments from the last look."""

    def __init__(self, session: Session, cuts: dict[int, Cut], syntax: Syntax) -> None:
        super().__init__(session.namespace, session.codec.by_name, session.codec.singletons, {})
        self._cuts, self._syntax = cuts, syntax
        self._checked = 0

    def cuts(self, container: Any, values: Callable[[], list[Any]] | None = None) -> bool:
        if id(container) not in self._cuts:
            raise Unknown
        self.found.types |= self._cuts[id(container)].types
        return True

    def share(self, memory: int) -> bool:
        types = self.found.types
        if len(self._seen) > _MOST or (len(types) > self._checked and not _are_inert(types, self._syntax)):
            raise Unknown
        self._checked = len(types)
        return super().share(memory)


def _are_inert(types: set[type], syntax: Syntax) -> bool:
    return all(_allows(cls, syntax) if _is_inert_class(cls) else _is_inert_record(cls, syntax) for cls in types)


@functools.lru_cache(maxsize=4096)
def _is_inert_class(cls: type) -> bool:
    if is_value(cls) or full_name(cls) in _INERT:
        return True
    is_known = str(cls.__module__).partition(".")[0] in ("numpy", "pandas") and cls.__name__ != "void"
    return is_known and any(base.__name__ in _INERT_BASES for base in cls.__mro__)


def _allows(cls: type, syntax: Syntax) -> bool:
    """Whether the cell gets no method of the class that may write without calling it: it could hand that to ``sorted``."""
    return not any(name.startswith("_") or _is_method(getattr(cls, name, None)) for name in syntax.attributes - METHODS.keys())


def _is_method(attribute: Any) -> bool:
    return callable(attribute) and not isinstance(attribute, type)


def _is_inert_record(cls: type, syntax: Syntax) -> bool:
    """Whether the cell runs no code of a class of the notebook, but for that of `dataclasses`."""
    if not is_record(cls):
        return False
    for base in cls.__mro__[:-1]:
        for name, value in vars(base).items():
            if name in syntax.attributes or name in syntax.methods:
                if type(value) not in ATOMS:
                    return False
            elif name.startswith("_") and name not in _NOT_CALLED and _may_run(name, value):
                return False
    return True


def _may_run(name: str, value: Any) -> bool:
    if not name.endswith("_") or not (callable(value) or isinstance(value, property | classmethod)):
        return False
    inner = getattr(value, "__wrapped__", value) if type(value) is FunctionType else None
    return type(inner) is not FunctionType or inner.__code__.co_filename != "<string>"
