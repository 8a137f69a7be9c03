"""``rcParams`` of matplotlib, and the names that the notebook registered there."""

from __future__ import annotations

import functools
import importlib
import operator
import sys
import warnings
from collections.abc import Iterator
from typing import Any

from nbos_kernel.compat.library import is_being_imported
from nbos_kernel.internal.settings.imports import is_of_library, watch_table
from nbos_kernel.objects.classify import is_notebook_class
from nbos_kernel.objects.pins import Placeholder
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.settings.library import Library, equal
from nbos_kernel.settings.places import PLACE_PREFIX, Scope


class Matplotlib(Library):
    """``rcParams``, with the backend in use."""

    key, module = PLACE_PREFIX + "registry:matplotlib", "matplotlib"
    _values: tuple[Any, ...] = ()
    _HOST = frozenset({"backend", "backend_fallback", "datapath", "savefig.directory"})

    def __init__(self) -> None:
        self._default: dict[str, Any] = {}

    def midway(self, scope: Scope) -> None:
        self._defaults()

    def before(self, scope: Scope) -> None:
        self._defaults()

    def _defaults(self) -> dict[str, Any]:
        """A copy is made before the notebook's code runs, because ``rcParams`` shares its lists with the library's defaults."""
        if not self._default and (module := sys.modules.get(self.module)) is not None and not is_being_imported(module):
            self._default = {key: _copy(it) for key, it in dict.items(getattr(module, "rcParamsDefault", {}))}
        return self._default

    def differences(self, module: Any) -> tuple[Any, ...]:
        if not (default := self._defaults()):
            return ()
        values = tuple(dict.values(module.rcParams))
        values += tuple(item for it in values if type(it) is list for item in (*it, None))
        if len(values) == len(self._values) and all(map(operator.is_, values, self._values)):
            return self._now
        self._values = values
        found = []
        for key, value in dict.items(module.rcParams):
            if key not in self._HOST and not equal(dict.get(default, key), value):
                found.append((key, tuple(value) if type(value) is list else value))
        backend = dict.get(module.rcParams, "backend")
        if isinstance(backend, str):
            found.append(("backend", backend))
        return tuple(found)

    def write(self, value: tuple[Any, ...]) -> None:
        import matplotlib

        wanted = dict(value)
        default = self._defaults()
        self._values = ()
        backend = wanted.pop("backend", None)
        for key in list(dict.keys(default)):
            if key not in self._HOST and key not in wanted and not equal(dict.get(matplotlib.rcParams, key), dict.get(default, key)):
                dict.__setitem__(matplotlib.rcParams, key, _copy(default[key]))
        for key, it in wanted.items():
            if type(it) is not Placeholder:
                like = dict.get(default, key)
                dict.__setitem__(matplotlib.rcParams, key, list(it) if type(it) is tuple and isinstance(like, list) else it)
        if backend is not None and dict.get(matplotlib.rcParams, "backend") != backend:
            has_not_drawn = getattr(sys.modules.get("matplotlib.pyplot"), "_backend_mod", 0) is None
            if has_not_drawn and "inline" not in backend and not backend.startswith("module://"):
                # pyplot loads the backend and registers its callback with IPython when it first draws, as it would have in the notebook.
                matplotlib.rcParams.update(backend=backend, backend_fallback=False)
            else:
                matplotlib.use(backend)


def _copy(value: Any) -> Any:
    return list(value) if type(value) is list else value


