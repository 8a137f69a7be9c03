"""Installing what was captured elsewhere: on a standby after every cell, on a fresh process all at once."""

from __future__ import annotations

import contextlib
import functools
import gc
import io
import sys
from collections.abc import Callable, Iterable, Iterator
from types import CodeType, ModuleType
from typing import Any

from ipykernel.iostream import OutStream

from nbos_kernel.compat import stdlib
from nbos_kernel.compat.ipykernel import prompts_of
from nbos_kernel.internal.apply import checkout
from nbos_kernel.internal.apply.postponed import WAITING, Received, Waiting, must_wait, suspects
from nbos_kernel.internal.apply.replaced import let_go, quietly
from nbos_kernel.internal.encode import destructors, seals
from nbos_kernel.internal.encode.constants import CONSTANTS
from nbos_kernel.internal.groups.groups import (
    CLASS_PREFIX,
    Group,
    class_member,
    guess,
    in_order,
    is_class,
)
from nbos_kernel.internal.groups.walk import Walker, nans_of
from nbos_kernel.internal.kinds import c_libraries
from nbos_kernel.internal.kinds.identities import IDENTITIES
from nbos_kernel.internal.objects import orders, scanner, siblings
from nbos_kernel.internal.objects.layouts import likely_sort
from nbos_kernel.internal.objects.loading import Loaded
from nbos_kernel.internal.session import work
from nbos_kernel.internal.session.session import Session
from nbos_kernel.internal.settings import verdicts
from nbos_kernel.internal.settings.opened import OPENED
from nbos_kernel.internal.settings.polars_categories import Categories
from nbos_kernel.kinds import generated
from nbos_kernel.objects import rebuild
from nbos_kernel.objects.classify import SHARED_BYTES
from nbos_kernel.objects.codes import SOURCES, Unmarked
from nbos_kernel.objects.filling import FILLING
from nbos_kernel.objects.kind import Kind, register
from nbos_kernel.objects.originals import ORIGINALS
from nbos_kernel.objects.pins import BOOK, Pin, Placeholder, absent, is_absent, pin_of
from nbos_kernel.objects.segments import AsLoaded
from nbos_kernel.packages import environment
from nbos_kernel.packages.parcel import KEY_PREFIX as PACKAGE
from nbos_kernel.settings import collector, history, imports, modules
from nbos_kernel.settings.generators import KEYS as GENERATORS
from nbos_kernel.settings.places import COLLECTOR, PLACE_PREFIX, is_place
from nbos_kernel.settings.torch_options import neutral
from nbos_kernel.settings.visible import VISIBLE, Postponed
from nbos_kernel.wire.streams import Body

# Applied in this order around the variables: random generators last, for loading may draw from them.
_LAST_AMBIENT_RANK = 4


# A group that could not be loaded is kept for another try up to this size (bytes). Restarting the process brings larger ones.
_KEPT = 64 << 20
# The key of a notice about a variable's sets begins so.
_ORDER = "order of "


class Failure(dict[str, Any]):
    """A group that could not be installed, as the side channel reports it."""

    def __init__(self, group: dict[str, Any], error: BaseException) -> None:
        super().__init__(key=group["key"], names=group["names"], why=f"{type(error).__name__}: {error}"[:500])


