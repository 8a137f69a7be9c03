"""The shim loads its native library."""

from __future__ import annotations

import subprocess
import sys

import pytest
from replica import Child, environment

from nbos_kernel.internal.wire import native

ASK = "from nbos_kernel.internal.wire import native; print(native.LIBRARY is not None, native.WHY_MISSING)"


@pytest.mark.versions
def test_the_tests_and_their_kernels_have_the_scanner(child: Child) -> None:
    assert native.LIBRARY is not None, native.WHY_MISSING
    assert child.execute(ASK).text.strip() == "True"


@pytest.mark.parametrize(("value", "said"), [("off", "False the scanner is not loaded"), ("no-pages", "True NBOS_SCANNER is no-pages")])
def test_a_variable_switches_the_scanner_or_its_pages_off(value: str, said: str) -> None:
    code = "from nbos_kernel.internal.wire import native, pages; print(bool(native.LIBRARY), pages.why_untracked())"
    assert subprocess.check_output([sys.executable, "-c", code], env=environment() | {"NBOS_SCANNER": value}, text=True).strip() == said
