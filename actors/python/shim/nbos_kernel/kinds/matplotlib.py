"""matplotlib: figures with their callbacks, and what was drawn last."""

from __future__ import annotations

import functools
import gc
import itertools
import pickle
import sys
import types
import weakref
from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import matplotlib

from nbos_kernel.compat import tables
from nbos_kernel.internal.kinds.attributes import Recent
from nbos_kernel.internal.kinds.shortcut import Shortcut
from nbos_kernel.internal.objects import by_class
from nbos_kernel.internal.objects.layouts import SignedByAttributes, is_only_attributes
from nbos_kernel.kinds.instances import slots_of_class
from nbos_kernel.objects.classify import ATOMS
from nbos_kernel.objects.digests import attributes, hash_of
from nbos_kernel.objects.kind import Call, Child, Found, Kind, Sharing, Type, full_name, known
from nbos_kernel.objects.libraries import library_of
from nbos_kernel.objects.rebuild import Context, bare
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler
    from nbos_kernel.internal.groups.walk import Walker

_WINDOWS = ("matplotlib.backend", "matplotlib._pylab_helpers", "matplotlib_inline", "ipympl")
# Of a canvas: kept by the backend while it draws.
_DRAWN = frozenset({"toolbar", "renderer", "_lastKey", "_blit_backgrounds"})
# Of a manager: made by its constructor for this canvas.
_CONNECTED = ("toolbar", "toolmanager", "key_press_handler_id", "button_press_handler_id", "scroll_handler_id", "_cidgcf")
# What an artist notes while it is drawn.
_NOTED = ("stale", "invalid", "cached", "mouseover", "remove_method", "layout", "renderer", "tight")
_CACHED = frozenset("_x _y _xy _subslice _transformed_path _path _dpi _original_dpi number _us_lw _contour_generator".split())
_OF_TRANSFORMS = frozenset({"_invalid", "_inverted", "_parents", "_shorthand_name"})
_PARTS = "artist.Artist markers.MarkerStyle path.Path".split()
_HOLDERS = "markers markers.MarkerStyle path.Path transforms.IdentityTransform".split()
# The table that was loaded last for each place, because a figure may load before its style or its colour map.
_LOADED: dict[tuple[str, str], Any] = {}
# The renderers, by the identities of their compiled parts, which do not tell their dots per inch.
_RENDERERS: weakref.WeakValueDictionary[int, Any] = weakref.WeakValueDictionary()


class Part(SignedByAttributes):
    """All figures refer to the same constants of matplotlib. If these joined them, each new figure would send all earlier ones again."""

    types: tuple[Type, ...] = tuple(f"matplotlib.{name}" for name in _PARTS)
    forms_islands = True

    def walk(self, walker: Walker, part: Any) -> None:
        cls: Any = type(part)
        # The facts of each member need the classes of their own parts.
        if (key := (Shortcut, id(walker.found))) not in walker.made:
            walker.made[key] = Shortcut(_constants(weakref.ref(walker)), set(walker.named(cls))), walker.found
        shortcut = walker.made[key][0]
        if cls not in shortcut.classes and type(self).walk is Part.walk and _is_plain(cls):
            shortcut.classes[cls] = self._below
            shortcut.stops.update(walker.named(cls))
        walker.meet(vars(part))
        shortcut.walk(walker, self.children(part))

    def children(self, part: Any) -> Iterable[Any]:
        own = vars(part)
        return *self._below(own), *[it for it in gc.get_referents(part) if it is not own and it is not type(part)]

    def _below(self, own: dict[str, Any]) -> Iterable[Any]:
        return tuple(own.values())

    def are_attributes_enough(self, cls: Any) -> bool:
        return known(cls).reduce is None and str(cls.__module__).startswith("matplotlib.")


class Styled(Part):
    """The copies of these parts share matplotlib's parameters and colour tables again, as the originals do."""

    types: tuple[Type, ...] = ("matplotlib.ticker.ScalarFormatter", "matplotlib.font_manager.FontProperties")

    def reduce(self, pickler: StatePickler, part: Any) -> Any:
        reduced = pickler.ordinary(part)
        if len(reduced) < 3 or type(reduced[2]) is not dict or Context.has_older_nodes:
            return reduced
        places = _places(weakref.ref(pickler))
        shared = {name: Call(table_or, places[id(it)], it) for name, it in reduced[2].items() if id(it) in places}
        return (*reduced[:2], {**reduced[2], **shared}, *reduced[3:]) if shared else reduced

    def are_attributes_enough(self, cls: Any) -> bool:
        return str(cls.__module__).startswith("matplotlib.")


