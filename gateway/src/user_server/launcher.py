"""A user's jupyter_server without kernels, terminals and login, on a socket that only the gateway reaches. Its argument is JSON."""

# The imports must wait until the path is set.
# ruff: noqa: E402

import sys

# The working directory is the user's home, whose files must not take the place of modules.
sys.path = [entry for entry in sys.path if entry]

import importlib.util
import json
import os
from typing import Any, NoReturn

settings = json.loads(sys.argv.pop())
if packages := settings["packages"]:
    # The fetched packages fit each other. If the interpreter has a jupyter_server, its extensions fit that one.
    sys.path.insert(len(sys.path) if importlib.util.find_spec("jupyter_server") else 0, packages)
    os.environ["JUPYTER_PATH"] = os.pathsep.join(filter(None, [os.environ.get("JUPYTER_PATH"), f"{packages}/share/jupyter"]))
# Language servers are programs beside the interpreter.
os.environ["PATH"] = os.pathsep.join([os.path.dirname(sys.executable), os.environ.get("PATH", os.defpath)])
os.environ["JUPYTER_RUNTIME_DIR"] = os.path.dirname(settings["socket"])

from jupyter_server.base.handlers import APIHandler
from jupyter_server.nbconvert.handlers import NbconvertFileHandler, NbconvertPostHandler
from jupyter_server.serverapp import ServerApp
from jupyter_server.services.kernels.kernelmanager import AsyncMappingKernelManager
from tornado.web import HTTPError

# Jupyter's page for errors needs files that the gateway does not serve.
NbconvertFileHandler.write_error = NbconvertPostHandler.write_error = APIHandler.write_error


class NoKernels(AsyncMappingKernelManager):  # type: ignore[misc]
    async def start_kernel(self, **_: Any) -> NoReturn:
        raise HTTPError(501, "an extension cannot start kernels in nbos")


class UserServer(ServerApp):  # type: ignore[misc]
    default_services = ("contents", "nbconvert")

    def find_server_extensions(self) -> None:
        self.jpserver_extensions = dict.fromkeys(settings["extensions"], True)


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
    "IdentityProvider.token": "",
    "PasswordIdentityProvider.hashed_password": "",
}
UserServer.launch_instance([f"--{name}={value}" for name, value in options.items()])
