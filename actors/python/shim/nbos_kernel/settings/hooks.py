"""What the notebook registers with IPython: callbacks of events, transformers, formatters, handlers of
exceptions, attributes of the shell.

Each is read as the difference to what the kernel had when it was ready to serve: what the kernel puts there
itself is there in every process.
"""

from __future__ import annotations

import functools
import sys
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from types import BuiltinMethodType, FunctionType, MethodType, MethodWrapperType
from typing import Any

from IPython.core.hooks import CommandChainDispatcher
from IPython.utils.strdispatch import StrDispatch

from nbos_kernel.compat.traitlets import observers_of
from nbos_kernel.internal.settings.verdicts import inside
from nbos_kernel.objects import rebuild
from nbos_kernel.objects.classify import is_a
from nbos_kernel.objects.pins import Placeholder
from nbos_kernel.settings.history import History
from nbos_kernel.settings.modules import is_made_here
from nbos_kernel.settings.places import CALLBACKS, Scope
from nbos_kernel.settings.setting import Setting

# Attributes that IPython itself sets on a shell while it works; so are all that begin with an underscore.
_TRANSIENT = frozenset(
    "builtin_trap_active data_pub user_ns_hidden kernel_pid meta CustomTB custom_exceptions dir_stack tempdirs tempfiles "
    "pylab_gui_select more showing_traceback indent_current_nsp Completer db last_execution_exception sys_excepthook starting_dir".split()
)


class Hook(Setting):
    """A place of IPython's shell."""

    def __init__(self, shell: Any) -> None:
        self._shell = shell


class _Sequence:
    """A list whose first content is the kernel's. Read as a tuple in which an int stands for the kernel's n-th."""

    def __init__(self, items: list[Any]) -> None:
        self._start = list(items)

    def read(self, items: list[Any]) -> tuple[Any, ...] | None:
        """None while it is as it was."""
        start = self._start
        if len(items) == len(start) and all(map(_same, items, start)):
            return None
        own = {id(item): place for place, item in enumerate(start)}
        return tuple(own.get(id(item), (item,)) for item in list(items))

    def write(self, items: list[Any], value: tuple[Any, ...] | None) -> None:
        start = self._start
        items[:] = start if value is None else [it[0] if isinstance(it, tuple) else start[it] for it in value]


def _same(a: Any, b: Any) -> bool:
    return a is b


class Events(Hook):
    """``get_ipython().events``"""

    key = CALLBACKS + "events"

    def __init__(self, shell: Any) -> None:
        super().__init__(shell)
        self._lists = {event: _Sequence(it) for event, it in shell.events.callbacks.items()}

    def read(self) -> tuple[Any, ...]:
        found = []
        for event, callbacks in self._shell.events.callbacks.items():
            value = self._of(event).read(callbacks)
            if value is not None:
                found.append((event, value))
        return tuple(found)

    def write(self, value: tuple[Any, ...]) -> None:
        wanted = dict(value)
        for event, callbacks in self._shell.events.callbacks.items():
            self._of(event).write(callbacks, wanted.get(event))

    def _of(self, event: str) -> _Sequence:
        return self._lists.setdefault(event, _Sequence([]))


class Transformers(Hook):
    """Functions that change the source of a cell, and visitors that change its syntax tree."""

    key = CALLBACKS + "transformers"

    def __init__(self, shell: Any) -> None:
        super().__init__(shell)
        self._lists = {name: _Sequence(it) for name, it in self._all().items()}

    def _all(self) -> dict[str, list[Any]]:
        shell, manager = self._shell, self._shell.input_transformer_manager
        return {
            "cleanup": manager.cleanup_transforms,
            "line": manager.line_transforms,
            "token": manager.token_transformers,
            "post": shell.input_transformers_post,
            "ast": shell.ast_transformers,
        }

    def read(self) -> tuple[Any, ...]:
        found = [(name, self._lists[name].read(it)) for name, it in self._all().items()]
        return tuple(it for it in found if it[1] is not None)

    def write(self, value: tuple[Any, ...]) -> None:
        wanted = dict(value)
        for name, items in self._all().items():
            self._lists[name].write(items, wanted.get(name))


