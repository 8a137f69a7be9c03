"""Finds what has changed, and makes the delta.

- ``capture``   decides what to look at after a cell, and why; ``scrub``  looks at the rest while the kernel is idle
- ``look``      looks at these variables; ``flat``  at one without a pickle; ``pin_list``  the pins and their notices
"""
