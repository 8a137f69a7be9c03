"""The newer modules of ``graph/``."""
