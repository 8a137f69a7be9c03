"""Finds the groups whose objects something outside the session may hold, such as a callback table in compiled code.

A reference count is *explained* if the group's own objects and the notebook's names account for all of it.
"""

from __future__ import annotations

import builtins
import enum
import gc
import sys
import weakref
from collections import Counter, deque
from collections.abc import Container, Iterable
from contextlib import suppress
from itertools import chain
from types import BuiltinFunctionType, CellType, FunctionType, MethodType, ModuleType
from typing import Any

from nbos_kernel.internal.encode import seals
from nbos_kernel.internal.groups.groups import CLASS_PREFIX, NOTHING, Group, is_class, is_variable
from nbos_kernel.internal.groups.walk import Facts
from nbos_kernel.internal.objects import scanner
from nbos_kernel.internal.reach import reachable
from nbos_kernel.internal.session.session import Session
from nbos_kernel.objects.classify import ATOMS, is_a
from nbos_kernel.settings.modules import is_made_here
from nbos_kernel.settings.places import is_place
from nbos_kernel.settings.torch_options import neutral
from nbos_kernel.wire.chunks import Interrupted

# Counting more references would take longer than most looks.
_MOST = 1000
# A group with fewer mutable objects is looked at as fast as its reachable parts would be.
_MANY_TOKENS = 200
# A count takes about as long as so many looks. A large heap has these first, because a cell may soon reach it again.
_LOOKS_A_COUNT, _LARGE_HEAP = 3, 250_000
# A group whose reachable parts have changed is counted again after so many looks.
_COUNTS_AGAIN = 8
# A look of so many seconds is not worth saving.
_CHEAP = 0.001
# Hooks write so many bytes in the time that the count of one object takes. One call of a hook takes as long as so many counts.
_BYTES_AN_OBJECT, _OBJECTS_A_HOOK = 300, 8
_SIZED: tuple[Any, ...] = (list, dict, set, deque, tuple, frozenset)
# These are no tokens, but may lead to one.
_LINKS = frozenset({tuple, frozenset, MethodType, BuiltinFunctionType})
_OF_PYTHON = _LINKS.union(_SIZED, (FunctionType, CellType, bytearray))


class Hold(enum.IntEnum):
    FREE = enum.auto()
    # The counts cannot tell. Libraries refer to their own objects from compiled code, and memory can be reached by its address.
    UNCLEAR = enum.auto()
    # A container, a function or an instance of the user has a count that is not explained.
    HELD = enum.auto()