class ColourMap(Styled):
    """A plot uses the very map that a library's module offers, such as ``plt.cm.Blues``, and so does its copy."""

    types = ("matplotlib.colors.Colormap",)

    def sharing(self, cls: type) -> Sharing:
        return Sharing.PARTS if cls.__module__ == "matplotlib.colors" else Sharing.OBJECT

    def walk(self, walker: Walker, part: Any) -> None:
        if id(part) not in _homes(weakref.ref(walker)):
            walker.meet(part)
            super().walk(walker, part)

    def reduce(self, pickler: StatePickler, part: Any) -> Any:
        home = _homes(weakref.ref(pickler)).get(id(part))
        return super().reduce(pickler, part) if home is None else (map_or, (home, part.copy()))

    def are_attributes_enough(self, cls: Any) -> bool:
        """Only the reduce value shows that a variable has come to name it."""
        return False


class Renderer(Kind):
    types = ("matplotlib.backends.backend_agg.RendererAgg",)

    def children(self, renderer: Any) -> Any:
        _RENDERERS[id(renderer._renderer)] = renderer
        return (renderer._renderer,)

    def reduce(self, pickler: StatePickler, renderer: Any) -> Any:
        """Its hook gives an empty one."""
        reduced = pickler.ordinary(renderer)
        return reduced if Context.has_older_nodes else (*reduced[:2], (reduced[2], *self.children(renderer)), None, None, set_renderer)


class Pixels(Recent):
    """The compiled part of a renderer. The array from ``np.asarray(canvas.buffer_rgba())`` lies in it."""

    types = ("matplotlib.backends._backend_agg.RendererAgg",)

    def reduce(self, pickler: StatePickler, pixels: Any) -> Any:
        height, width, _ = memoryview(pixels).shape or ()
        # Only a renderer draws, so the resolution of pixels that have outlived theirs does not matter.
        dpi = getattr(_RENDERERS.get(id(pixels)), "dpi", 100)
        return type(pixels), (width, height, dpi), pickle.PickleBuffer(pixels), None, None, set_pixels

    def digest(self, pixels: Any) -> Found:
        return f"pixels {memoryview(pixels).shape} {hash_of(memoryview(pixels).cast('B'))}", []


class Artist(Kind):
    types = ("matplotlib.artist.Artist",)

    def digest(self, artist: Any) -> Found:
        """A figure, and all that is drawn in it. Nothing is asked that makes ticks or chooses limits: that would change it."""
        about = {}
        below: list[Child] = []
        for name, value in sorted(vars(artist).items()):
            if not name.lstrip("_").startswith(_NOTED) and name not in _CACHED:
                several = value if type(value) is tuple else (None,)
                if isinstance(value, (bool, int, float, str, type(None))) or all(isinstance(it, (float, str)) for it in several):
                    about[name] = value
                elif type(value).__module__ == "numpy":
                    below.append((f".{name}", _content_of(value)))
        if hasattr(artist, "dataLim"):
            below.append((".dataLim", _content_of(artist.dataLim._points)))
            for axis, on in (("x", artist.get_autoscalex_on()), ("y", artist.get_autoscaley_on())):
                if not on:
                    about[axis] = tuple(map(float, artist._viewLim._points[:, axis == "y"]))
        if "axes" in vars(artist) or hasattr(artist, "dataLim"):
            below.append((".figure", artist.get_figure()))
        if hasattr(artist, "dataLim") or hasattr(artist, "suptitle"):
            below += [(f"<child {i}>", it) for i, it in enumerate(artist.get_children())]
        elif hasattr(artist, "label"):
            below.append((".label", artist.label))
        return f"{full_name(type(artist))} {about}", below


