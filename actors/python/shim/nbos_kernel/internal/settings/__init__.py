"""The newer modules of ``settings/``."""