class Formatters(Hook):
    """How objects are shown: ``get_ipython().display_formatter.formatters[…].for_type(…)``"""

    key = CALLBACKS + "formatters"

    def __init__(self, shell: Any) -> None:
        super().__init__(shell)
        self._own = dict(shell.display_formatter.formatters)
        formatters = self._all()
        self._types = {name: dict(it.type_printers) for name, it in formatters.items()}
        self._deferred = {name: dict(it.deferred_printers) for name, it in formatters.items()}

    def _all(self) -> dict[str, Any]:
        formatter = self._shell.display_formatter
        return {"": formatter.ipython_display_formatter, "mime": formatter.mimebundle_formatter, **formatter.formatters, **self._own}

    def read(self) -> tuple[Any, ...]:
        found = []
        for name, formatter in self._all().items():
            types_, deferred = formatter.type_printers, formatter.deferred_printers
            start, later = self._types.get(name, {}), self._deferred.get(name, {})
            if types_ == start and deferred == later:
                continue
            known = {id(printer) for printer in later.values()}  # a deferred one moves when its module is there
            new = tuple((cls, it) for cls, it in list(types_.items()) if start.get(cls) is not it and id(it) not in known)
            gone = tuple(cls for cls in start if cls not in types_)
            new_later = tuple((key, it) for key, it in list(deferred.items()) if later.get(key) is not it)
            if new or gone or new_later:
                found.append((name, new, gone, new_later))
        return tuple(found)

    def write(self, value: tuple[Any, ...]) -> None:
        wanted = {name: rest for name, *rest in value}
        for name, formatter in self._all().items():
            new, gone, later = wanted.get(name, ((), (), ()))
            known = {id(printer) for printer in self._deferred.get(name, {}).values()}
            for cls, printer in list(formatter.type_printers.items()):
                if self._types.get(name, {}).get(cls) is not printer and id(printer) not in known:
                    del formatter.type_printers[cls]
            formatter.type_printers.update(self._types.get(name, {}))
            for cls in gone:
                formatter.type_printers.pop(cls, None)
            formatter.type_printers.update(new)
            for key in [key for key in formatter.deferred_printers if key not in self._deferred.get(name, {})]:
                del formatter.deferred_printers[key]
            formatter.deferred_printers.update(later)


class _FormatterTable(Hook):
    """The formatters that were added, replaced or taken out as a whole."""

    key = CALLBACKS + "formatter_table"

    def __init__(self, shell: Any) -> None:
        super().__init__(shell)
        self._start = dict(shell.display_formatter.formatters)

    def read(self) -> tuple[Any, ...]:
        now = self._shell.display_formatter.formatters
        names = () if rebuild.Context.has_older_nodes else self._start | now
        return tuple((name, now.get(name)) for name in names if now.get(name) is not self._start.get(name))

    def write(self, value: tuple[Any, ...]) -> None:
        """A formatter with a pinned part would fail in every cell, so this process keeps its own."""
        table = self._shell.display_formatter.formatters
        whole = {name: table.get(name) if Placeholder in map(type, inside(it, lambda it: it is self._shell)) else it for name, it in value}
        table.clear()
        table.update((name, it) for name, it in (self._start | whole).items() if it is not None)


class Dispatchers(Hook):
    """``set_hook`` with a key: completers of one command."""

    key = CALLBACKS + "dispatchers"

    def __init__(self, shell: Any) -> None:
        super().__init__(shell)
        self._start = {at: _Sequence(chain) for at, chain in self._all().items()}

    def _all(self) -> dict[tuple[str, str, Any], list[Any]]:
        return {
            (name, kind, key): chain.chain
            for name, it in self._shell.strdispatchers.items()
            for kind in ("strs", "regexs")
            for key, chain in getattr(it, kind).items()
        }

    def _of(self, at: tuple[str, str, Any]) -> _Sequence:
        return self._start.get(at) or _Sequence([])

    def read(self) -> tuple[Any, ...]:
        found = ((at, self._of(at).read(chain)) for at, chain in self._all().items())
        return tuple(it for it in found if it[1] is not None)

    def write(self, value: tuple[Any, ...]) -> None:
        wanted = dict(value)
        for at in [*self._all(), *(at for at in wanted if at not in self._all())]:
            name, kind, key = at
            table = getattr(self._shell.strdispatchers.setdefault(name, StrDispatch()), kind)
            self._of(at).write(table.setdefault(key, CommandChainDispatcher()).chain, wanted.get(at))
            if not table[key].chain and at not in self._start:
                del table[key]


