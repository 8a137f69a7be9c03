"""Reads a cell's code, without a session.

- ``cell``       the facts that all other modules read; ``magics``  the magics in it; ``leftovers``  the variables of its loops
- ``plan``       the facts of all code that one request runs
- ``histories``  whether it can use the history of a tensor
"""
