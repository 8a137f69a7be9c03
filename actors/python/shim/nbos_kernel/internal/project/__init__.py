"""The newer modules of ``project/``."""