class Apply:
    def __init__(self, session: Session) -> None:
        self._session = session
        self.waiting = Waiting()
        # Of the frame at hand: libraries may ask for GPUs while it is loaded.
        self._may_ask = True
        # The packages that the session has imported, here or elsewhere.
        self._packages: set[str] = set()
        self._last: dict[str, Any] = {}
        # Of the frame at hand: parts of its groups that cannot come back from the past.
        self._not_restored: list[dict[str, Any]] = []

    def run(self, header: dict[str, Any], bodies: list[Body], *, may_ask: bool = True) -> list[dict[str, Any]]:
        """Install one frame. Returns what failed; its variables are placeholders then. Unless libraries `may_ask` for a GPU, the groups
        that would make them ask wait for `take_up`."""
        self._may_ask, self._last, self._not_restored = may_ask, header, []
        for item in header["deleted"]:
            self.waiting.drop(item, [item])
        for group in (*header["groups"], *header["deferred"], *header["failed"]):
            self.waiting.drop(group["key"], group["names"])
        self._packages |= self._session.imports.packages()
        self._packages |= {
            it["key"].removeprefix(imports.KEY_PREFIX) for it in header["groups"] if it["key"].startswith(imports.KEY_PREFIX)
        }
        try:
            with collector.held(), contextlib.nullcontext() if may_ask else VISIBLE.refusing():
                with checkout.noticed(self._session.shell, header, bodies) as frame, self._session.late_variables.loading():
                    return [*self._run(*frame), *self._not_restored]
        finally:
            self._may_ask = True
            IDENTITIES.let_go()

    def take_up(self) -> None:
        """Install all that waits. A cell that may use a GPU is about to run."""
        parts = self.waiting.take()
        header = {**self._last, "need": 0, "groups": [group for group, _ in parts], "deleted": [], "deferred": [], "failed": []}
        keys = {group["key"] for group, _ in parts}
        generators = [(it, it.read()) for it in self._session.ambient if it.key in GENERATORS and it.key not in keys]
        self.run(header, [body for _, body in parts])
        for generator, state in generators:
            if state is not None:
                generator.write(state)  # loading may have drawn from it

    def _waits(self, group: dict[str, Any], body: Body) -> bool:
        """Whether a group is put off, as it is here if it has to be."""
        if self._may_ask or not must_wait(group, body, suspects(self._packages)):
            return False
        self._put_off(group, body)
        return True

    def _put_off(self, group: dict[str, Any], body: Body) -> None:
        self.waiting.add(group, body)
        for name in group["names"]:
            self._leave(name, absent(name, "object", WAITING))

    def _or_later(self, step: Callable[[dict[str, Any], Body], Any], group: dict[str, Any], body: Body) -> None:
        try:
            step(group, body)
        except Postponed:
            self._put_off(group, body)

    def _run(self, header: dict[str, Any], bodies: list[Body]) -> list[Failure]:
        session = self._session
        parts = {group["key"]: (group, body) for group, body in zip(header["groups"], bodies)}
        classes = list(filter(is_class, session.groups.by_member))
        session.libraries.before_load()
        failures = self._files(header, parts)
        session.codec.refresh()
        BOOK.learn_homes(header["pinned"])
        named = [name for it in (*header["groups"], *header["deferred"], *header["failed"]) for name in (it["key"], *it["names"])]
        with _as_silent_cell(session.shell), destructors.replacing(session.groups, [*named, *header["deleted"]]):
            self._delete(header["deleted"])
            self._leave_places()  # before what is loaded looks up the names that they hid
            session.history.expect(functools.cache(lambda: self._inputs(parts)))
            rebuild.Context.lost.clear()
            SOURCES.begin()
            failures += self._ambient(parts, early=True)
            session.libraries.imported()
            with neutral():
                failures += self._groups([it for key, it in parts.items() if not key.startswith("@") or is_class(key) or is_place(key)])
            self._leave_places()
            session.history.expect()
            if SOURCES.met_another:
                session.lost.update(generated.complete(rebuild.Context.lost))
            failures += self._history(parts)
            self._elsewhere(header)
            self._pinned(header["pinned"])
            if work.KEY in parts or work.KEY in header["deleted"]:
                session.work.learn(bytes(parts[work.KEY][1].inline) if work.KEY in parts else None)
            if header["need"] is None:  # else a cell is about to run, with a number of its own
                session.shell.execution_count = max(header["execution_count"], 1)  # 0: no cell was counted yet
                session.settle()
            failures += self._ambient(parts, early=False)
            if failures:
                gc.collect()  # half-made objects: their `__del__` would complain in a later cell
        session.places.applied()
        session.imports.settle()
        session.chunks.hold(header["groups"], header["deleted"])
        if COLLECTOR in session.places.now:
            # The next collection may change these, before any cell: what they are now is what other hosts have.
            session.learn_those(session.groups.closure([COLLECTOR], set()))
        self._note_pinned(parts)
        self._note_outdated(classes, [*header["groups"], *header["deferred"]], failures)
        if not (self.waiting or failures or header["deferred"]):
            session.let_go(classes)
        return failures

    def _note_outdated(self, classes: list[str], sent: list[dict[str, Any]], failures: list[Failure]) -> None:
        """A class that has lost its group and is still in use has joined one of the groups that were not loaded."""
        session, groups = self._session, self._session.groups
        left = {it for it in classes if it not in groups.by_member}
        if not left or not (names := [name for it in sent for name in it["names"] if is_absent(session.namespace.get(name))]):
            return
        for group in groups.by_key.values():
            for tracker_id, cls in group.facts.classes.items():
                if (member := class_member(tracker_id)) in left:
                    session.outdated[member] = names
                    if failures and cls.__module__ == "__main__":
                        session.lost[member] = f"NB0901: class '{cls.__name__}' lacks its last changes on this host ({failures[0]['why']})"

    def _note_pinned(self, keys: Iterable[str]) -> None:
        """A copy may pickle with other bytes. If this host sent them as a change, the home would let its pinned objects go."""
        session = self._session
        for group in filter(None, map(session.groups.by_key.get, keys)):
            if group.is_pinned_elsewhere() or session.libraries.is_elsewhere(group.facts.types):
                if any(map(is_class, group.members)):  # the variables of its classes were loaded after it
                    group.pinned_names = session.pinned_below(group, group.pins)
                    session.groups.repin(group)
                session.groups.unreached.update(group.members)
                with neutral():
                    session.learn(group)
                    if scanner.IS_LOADED and not any(map(is_class, group.members)):
                        group.seal = seals.of(session, group, nans_of(session.namespace))

    def _files(self, header: dict[str, Any], parts: dict[str, Received]) -> list[Failure]:
        """Before all else: modules are imported from packages. Other files are here already."""
        deferred, failures = self._session.deferred, list[Failure]()
        try:
            has_variables = any(group.get("names") for group, _ in parts.values())
            self._session.python.follow(self._session.project.top(self._session.shell.starting_dir), has_variables)
            self._session.packages.take(parts, lambda key, error: failures.append(Failure(parts[key][0], error)))
            if any(key.startswith(imports.KEY_PREFIX) for key in parts):
                self._session.packages.restock()  # another session of the project may have installed what this one imports
        except Exception as error:  # noqa: BLE001 - a damaged environment must not cost the session
            failures += [Failure(group, error) for key, (group, _) in parts.items() if key.startswith(PACKAGE)]
        if header["need"] is None and not (parts and deferred.knows(parts)):
            self._session.project.moved_on()
        return failures

    def _delete(self, deleted: list[str]) -> None:
        session = self._session
        for item in deleted:
            session.deferred.arrived(item, [item])
            if item.startswith(history.KEY_PREFIX):
                session.history.forget(min(int(i[len(history.KEY_PREFIX) :]) for i in deleted if i.startswith(history.KEY_PREFIX)))
                continue
            if item.startswith(imports.KEY_PREFIX):
                session.imports.undo(item)
            if item == OPENED.key:
                OPENED.forget()
            if item in (OPENED.key, Categories.key):
                session.ambient_seen.pop(item, None)
            if item == history.LAST_KEY:
                session.history.install_last(history.NO_MARKS)
            with quietly(session, [item]):
                group = session.groups.by_member.get(item) or session.groups.by_key.get(item)
                if group is not None:
                    session.groups.remove(group)
                if not item.startswith("@"):
                    session.namespace.pop(item, None)
            if item.startswith(CLASS_PREFIX):
                rebuild.Context.classes.pop(item[len(CLASS_PREFIX) :], None)
            elif not item.startswith("@"):
                session.bindings.forget(item)
                session.lost.pop(item, None)
                session.lost.pop(_ORDER + item, None)
                if history.OUTPUT_NAME.match(item):
                    session.history.drop_output(item)

    def _ambient(self, parts: dict[str, Any], early: bool) -> list[Failure]:
        session, failures = self._session, []
        for provider in session.ambient:
            if provider.key in parts and (provider.rank < _LAST_AMBIENT_RANK) == early and not self._waits(*parts[provider.key]):
                group, payload = parts[provider.key]
                try:
                    value = session.codec.load_value(payload)
                    if value is not None:
                        provider.write(value)
                    session.ambient_seen[provider.key] = provider.read()
                except Postponed:
                    self._put_off(group, payload)
                except Exception as error:  # noqa: BLE001 - a directory that this host lacks, a library of another version
                    failures.append(Failure(group, error))
            if early and provider.key == "@path":  # before the libraries' own settings, after where they are found
                failures += self._modules(parts)
        return failures

    def _modules(self, parts: dict[str, Any]) -> list[Failure]:
        session = self._session
        keys = [key for key in parts if key.startswith(imports.KEY_PREFIX)]

        def learn(group: dict[str, Any], payload: Body) -> None:
            if not self._waits(group, payload):
                session.imports.learn(group["key"], session.codec.load_value(payload))

        return _each(parts, keys, lambda key, _: self._or_later(learn, *parts[key]))

    def _groups(self, waiting: list[Received]) -> list[Failure]:
        """Load what can be loaded until nothing more can: a class may come after what derives from
        it, a constructor may call a function that is still to come."""
        codec, received = self._session.codec, {group["key"]: (group, body) for group, body in waiting}
        if not (self._session.unread or self._session.unloaded):  # else this very change may have brought their packages
            self._session.unread_since = environment.changed()
        waiting = sorted((it for it in waiting if not self._waits(*it)), key=lambda it: it[0]["rank"])  # classes before their users
        known = len(rebuild.Context.classes)
        failures = _until_stuck(waiting, functools.partial(self._or_later, lambda _, payload: codec.skeletons(payload)))
        siblings.put_in_order(list(rebuild.Context.classes.values())[known:])
        failed = {failure["key"] for failure in failures}
        stuck = _until_stuck([it for it in waiting if it[0]["key"] not in failed], functools.partial(self._or_later, self._load))
        if self.waiting and not self._may_ask:
            for failure in (*failures, *stuck):
                self._put_off(*received[failure["key"]])  # it may need one of those that wait
            return []
        # One object that cannot be made here must not take the others of its group with it.
        stuck_keys = {failure["key"] for failure in stuck}
        failures += _until_stuck([it for it in waiting if it[0]["key"] in stuck_keys], functools.partial(self._or_later, self._salvage))
        # The hash of a key may need a name that its own group brings, as the constants of a module do. That name is there now.
        again = {it["key"] for it in stuck if "NameError" in it["why"]}.difference(it["key"] for it in failures)
        failures += _until_stuck([it for it in waiting if it[0]["key"] in again], functools.partial(self._or_later, self._salvage))
        for failure in failures:
            for name in failure["names"]:
                self._leave(name, absent(name, "object", failure["why"]))
            group, body = received[failure["key"]]
            if group["size"] + sum(buffer["size"] for buffer in group["buffers"]) <= _KEPT:
                self._session.unloaded[group["key"]] = group, body
        return failures

    def _salvage(self, group: dict[str, Any], payload: Body) -> None:
        self._load(group, payload, (group["names"] or [group["key"]])[0])
        self._session.unread.update(group["names"])

    def read_again(self) -> None:
        """Try what could not be read, if packages were installed since."""
        session = self._session
        if environment.changed() == session.unread_since:
            return
        session.unread_since = environment.changed()
        session.codec.refresh()
        with collector.held(), _as_silent_cell(session.shell), neutral(), destructors.replacing(session.groups, session.unread):
            self._read_again()

    def _read_again(self) -> None:
        session = self._session
        # What the notebook has set anew since is not replaced.
        waiting = [it for it in session.unloaded.values() if all(is_absent(session.namespace.get(name)) for name in it[0]["names"])]
        session.unloaded.clear()
        self._groups(waiting)
        names = [name for name in session.unread if name in session.groups.by_member]
        for group in {session.groups.by_member[name].key: session.groups.by_member[name] for name in names}.values():
            with contextlib.suppress(Exception):  # it still cannot, or never could
                payload = session.codec.dump(session.values(group), group.facts)
                body = Body(b"".join(payload.inline()), [bytearray(buffer) for buffer in payload.buffers])
                self._load({"key": group.key, "names": group.names, "size": payload.size, "buffers": group.layouts}, body)
                session.unread.difference_update(group.names)

    def _load(self, group: dict[str, Any], payload: Body, salvage: str | None = None) -> None:
        groups = self._session.groups
        with FILLING.group(groups.by_member[name].untouched for name in group["names"] if name in groups.by_member) as untouched:
            self._install(group, payload, salvage)
        if untouched.contents and group["key"] in groups.by_key:
            groups.by_key[group["key"]].untouched = untouched

    def _install(self, group: dict[str, Any], payload: Body, salvage: str | None) -> None:
        session = self._session
        let_go(session, group["names"])
        finalizers = stdlib.finalizers()
        BOOK.loaded.clear()
        with checkout.loading(group, self._not_restored), orders.watched() as misfits:
            variables, made = session.codec.load(payload, salvage)
        IDENTITIES.arrived.update(group["names"])
        # A heap that is loaded in part does not report its other sets again.
        for name in () if FILLING.heaps else group["names"]:
            session.lost.pop(_ORDER + name, None)
        if misfits:
            own = {name: it for name, it in variables.items() if not is_place(name) and not history.OUTPUT_NAME.match(name)}
            for name in orders.settle(misfits, own | {cls.__name__: cls for cls in map(rebuild.class_by_id, made)}):
                session.lost[_ORDER + name] = f"NB0948: a set in '{name}' has the same items as before, but in another order"
        # A pickle refers back to a string that it has written. So the name of a variable and that of its module have to be one object here,
        # as they are where a cell imported it; else this host's next look takes the module for changed.
        variables = {sys.intern(name) if type(value) is ModuleType else name: value for name, value in variables.items()}
        variables = {name: CodeType if value is Unmarked else value for name, value in variables.items()}
        pins = list(BOOK.loaded)
        for name in group["names"]:
            session.lost.pop(name, None)
            if c_libraries.is_used_library(variables.get(name)) and not history.OUTPUT_NAME.match(name):
                session.lost[name] = f"NB0421: the C library in '{name}' was loaded again, and may lack the state that earlier calls left"
        for cls in map(rebuild.class_by_id, made):
            if issubclass(cls, Kind):
                register(cls)  # a kind of the notebook was still empty when it was derived
        with quietly(session, group["names"], finalizers):
            for name, value in variables.items():
                if is_place(name):
                    session.places.install(name, value)
                    self._note_unset(name, value if salvage else None)
                else:
                    self._place(name, value)
        self._learn(group, payload, list(variables), made, pins)

    def _note_unset(self, member: str, value: Any) -> None:
        """A setting leaves out what could not be loaded, so nothing raises there. The state of libraries has its own notice."""
        self._session.lost.pop(member, None)
        if member.startswith(modules.PREFIX):
            return  # a module keeps the placeholder, which raises where it is used
        unread = next(filter(_is_unread, verdicts.inside(value, _is_unread)), None)
        if unread is not None and not self._session.libraries.owns(member):
            shown = ".".join(member.removeprefix(PLACE_PREFIX).split(":")[1:]) or member
            self._session.lost[member] = f"NB0901: what a cell set in {shown} could not be loaded on this host ({pin_of(unread).why})"

    def _leave_places(self) -> None:
        """A place whose member no group has any more is what it was before the notebook."""
        session = self._session
        for member in [member for member in session.places.now if member not in session.groups.by_member]:
            session.places.remove(member)

    def _place(self, name: str, value: Any) -> None:
        session = self._session
        if type(value) is str and len(value) < SHARED_BYTES:
            value = sys.intern(value)  # as constants of source are: equal ones are one object
        session.namespace[sys.intern(name)] = value  # code finds an interned name faster
        if not is_absent(value):
            session.bindings.note(name, id(value))
        if history.OUTPUT_NAME.match(name):
            session.history.install_output(name, value)

    def _learn(self, group: dict[str, Any], body: Body, names: list[str], made_here: list[str], pins: list[Pin]) -> None:
        """Know the group as if we had captured it: after a take-over its aliases must still hold."""
        session, groups = self._session, self._session.groups
        members = in_order([*names, *map(class_member, made_here)])
        for member in members:
            if member in groups.by_member:
                groups.remove(groups.by_member[member])
        walker = Walker(session.namespace, session.codec.by_name, session.codec.singletons, {}, cutter=AsLoaded())
        walker.ends = {entry for heap in FILLING.heaps for entry in heap.entries}
        facts = None
        for member in members:
            if is_class(member):
                found = walker.notebook_class(member, rebuild.class_by_id(member[len(CLASS_PREFIX) :]))
            elif is_place(member):
                found = walker.place(member, session.places.now[member])
            else:
                found = walker.variable(member, session.namespace[member])
            if facts is None:
                for heap in FILLING.heaps:
                    self._adopt(heap, walker)
                facts = found
            else:
                facts.merge(found)
        if facts is None:
            return
        if FILLING.heaps and all(map(likely_sort, facts.types)):
            FILLING.keep_heap()
        facts.classes.update({tid: rebuild.class_by_id(tid) for tid in made_here})
        made = Group(group["key"], members, facts, came_with_islands=session.codec.has_loaded_islands)
        made.cost = made.last = guess(group["size"], sum(buffer["size"] for buffer in group["buffers"]), facts)
        made.received, made.layouts = body.fingerprint(), group["buffers"][body.pieces :]
        made.pinned_names, made.pins = session.pinned_below(made, pins), pins
        groups.add(made)
        session.unfolded.add(made.key)
        CONSTANTS.loaded(members, session.namespace)

    def _adopt(self, heap: Loaded, walker: Walker) -> None:
        """The nodes keep their numbers, so that a small change sends a small delta from this host too."""
        self._session.may_scan = True
        walker.outside(heap.outside)
        walker.found.has_pins_in_heap |= heap.has_pins
        walker.found.tokens += [~block for block in heap.blocks]
        if scanner.IS_LOADED:
            with contextlib.suppress(MemoryError):
                walker.found.nodes += scanner.call(b"adopt", heap.memo())

    def _inputs(self, parts: dict[str, Any]) -> list[history.Entry]:
        """The history that comes with this frame. What cannot be read of it is reported when its turn comes."""
        entries: list[history.Entry] = []
        for key in sorted(
            (key for key in parts if key.startswith(history.KEY_PREFIX)), key=lambda key: int(key[len(history.KEY_PREFIX) :])
        ):
            with contextlib.suppress(Exception):
                entries += self._session.codec.load_value(parts[key][1])
        return entries

    def _history(self, parts: dict[str, Any]) -> list[Failure]:
        session = self._session
        blocks = [key for key in parts if key.startswith(history.KEY_PREFIX)]
        blocks.sort(key=lambda key: int(key[len(history.KEY_PREFIX) :]))
        last = [history.LAST_KEY] if history.LAST_KEY in parts else []
        failures = _each(parts, blocks, lambda _, payload: session.history.install(session.codec.load_value(payload)))
        return failures + _each(parts, last, lambda _, payload: session.history.install_last(session.codec.load_value(payload)))

    def _elsewhere(self, header: dict[str, Any]) -> None:
        """A placeholder for what did not come with this frame: it comes later, or its bytes exist nowhere any more."""
        deferred = self._session.deferred
        for group in header["groups"]:
            deferred.arrived(group["key"], group["names"])
        for name, placeholder in deferred.add(header["deferred"]).items():
            self._leave(name, placeholder)
        for group in header["failed"]:
            deferred.arrived(group["key"], group["names"])
            for name in group["names"]:
                self._leave(name, absent(name, "object", group["why"], is_lost=True))

    def _leave(self, name: str, placeholder: Placeholder) -> None:
        group = self._session.groups.by_member.get(name)
        if group is not None:
            self._session.groups.remove(group)
        self._session.bindings.forget(name)
        self._place(name, placeholder)

    def _pinned(self, pinned: list[dict[str, Any]]) -> None:
        """A placeholder for each pinned variable that no group brought and that we do not have."""
        for entry in pinned:
            if entry["name"].isidentifier() and entry["name"] not in self._session.namespace:
                self._place(entry["name"], Placeholder(Pin("", entry["name"], entry["type"], entry["why"], kind=entry["kind"])))


