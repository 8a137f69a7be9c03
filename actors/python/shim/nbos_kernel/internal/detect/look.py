"""One look at some members of the session: which of them changed, which groups do they form now?

Most groups that are looked at are as they were, or hold other values in the same objects: these are *verified*,
each by itself. The others are walked together with all they share objects with, and grouped anew. An object that
cannot be captured costs its own group at most; a look that is interrupted leaves the groups as they were.
"""

from __future__ import annotations

import time
from collections.abc import Container, Iterable
from contextlib import closing, suppress
from functools import partial
from typing import Any

from nbos_kernel.internal.detect import flat
from nbos_kernel.internal.encode import pin_search, seals
from nbos_kernel.internal.encode.codec import Context, stand_in
from nbos_kernel.internal.groups.facts import merged
from nbos_kernel.internal.groups.groups import (
    CLASS_PREFIX,
    NOTHING,
    Group,
    class_member,
    guess,
    in_order,
    is_class,
    is_variable,
    key_of,
    walk_one,
)
from nbos_kernel.internal.groups.routes import Step
from nbos_kernel.internal.groups.stale import passes
from nbos_kernel.internal.groups.walk import Facts, Walker
from nbos_kernel.internal.kinds import crowds, hook_calls
from nbos_kernel.internal.objects import scanner
from nbos_kernel.internal.objects.heap import Scan, keep_left_out
from nbos_kernel.internal.objects.panics import as_errors
from nbos_kernel.internal.parts import appendix, heap_dump, island_dump, islands
from nbos_kernel.internal.parts.island_seals import Sealer
from nbos_kernel.internal.session.session import Session
from nbos_kernel.objects.pins import BOOK, is_absent, pin_of
from nbos_kernel.objects.segments import Cutter, remember
from nbos_kernel.settings import collector
from nbos_kernel.settings.places import is_place
from nbos_kernel.settings.torch_options import neutral
from nbos_kernel.wire.chunks import Interrupted
from nbos_kernel.wire.delta import (
    RANK_DEFINITIONS,
    RANK_IMPORTS,
    RANK_VARIABLES,
    Delta,
    Packed,
    pack,
)
from nbos_kernel.wire.streams import Payload

# A heap of so many nodes does not fit the processor's cache.
_MANY_NODES = 50_000

INTERRUPTED = "NB0906: its replication was interrupted; it is sent after the next cell that touches it, or when the kernel is idle"
NO_MEMORY = "NB0904: it could not be captured: the process is short of memory"