class Figure(Artist):
    types = ("matplotlib.figure.Figure",)

    def reduce(self, pickler: StatePickler, figure: Any) -> Any:
        """With its canvas, and without its place in pyplot: that is a place of its own, or every load would open another window."""
        reduced = pickler.ordinary(figure)
        if len(reduced) < 3 or any(it is not None for it in reduced[3:]) or not isinstance(reduced[2], dict):
            return reduced
        reduced[2].pop("_restore_to_pylab", None)
        return (*reduced[:2], (reduced[2], figure.canvas if _draws_alone(figure.canvas) else None), None, None, set_figure)


class Canvas(Kind):
    types = ("matplotlib.backend_bases.FigureCanvasBase",)

    def reduce(self, pickler: StatePickler, canvas: Any) -> Any:
        """With what was drawn last, which the notebook may ask for without drawing again."""
        if not _draws_alone(canvas):
            return pickler.ordinary(canvas)
        state = {name: value for name, value in vars(canvas).items() if name not in _DRAWN}
        renderer = vars(canvas).get("renderer")
        drawn = None
        if type(renderer).__name__ == "RendererAgg" and not Context.has_older_nodes:
            state |= {"renderer": renderer, "_lastKey": canvas._lastKey}
        elif type(renderer).__name__ == "RendererAgg":
            drawn = (renderer.width, renderer.height, renderer.dpi, bytes(renderer.buffer_rgba()), canvas._lastKey)
        return bare, (type(canvas),), (state, drawn), None, None, set_canvas

    def digest(self, canvas: Any) -> Found:
        """The rest of it is how far its backend has come with drawing."""
        return full_name(type(canvas)), [(".figure", canvas.figure)]


class Manager(Kind):
    types = ("matplotlib.backend_bases.FigureManagerBase",)

    def reduce(self, pickler: StatePickler, manager: Any) -> Any:
        """What connects it is connected again when its figure gets its place in pyplot."""
        if not _draws_alone(manager.canvas):
            return pickler.ordinary(manager)
        return bare, (type(manager),), {**vars(manager), **dict.fromkeys(_CONNECTED)}, None, None, set_manager

    def digest(self, manager: Any) -> Found:
        """Where it is connected, each process numbers by itself."""
        return f"{full_name(type(manager))} {manager.num}", [(".canvas", manager.canvas)]


class Parameters(Kind):
    types = ("matplotlib.RcParams",)

    def reduce(self, pickler: StatePickler, parameters: Any) -> Any:
        """With the very values: set one by one, each would be made anew, and copies of the parameters share their lists."""
        known = pickler.singleton(parameters)
        if known is not None:
            return known
        values = dict(dict.items(parameters))
        open_backend = values.get("backend") is _no_backend()
        if open_backend:
            del values["backend"]
        return bare, (type(parameters),), (dict(vars(parameters)), values, open_backend), None, None, set_parameters


class Callbacks(Kind):
    types = ("matplotlib.cbook.CallbackRegistry",)

    def children(self, callbacks: Any) -> Iterable[Any]:
        """Each artist has a registry, whose tables are made anew by a load."""
        if not callbacks.callbacks:
            return (callbacks.exception_handler,)
        return callbacks.exception_handler, *[func for it in callbacks.callbacks.values() for _, func in _alive(it)]

    def state(self, callbacks: Any, digest: Any) -> Any:
        return None if callbacks.callbacks else (callbacks.exception_handler, callbacks._signals, repr(callbacks._cid_gen))

    def reduce(self, pickler: StatePickler, callbacks: Any) -> Any:
        """matplotlib drops most callbacks; what they are about is here, so they are kept."""
        # The hook draws a number, so it gets a copy of the counter. The original stays: a later object at its address would look shared.
        own, callbacks._cid_gen = callbacks._cid_gen, itertools.count(int(repr(callbacks._cid_gen)[len("count(") : -1]))
        try:
            reduced = pickler.ordinary(callbacks)
        finally:
            callbacks._cid_gen = own
        if not callbacks.callbacks or len(reduced) < 3 or not isinstance(reduced[2], dict) or "callbacks" not in reduced[2]:
            return reduced
        kept = {
            signal: {number: func for number, func in _alive(connected) if number in callbacks._pickled_cids or _stays_valid(func)}
            for signal, connected in callbacks.callbacks.items()
        }
        return (*reduced[:2], {**reduced[2], "callbacks": kept}, *reduced[3:])


