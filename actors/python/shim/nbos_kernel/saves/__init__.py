"""Save points: the session is committed in the middle of a cell, and the cell can go on from there."""
