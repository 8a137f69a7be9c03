# Prints how pip is configured, also for an interpreter that has pip only as the wheel that new environments get theirs from.
import glob
import os
import runpy
import sys
import sysconfig

try:
    import pip  # noqa: F401
except ImportError:
    import ensurepip

    own = os.path.join(os.path.dirname(ensurepip.__file__), "_bundled")
    places = [own, sysconfig.get_config_var("WHEEL_PKG_DIR"), "/usr/share/python-wheels"]
    sys.path[:0] = [path for place in places if place for path in glob.glob(os.path.join(place, "pip-*.whl"))][:1]
sys.argv = ["pip", "config", "list"]
runpy.run_module("pip", run_name="__main__", alter_sys=True)