class Transform(Part):
    types = ("matplotlib.transforms.TransformNode",)
    # A parent matters only while something else refers to it.
    unsigned = "_parents"

    def children(self, transform: Any) -> Iterable[Any]:
        """Since Python 3.13 the garbage collector shows the attributes too."""
        return [it for it in super().children(transform) if it is not vars(transform).get("_parents")]

    def _below(self, own: dict[str, Any]) -> Iterable[Any]:
        """The weak references to its parents are made anew by a load."""
        own = own.copy()
        return [*map(weakref.ref.__call__, own.pop("_parents", {}).values()), *own.values()]

    def digest(self, transform: Any) -> Found:
        """Matrices are kept once they are asked for, in all but those that are nothing else."""
        own = type(transform).__name__ in ("Affine2D", "Bbox", "LockableBbox")
        skipped = _OF_TRANSFORMS if own else _OF_TRANSFORMS | {"_mtx", "_matrix", "_points", "_affine"}
        return full_name(type(transform)), attributes(transform, skipped)


@by_class.cached
def _is_plain(cls: Any) -> bool:
    """Whether the dictionary is all that a part has."""
    return str(cls.__module__).startswith("matplotlib.") and is_only_attributes(cls) and not slots_of_class(cls)


@functools.lru_cache(maxsize=1)
def _constants(_walk: object) -> dict[int, Any]:
    """Each walk asks anew, because a style replaces the parameters, and unit shapes are made on demand."""
    found = list(dict.values(matplotlib.rcParams))
    for module, _, name in (it.partition(".") for it in _HOLDERS):
        home = sys.modules.get(f"matplotlib.{module}")
        found += getattr(getattr(home, name, home), "__dict__", {}).values()
    found += getattr(sys.modules.get("matplotlib.units"), "registry", {}).values()
    found = [it for it in found if type(it).__module__ != "__main__"]
    found += [shape for it in found if type(it) is weakref.WeakValueDictionary for shape in it.values()]
    found += _tables().values()
    found += [array for it in found if type(it).__name__ == "Path" for array in vars(it).values()]
    return {id(it): it for it in found}


def _tables() -> dict[tuple[str, str], Any]:
    """The registry hands out shallow copies of its colour maps. A table that a variable names is the notebook's own data."""
    holders = [("", matplotlib.rcParams), *((name, vars(it)) for name, it in matplotlib.colormaps._cmaps.items())]
    named = set(map(id, Context.namespace.values()))
    return {(name, key): it for name, of in holders for key, it in dict.items(of) if type(it) not in ATOMS and id(it) not in named}


@functools.lru_cache(maxsize=1)
def _homes(_user: object) -> dict[int, tuple[str, str]]:
    """Libraries offer their colour maps in a module ``cm``. One that a variable names is the notebook's own data."""
    homes = _named_cm(tables.version(sys.modules))
    named = set(map(id, Context.namespace.values()))
    found = ((home, *it) for home in homes if not Context.has_older_nodes for it in list(vars(sys.modules[home]).items()))
    return {id(it): (home, key) for home, key, it in found if type(it).__module__ == "matplotlib.colors" and id(it) not in named}


@functools.lru_cache(maxsize=1)
def _named_cm(_version: int) -> list[str]:
    return [name for name in list(sys.modules) if str(name).endswith(".cm") and library_of(sys.modules[name], frozenset())]


@functools.lru_cache(maxsize=1)
def _places(_pickler: object) -> dict[int, tuple[str, str]]:
    return {id(it): place for place, it in _tables().items() if type(it) is not tuple}


def _content_of(array: Any) -> Any:
    return array.tolist() if array.dtype.hasobject else f"{array.dtype} {array.shape} {hash_of(array.tobytes())}"


def _alive(connected: dict[int, Any]) -> list[tuple[int, Any]]:
    return [(number, func) for number, func in ((number, proxy()) for number, proxy in connected.items()) if func is not None]


def _stays_valid(func: Any) -> bool:
    """A colour bar follows its image by a callback; a window connects itself again when it is made."""
    while isinstance(func, functools.partial):
        func = func.func
    if isinstance(func, (types.MethodType, types.BuiltinMethodType)) and not isinstance(func.__self__, types.ModuleType):
        func = type(func.__self__)
    home = getattr(func, "__module__", None) or type(func).__module__
    return not home.startswith(_WINDOWS)


