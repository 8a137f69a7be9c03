"""cloudpickle: its rules for what travels by name, and its table of the classes that travel by value."""

from __future__ import annotations

from cloudpickle import cloudpickle

from nbos_kernel.compat.library import Library

LIBRARY = Library(
    "cloudpickle",
    checked={
        "cloudpickle.cloudpickle": """_BUILTIN_TYPE_NAMES _DYNAMIC_CLASS_TRACKER_BY_ID _PICKLE_BY_VALUE_MODULES _builtin_type
            _class_getstate _code_reduce _get_or_create_tracker_id _lookup_class_or_track _lookup_module_and_qualname
            _should_pickle_by_reference Pickler._function_reduce"""
    },
)
LIBRARY.require()

BUILTIN_TYPE_NAMES = cloudpickle._BUILTIN_TYPE_NAMES
DYNAMIC_CLASS_TRACKER_BY_ID = cloudpickle._DYNAMIC_CLASS_TRACKER_BY_ID
PICKLE_BY_VALUE_MODULES = cloudpickle._PICKLE_BY_VALUE_MODULES
builtin_type = cloudpickle._builtin_type
class_getstate = cloudpickle._class_getstate
code_reduce = cloudpickle._code_reduce
function_reduce = cloudpickle.Pickler._function_reduce
get_or_create_tracker_id = cloudpickle._get_or_create_tracker_id
lookup_class_or_track = cloudpickle._lookup_class_or_track
lookup_module_and_qualname = cloudpickle._lookup_module_and_qualname
should_pickle_by_reference = cloudpickle._should_pickle_by_reference
