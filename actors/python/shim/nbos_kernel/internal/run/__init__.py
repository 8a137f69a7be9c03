"""The newer modules of ``run/``."""
