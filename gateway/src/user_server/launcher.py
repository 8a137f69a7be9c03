"""A user's jupyter_server without kernels and terminals, on a socket whose token only the gateway has. Its argument is JSON."""

# The imports must wait until the path is set.
# ruff: noqa: E402

import sys

# Files in the working directory must not take the place of modules.
sys.path = [entry for entry in sys.path if entry]

import importlib.util
import json
import os
import site
from pathlib import Path
from typing import Any, NoReturn

settings = json.loads(sys.argv.pop())
if packages := settings["packages"]:
    # The fetched packages fit each other. If the interpreter has a jupyter_server, its extensions fit that one.
    sys.path.insert(len(sys.path) if importlib.util.find_spec("jupyter_server") else 0, packages)
    os.environ["JUPYTER_PATH"] = os.pathsep.join(filter(None, [os.environ.get("JUPYTER_PATH"), f"{packages}/share/jupyter"]))
# Language servers are programs beside the interpreter.
os.environ["PATH"] = os.pathsep.join([os.path.dirname(sys.executable), os.environ.get("PATH", os.defpath)])
os.environ["JUPYTER_RUNTIME_DIR"] = os.path.dirname(settings["socket"])

from jupyter_core import paths

# These trees have the machine's programs and their settings. Other processes' variables and memory in /proc stay closed.
SYSTEM = ["/bin", "/etc", "/etc/resolv.conf", "/lib", "/lib64", "/nix", "/opt", "/proc", "/sbin", "/sys", "/usr"]
DEVICES = ["/dev/null", "/dev/ptmx", "/dev/pts", "/dev/random", "/dev/tty", "/dev/urandom", "/dev/zero"]


def confine() -> bool:
    """Git's hooks, jupytext's settings and language servers all run a user's code, which must not reach the node's secrets."""
    home, own = Path(settings["root"]), os.path.dirname(settings["socket"])
    closed = [Path(path).resolve() for path in settings["closed"]]
    if settings["is_admin"] and any(home in path.parents and path.exists() for path in closed):
        # The admin's files lie around the secrets, and a new file beside them could not be opened.
        return False
    closed += [] if settings["is_admin"] else [home.parent]
    programs = [sys.prefix, sys.base_prefix, *sys.path, *os.get_exec_path(), *paths.jupyter_path(), *paths.jupyter_config_path()]
    readable = SYSTEM + programs + settings["visible"] + settings["readable"]
    closed += map(Path, settings["hidden"])
    landlock: dict[str, Any] = {}
    exec(settings["landlock"], landlock)
    try:
        landlock["confine"]([*map(Path, readable)], [home, *map(Path, [own, *DEVICES, *settings["writable"]])], closed)
    except OSError as error:
        if settings["extensions"]:
            sys.exit(f"extensions need isolation or Landlock on this gateway ({error}); see [gateway] confine_servers")
        return False
    os.environ.update(JUPYTER_PATH=os.pathsep.join(paths.jupyter_path()), JUPYTER_DATA_DIR=own, TMPDIR=own)
    return True


def enter_home() -> None:
    """Git keeps names and passwords below HOME. Packages, Jupyter's settings and templates stay where they were."""
    os.environ.update(PYTHONUSERBASE=site.getuserbase(), JUPYTER_CONFIG_DIR=paths.jupyter_config_dir())
    os.environ.update(JUPYTER_DATA_DIR=paths.jupyter_data_dir(), HOME=settings["root"])
    for name in ("XDG_CACHE_HOME", "XDG_CONFIG_HOME", "XDG_DATA_HOME", "XDG_RUNTIME_DIR", "XDG_STATE_HOME", "SSH_AUTH_SOCK"):
        os.environ.pop(name, None)


is_confined = settings["closed"] is not None and confine()
if is_confined or not settings["is_admin"]:
    enter_home()

from jupyter_server.base.handlers import APIHandler
from jupyter_server.nbconvert.handlers import NbconvertFileHandler, NbconvertPostHandler
from jupyter_server.serverapp import ServerApp
from jupyter_server.services.kernels.kernelmanager import AsyncMappingKernelManager
from nbconvert.exporters import script
from tornado.web import HTTPError

# Jupyter's page for errors needs files that the gateway does not serve.
NbconvertFileHandler.write_error = NbconvertPostHandler.write_error = APIHandler.write_error

export_script = script.ScriptExporter.from_notebook_node


def export_plain_script(exporter: Any, notebook: Any, *rest: Any, **named: Any) -> Any:
    """A notebook can name any function to call as its exporter, or one that runs LaTeX or a browser on its text."""
    language = notebook.metadata.get("language_info", {})
    if language.get("nbconvert_exporter") != "python":
        language.pop("nbconvert_exporter", None)
    return export_script(exporter, notebook, *rest, **named)


script.ScriptExporter.from_notebook_node = export_plain_script


class NoKernels(AsyncMappingKernelManager):  # type: ignore[misc]
    async def start_kernel(self, **_: Any) -> NoReturn:
        raise HTTPError(501, "an extension cannot start kernels in nbos")


class UserServer(ServerApp):  # type: ignore[misc]
    default_services = ("contents", "nbconvert")

    def find_server_extensions(self) -> None:
        self.jpserver_extensions = dict.fromkeys(settings["extensions"], True)

    def init_configurables(self) -> None:
        # The token is no option, because every account can read a command line.
        self.config.IdentityProvider.token = os.environ.pop("JUPYTER_TOKEN")
        super().init_configurables()

    def init_webapp(self) -> None:
        super().init_webapp()
        pull: dict[str, Any] = {"__name__": "pull"}
        exec(settings["pull"], pull)
        self.web_app.add_handlers(".*", [("/api/git-pull", pull["Pull"])])


# These options count more than the user's configuration files.
options = {
    "ServerApp.port": 8888,  # Jupyter refuses a socket beside any port but this default.
    "ServerApp.sock": settings["socket"],
    "ServerApp.root_dir": settings["root"],
    "ServerApp.base_url": "/",
    "ServerApp.certfile": "",
    "ServerApp.keyfile": "",
    "ServerApp.kernel_manager_class": "__main__.NoKernels",
    "ServerApp.terminals_enabled": False,
    "ServerApp.open_browser": False,
    "ServerApp.allow_root": True,
    "ServerApp.allow_remote_access": True,
    "ServerApp.disable_check_xsrf": True,
    "ServerApp.log_level": "ERROR",
    "PasswordIdentityProvider.hashed_password": "",
}
UserServer.launch_instance([f"--{name}={value}" for name, value in options.items()])
