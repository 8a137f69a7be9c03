"""httpcore2 has the classes of httpcore."""

import nbos_kernel.kinds.httpcore  # noqa: F401 - it defines the kinds
