"""The newer modules of ``wire/``."""
