"""A project's own Python."""
