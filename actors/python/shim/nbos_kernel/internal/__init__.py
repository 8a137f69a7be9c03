"""New modules, which are not offered. Each folder here belongs to the package's folder of the same name."""