class Holds:
    def __init__(self, session: Session) -> None:
        self._session, self._groups = session, session.groups
        # A verdict lasts until a cell reaches its group.
        self._verdicts: dict[str, Hold] = {}
        # The tokens, and the members that are no variables, which a cell with foreign code could reach. Tokens are kept by key, with the
        # facts that their group had then.
        self._tokens: dict[str, tuple[weakref.ref[Facts], set[int]]] = {}
        self._members: set[str] = set()
        # By key, the looks that foreign code has caused since then.
        self._looks = Counter[str]()
        # By key, the references that tracebacks may explain.
        self._of_errors: dict[str, int] = {}
        self._were_held: set[str] = set()
        # These members were looked at for foreign code alone, which earns them no second count.
        self._at_risk: set[str] = set()

    def held(self, reached: Container[str]) -> set[str]:
        """The keys of the groups that any code may change. This is asked before the cell, because a library may let go after its call."""
        self._at_risk = set()
        earlier, self._verdicts, named = self._verdicts, {}, None
        has_failed = not self._session.shell.last_execution_succeeded
        for key, group in list(self._groups.by_key.items()):
            if group.held is NOTHING and (key not in reached or has_failed) and key not in self._groups.unreached:
                if key not in earlier:
                    earlier[key] = self._judge(group, named := named or Counter(map(id, self._named())))
                self._verdicts[key] = earlier[key]
        self._were_held = {key for key, it in self._verdicts.items() if it is Hold.HELD}
        return self._were_held

    def at_risk(self, reached: Container[str]) -> set[str]:
        """Foreign code has run. Gives the members that it may have changed."""
        reads = set[str]()
        members = self._groups.closure(self._exposed(), reads) - self._groups.unreached
        for group in self._groups.of(members):
            if group.watched and group.key not in reached and reads.isdisjoint(group.members):
                if self._seal(group, group.watched[0]) == group.watched[1]:
                    members.difference_update(group.members)
        self._at_risk = {it for it in members if it not in reached}
        return members

    def _exposed(self) -> set[str]:
        """The keys of the further groups that foreign code may change, because earlier foreign code could reach them."""
        groups = self._groups
        self._follow_tokens()
        self._members &= groups.by_member.keys()
        keys = {*self._tokens, *(groups.by_member[it].key for it in self._members)}
        return {it for it in keys if self._verdicts.get(it) is not Hold.FREE} - groups.unreached

    def exposed_parts(self, group: Group) -> list[str]:
        self._follow_tokens()
        if group.routes is None or group.key not in self._tokens:
            return []
        return [name for name, it in group.routes.parts.items() if not self._tokens[group.key][1].isdisjoint(it.tokens)]

    def _follow_tokens(self) -> None:
        """The tokens of a group that was walked again may belong to other groups now."""
        by_key, owner = self._groups.by_key, self._groups.owner
        moved = [key for key, (facts, _) in self._tokens.items() if key not in by_key or by_key[key].facts is not facts()]
        if tokens := set[int]().union(*[self._tokens.pop(key)[1] for key in moved]):
            # An object may have become a node of a heap.
            tokens.update(scanner.tokens_at([it for it in tokens.difference(owner) if it > 0]))
            while tokens:
                if (group := owner.get(token := tokens.pop())) is not None:
                    self._tokens_of(group).update([token], own := tokens.intersection(group.facts.tokens))
                    tokens -= own

    def _tokens_of(self, group: Group) -> set[int]:
        return self._tokens.setdefault(group.key, (weakref.ref(group.facts), set()))[1]

    def clear(self, reached: set[str], *, is_first: bool) -> None:
        """Foreign code is about to run. After one count, only a group's reachable parts need a look. `is_first` is false inside a cell."""
        for group in self._groups.of(self._exposed() - reached):
            self._looks[group.key] += 1
            if self._looks[group.key] != _look_with_count(group):
                continue
            with suppress(Exception, scanner.Refused):  # a metaclass may refuse anything
                if (parts := self._reachable(group)) and is_first and (seal := self._seal(group, parts)) is not None:
                    group.watched = parts, seal

    def clear_batches(self, group: Group) -> None:
        """Foreign code is about to get some items of this group. The other batches need no look if no library holds any part of it."""
        if (routes := group.routes) and not routes.is_held and self.exposed_parts(group) and _look_with_count(group):
            routes.is_held = True
            with suppress(Exception, scanner.Refused):
                routes.is_held = bool(self._reachable(group))

    def _reachable(self, group: Group) -> list[Any]:
        if not (parts := reachable.parts(self._session, group, self._named(), has_slow_hooks=_has_slow_hooks(group))):
            self._tokens.pop(group.key, None)
        return parts

    def _seal(self, group: Group, parts: list[Any]) -> int | None:
        with suppress(Interrupted), neutral(), self._session.costs.of(group.members):
            return seals.of_parts(self._session, group, parts)
        return None

    def doubt(self, members: Iterable[str]) -> None:
        """Code has run that could reach these members."""
        for group in self._groups.of(members):
            self._verdicts.pop(group.key, None)
            group.watched = None
            if group.key not in self._at_risk or self._looks[group.key] > _COUNTS_AGAIN:
                del self._looks[group.key]

    def expose(self, groups: Iterable[Group], reads: set[str]) -> None:
        """A cell has run foreign code, and could reach these groups by these names."""
        for group in groups:
            if group.facts.tokens:
                self._tokens_of(group).update(*(it.tokens for it in group.behind(reads)))
            del self._looks[group.key]
            self._members.update(it for it in group.members if not is_variable(it))

    def _named(self) -> list[Any]:
        """The references of variables, and those that IPython has to outputs."""
        shell = self._session.shell
        tables = [shell.user_ns, shell.user_ns_hidden, shell.history_manager.output_hist, vars(shell.displayhook), vars(builtins)]
        tables += getattr(shell.last_execution_result, "__dict__", {}), self._session.bindings.passed
        return list(chain.from_iterable(list(it.values()) for it in tables))

    def _judge(self, group: Group, named: Counter[int]) -> Hold:
        facts = group.facts
        if any(map(is_place, group.members)):
            return Hold.UNCLEAR
        is_large = len(facts.tokens) > _MOST or (facts.nodes or facts.cuts) and group.flat is None
        if is_large or (counted := self._count(group)) is None:
            # The parts of other objects often refer back to them.
            space, name = self._session.namespace, group.key
            is_lone = len(group.members) == 1 and type(space.get(name)) in (FunctionType, list, dict, set)
            return self._by_surplus(name, is_lone and _references(space, name) + 1 - _OF_COUNT - named[id(space[name])]) or Hold.UNCLEAR
        objects, inner, own = counted
        tokens = set(facts.tokens)
        is_clear = len(group.names) == len(group.members) and not (facts.arrays or facts.addresses)
        is_clear &= max(tokens.difference(objects), default=0) <= 0
        of_user = 0
        for key in objects:
            if key in tokens or not tokens.isdisjoint(map(id, gc.get_referents(objects[key]))):
                surplus = max(0, _references(objects, key) - _OF_COUNT - inner[key] - named[key])
                of_user += surplus if key in own else 0
                is_clear &= not surplus and not weakref.getweakrefcount(objects[key])
        return self._by_surplus(group.key, of_user) or (Hold.FREE if is_clear else Hold.UNCLEAR)

    def _by_surplus(self, key: str, surplus: int) -> Hold | None:
        """The frames of a traceback hold their arguments for long, which must not make each cell wait for a large variable."""
        is_excused = not self._session.shell.last_execution_succeeded and key not in self._were_held
        is_excused = is_excused and sum(it.cost for it in self._groups.of(self._groups.closure([key], set()))) > _CHEAP
        if is_excused or surplus < self._of_errors.get(key, 0):
            self._of_errors[key] = surplus
        return Hold.HELD if surplus > self._of_errors.get(key, 0) else None

    def _count(self, group: Group) -> tuple[dict[int, Any], Counter[int], set[int]] | None:
        """The group's objects, their references to each other, and those that lie in no object of a library. None if they are too many."""
        classes = [group.facts.classes.get(it.removeprefix(CLASS_PREFIX)) for it in group.members if is_class(it)]
        self._session.fold([group])
        attributes = [it for cls in classes if cls is not None for it in list(vars(cls).values())]
        work = [(it, True) for it in (*map(self._session.namespace.get, group.names), *attributes)]
        objects, inner, own, tokens = dict[int, Any](), Counter(map(id, attributes)), set[int](), set(group.facts.tokens)
        for it, is_own in work:
            if id(it) in objects or is_a(it, type, ModuleType) or (id(it) not in tokens and type(it) not in _LINKS):
                continue
            objects[id(it)] = it
            if is_own := is_own and (type(it) in _OF_PYTHON or is_made_here(type(it))):
                own.add(id(it))
            if group.flat is not None:
                break
            if len(work) + sum(cls.__len__(it) for cls in _SIZED if is_a(it, cls)) > _MOST:
                return None
            below = [part for part in gc.get_referents(it) if type(part) not in ATOMS]
            inner.update(map(id, below))
            work += [(part, is_own) for part in below]
        return objects, inner, own


def _look_with_count(group: Group) -> int | None:
    """The number of the look that a count replaces, among those since a cell has named the group."""
    facts = group.facts
    if not scanner.IS_LOADED or len(group.names) < len(group.members):
        return None
    if facts.addresses and not _has_slow_hooks(group):
        return None  # all tensors count as reachable
    if facts.nodes + facts.items // 16 > _LARGE_HEAP:
        return 1 + _LOOKS_A_COUNT
    return 1 if facts.nodes or len(facts.tokens) > _MANY_TOKENS or _has_slow_hooks(group) else None


def _has_slow_hooks(group: Group) -> bool:
    """As a boosted model, or many molecules."""
    spared = group.size // _BYTES_AN_OBJECT + group.hooked * _OBJECTS_A_HOOK
    return spared >= max(_MOST, len(group.facts.tokens), group.facts.nodes + group.facts.items)


def _references(objects: dict[Any, Any], key: Any) -> int:
    return sys.getrefcount(objects[key])


_OF_COUNT = _references({0: object()}, 0)
