"""What a cell changed: called before a cell runs, with what it can touch, and after it ran.

The look after a cell is part of every cell, so it is as small as what the cell can have done. A cell that reaches only
plain variables (``plain``) costs a look at those that it names; nothing else is read. Any other costs a look at what
its code can touch and at the state beside the variables, and a look at all variables while that is cheap
(`FULL_PASS`). What is left is looked at by the idle kernel right after the reply, and before a planned move.
"""

from __future__ import annotations

import pickle
import sys
import time
from collections.abc import Callable, Container, Iterable
from contextlib import suppress
from types import ModuleType
from typing import Any

from nbos_kernel.compat import lazy_imports
from nbos_kernel.internal.analyse.cell import DYNAMIC
from nbos_kernel.internal.analyse.plan import Plan
from nbos_kernel.internal.detect import pin_list
from nbos_kernel.internal.detect.look import Look
from nbos_kernel.internal.encode.constants import CONSTANTS
from nbos_kernel.internal.groups import about
from nbos_kernel.internal.groups.groups import NOTHING, Group, is_variable
from nbos_kernel.internal.groups.names import Names
from nbos_kernel.internal.kinds.identities import IDENTITIES
from nbos_kernel.internal.objects.plugins import PLUGINS
from nbos_kernel.internal.reach import reach, touches, unnamed
from nbos_kernel.internal.reach.plain import Plain
from nbos_kernel.internal.session.background import Background
from nbos_kernel.internal.session.session import Session
from nbos_kernel.internal.session.work import KEY
from nbos_kernel.internal.settings.held_code import Held
from nbos_kernel.internal.settings.set_ups import libraries_of_magics
from nbos_kernel.internal.settings.stopwatch import BEFORE_CODE
from nbos_kernel.objects.filling import FILLING
from nbos_kernel.objects.kind import Kind
from nbos_kernel.packages import environment
from nbos_kernel.settings import collector, history
from nbos_kernel.settings.places import CALLBACKS, Scope
from nbos_kernel.settings.visible import VISIBLE
from nbos_kernel.wire.chunks import Interrupted
from nbos_kernel.wire.delta import RANK_HISTORY, RANK_IMPORTS, Delta, pack
from nbos_kernel.wire.streams import Payload

# While a look at everything takes less (seconds), every cell ends with one. Else the cell's own delta has what its
# code can touch, and the pass over the rest is left to the idle kernel, right after the reply (`scrub`): a cell is
# not to wait longer because the session is large. A planned move orders a full pass before, whatever it takes.
FULL_PASS = 0.0007
# As before, for groups whose bytes must be made once before a cell that may change them.
LEARN = 0.010
# A long cell ends with a look at everything, too, if that adds no more than this share to its time.
_SHARE = 0.02
# The idle pass leaves out a group that takes so many seconds, if no code has run since its last look that could have changed it.
_LARGE = 0.005
_CHEAP = "a look at all variables is cheap"

# The names of pinned files begin so. This released name is not used here, because the replica says which pins are files.
FILE = "./"


