"""httpx2 has the classes of httpx."""

import nbos_kernel.kinds.httpx  # noqa: F401 - it defines the kinds