def _draws_alone(canvas: Any) -> bool:
    """A canvas of matplotlib itself that draws into memory, not into a window."""
    cls = type(canvas)
    return cls.__module__.startswith("matplotlib.") and getattr(cls, "required_interactive_framework", None) is None


# What payloads call.


def _no_backend() -> Any:
    """What stands for a backend that was not chosen yet."""
    return getattr(sys.modules.get("matplotlib.rcsetup"), "_auto_backend_sentinel", None)


@stored("matplotlib.table_or")
def table_or(place: tuple[str, str], copy: Any) -> Any:
    """The copy stands in where this process has another value in that place."""
    name, key = place
    own = dict.get(getattr(matplotlib.colormaps._cmaps.get(name), "__dict__", {}) if name else matplotlib.rcParams, key)
    _LOADED[place] = next((it for it in (own, _LOADED.get(place)) if _is_equal(it, copy)), copy)
    return _LOADED[place]


@stored("matplotlib.map_or")
def map_or(place: tuple[str, str], copy: Any) -> Any:
    """As `table_or`, for a colour map of a module."""
    maps: tuple[Any, Any] = getattr(sys.modules.get(place[0]), place[1], None), _LOADED.get(place)
    # A comparison fills the cached table of both maps, as the original's first use did.
    alike = (it for it in maps if type(it) is type(copy) and it.name == copy.name and it == copy.copy())
    _LOADED[place] = next((it for it in alike if vars(it).keys() == vars(copy).keys()), copy)
    return _LOADED[place]


def _is_equal(table: Any, copy: Any) -> bool:
    with suppress(ValueError):  # arrays compare by element
        return type(table) is type(copy) and bool(table == copy)
    with suppress(Exception):
        return pickle.dumps(table) == pickle.dumps(copy)
    return False


@stored("figures.set_parameters")
def set_parameters(parameters: Any, state: tuple[dict[str, Any], dict[str, Any], bool]) -> None:
    own, values, open_backend = state
    vars(parameters).update(own)
    dict.update(parameters, values)
    if open_backend:
        dict.__setitem__(parameters, "backend", _no_backend())


@stored("figures.set_figure")
def set_figure(figure: Any, state: tuple[dict[str, Any], Any]) -> None:
    own, canvas = state
    figure.__setstate__(own)
    if canvas is not None:
        figure.set_canvas(canvas)


@stored("figures.set_canvas")
def set_canvas(canvas: Any, state: tuple[dict[str, Any], Any]) -> None:
    own, drawn = state
    vars(canvas).update({"toolbar": None, "_blit_backgrounds": {}, **own})
    if drawn is not None:
        from matplotlib.backends.backend_agg import RendererAgg

        width, height, dpi, pixels, key = drawn
        canvas.renderer, canvas._lastKey = RendererAgg(width, height, dpi), key
        set_pixels(canvas.renderer._renderer, pixels)


@stored("matplotlib.set_pixels")
def set_pixels(pixels: Any, content: Any) -> None:
    memoryview(pixels).cast("B")[:] = memoryview(content).cast("B")


@stored("matplotlib.set_renderer")
def set_renderer(renderer: Any, state: tuple[dict[str, Any], Any]) -> None:
    renderer.__setstate__(state[0])
    renderer._renderer = state[1]
    renderer._update_methods()


@stored("figures.set_manager")
def set_manager(manager: Any, state: dict[str, Any]) -> None:
    vars(manager).update(state)
    vars(manager).pop("_cidgcf", None)


class Grouper(Kind):
    """The members of a group share one set. The hook gives each its own, so that a later `join` would reach only some."""

    types = ("matplotlib.cbook.Grouper",)

    def reduce(self, pickler: StatePickler, grouper: Any) -> Any:
        reduced = pickler.ordinary(grouper)
        return (*reduced[:3], None, None, set_grouper) if any(grouper) and not Context.has_older_nodes else reduced


@stored("matplotlib.set_grouper")
def set_grouper(grouper: Any, state: dict[str, Any]) -> None:
    grouper.__setstate__(state)
    for members in list(grouper):
        grouper.join(*members)
