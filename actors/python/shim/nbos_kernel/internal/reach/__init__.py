"""Finds what a cell can reach in this session, before it runs.

- ``touches``  the variables, for the choice of a host; ``plain``  whether it can change nothing but variables
- ``unnamed``  the variables that it does not name; ``holds``, ``reachable``  those that a library keeps
- ``reach``    a GPU; ``chores``, ``commands``  the statements that need none
"""
