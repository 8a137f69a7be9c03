"""The shim loads its native library."""

from __future__ import annotations

import pytest
from replica import Child

from nbos_kernel.internal.wire import native

ASK = "from nbos_kernel.internal.wire import native; print(native.LIBRARY is not None, native.WHY_MISSING)"


@pytest.mark.versions
def test_the_tests_and_their_kernels_have_the_scanner(child: Child) -> None:
    assert native.LIBRARY is not None, native.WHY_MISSING
    assert child.execute(ASK).text.strip() == "True"
