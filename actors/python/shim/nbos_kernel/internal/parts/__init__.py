"""Cuts a large group into parts, so that a change is pickled without the rest.

- ``islands``    finds the parts; ``batches``  makes them of many objects of libraries; ``island_seals``  tells which have changed
- ``island_dump``, ``island_pickle``  pickle a group with its islands; ``heap_dump``  with its heap; ``appendix``  a new alias alone
"""
