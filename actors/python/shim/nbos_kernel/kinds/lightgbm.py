"""lightgbm: a `Dataset` that has been constructed travels in the library's binary format, with its bins."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import lightgbm

from nbos_kernel.internal.kinds import binary_files
from nbos_kernel.internal.kinds.attributes import OLDER_NODES
from nbos_kernel.internal.objects.layouts import WORTH_A_SEAL
from nbos_kernel.objects import rebuild
from nbos_kernel.objects.digests import hash_of
from nbos_kernel.objects.kind import Found, Kind
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

# This attribute has the pointer, or None before the construction.
_HANDLE = "_handle"
# The format lacks the last two.
_FIELDS = ("label", "weight", "group", "init_score", "position")


class Dataset(Kind):
    types, exact = (lightgbm.Dataset,), True

    def children(self, data: Any) -> Any:
        return _attributes(data).values()

    def reduce(self, pickler: StatePickler, data: Any) -> Any:
        if not vars(data).get(_HANDLE):
            return pickler.whole(data)
        if rebuild.Context.has_older_nodes:
            return pickler.stay(data, OLDER_NODES)
        further = {name: it for name in _FIELDS[-2:] if (it := data.get_field(name)) is not None}
        made_of = binary_files.written_by(data.save_binary), data.get_params(), further
        return dataset_of, made_of, _attributes(data), None, None, rebuild.set_state

    def state(self, data: Any, digest: Callable[[Any], bytes]) -> Any:
        if type(data) is not lightgbm.Dataset or not vars(data).get(_HANDLE):
            return None
        return binary_files.serial_of(vars(data)[_HANDLE]), _information(data), _attributes(data)

    def digest(self, data: Any) -> Found:
        return f"Dataset {_information(data) if vars(data).get(_HANDLE) else ''}", [(".__dict__", _attributes(data))]


WORTH_A_SEAL.add(lightgbm.Dataset)


def _attributes(data: Any) -> dict[str, Any]:
    return {name: it for name, it in vars(data).items() if name != _HANDLE}


def _information(data: Any) -> str:
    """The values of features cannot change, but further features can be added."""
    fields = [it if it is None else hash_of(it.tobytes()) for it in map(data.get_field, _FIELDS)]
    return f"{data.num_data()} {data.get_feature_name()} {fields}"


@stored("lightgbm.dataset_of")
def dataset_of(content: Any, params: dict[str, Any], further: dict[str, Any]) -> Any:
    data = binary_files.read_by(lambda path: lightgbm.Dataset(path, params=params).construct(), content)
    for name, values in further.items():
        data.set_field(name, values)
    return data