class Handlers(Hook):
    """``set_custom_exc``: which exceptions are shown by a function of the notebook."""

    key = CALLBACKS + "custom_exc"

    def __init__(self, shell: Any) -> None:
        super().__init__(shell)
        self._start = shell.CustomTB

    def read(self) -> tuple[Any, ...]:
        shell = self._shell
        if not shell.custom_exceptions or shell.CustomTB is self._start:
            return ()
        # IPython wraps the function; the wrapper's closure has it.
        wrapped = getattr(shell.CustomTB, "__func__", None)
        cells = dict(zip(wrapped.__code__.co_freevars, wrapped.__closure__ or ())) if wrapped is not None else {}
        handler = cells["handler"].cell_contents if "handler" in cells else None
        return tuple(shell.custom_exceptions), handler

    def write(self, value: tuple[Any, ...]) -> None:
        if value:
            self._shell.set_custom_exc(*value)
        else:
            self._shell.CustomTB, self._shell.custom_exceptions = self._start, ()


class Attributes(Hook):
    """What the notebook set on the shell object itself."""

    key = CALLBACKS + "attributes"

    def __init__(self, shell: Any) -> None:
        super().__init__(shell)
        self._start = dict(vars(shell))
        self._size = len(self._start)

    def read(self) -> tuple[Any, ...]:
        start = self._start
        return tuple(
            (name, value)
            for name, value in list(vars(self._shell).items())
            if name[:1] != "_" and start.get(name, self) is not value and name not in _TRANSIENT
        )

    def write(self, value: tuple[Any, ...]) -> None:
        attributes, wanted = vars(self._shell), dict(value)
        for name in [name for name in attributes if name[:1] != "_" and name not in _TRANSIENT and name not in wanted]:
            if name not in self._start:
                del attributes[name]
            elif attributes[name] is not self._start[name]:
                attributes[name] = self._start[name]
        attributes.update(wanted)


class Observers(Hook):
    """``get_ipython().observe(…)``"""

    key = CALLBACKS + "observers"
    calls = frozenset({"observe", "unobserve", "unobserve_all"})

    def read(self) -> tuple[Any, ...]:
        return () if rebuild.Context.has_older_nodes else self._own()

    def write(self, value: tuple[Any, ...]) -> None:
        for observer in self._own():
            self._shell.unobserve(*observer)
        for observer in value:
            self._shell.observe(*observer)

    @contextmanager
    def left_out(self) -> Iterator[None]:
        """The notebook's observers have heard of a change in the process that made it."""
        own = self._own()
        self.write(())
        try:
            yield
        finally:
            self.write(own)

    def _own(self) -> tuple[Any, ...]:
        traits = observers_of(self._shell).items()
        return tuple((it, trait, kind) for trait, kinds in traits for kind in kinds for it in kinds[kind] if is_own_callback(it))


def is_own_callback(callback: Any) -> bool:
    """Whether a function, a method or a callable object runs the notebook's code or changes a builtin container."""
    while type(callback) is functools.partial:
        callback = callback.func
    if is_a(callback, MethodType, BuiltinMethodType, MethodWrapperType):
        callback = callback.__self__
    return is_a(callback, list, dict, set, deque) or is_made_here(callback if is_a(callback, FunctionType, type) else type(callback))


class LastError(Hook):
    """``sys.last_value``: the error of the last cell that failed."""

    key = CALLBACKS + "last_error"

    def __init__(self, shell: Any) -> None:
        super().__init__(shell)
        self._seen: Any = None

    def hot(self, member: str, scope: Scope) -> bool:
        return getattr(sys, "last_value", None) is not self._seen or scope.reaches(("last_value", "last_exc", "debug", "tb"))

    def read(self) -> tuple[Any, ...]:
        self._seen = getattr(sys, "last_value", None)
        return (self._seen,) if isinstance(self._seen, BaseException) else ()

    def write(self, value: tuple[Any, ...]) -> None:
        for name in ("last_type", "last_value", "last_traceback"):
            vars(sys).pop(name, None)
        if value and isinstance(value[0], BaseException):
            sys.last_type, sys.last_value, sys.last_traceback = type(value[0]), value[0], value[0].__traceback__
        self._seen = getattr(sys, "last_value", None)


class Outputs(Hook):
    """Outputs that ``Out`` or ``_`` hold and no variable ``_N`` does."""

    key = CALLBACKS + "outputs"

    def __init__(self, shell: Any, history: History) -> None:
        super().__init__(shell)
        self._history = history

    def read(self) -> tuple[Any, ...]:
        return self._history.loose()

    def write(self, value: tuple[Any, ...]) -> None:
        self._history.install_loose(value)


def hooks(shell: Any, history: History) -> list[Setting]:
    """Made when the kernel is ready: what is registered then is the kernel's own."""
    kinds = (Events, Transformers, Formatters, _FormatterTable, Dispatchers, Handlers, Attributes, Observers, LastError)
    return [Outputs(shell, history), *(kind(shell) for kind in kinds)]