class Look:
    """`current` are the names of the notebook, `gone` those that do not exist any more. With `give_way` an
    interruption ends the look; else the groups that could not be sent become ``stale``."""

    def __init__(self, session: Session, delta: Delta, current: set[str], *, give_way: bool = False) -> None:
        self._session = session
        self._delta = delta
        self._current = current
        self._give_way = give_way
        self._cutter = Cutter(session.chunks, session.codec.check)
        self._changed: list[tuple[Group, int, Packed]] = []
        self._old: dict[str, Group] = {}
        self._sealer = Sealer(session, is_idle=give_way)
        # Verified with other content than the manifest has; they may be grouped anew after that.
        self._dirty: set[str] = set()
        self._pickled: list[Group] = []
        # The seals that groups had when this look began.
        self._seals: dict[str, int | None] = {}
        self._may_scan = session.may_scan and scanner.IS_LOADED
        # A refusal that a thread may have caused is not remembered.
        self._refused = dict(session.groups.refused) if session.chunks.copies else session.groups.refused
        self._at_hand: Iterable[str] = ()
        self._failed_classes: dict[str, str] = {}
        # Members whose capture has failed for a reason that passes, and the last such reason.
        self._unsent: set[str] = set()
        self._was_interrupted = False
        # Names that are stale or pinned although they could be replicated: the next look must try again.
        self.again: set[str] = set()

    @as_errors
    def run(self, touched: Iterable[str], gone: list[str]) -> None:
        """Raises `Interrupted` when it gave way; what it found until then is in the delta."""
        try:
            touched = self._unsettled(touched)
            if touched:
                with neutral(), hook_calls.SILENCE.ready():
                    rest = self._verify(touched)
                    if rest:
                        self._scan_and_restructure(rest)
                    self._seal()
        except Exception as error:
            self._emit()
            if not self._postpones(error, touched):
                raise
            self._changed, self._old = [], {}
            self._keep_stored(())
        finally:
            self._sealer.let_go()
        if self._failed_classes:
            self._pin_users_of_failed_classes()
        # A deleted name would take its stored group with it.
        stale = {name for group in self._session.groups.stale.values() for name in group.names}
        gone = [name for name in gone if name not in stale]
        for name in gone:
            self._session.bindings.forget(name)
        self._delta.deleted += gone
        self._emit()

    def _emit(self) -> None:
        groups, delta = self._session.groups, self._delta
        delta.deleted += [key for key, group in self._old.items() if not group.names and key not in groups.by_key]
        self._session.let_go(member for group in self._old.values() for member in group.members)
        if len(self._changed) > 1:  # new names come elsewhere in the order that the namespace has here
            places = {name: place for place, name in enumerate(list(self._session.namespace))}
            self._changed.sort(key=lambda it: min((places.get(name, -1) for name in it[0].names), default=-1))
        for group, rank, packed in self._changed:
            if groups.by_key.get(group.key) is group:
                delta.add(group.key, group.names, rank, packed)
        if BOOK.owns_any():
            BOOK.keep_only({pin.id for group in groups.by_key.values() for pin in group.pins})

    def _unsettled(self, members: Iterable[str]) -> list[str]:
        """Those for which it takes more than a comparison to say that they are as they were."""
        by_member, namespace, found = self._session.groups.by_member, self._session.namespace, []
        for member in members:
            group = by_member.get(member)
            if group is not None:
                if member in self._session.groups.unreached:
                    continue
                if group.held is not NOTHING:
                    if group.held is namespace.get(member, self) and flat.stays(group.held):
                        continue
                elif group.flat is not None and self._still_flat(group, namespace.get(member)):
                    group.looked = self._session.groups.doubts
                    continue
            found.append(member)
        return found

    # What kept its shape.

    def _verify(self, touched: list[str]) -> list[str]:
        """Look at groups one by one. Returns the members that need more than that."""
        groups, done, rest = self._session.groups, set[str](), list[str]()
        for it in [it for it in groups.of(touched) if it.routes]:
            with self._session.costs.of(it.members):
                self._sealer.compare_figures(it)
        for key, aliases in appendix.wanted(self._session, touched).items():
            members = groups.by_key[key].members
            with self._session.costs.of(members):
                rest += () if not self._give_way and self._appends(groups.by_key[key], aliases) else members
            done.add(groups.by_member[members[0]].key)
        for member in touched:
            group = groups.by_member.get(member)
            if group is None:
                rest.append(member)
            elif group.key not in done:
                done.add(group.key)
                with self._session.costs.of(group.members):
                    # A large group is walked only once, so not before it is grouped anew.
                    is_large = group.facts.entries or group.routes or (seals.is_worth(group) and not _has_foreign_pins(group))
                    if not group.stale_since and (self._is_sealed(group) or (not is_large and self._same_shape(group))):
                        group.looked = self._session.groups.doubts
                    else:
                        rest += group.members
        return rest

    def _appends(self, old: Group, aliases: list[str]) -> bool:
        session = self._session
        if (extended := appendix.extend(session, old, aliases, self._current, self._sealer.nans)) is None:
            return False
        group, packed = extended
        for name in group.names:
            if name in session.groups.by_member:
                session.groups.remove(session.groups.by_member[name])
            session.bindings.note(name, id(session.namespace[name]))
        session.groups.add(group)
        if packed is not None:
            self._dirty.add(group.key)
            self._changed.append((group, _rank(session.values(group)), packed))
        return True

    def _same_shape(self, group: Group) -> bool:
        session = self._session
        start = time.perf_counter()
        remember(group.facts.cuts)
        context = Context(self._cutter)
        try:
            values = {member: self._value(member, group.facts.classes) for member in group.members}
            walker = self._walker({})
            found = [walk_one(walker, member, value) for member, value in values.items()]
            facts = found[0] if len(found) == 1 else merged(found)
            known = group.facts
            # An object that lives on another host may be what holds them together: the walk does not see what it refers to.
            apart = len(walker.groups()) > 1 and not _has_foreign_pins(group)
            if apart or facts.tokens != known.tokens and set(facts.tokens) != set(known.tokens):
                return False
            facts.classes.update({m[len(CLASS_PREFIX) :]: values[m] for m in values if is_class(m)})
            if facts.classes.keys() != known.classes.keys() or facts.uses != known.uses:
                return False
            if not all(it in session.groups.by_member or session.is_outdated(it) for it in map(class_member, facts.classes)):
                return False  # made here while the group was loaded: no other host has it
            payload = session.codec.dump(values, facts, context)
            before, layouts_before = group.fingerprint or group.received, group.layouts
            fingerprint = payload.fingerprint()
            layouts = self._cutter.store.layouts(payload.buffers)
            changed = layouts != layouts_before or (fingerprint != before and fingerprint != group.received)
            packed = pack(payload, layouts, session.chunks) if changed else None
        except Interrupted:
            if self._give_way:
                raise
            return False  # the other way keeps its stored version
        except Exception:  # noqa: BLE001 - the other way isolates what is wrong with it
            return False
        group.facts, group.fingerprint, group.layouts, group.seal, group.packed = facts, fingerprint, layouts, None, None
        for name in group.names:
            session.bindings.note(name, id(values[name]))
        if (payload.pins or group.pins) and (changed or group.received or _has_foreign_pins(group)):
            pin_search.note(session, group, payload)
            session.groups.repin(group)
        if packed is not None:
            group.received = group.watched = None  # others have this content now
            self._dirty.add(group.key)
            self._changed.append((group, _rank(values), packed))
        flat.note(group, values, payload)
        self._pickled.append(group)
        took = time.perf_counter() - start
        session.groups.measured(group, 0.0 if group.held is not NOTHING else took if group.flat is None else flat.cost(group.flat))
        return True

    def _is_sealed(self, group: Group) -> bool:
        """Whether the group's seal holds."""
        session = self._session
        # A new pickle of an unchanged group could cost the home its pinned objects.
        distrusts = session.chunks.distrusts and not group.is_pinned_elsewhere()
        if (group.seal is None or distrusts) and not (session.chunks.copies and seals.is_worth_now(session, group)):
            return False
        if not self._current.issuperset(group.names):
            return False
        if any(session.bindings.ids.get(name) != id(session.namespace[name]) for name in group.names):
            return False
        now = self._seals[group.key] = self._seal_of(group)
        if now != group.seal or distrusts or not self._sealer.batches_hold(group):
            group.seal = None
        return group.seal is not None

    def _seal(self) -> None:
        """Seals the groups that were pickled. A thread may have changed one since, unless it is as it was before."""
        session = self._session
        self._cutter = Cutter(session.chunks)  # the last one has copies of containers, which count as references
        if self._give_way and any(it.core for it in self._old.values()):
            # A group with an appendix has just given up a good seal. Without a new one, the cell that waits might have to walk it.
            session.codec.check, session.chunks.check = None, lambda: None
        changed = {it[0].key for it in self._changed}
        for group in self._pickled:
            if session.groups.by_key.get(group.key) is not group or group.flat is not None:
                continue
            with session.costs.of(group.members):
                if group.routes is not None:
                    self._sealer.seal(group)
                is_at_rest = group.key not in changed and seals.suits_at_rest(session, group, had_seal=group.key in self._seals)
                if is_at_rest or seals.is_worth_now(session, group) or seals.is_of_module(group):
                    if (now := self._seal_of(group)) is None:
                        seals.note_failure(group)
                    group.seal = now if not session.chunks.copies or now == self._seals.get(group.key) else None

    def _seal_of(self, group: Group) -> int | None:
        try:
            old = None if self._session.chunks.copies else group.seal
            return seals.of(self._session, group, self._sealer.nans, old=old, found=self._sealer.found)
        except Interrupted:
            if self._give_way:
                raise
            return None

    def _still_flat(self, group: Group, value: Any) -> bool:
        """The quick way for a container of values that cannot change: the same one with the same content?"""
        if id(value) != group.facts.tokens[0]:
            return False
        return flat.is_still(value, group.flat)

    def _value(self, member: str, classes: dict[str, Any]) -> Any:
        """Raises KeyError when the member is gone."""
        if is_class(member):
            return classes[member[len(CLASS_PREFIX) :]]
        if is_place(member):
            return self._session.places.now[member]
        if member not in self._current:
            raise KeyError(member)
        return self._session.namespace[member]

    def _walker(self, owner: dict[int, Any]) -> Walker:
        session, codec = self._session, self._session.codec
        walker = Walker(session.namespace, codec.by_name, codec.singletons, owner, self._sealer.nans, codec.check, self._cutter)
        walker.unreached = session.groups.unreached
        if self._may_scan:
            refused = self._refused
            walker.is_scanned = lambda name: refused.get(name) != id(session.namespace.get(name))
        return walker

    # What did not.

    def _scan_and_restructure(self, touched: list[str]) -> None:
        """After a refusal it begins again: with all nodes read, and then without the scanner for the variables at hand."""
        session, old, may_recall = self._session, dict(self._old), True
        while True:
            scan = Scan(self._cutter.store, session.codec.singletons, lambda: [*session.codec.by_name, *self._sealer.nans], may_recall)
            with suppress(scanner.Refused), crowds.trials(scan), collector.held(), closing(scan):
                self._restructure(touched, scan)
                break
            if is_for_content := scan.was_alone and not (scan.recalled or scan.leaves_out_more):
                names = {name: id(session.namespace.get(name)) for name in self._at_hand}
                self._may_scan = not names.items() <= self._refused.items()
                self._refused.update(names)
            self._old, self._cutter = dict(old), Cutter(session.chunks, session.codec.check)
            may_recall = may_recall and is_for_content
        if scanner.IS_LOADED and (scan.has_begun or any(group.facts.nodes for group in self._old.values())):
            heaps = (group.facts for group in session.groups.by_key.values() if group.facts.nodes)
            scanner.call(b"keep", [~token for facts in heaps for token in facts.tokens if token < 0])
            keep_left_out(session.groups.owner, (it for group in session.groups.by_key.values() for it in group.units))

    def _restructure(self, touched: list[str], scan: Scan) -> None:
        groups = self._session.groups
        walker = self._walker(groups.owner)
        walker.scan, finder = scan, islands.Finder(self._session, walker, self._cutter.store, self._old, self._sealer)
        classes: dict[str, Any] = {}
        broken: dict[str, str] = {}
        try:
            self._walk_all(touched, walker, finder, classes, broken)
            scan.protect()
            finder.join()
            self._keep_together(walker)
            self._regroup(walker, finder, classes, broken)
        except BaseException as error:
            if not self._postpones(error, [*touched, *walker.facts, *(it.members[0] for it in self._old.values())]):
                for group in self._old.values():
                    groups.add(group)
                raise
        finally:
            walker.let_go()
        if self._unsent:
            self._keep_stored(walker.facts)
        for member in walker.facts:
            if is_variable(member):
                self._session.bindings.note(member, id(self._session.namespace[member]))
        self._drop_unneeded_classes()

    def _walk_all(
        self, touched: list[str], walker: Walker, finder: islands.Finder, classes: dict[str, Any], broken: dict[str, str]
    ) -> None:
        session, groups, old = self._session, self._session.groups, self._old
        work = sorted(set(touched))
        while True:
            for group in walker.met:  # shares an object with what was walked: its members join in
                work.extend(group.members)
            walker.met.clear()
            if not work:
                if (step := finder.next_step()) is None:
                    break
                work += self._take_step(step, walker, classes, broken)
                continue
            member = work.pop()
            if member in walker.facts:
                continue
            group = groups.by_member.get(member)
            if group is not None and group.key not in old:
                old[group.key] = group
                remember(group.facts.cuts)
                groups.remove(group)
                work.extend(group.members)
                classes.update({class_member(tracker_id): cls for tracker_id, cls in group.facts.classes.items()})
                if group.facts.nodes >= _MANY_NODES:
                    # The oldest variable usually has the objects in the order of their memory, unlike a shuffled list or an index.
                    work.extend(filter(set(group.names).__contains__, reversed(list(session.namespace))))
                    continue
            try:
                value = classes[member] if is_class(member) else self._value(member, {})
            except KeyError:
                continue
            if not finder.delays(member, value):
                work += self._take_step((member, partial(walk_one, walker, member, value)), walker, classes, broken)

    def _take_step(self, step: Step, walker: Walker, classes: dict[str, Any], broken: dict[str, str]) -> list[str]:
        """Gives the modules and classes that have to be walked too."""
        session, groups, (member, walk), work = self._session, self._session.groups, step, []
        self._at_hand = (member,)
        try:
            with session.costs.of(self._at_hand):
                facts = walk()
                walker.join_heaps()
        except Exception as error:  # objects of the notebook are asked in there
            if not passes(error):
                if walker.scan is not None and walker.scan.has_begun and walker.is_scanned(member):
                    raise scanner.Refused from error
                broken[member] = f"NB0904: it could not be looked through: {type(error).__name__}: {error}"
            elif not self._postpones(error, [member]):
                raise
            facts = walker.found
        for name in facts.uses:
            if name not in walker.facts and session.places.also(name) and name not in groups.by_member:
                work.append(name)
        for tracker_id, cls in facts.classes.items():
            name = class_member(tracker_id)
            classes[name] = cls
            if not (name in walker.facts or session.is_outdated(name) or name in groups.unreached or self._has_held(name)):
                work.append(name)
        return work

    def _has_held(self, member: str) -> bool:
        """Whether this look has found the seal of its group unbroken."""
        group = self._session.groups.by_member.get(member)
        return group is not None and group.seal is not None and self._seals.get(group.key) == group.seal

    def _keep_together(self, walker: Walker) -> None:
        """An object on another host may hold a group together. Its home would take a split for a change, and let the object go."""
        namespace, ids = self._session.namespace, self._session.bindings.ids
        for group in self._old.values():
            if _has_foreign_pins(group) and all(it in walker.facts for it in group.members):
                if all(ids.get(name) == id(namespace[name]) for name in group.names):
                    walker.tie(group.members)

    def _regroup(self, walker: Walker, finder: islands.Finder, classes: dict[str, Any], broken: dict[str, str]) -> None:
        session, made = self._session, []
        try:
            for members in walker.groups().values():
                if not self._unsent.isdisjoint(members):
                    self._unsent.update(members)
                    continue
                ordered = in_order(members)
                facts, routes = finder.of(ordered)
                facts.classes.update({m[len(CLASS_PREFIX) :]: classes[m] for m in ordered if is_class(m)})
                values = {m: classes[m] if is_class(m) else self._value(m, {}) for m in ordered}
                group = Group(key_of(ordered), ordered, facts, looked=session.groups.doubts, routes=routes)
                self._at_hand = ordered
                with session.costs.of(ordered):
                    made += self._capture(group, values, broken, walker.scan if facts.entries else None)
        except BaseException:
            for group in made:
                session.groups.remove(group)
            raise

    def _capture(self, group: Group, values: dict[str, Any], broken: dict[str, str], scan: Scan | None) -> list[Group]:
        """Pickle a new group. Returns the groups that came of it: more than one when it had to be pinned."""
        session, context = self._session, Context(self._cutter)
        try:
            sound = {m: stand_in(v, m, broken[m]) if m in broken and not is_class(m) else v for m, v in values.items()}
            dump = partial(session.codec.dump if scan else session.codec.dump_isolated, sound, group.facts, context)
            with_islands = partial(island_dump.dump, session, group, self._sealer.found, context, dump)
            payload = heap_dump.dump(session, group, self._old, scan, context, with_islands)
            if context.heap is not None:
                group.units = context.heap.units
                context.heap.check_use()
            group.fingerprint = payload.fingerprint()
            group.layouts = self._cutter.store.layouts(payload.buffers)
            before = self._old.get(group.key)
            seals.prepare(group, context.memo, before)
            unchanged = before is not None and before.same(group) and before.key not in self._dirty
            packed = None if unchanged else pack(payload, group.layouts, session.chunks)
            group.watched = before.watched if before and unchanged else None
            if sent := packed or (before and before.packed):
                appendix.prepare(group, context.memo, sent)
        except Exception as error:
            if self._postpones(error, group.members):
                return []
            if passes(error):
                raise
            if scan is not None:
                raise scanner.Refused from error
            why = f"NB0904: it could not be captured: {str(error) or type(error).__name__}"
            self._failed_classes.update({member: why for member in group.members if is_class(member)})
            return self._stand_ins(group, values, why)
        flat.note(group, values, payload)
        if group.held is NOTHING:
            group.cost = group.last = _guess(group, payload) if group.flat is None else flat.cost(group.flat)
        self._pickled.append(group)
        session.groups.add(group)
        if packed is not None:
            self._changed.append((group, _rank(values), packed))
        return [group]

    def _postpones(self, error: BaseException, members: Iterable[str]) -> bool:
        """Leaves these members to a later look, if the error passes and this look is to go on."""
        is_interrupt = isinstance(error, Interrupted)
        if not passes(error) or (is_interrupt and self._give_way):
            return False
        self._unsent.update(members)
        self._was_interrupted = is_interrupt
        return True

    def _keep_stored(self, walked: Container[str]) -> None:
        """The postponed members stay as the log has them. A variable that it does not have gets a placeholder."""
        session, groups = self._session, self._session.groups
        cell = max(session.shell.execution_count - 1, 1)
        # The value of a deleted variable may live on in one that could not be sent.
        self._unsent.update(name for group in self._old.values() for name in group.names if name not in self._current)
        names = self._current & session.stale.keep(self._unsent, self._old.values(), walked, cell)
        if not session.stale.is_understood:
            for group in list(groups.stale.values()):
                groups.remove(group)
        why = INTERRUPTED if self._was_interrupted else NO_MEMORY
        for name in sorted(names):
            session.bindings.note(name, id(session.namespace[name]))
            if name not in groups.by_member:
                (pinned,) = self._stand_ins(Group(name, (name,), Facts()), session.namespace, why)
                pinned.stale_since = cell
                groups.add(pinned)
            elif not self._give_way:
                session.stale.news[name] = f"NB0901: the newest value of '{name}' is on this host only for now ({why})"
        # A lack of memory may last, so only cells that use these variables wait for another attempt.
        if self._was_interrupted:
            self.again |= names

    def _stand_ins(self, group: Group, values: dict[str, Any], why: str) -> list[Group]:
        """A placeholder for each variable of a group that cannot be replicated as it is."""
        session, made = self._session, []
        for name in group.names:
            payload = session.codec.dump_stand_in(name, values[name], why)
            pinned = Group(name, (name,), Facts(), payload.fingerprint())
            pinned.pins = list(payload.pins.values())
            pinned.pinned_names = [(name, pin) for pin in pinned.pins]
            session.groups.add(pinned)
            made.append(pinned)
            self._changed.append((pinned, RANK_VARIABLES, Packed(payload.inline(), payload.size + 1, [])))
        return made

    def _drop_unneeded_classes(self) -> None:
        """A variable that is not loaded here may need any class."""
        groups = self._session.groups
        needed = groups.reachable_classes() if groups.of_classes else set()
        unneeded = [it for it in groups.of_classes.values() if needed.isdisjoint(it.members)]
        if unneeded and not any(is_absent(it) and not pin_of(it).is_lost for it in list(self._session.namespace.values())):
            for group in unneeded:
                groups.remove(group)
                self._old.setdefault(group.key, group)

    def _pin_users_of_failed_classes(self) -> None:
        """What has instances of a class that cannot be captured cannot be loaded elsewhere."""
        groups, failed = self._session.groups, self._failed_classes
        found = True
        while found:
            found = False
            for group in list(groups.by_key.values()):
                why = next((failed[m] for m in map(class_member, group.facts.classes) if m in failed), None)
                if why is None:
                    continue
                found = True
                groups.remove(group)
                self._old.setdefault(group.key, group)
                failed.update({member: why for member in group.members if is_class(member)})
                self._stand_ins(group, {name: self._session.namespace[name] for name in group.names}, why)
                self.again.update(group.names)

    def pin(self, names: Iterable[str], why: str) -> None:
        """Pin variables as they are, with all that is in a group with them: nothing is known of them."""
        groups, namespace = self._session.groups, self._session.namespace
        for name in sorted(set(names)):
            group = groups.by_member.get(name)
            if group is None:
                group = Group(name, (name,), Facts())
            else:
                groups.remove(group)
                self._old.setdefault(group.key, group)
            there = [member for member in group.names if member in self._current]
            gone = Group(group.key, tuple(there), Facts())
            self._stand_ins(gone, {member: namespace[member] for member in there}, why)
            self.again.update(there)


def _has_foreign_pins(group: Group) -> bool:
    return not all(map(BOOK.is_own, group.pins))


def _guess(group: Group, payload: Payload) -> float:
    return guess(group.size, sum(map(len, payload.buffers)), group.facts)


def _rank(values: dict[str, Any]) -> int:
    kinds = {"class" if is_class(m) or issubclass(type(v), type) else type(v).__name__ for m, v in values.items()}
    if kinds == {"module"}:
        return RANK_IMPORTS
    return RANK_DEFINITIONS if kinds <= {"class", "function"} else RANK_VARIABLES
