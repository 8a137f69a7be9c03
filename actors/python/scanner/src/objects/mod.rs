//! Changes in graphs of Python objects.