@contextlib.contextmanager
def _as_silent_cell(shell: Any) -> Iterator[None]:
    """Imports and constructors may print, and a standby has no cell to show it in. They also look for the built-in ``get_ipython``,
    and keep ``input`` and ``getpass``. These are the notebook's only while a cell runs."""
    ORIGINALS.muted = {"stdout": sys.stdout, "stderr": sys.stderr, "stdin": sys.stdin}
    try:
        with _silent(sys.stdout) as out, _silent(sys.stderr) as err, contextlib.redirect_stdout(out), contextlib.redirect_stderr(err):
            with shell.builtin_trap, prompts_of(getattr(shell, "kernel", None)):
                yield
    finally:
        ORIGINALS.muted = {}


@contextlib.contextmanager
def _silent(stream: Any) -> Iterator[Any]:
    """The kernel's own stream stays in its place, because a library that is imported now may keep it for its log."""
    if not issubclass(type(stream), OutStream):
        yield io.StringIO()
        return
    write, had_own, is_muted = stream.write, "write" in vars(stream), True
    try:
        stream.write = lambda text: len(text) if is_muted else write(text)
        yield stream
    finally:
        is_muted, stream.write = False, write
        if not had_own:
            del stream.write


def _each(parts: dict[str, Received], keys: list[str], step: Callable[[str, Body], None]) -> list[Failure]:
    failures = []
    for key in keys:
        group, body = parts[key]
        try:
            step(key, body)
        except Exception as error:  # noqa: BLE001 - one must not cost the others
            failures.append(Failure(group, error))
    return failures


def _is_unread(value: Any) -> bool:
    return type(value) is Placeholder and not pin_of(value).id


def _until_stuck(waiting: list[Received], step: Any) -> list[Failure]:
    """Run `step` over all, again over those that failed, as long as any succeeds or makes a class."""
    errors: list[tuple[Received, BaseException]] = []
    while waiting:
        errors, classes = [], len(rebuild.Context.classes)
        for item in waiting:
            try:
                step(*item)
            except Exception as error:  # noqa: BLE001 - user code: constructors, __setstate__
                errors.append((item, error))
        if len(errors) == len(waiting) and len(rebuild.Context.classes) <= classes:
            break
        waiting = [item for item, _ in errors]
    return [Failure(group, error) for (group, _), error in errors]
