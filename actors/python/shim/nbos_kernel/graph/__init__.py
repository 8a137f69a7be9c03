"""The names under which released versions had the modules of a cell's way. Only other programs import this package."""

import importlib
import sys

_FOLDERS = {
    "analyse": "histories plan",
    "groups": "about deferred groups names walk",
    "encode": "codec pickler salvage",
    "session": "background ports session unsent work",
    "reach": "plain reach",
    "detect": "capture look scrub",
    "apply": "apply checkout postponed replaced",
}

for _folder, _modules in _FOLDERS.items():
    for _module in _modules.split():
        _name = "static" if _module == "plan" else _module
        globals()[_name] = sys.modules[f"{__name__}.{_name}"] = importlib.import_module(f"nbos_kernel.internal.{_folder}.{_module}")
