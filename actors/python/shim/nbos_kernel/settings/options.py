"""IPython's switches: ``%xmode``, ``%precision``, ``%config``, ``%pushd``…"""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Any

from IPython.utils.ipstruct import Struct
from traitlets import HasTraits

from nbos_kernel.compat.traitlets import values_of
from nbos_kernel.internal.project import renames
from nbos_kernel.objects.classify import is_a
from nbos_kernel.settings.database import Database
from nbos_kernel.settings.hooks import Observers
from nbos_kernel.settings.places import Scope
from nbos_kernel.settings.setting import Setting

# Traits that describe the process, or that other parts of the state take care of.
_NOT_OURS = frozenset(
    "execution_count user_ns last_execution_result last_execution_succeeded ipython_dir profile_dir profile logfile "
    "logappend hist_file session_number db_input_cache save_thread starting_dir exit_now kernel history_length "
    "input_hist_parsed input_hist_raw output_hist output_hist_reprs dir_hist comms targets loaded "
    "banner1 banner2 enable_tip filename _ih connection_options rc _i _ii _iii _i00 db_cache_size".split()
)
# Names through which a cell reaches IPython, and calls of libraries that change its settings.
_REACH = frozenset(
    "get_ipython IPython set_matplotlib_formats set_matplotlib_close set_option reset_option run_line_magic run_cell_magic "
    "config Config matplotlib_inline InteractiveShell ipykernel".split()
)
_PLAIN = frozenset({int, float, bool, str, type(None)})

Key = tuple[str, str]


def is_plain(value: Any) -> bool:
    kind = type(value)
    if kind in _PLAIN:
        return True
    if kind in (list, tuple, set, frozenset):
        return all(map(is_plain, value))
    return kind is dict and all(map(is_plain, value)) and all(map(is_plain, value.values()))


def _copy(value: Any) -> Any:
    """What a change in place would not change; other values are compared by identity first."""
    return type(value)(value) if type(value) in (list, set, dict) and len(value) < 64 else value


class Traits(Setting):
    """Traits of IPython's parts, and a few settings that are no trait, as changes to what the kernel started with."""

    key = "@ipython.switches"
    rank = 4

    def __init__(self, shell: Any) -> None:
        self._shell = shell
        self._parts: dict[str, Any] = {}
        # Names of traits, by which code that holds a part in a container sets one; short words mean anything.
        self._traits: set[str] = set()
        self._start: dict[Key, Any] = {}
        self._extra = _extra(shell)
        self._start_extra = {name: read() for name, (read, _) in self._extra.items()}
        self._seen_extra: list[Any] | None = None
        self._changed = False
        self._known = -1
        # By part: its traits when they were last looked through, and what of them was changed.
        self._seen: dict[str, tuple[dict[str, Any], dict[Key, Any]]] = {}
        self._find_parts()

    def _find_parts(self) -> None:
        """The objects whose traits are settings. More come with the libraries (matplotlib's inline backend)."""
        shell, formatter = self._shell, self._shell.display_formatter
        if self._known == len(shell.configurables) + len(shell.magics_manager.registry):
            return
        at_start = self._known < 0
        self._known = len(shell.configurables) + len(shell.magics_manager.registry)
        parts = [
            *shell.configurables,
            *formatter.formatters.values(),
            formatter.ipython_display_formatter,
            formatter.mimebundle_formatter,
            *shell.magics_manager.registry.values(),
        ]
        for part in parts:
            name = type(part).__name__
            if name in self._parts or type(part).__module__ == "__main__" or values_of(part) is None:
                continue
            self._parts[name] = part
            self._traits |= {it for it in part.trait_names() if "_" in it}
            for trait, value in values_of(part).items() if at_start else ():
                if trait not in _NOT_OURS and is_plain(value):
                    self._start[name, trait] = _copy(value)

    def _part(self, name: str) -> Any:
        if name not in self._parts:
            try:
                self._shell.magics_manager.registry[name]  # loads a part of IPython that waits for its first use
            except KeyError:
                return None
            self._find_parts()
        return self._parts.get(name)

    def unchanged(self, scope: Scope) -> bool:
        """Traits of the shell's parts change through the shell, through an object that has some, or when a library comes."""
        if self._known != len(self._shell.configurables) + len(self._shell.magics_manager.registry):
            return False
        extra = [get() for get, _ in self._extra.values()]
        same, self._seen_extra = extra == self._seen_extra, extra
        variables = self._shell.user_ns
        reached = scope.reaches(_REACH) or not self._traits.isdisjoint(scope.names)
        return same and not reached and not any(is_a(variables.get(name), HasTraits) for name in scope.names)

    def read(self) -> Any:
        self._find_parts()
        changes: dict[Key, Any] = {}
        for name, part in self._parts.items():
            # A copy of the other traits would keep outputs alive, and compare them.
            values = {trait: value for trait, value in values_of(part).items() if trait not in _NOT_OURS}
            seen = self._seen.get(name)
            if seen is None or seen[0] != values:
                seen = self._seen[name] = ({trait: _copy(value) for trait, value in values.items()}, self._changes(name, part))
            changes.update(seen[1])
        for extra, (get, _) in self._extra.items():
            value = get()
            if value != self._start_extra[extra]:
                changes["", extra] = value
        if not changes and not self._changed:
            return None
        self._changed = True
        return changes

    def _changes(self, name: str, part: Any) -> dict[Key, Any]:
        start, changes = self._start, {}
        for trait, value in list(values_of(part).items()):
            key = (name, trait)
            if key in start:
                if value is not start[key] and is_plain(value) and value != start[key]:
                    changes[key] = _copy(value)
            elif trait not in _NOT_OURS and is_plain(value):
                # Of a part, or a trait, that is made at its first use: a default is not a change.
                default = _default(part, trait)
                start[key] = _copy(default)
                if value != default:
                    changes[key] = _copy(value)
        return changes

    def write(self, value: Any) -> None:
        self._find_parts()
        self._changed = True
        before = self.read() or {}
        for (name, trait), setting in {**{k: None for k in before if k not in value}, **value}.items():
            reset = (name, trait) not in value
            if name == "":
                if trait in self._extra:
                    self._extra[trait][1](self._start_extra[trait] if reset else setting)
                continue
            part = self._part(name)
            wanted = self._start.get((name, trait)) if reset else setting
            if part is not None and getattr(part, trait, None) != wanted:
                with Observers(self._shell).left_out():
                    setattr(part, trait, _copy(wanted))


