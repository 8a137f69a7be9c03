"""Modules that are not offered. The package's ``__init__`` gives each folder its place."""
