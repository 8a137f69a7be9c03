"""Installs a delta that was captured elsewhere.

- ``apply``      on a standby or a new process; ``checkout``  on the way back to an earlier state
- ``replaced``   the objects that it replaces; ``postponed``  the groups that would ask for a GPU
"""
