"""jax: its configuration, its default devices, and the classes of the notebook that it takes for trees. All are in compiled code."""

from __future__ import annotations

import enum
import importlib
import os
import sys
from typing import Any

from nbos_kernel.objects.classify import ATOMS, is_a
from nbos_kernel.objects.pins import Placeholder
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.settings.library import Library
from nbos_kernel.settings.library_state import PREFIX, LibraryState
from nbos_kernel.settings.modules import is_made_here
from nbos_kernel.settings.places import Scope
from nbos_kernel.settings.setting import Setting

_TREES, _SAVING = "jax._src.tree_util", "flax.serialization"
_CACHE = "jax_compilation_cache_dir"
# The length of a row that has no function for keys.
_WITHOUT_KEYS = 5


class JaxConfig(Setting):
    """Written before the variables are loaded: without ``jax_enable_x64`` an array of 64 bits becomes one of 32. jax does not keep its
    defaults, so all options travel; those that are the same are not set."""

    key, rank = "@jax.config", 3
    calls = frozenset({"config", "update", "enable_x64", "set_mesh", "parse_flags_with_absl"})

    def read(self) -> Any:
        config = getattr(sys.modules.get("jax"), "config", None)
        if config is None:
            return None
        options = {name: it for name, it in config.values.items() if type(it) in ATOMS or is_a(it, enum.Enum)}
        # The folder that the node has named is that of one user on one host.
        if options.get(_CACHE) == os.environ.get(_CACHE.upper()):
            options.pop(_CACHE, None)
        return options

    def write(self, value: Any) -> None:
        config = importlib.import_module("jax").config
        here = config.values
        for name, it in value.items():
            if name in here and here[name] != it:
                config.update(name, it)


class JaxDevices(Library):
    """The default device and the mesh of ``jax.set_mesh``, which decide where new arrays lie."""

    key, module = PREFIX + "jax:devices", "jax"
    unasked = False
    # The default device of the session, while this process lacks it.
    _missing: Placeholder | None = None

    def differences(self, jax: Any) -> tuple[Any, ...]:
        device = jax.config.jax_default_device
        # The name of a platform travels with the configuration.
        device = self._missing if device is None else None if isinstance(device, str) else device
        mesh = jax.sharding.get_mesh() if hasattr(jax.sharding, "get_mesh") else None
        mesh = None if mesh is None or mesh.empty else mesh
        return () if Context.has_older_nodes or (device is None and mesh is None) else (device, mesh)

    def write(self, value: tuple[Any, ...]) -> None:
        jax, (device, mesh) = importlib.import_module("jax"), value or (None, None)
        self._missing, device = (device, None) if type(device) is Placeholder else (None, device)
        if device is not None or not isinstance(jax.config.jax_default_device, str):
            jax.config.update("jax_default_device", device)
        if hasattr(jax.sharding, "get_mesh"):
            jax.set_mesh(mesh)


class JaxTrees(Library):
    """``register_pytree_node`` and its relatives, which flax calls for its data classes, with the functions by which flax saves these."""

    key, module = PREFIX + "jax:trees", _TREES
    # Only code of jax runs what is in there, and a plain cell calls none.
    unasked = False

    def __init__(self, state: LibraryState) -> None:
        self._state = state

    def look(self, scope: Scope) -> None:
        known = {it[0] for it in self._now}
        super().look(scope)
        if "register_pytree_with_keys" in scope.names and any(it[0] not in known and len(it) == _WITHOUT_KEYS for it in self._now):
            self._state.stay("jax", "it does not tell the function that gives the keys of a tree; leave out flatten_func")

    def differences(self, module: Any) -> tuple[Any, ...]:
        saved = getattr(sys.modules.get(_SAVING), "_STATE_DICT_REGISTRY", {})
        entries = list(module._registry.items())
        return tuple((cls, saved.get(cls), *_registered(cls, entry)) for cls, entry in entries if _is_the_notebooks(cls, entry))

    def write(self, value: tuple[Any, ...]) -> None:
        trees = importlib.import_module(_TREES)
        for cls, saving, how, *arguments in value:
            if saving is not None:
                importlib.import_module(_SAVING)._STATE_DICT_REGISTRY[cls] = saving
            if cls not in trees._registry:  # jax has no way to take one back, or to change it
                getattr(trees, how)(cls, *arguments)


def _is_the_notebooks(cls: Any, entry: Any) -> bool:
    """A class whose base registers each derived class, as those of ``flax.nnx`` do, is registered wherever it is made."""
    if not is_made_here(cls):
        return is_made_here(entry.to_iter)
    return not any("__init_subclass__" in vars(base) and base.__module__.startswith(("flax.nnx.", "equinox.")) for base in cls.__mro__)


def _registered(cls: Any, entry: Any) -> tuple[Any, ...]:
    """The function of jax that registers the class as it is registered here, and its arguments."""
    flatten = entry.to_iter
    cells = zip(flatten.__code__.co_freevars, flatten.__closure__) if getattr(flatten, "__closure__", None) else ()
    inside = {name: cell.cell_contents for name, cell in cells} if getattr(flatten, "__module__", None) == _TREES else {}
    if "data_fields" in inside:
        return "register_dataclass", tuple(inside["data_fields"]), tuple(inside["meta_fields"]), ()
    with_keys = inside.get("flatten_with_keys") or getattr(cls, "tree_flatten_with_keys", None)
    return "register_pytree_node", flatten, entry.from_iter, *(() if with_keys is None else (with_keys,))
