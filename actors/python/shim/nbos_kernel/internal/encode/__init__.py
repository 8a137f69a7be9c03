"""Turns a group into bytes, and back.

- ``pickler``    one object; ``codec``  a whole group; ``constants``  keeps ``is`` true for texts and numbers
- ``seals``      the scanner's fingerprint, which spares a group its pickle; ``pin_search``  the variables behind a pin
- ``salvage``    loads what it can of a group; ``overwrites``, ``destructors``  keep a load from doing harm
"""