class Capture:
    def __init__(self, session: Session) -> None:
        self._session = session
        self._plan = Plan()
        self._before: set[str] = set()
        self._before_reads: set[str] = set()
        # These names of the user's files, aliases and detours lead to settings, but to no variable.
        self._beyond: set[str] = set()
        session.libraries.tell(self._widen, self._held_by)
        self._unnamed = unnamed.Unnamed(session)
        # Set when something ran that no plan covers: the next capture looks at everything.
        self.look_at_everything = False
        # The same is needed after the session was elsewhere, although no code has run here.
        self._has_stood_by = False
        # What the session has on GPUs cannot be read: only what a cell can have changed is looked at, and no cell runs that can reach
        # the rest.
        self.narrow = False
        self._unverified: set[str] = set()
        # There is time to look closely; as long as it takes.
        self._deep = self._whole = False
        self._plain = Plain(session)
        self._began = time.perf_counter()
        # False from the first statement of a cell until its variables are captured.
        self._is_looked_at = False
        # Of the cell that was captured last.
        self.was_plain = False
        self._background = Background()
        # Threads or tasks of the notebook run, as of the last time it was asked.
        self._beside_cells = False
        # They have used the processor since the look of the last cell, and not only for the running one.
        self._have_run = False
        # Code that uses a GPU without a lease would be held back, and get one.
        self.is_gated: Callable[[], bool] = lambda: False

    def ready(self) -> None:
        """The kernel serves: threads that exist now are not the notebook's."""
        self._background = Background()
        self._session.places.ready()

    # Before a cell.

    def begin(self) -> Plan:
        """A new cell; its statements are added to the plan as IPython runs them."""
        self._plan = Plan(transform=self._session.shell.transform_cell)
        self._before, self._before_reads, self._beyond = set(), set(), set()
        BEFORE_CODE.reset()
        self._unnamed.begin()
        self._plain.begin()
        self._began, self._session.may_scan = time.perf_counter(), self._session.stale.is_understood
        self._session.deferred.begin()
        # What began since the last cell was begun by something that has everything looked at.
        self._note_threads()
        with suppress(OSError):  # code of the notebook may have closed its descriptor; `_files` says so
            self._session.project.before()
        self._session.packages.before()
        self._before_callbacks()
        return self._plan

    def _before_callbacks(self) -> None:
        """Callbacks and transformers of the notebook run before the cell's own code does."""
        session = self._session
        if session.groups.unknown:
            session.learn_those(session.groups.closure([it for it in session.places.now if it.startswith(CALLBACKS)], set()))

    def hear(self, news: list[str], repeated: Container[str] = ()) -> None:
        """What became of files since the last cell."""
        for text in self._session.project.fresh(news, repeated):
            _warn(text)

    def deferred(self) -> list[str]:
        """The groups that have not arrived here yet and that the plan can reach."""
        session, plan = self._session, self._plan
        reads: set[str] = set()
        names = {*plan.names, *session.history.behind(plan.names), *session.places.hot(self._scope())}
        reached = session.groups.closure(names, reads) | names | reads
        return session.deferred.behind(
            reached, self._everything() or (self._beside_cells and not self.narrow) or not reads.isdisjoint(DYNAMIC)
        )

    def planned(self) -> None:
        """The plan has grown and its code is about to run: note what that code can reach as things
        are now, and what the groups that came from elsewhere look like in our own bytes."""
        with BEFORE_CODE:
            self._note_reach()

    def _note_reach(self) -> None:
        session = self._session
        reads: set[str] = set()
        self._plan.names |= session.history.behind(self._plan.names)
        # Callbacks and formatters run without being named: what hangs from places is always in reach.
        hot = () if session.places.quiet else session.places.hot(self._scope())
        names = session.groups.by_member if self._everything() else {*self._plan.names, *hot}
        self._before |= session.groups.closure(names, reads, () if self._everything() else self._plan.attributes)
        self._before_reads |= reads
        session.bindings.note_uses(self._plan, reads)
        # After ``g = globals()``, a cell with `g` can reach any variable by a text.
        named = set(map(id, map(session.namespace.get, (self._plan.names - self._plan.attributes) | reads)))
        has_all = id(session.namespace) in named or id(session.shell.user_module) in named
        if not self._plan.everything and (has_all or not reads.isdisjoint(DYNAMIC)):
            self._plan.everything = True
            self._before |= session.groups.closure(list(session.groups.by_member), reads)
        lazy_imports.resolve_loaded(session.namespace, self._plan.names | reads)
        self._plain.planned(self._plan.names | reads)
        _warn(*session.deferred.lost_among(self._plan.names | reads, session.namespace))
        if self._everything() or not self._plain.so_far:
            self._beyond |= self._unnamed.before(self._plan, self._before)
            _warn(*session.descriptors.prepare(self._plan.names | reads))
            session.places.before(self._scope())
            if self._unnamed.is_foreign or session.libraries.is_called():
                self._unnamed.count(self._plan, self._before, is_first=self._is_looked_at and not self.narrow)
            self._background.note_workers()  # only now, because a thread that runs may let go of an object that it has changed
        self._before |= CONSTANTS.before(self._plan.codes, self._before, session)
        if session.groups.unknown:
            session.learn_those(session.groups.by_member if session.groups.cost < LEARN and not self.narrow else self._before)
        FILLING.touched(goes_on=self._beside_cells)
        session.groups.loosen(self._before, self._plan.codes)
        _warn(*IDENTITIES.runs(self._plan.codes, session.groups.by_key.values(), self._plan.names | reads, session.namespace))
        IDENTITIES.let_go()
        _warn(*session.clock.runs(self._plan.names | reads))
        session.fold(session.groups.of(self._before))
        self._unnamed.expect(self._before)
        self._is_looked_at = False

    def _widen(self, more: Scope, has_imported: bool) -> None:
        """The running cell has come to code with these names, or that code has imported a library."""
        plan = self._plan
        if more.loaded:
            self._session.places.midway(Scope(plan.names, plan.texts, plan.stores, loaded=more.loaded, targets=plan.targets))
        elif has_imported or more.names - plan.names - self._before_reads or more.stores - plan.stores:
            self._beyond |= more.names
            plan.stores |= more.stores
            self._session.places.midway(Scope(more.names, plan.texts, plan.stores, targets=plan.targets))

    def _held_by(self, name: str) -> Held:
        group = self._session.groups.by_member.get(name)
        return Held() if group is None else Held(group.facts.classes.values(), group.facts.codes, group.members, group.facts.calls)

    # After a cell.

    def is_plain(self) -> bool:
        """Whether the cell has called no library. Libraries that the cell or its functions have just imported count too."""
        names = self._plan.names | self._before_reads
        return self._plain.so_far and not self._everything() and not any(name in sys.modules for name in names)

    def finish(self, check: Callable[[], None]) -> Delta:
        """The delta of the cell. Never raises: what could not be looked at or sent is pinned or stale. `check` may raise
        `Interrupted` before a chunk is sent."""
        self._session.costs.begin()
        with collector.held():
            clocks, has_helpers = self._background.after_work() if self._beside_cells or not self._plain.so_far else ({}, False)
            self._note_threads()
            names = self._session.bindings.look()
            plain = not self._everything() and self._plain.ended(self._plan.names | self._before_reads, names[1], names[2])
            delta = self._begin_look(check, plain)
            if not plain:
                self._session.groups.doubt()
                self._session.groups.reach_places()
                PLUGINS.refresh(environment.changed())
            self._unnamed.is_foreign |= has_helpers or self._session.libraries.is_called()
            reasons = self._variables(delta, names, plain)
            self._unnamed.after(self._plan, self._scope().names, [it for it in reasons if reasons[it] != _CHEAP])
            self._is_looked_at = True
            self.was_plain = plain and not (self.has_stale() or self._beside_cells)
        if plain:
            self._step(self._input, delta)
            if self._session.work.is_of_another():
                self._step(self._work, delta)
        else:
            self._beside(delta)
            _warn(*self._session.libraries.news(self._named))
        self.look_at_everything = self._has_stood_by = False
        if not self.narrow:
            self._have_run = False
            self._background.looked(clocks)
        while PLUGINS.notices:
            _warn(PLUGINS.notices.pop(0))
        while self._session.lost:
            _warn(self._session.lost.popitem()[1])
        _warn(*self._session.stale.news.values())
        self._session.costs.end(self._session.groups, delta, reasons)
        return self._end_look(delta)

    def _named(self) -> set[str]:
        """The names of the cell's code, and of the functions that it can call."""
        self._session.groups.closure(self._plan.names, reads := set[str]())
        return reads.union(self._plan.names, *map(libraries_of_magics, self._plan.codes))

    def full_pass(self, *, trusts: bool = False) -> Delta:
        """Between cells: all that is not in the manifest, for whatever reason. With `trusts` it leaves out the large groups that the idle
        pass would."""
        delta = self._begin_look(_no_check)
        names = self._session.bindings.look()
        self._count_doubts()
        groups = self._session.groups.by_key.values() if trusts else ()
        trusted = {member for group in groups if self._is_trusted(group) for member in group.members}
        self._plan = Plan(everything=True)
        self._deep = self._whole = True
        self._session.chunks.distrusts = Kind.distrusts = not trusts
        try:
            self._variables(delta, names, trusted=trusted.difference(names[1], names[2]))
        finally:
            self._session.chunks.distrusts = Kind.distrusts = False
        self._beside(delta)
        self._deep = self._whole = self.look_at_everything = self._has_stood_by = self._have_run = False
        return self._end_look(delta)

    def save_point(self, delta: Delta, check: Callable[[], None]) -> None:
        """A full pass in the middle of a cell. Whatever is raised, the delta has all that this process takes for sent."""
        session, plan = self._session, self._plan
        session.groups.unreached.clear()
        self._begin_look(check)
        self._plan, self._deep, self._whole = Plan(everything=True), True, True
        with collector.held(), session.libraries.inside_statement():
            try:
                self._variables(delta, session.bindings.look())
                session.chunks.check = _no_check  # the rest is small
                self._beside(delta)
                self._end_look(delta)
            finally:
                session.chunks.check = _no_check
                self._plan, self._deep, self._whole = plan, False, False
                # The notes from before the cell are used up.
                self.look_at_everything = True
                session.places.before(self._scope())
                session.groups.loosen(self._before, plan.codes)

    def idle_start(self, give_way: Callable[[], None]) -> tuple[Delta, list[str] | None]:
        """The first part of a full pass that gives way to requests: everything but the variables as they are.
        Returns the keys of the groups that are left to look at; None when this part was interrupted."""
        session, groups = self._session, self._session.groups
        delta = self._begin_look(give_way)
        self._count_doubts()
        self._plan, self._deep = Plan(everything=True), True
        try:
            places = self._look_at_places()
            current, rebound, gone = self._session.bindings.look()
            touched = {*rebound, *(self._unverified & current), *places}
            look = Look(session, delta, current, give_way=True)
            look.run(touched, gone)
            self._unverified = look.again
            self._beside(delta)
        except Interrupted:
            return self._end_look(delta), None
        finally:
            self._deep = False
        doubtful = (it for it in groups.by_key.values() if not self._is_trusted(it))
        left = [group.key for group in doubtful if group.held is NOTHING or type(group.held) is ModuleType]
        return self._end_look(delta), left

    def _count_doubts(self) -> None:
        if self.may_all_differ() or self.has_processes():
            self._session.groups.doubt()
            self._unnamed.holds.doubt(self._session.groups.by_key)

    def _is_trusted(self, group: Group) -> bool:
        return group.cost >= _LARGE and {group.looked, *(it.looked for it in group.islands)} == {self._session.groups.doubts}

    def idle_groups(self, keys: Iterable[str], give_way: Callable[[], None]) -> tuple[Delta, bool]:
        """Another part: these groups. False when it was interrupted."""
        session, by_key = self._session, self._session.groups.by_key
        delta = self._begin_look(give_way)
        session.codec.refresh()
        session.codec.check = give_way
        try:
            current, rebound, gone = self._session.bindings.look()
            members = [member for key in keys if key in by_key for member in by_key[key].members]
            with collector.held():
                Look(session, delta, current, give_way=True).run([*rebound, *members], gone)
        except Interrupted:
            return self._end_look(delta), False
        finally:
            session.codec.check = None
        return self._end_look(delta), True

    def touches(self, code: str, of: list[str], files: Container[str] = ()) -> list[str]:
        """Tells, on any thread and without running the code, which of these names it can touch: of files, those whose names it has."""
        return touches.among(self._session, code, of, files)

    def gpu(self, code: str) -> str | None:
        """Why a piece of code may touch a GPU; None when it provably does not. On any thread; nothing is run for it."""
        is_gated = not self.narrow and self.is_gated()
        if self._beside_cells and not (is_gated and VISIBLE.is_on):
            return "threads or tasks of the notebook run beside its cells"
        is_looked_at = self._is_looked_at and not (self.may_all_differ() or self._beside_cells)
        why = reach.gpu(self._session, code, is_looked_at=is_looked_at, is_gated=is_gated)
        if why is None and self.narrow:
            # The look after the cell takes in what shares objects with its variables.
            found = touches.names_of(self._session, code)
            names = [name for name in list(self._session.bindings.ids) if found is None or name in found[0]]
            why = reach.gpu(self._session, "\n".join(filter(str.isidentifier, names)))
        return why

    def share(self, keys: list[str], seconds: float) -> int:
        """How many of these groups can be looked at in that time; at least one."""
        by_key = self._session.groups.by_key
        for number, key in enumerate(keys):
            if key in by_key:
                seconds -= by_key[key].cost
            if seconds < 0:
                return max(number, 1)
        return len(keys)

    def watched(self) -> bool:
        """Whether the session may change while no cell runs."""
        return self._background.runs()

    def has_stale(self) -> bool:
        """Whether this process has values that it could not send."""
        return bool(self._session.groups.stale)

    def has_processes(self) -> bool:
        """Whether child processes of the notebook live."""
        return self._session.work.has_processes()

    def stand_by(self, again: list[str]) -> None:
        """The session goes on in another process, without what was found in these groups last: the next cell here reports it anew."""
        session, groups = self._session, self._session.groups
        for key in again:
            if key == KEY:
                session.work.forget()
            elif key in groups.by_key:
                groups.by_key[key].unsent()
            elif session.ambient_seen.pop(key, None) is None:
                session.bindings.note(key, session.bindings.ids.get(key, 0))  # it was deleted
        session.chunks.hold([], again)
        self._has_stood_by = True

    def _begin_look(self, check: Callable[[], None], plain: bool = False) -> Delta:
        session = self._session
        if not plain:
            self._note_threads(may_be_new=True)
        if self._beside_cells or self.look_at_everything:
            session.groups.unreached.clear()
        FILLING.touched(goes_on=self._beside_cells)
        session.chunks.check, session.chunks.copies = check, self._beside_cells and self._background.may_wake()
        return Delta()

    def _note_threads(self, *, may_be_new: bool = False) -> None:
        """A thread or task that has ended since the last look may have changed variables, too."""
        before = self._beside_cells
        self._beside_cells = (before or may_be_new) and self._background.runs()
        self._have_run = self._have_run or ((before or self._beside_cells) and self._background.has_run())

    def _end_look(self, delta: Delta) -> Delta:
        self._session.chunks.check = _no_check  # a few megabytes at most
        delta.deleted[:0], self._session.undeleted = self._session.undeleted, []
        delta.fit(self._session.chunks)
        about.describe(delta, self._session.namespace, self._session.groups)
        self._session.stale.report(delta)
        delta.pinned = self._pinned()
        IDENTITIES.let_go()
        return delta

    def _beside(self, delta: Delta) -> None:
        for step in (self._ambient, self._modules, self._history, self._files, self._packages, self._work):
            self._step(step, delta)

    def _step(self, step: Callable[[Delta], None], delta: Delta) -> None:
        try:
            step(delta)
        except Exception as error:
            if isinstance(error, Interrupted) and self._deep:
                raise
            _warn(f"NB0904: {step.__name__.strip('_')} of this session was not replicated: {error}")

    def nothing(self) -> Delta:
        """The delta of a cell that could not be looked at now."""
        return Delta(pinned=self._pinned())

    def _everything(self) -> bool:
        return not self.narrow and (self._plan.everything or self.may_all_differ())

    def may_all_differ(self) -> bool:
        return self.look_at_everything or self._has_stood_by or self._have_run

    def _scope(self) -> Scope:
        plan = self._plan
        near = plan.names | self._before_reads
        names, far = near | self._beyond, self._beyond - near
        return Scope(names, plan.texts, plan.stores, self._everything(), self._deep, self._whole, far, targets=plan.targets)

    def _what_to_capture(self, names: Names, plain: bool) -> dict[str, str]:
        """The members to look at, each with its reason."""
        session, groups = self._session, self._session.groups
        current, rebound, gone = names
        reads: set[str] = set(self._before_reads)
        reasons = dict.fromkeys(rebound, "the cell has set it")

        def add(members: Iterable[str], reason: str) -> None:
            reasons.update((member, reason) for member in members if member not in reasons)

        bound = {*rebound, *gone}
        add(groups.closure(self._plan.names | bound, reads, self._plan.attributes - bound), "the cell's code leads to it")
        groups.unreached.difference_update(reasons)
        if self.narrow:
            return reasons
        if not plain and (not self._everything() or (groups.unreached and not self._deep)):
            add(groups.closure(session.places.hot(self._scope()), reads), "a hook or a setting leads to it")
            add(groups.closure(self._unnamed.in_texts(self._plan, reasons), reads), "code in a text may name it")
            add(groups.closure(self._unnamed.of_callbacks, reads), "a library holds it, or a function that leads to it")
        groups.unreached.difference_update(reasons)
        if (self._plan.everything and not self._deep) or not reads.isdisjoint(DYNAMIC):
            groups.unreached.clear()
        if self._everything() or not reads.isdisjoint(DYNAMIC):
            add((*current, *groups.by_member), "a thread runs" if self._have_run else "code has run that can reach any variable")
        add(self._before, "the cell's code leads to it")
        add(self._unverified & current, "an earlier capture was incomplete")
        if not plain and self._unnamed.is_foreign:
            add(self._unnamed.holds.at_risk(reasons), "a library may have kept a part of it")
        if not plain and groups.cost < max(FULL_PASS, _SHARE * (time.perf_counter() - self._began)):
            add(groups.by_member, _CHEAP)
        return reasons

    def _variables(self, delta: Delta, names: Names, plain: bool = False, trusted: Iterable[str] = ()) -> dict[str, str]:
        session, (current, rebound, gone) = self._session, names
        look, touched, reasons = Look(session, delta, current), set(current), {}
        try:
            places = set() if plain else self._look_at_places()
            reasons = self._what_to_capture(names, plain)
            touched, now = reasons.keys() - trusted, session.places.now
            self._unnamed.doubt_islands(self._plan, touched, {*rebound, *gone, *self._unverified}, self.may_all_differ())
            touched -= {member for member in now if member in touched and (plain or session.places.same(member))}
            touched |= places
            if self._whole:
                touched.update(group.members[0] for group in session.groups.stale.values())
            look.run(touched, gone)
            self._unverified = look.again
        except Exception as error:  # noqa: BLE001
            self._give_up(error, delta, current, touched)
            delta.deleted += gone
        return reasons

    def _look_at_places(self) -> set[str]:
        """Read the places; returns the members that are new or gone, or that have to be pickled in another way."""
        session, scope, before = self._session, self._scope(), set(self._session.places.now)
        now, known = session.places.look(self._unnamed.widened(scope)), session.groups.by_member
        session.codec.refresh()  # what the notebook put into a module is none of the objects that travel by name
        found = session.with_outdated_classes() if scope.reaches(("reload", "modules")) and not self.narrow else set()
        return {member for member in before.union(now) if member not in now or member not in known} | session.with_outdated_names() | found

    def _give_up(self, error: Exception, delta: Delta, current: set[str], touched: set[str]) -> None:
        """The look itself failed. What the cell may have touched is pinned and not kept as it was:
        an old value on a standby would be silently wrong."""
        session = self._session
        why = f"NB0904: the capture of the cell failed: {type(error).__name__}: {error}"
        delta.clear()
        look = Look(session, delta, current)
        unknown = [name for name in current if name not in session.groups.by_member]
        look.pin({*filter(is_variable, touched), *unknown} & current, why)
        look.run((), [])
        session.places.forget()
        self._unverified = look.again
        _warn(why)

    # Beside the variables.

    def _ambient(self, delta: Delta) -> None:
        session = self._session
        scope = self._unnamed.widened(self._scope())
        for provider in session.ambient:
            try:
                if not self._deep and ((provider.calls and not scope.reaches(provider.calls)) or provider.unchanged(scope)):
                    continue
                value = provider.read()
                if value != session.ambient_seen.get(provider.key):
                    self._add(delta, provider.key, provider.rank, session.codec.dump_value(value))
                    session.ambient_seen[provider.key] = value
            except Exception as error:
                if isinstance(error, Interrupted) and self._deep:
                    raise
                _warn(f"NB0904: {provider.key[1:]} of this session was not replicated: {type(error).__name__}: {error}")

    def _modules(self, delta: Delta) -> None:
        closely = self._deep or self._everything() or "modules" in self._plan.names
        for key, names in self._session.imports.changed(closely).items():
            self._add(delta, key, RANK_IMPORTS, Payload([pickle.dumps(names, 5)]))

    def _input(self, delta: Delta) -> None:
        """A plain cell adds to the history, and cannot reach what was there."""
        self._history(delta, only_added=True)

    def _history(self, delta: Delta, only_added: bool = False) -> None:
        session = self._session
        changed, gone = session.history.changed(only_added)
        delta.deleted += gone
        for key, entries in changed.items():
            self._add(delta, key, RANK_HISTORY, Payload([pickle.dumps(entries, 5)]))
        last = session.history.last(only_added)
        if last is not None:
            self._add(delta, history.LAST_KEY, RANK_HISTORY, Payload([pickle.dumps(last, 5)]))

    def _files(self, _delta: Delta) -> None:
        try:
            for news in self._session.project.changed(self._session.chunks.check if self._deep else None):
                _warn(news)
        except Interrupted:
            if self._deep:
                raise
            _warn("NB0906: files that this cell wrote are on this host only for now")

    def _packages(self, delta: Delta) -> None:
        try:
            for news in self._session.packages.changed(delta, self._deep):
                _warn(news)
        except Interrupted:
            if self._deep:
                raise
            _warn("NB0906: packages that this cell installed are on this host only for now")

    def _work(self, delta: Delta) -> None:
        work = self._session.work
        if self._deep or self._beside_cells or work.is_known():
            work.report(delta, self._background, closely=self._deep, exactly=self._whole)

    def _add(self, delta: Delta, key: str, rank: int, payload: Payload) -> None:
        chunks = self._session.chunks
        delta.add(key, [], rank, pack(payload, [chunks.put(buffer) for buffer in payload.buffers], chunks))

    def _pinned(self) -> list[dict[str, Any]]:
        entries, notices = pin_list.of(self._session)
        _warn(*notices)
        return entries


def _no_check() -> None:
    pass


def _warn(*texts: str) -> None:
    """On the cell's own stderr, and never an error of the cell."""
    try:
        for text in texts:
            print(f"nbos: {text}", file=sys.stderr)
    except Exception:  # noqa: BLE001, S110 - the notebook may have replaced sys.stderr
        pass
