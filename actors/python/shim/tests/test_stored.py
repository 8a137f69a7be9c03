"""State that released versions stored can be opened: what its pickles call is found by the names of then."""

from __future__ import annotations

import io
import pickle
from pathlib import Path

import pytest

import nbos_kernel.run.app  # noqa: F401 - all that a kernel has loaded

# Each function and class that a pickle of a released version may name: `MODULE.NAME` in `nbos_kernel`. Lines are only added.
RELEASED = Path(__file__).with_name("stored_names.txt").read_text().split()


@pytest.mark.parametrize("name", RELEASED)
def test_a_released_name_is_found_and_written(name: str) -> None:
    module, attribute = f"nbos_kernel.{name}".rsplit(".", 1)
    found = pickle.Unpickler(io.BytesIO()).find_class(module, attribute)
    assert callable(found)
    # The shell's class is written under ipykernel's name, which each version finds.
    written = "ipykernel.zmqshell" if attribute == "ZMQInteractiveShell" else module
    assert (found.__module__, found.__qualname__) == (written, attribute)
    assert pickle.loads(pickle.dumps(found)) is found