def _default(part: Any, trait: str) -> Any:
    try:
        return part.trait_defaults(trait)
    except Exception:  # noqa: BLE001 - a default that needs something this process lacks
        return None


Accessor = tuple[Callable[[], Any], Callable[[Any], None]]


def _extra(shell: Any) -> dict[str, Accessor]:
    def set_mode(mode: str) -> None:
        shell.InteractiveTB.set_mode(mode=mode)

    def set_pdb(on: bool) -> None:
        shell.call_pdb = on

    def set_stack(stack: list[str]) -> None:
        shell.dir_stack[:] = stack

    def set_doctest(saved: dict[str, Any] | None) -> None:
        shell.meta.pop("doctest_mode", None)
        if saved is not None:
            shell.meta["doctest_mode"] = Struct(saved)

    def set_cache(cache: tuple[int, int]) -> None:
        shell.displayhook.cache_size, shell.displayhook.do_full_cache = cache

    def set_succeeded(succeeded: bool) -> None:
        shell.last_execution_succeeded = succeeded

    def log() -> tuple[Any, ...] | None:
        it = shell.logger
        if it.logfile is None:
            return None
        if it.logfile.mode != "a":  # its position is this process's own: what others write would be overwritten
            it.logfile.close()
            it.logfile = open(it.logfile.name, "a", encoding="utf-8")  # noqa: SIM115
        path = renames.to_store(renames.present(os.path.abspath(it.logfname)))
        return path, it.logfname, it.logmode, it.log_output, it.log_raw_input, it.timestamp, it.log_active

    def set_log(state: tuple[Any, ...] | None) -> None:
        it = shell.logger
        if it.logfile is not None:
            it.logstop()
        if state is not None:
            path, it.logfname, it.logmode, it.log_output, it.log_raw_input, it.timestamp, it.log_active = state
            it.logfile = open(renames.to_open(path), "a", encoding="utf-8")  # noqa: SIM115

    return {
        "logstart": (log, set_log),
        "xmode": (lambda: shell.InteractiveTB.mode, set_mode),
        "pdb": (lambda: bool(shell.call_pdb), set_pdb),
        "dir_stack": (lambda: list(shell.dir_stack), set_stack),
        "doctest_mode": (lambda: dict(shell.meta["doctest_mode"]) if "doctest_mode" in shell.meta else None, set_doctest),
        "cache": (lambda: (shell.displayhook.cache_size, shell.displayhook.do_full_cache), set_cache),
        "succeeded": (lambda: shell.last_execution_succeeded, set_succeeded),
    }


def settings(shell: Any) -> list[Setting]:
    return [Traits(shell), Database(shell)]
