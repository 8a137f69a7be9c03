"""Knows which variables share objects. Such a *group* travels as one.

- ``walk``      finds the groups; ``facts``  what a walk learns of one; ``routes``  which member leads to which part
- ``groups``    the known groups; ``names``  the variables that were bound anew
- ``stale``     those whose capture has failed; ``deferred``  those that have not arrived yet
- ``about``     their types and shapes, for listings; ``costs``  their time and bytes, for ``%nbos why``
"""
