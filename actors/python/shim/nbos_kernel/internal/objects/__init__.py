"""The newer modules of ``objects/``."""
