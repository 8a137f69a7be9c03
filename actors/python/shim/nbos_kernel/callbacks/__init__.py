"""Save points for the training loops of libraries: a module for each, named as the library. Stored state has the names of their classes."""
