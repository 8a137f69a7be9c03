"""State of the process that is plain data."""

from __future__ import annotations

from typing import Any

from nbos_kernel.internal.settings import nvml, parquet_files, polars_steps
from nbos_kernel.internal.settings.opened import OPENED
from nbos_kernel.internal.settings.polars_categories import Categories
from nbos_kernel.settings.debugging import DEBUGGING
from nbos_kernel.settings.environment import environment
from nbos_kernel.settings.formats import formats
from nbos_kernel.settings.generators import generators
from nbos_kernel.settings.paths import paths
from nbos_kernel.settings.process import process
from nbos_kernel.settings.setting import Setting
from nbos_kernel.settings.sources import Python, Sources


def providers(shell: Any) -> list[Setting]:
    """In the order in which they are written. Behind ``sys.path`` installed modules are loaded, and some read the environment."""
    polars_steps.listen()
    parquet_files.listen()
    early = [Python(), *environment(), *paths(shell), OPENED, *formats(), Sources(), DEBUGGING, Categories()]
    return [*early, *generators(), *process(shell), nvml.setting()]
