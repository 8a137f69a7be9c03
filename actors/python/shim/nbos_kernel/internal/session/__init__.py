"""Holds what a process knows of its session, for capture and apply alike.

- ``session``     the groups, the settings and the codec together; ``unsent``  a delta that may be lost
- ``background``  the threads and tasks beside the cells; ``sleepers``  those that only wait
- ``work``        reports them, with child processes and ``ports``
"""