class MatplotlibNames(Library):
    """Colormaps, named colours, sequences of colours, scales, projections, unit converters, handlers of legends and writers of animations
    that the notebook registered."""

    key, module = PLACE_PREFIX + "registry:matplotlib.names", "matplotlib"
    calls = frozenset(
        {
            "register",
            "colormaps",
            "register_scale",
            "register_projection",
            "units",
            "register_cmap",
            "unregister",
            "color_sequences",
            "update_default_handler_map",
            "set_default_handler_map",
            "set",
            "set_theme",
            "set_palette",
            "set_color_codes",
            "get_named_colors_mapping",
        }
    )

    def __init__(self) -> None:
        # The colour maps that imports of libraries have registered, as they do in every process. There may be hundreds.
        self._imported: dict[str, Any] = {}

    def ready(self) -> None:
        watch_table(_maps, lambda module, new: self._imported.update(new if new and is_of_library(module) else ()))

    def differences(self, module: Any) -> tuple[Any, ...]:
        found: list[tuple[Any, ...]] = []
        maps = getattr(sys.modules.get("matplotlib.cm"), "_colormaps", None)
        if maps is not None:
            # An older node would remove the maps that are not listed.
            imported = {} if Context.has_older_nodes else self._imported
            changed = [name for name in imported | maps._cmaps if imported.get(name) is not maps._cmaps.get(name)]
            found += [("map", name, maps._cmaps.get(name)) for name in changed if name not in maps._builtin_cmaps]
        scales = getattr(sys.modules.get("matplotlib.scale"), "_scale_mapping", {})
        found += [("scale", name, cls) for name, cls in scales.items() if is_notebook_class(cls)]
        projections = getattr(sys.modules.get("matplotlib.projections"), "projection_registry", None)
        if projections is not None:
            found += [("projection", name, cls) for name, cls in projections._all_projection_types.items() if is_notebook_class(cls)]
        colours = getattr(sys.modules.get("matplotlib.colors"), "_color_sequences", None)
        if colours is not None:
            found += [
                ("colours", name, tuple(it))
                for name, it in colours._color_sequences.items()
                if name not in colours._BUILTIN_COLOR_SEQUENCES
            ]
        found += [("named", name, it) for name, it in _named().items() if _builtin_colours().get(name) != it]
        for kind, table in _tables():
            found += [(kind, key, it) for key, it in table.items() if _made_here(key) or _made_here(it)]
        units = getattr(sys.modules.get("matplotlib.units"), "registry", {})
        found += [("units", cls, it) for cls, it in units.items() if is_notebook_class(cls) or is_notebook_class(type(it))]
        return tuple(found)

    def write(self, value: tuple[Any, ...]) -> None:
        import matplotlib
        import matplotlib.projections
        import matplotlib.scale
        import matplotlib.units

        for kind, home in (("legend", "matplotlib.legend"), ("writers", "matplotlib.animation")):
            if any(it[0] == kind for it in value):
                importlib.import_module(home)
        tables = dict(_tables())
        wanted = {it[:2] for it in value}
        for kind, name, _ in self.differences(matplotlib):
            if (kind, name) not in wanted:
                if kind == "map":
                    _set_map(name, self._imported.get(name))
                elif kind == "scale":
                    matplotlib.scale._scale_mapping.pop(name, None)
                    getattr(matplotlib.scale, "_scale_has_axis_parameter", {}).pop(name, None)
                elif kind == "colours":
                    matplotlib.color_sequences.unregister(name)
                elif kind == "named" and name in _builtin_colours():
                    _named()[name] = _builtin_colours()[name]
                elif kind == "named":
                    del _named()[name]
                elif kind in tables:
                    tables[kind].pop(name, None)
                elif kind == "units":
                    matplotlib.units.registry.pop(name, None)
        for kind, name, it in value:
            if kind == "map":
                _set_map(name, it)
            elif kind == "scale":
                with warnings.catch_warnings():
                    warnings.simplefilter("ignore")  # it was said where the notebook registered it
                    matplotlib.scale.register_scale(it)
            elif kind == "colours":
                matplotlib.color_sequences.register(name, list(it))
            elif kind == "named":
                _named()[name] = it
            elif kind in tables:
                tables[kind][name] = it
            elif kind == "projection":
                matplotlib.projections.register_projection(it)
            else:
                matplotlib.units.registry[name] = it


def _maps() -> dict[str, Any]:
    registry = getattr(sys.modules.get("matplotlib.cm"), "__dict__", {}).get("_colormaps")
    return getattr(registry, "_cmaps", {})


def _set_map(name: str, it: Any) -> None:
    if it is None:
        _maps().pop(name, None)
    else:
        _maps()[name] = it


def _named() -> Any:
    """The colours that have names. seaborn gives ``"b"`` and the other letters those of its palette."""
    return getattr(sys.modules.get("matplotlib.colors"), "_colors_full_map", {})


@functools.cache
def _builtin_colours() -> dict[str, Any]:
    colours = sys.modules["matplotlib.colors"]
    xkcd = {name.replace("grey", "gray"): it for name, it in colours.XKCD_COLORS.items() if "grey" in name}
    tableau = {name.replace("gray", "grey"): it for name, it in colours.TABLEAU_COLORS.items()}
    return {**colours.XKCD_COLORS, **xkcd, **colours.CSS4_COLORS, **colours.TABLEAU_COLORS, **tableau, **colours.BASE_COLORS}


def _made_here(it: Any) -> bool:
    return is_notebook_class(it if isinstance(it, type) else type(it))


def _tables() -> Iterator[tuple[str, dict[Any, Any]]]:
    legend = getattr(sys.modules.get("matplotlib.legend"), "Legend", None)
    if legend is not None:
        yield "legend", legend._default_handler_map
    writers = getattr(sys.modules.get("matplotlib.animation"), "writers", None)
    if writers is not None:
        yield "writers", writers._registered
