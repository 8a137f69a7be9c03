"""Extensions of IPython: ``%load_ext``, the mode of ``%autoreload``, and figures shown below their cells.

An extension of an installed library is loaded again, on every host, by its name: what it registers is its own affair.
"""

from __future__ import annotations

import importlib.util
import sys
from typing import Any

from nbos_kernel.settings.magics import is_library_file, of_a_library
from nbos_kernel.settings.modules import TRACKED
from nbos_kernel.settings.setting import Setting

_AUTORELOAD = "IPython.extensions.autoreload"


class Extensions(Setting):
    key = "@ipython.extensions"
    rank = 1

    def __init__(self, shell: Any) -> None:
        self._shell = shell
        self._start = frozenset(shell.extension_manager.loaded)
        self._used = False

    def read(self) -> Any:
        loaded = self._shell.extension_manager.loaded
        if loaded == self._start and not self._used and not self._shows_figures():
            return None
        self._used = True
        return sorted(loaded), self._autoreload(), self._shows_figures()

    def write(self, value: Any) -> None:
        loaded, autoreload, figures = value
        manager = self._shell.extension_manager
        self._used = True
        for name in sorted(manager.loaded - set(loaded)):
            if of_a_library(name):
                manager.unload_extension(name)
            else:
                manager.loaded.discard(name)
        for name in loaded:
            if name not in manager.loaded:
                if _of_a_library_to_import(name):
                    manager.load_extension(name)
                else:
                    manager.loaded.add(name)  # what the notebook's own file registered travels by itself
        if autoreload is not None:
            self._set_autoreload(autoreload)
        if figures and not self._shows_figures():
            self._shell.enable_matplotlib("inline")

    def _shows_figures(self) -> bool:
        """Whether matplotlib's inline backend is installed here, which happens at its first use."""
        module = sys.modules.get("matplotlib_inline.config")
        return module is not None and any(type(it) is module.InlineBackend for it in self._shell.configurables)

    def _magics(self) -> Any:
        return self._shell.magics_manager.registry.get("AutoreloadMagics") if _AUTORELOAD in sys.modules else None

    def _autoreload(self) -> Any:
        magics = self._magics()
        if magics is None:
            return None
        it = magics._reloader
        return (
            it.enabled,
            it.check_all,
            it.autoload_obj,
            getattr(it, "hide_errors", False),
            sorted(it.modules),
            sorted(it.skip_modules),
            self._loaded_from(it),
        )

    @staticmethod
    def _loaded_from(reloader: Any) -> dict[str, tuple[Any, Any]]:
        """When the files of the notebook's own modules were written, and their text, as of the last time it looked."""
        texts = getattr(getattr(reloader, "deduper_reloader", None), "source_by_modname", {})
        tracked = set(map(id, TRACKED.by_id.values()))
        own = [name for name in reloader.modules_mtimes if id(sys.modules.get(name)) in tracked] if tracked else []
        return {name: (reloader.modules_mtimes[name], texts.get(name)) for name in own}

    def _set_autoreload(self, value: Any) -> None:
        magics = self._magics()
        if magics is not None:
            it = magics._reloader
            it.enabled, it.check_all, it.autoload_obj, it.hide_errors, modules, skipped, files = value
            it.modules, it.skip_modules = dict.fromkeys(modules, True), dict.fromkeys(skipped, True)
            getattr(magics, "loaded_modules", set()).update(files)
            texts = getattr(getattr(it, "deduper_reloader", None), "source_by_modname", {})
            for name, (written, text) in files.items():
                it.modules_mtimes[name] = written
                if text is not None:
                    texts[name] = text


def _of_a_library_to_import(name: str) -> bool:
    """As `of_a_library`, for a module that this process may not have loaded yet."""
    if name in sys.modules:
        return of_a_library(name)
    try:
        spec = importlib.util.find_spec(name)
    except (ImportError, ValueError, AttributeError):
        return False
    return spec is not None and is_library_file(spec.origin)
