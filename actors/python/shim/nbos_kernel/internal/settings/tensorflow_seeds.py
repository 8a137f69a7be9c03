"""TensorFlow's global seed, and the operations that have a seed of their own, as in ``tf.random.normal(…, seed=1)``.

Compiled code counts the calls of such an operation, and does not show that number. So its sequence cannot go on in another process.
The calls are counted here too, and the user is told when the session has made other calls than this process.
"""

from __future__ import annotations

import functools
import operator
import sys
from contextlib import suppress
from typing import Any

from nbos_kernel.compat import tensorflow
from nbos_kernel.internal.settings.imports import after_import

# The calls of so many seeds are remembered.
_MOST = 1000


class Seeds:
    def __init__(self) -> None:
        # Each `set_seed` makes a new generator, and begins all sequences again.
        self._generator: Any = None
        self._seedings = 0
        self._of_session: dict[int, int] = {}
        self._of_process: dict[int, int] = {}
        after_import("tensorflow.python.framework.random_seed", self._listen)

    def read(self) -> tuple[Any, ...] | None:
        if (found := self._look()) is None:
            return None
        return found[0], found[1] and found[1].getstate(), self._seedings, dict(self._of_session)

    def write(self, value: tuple[Any, ...]) -> None:
        """Seeding again would also restart the sequences in this process's pinned functions."""
        seed, state, seedings, calls = value
        if (found := self._look()) is None or (found[0], self._seedings) != (seed, seedings):
            tensorflow.set_seed(seed)
            self._look()
        if state is not None:
            self._generator.setstate(state)
        self._seedings, self._of_session = seedings, dict(calls)

    def _look(self) -> tuple[Any, Any] | None:
        found = tensorflow.seed()
        if found is not None and found[1] is not self._generator:
            self._generator, self._seedings, self._of_session, self._of_process = found[1], self._seedings + 1, {}, {}
        return found

    def _listen(self, module: Any) -> None:
        original = module.get_seed

        @functools.wraps(original)
        def get_seed(op_seed: Any) -> Any:
            # A dataset asks too, but has a generator of its own.
            if op_seed is not None and module.context.executing_eagerly() and ".data." not in sys._getframe(1).f_globals["__name__"]:
                with suppress(TypeError):
                    self._count(operator.index(op_seed))
            return original(op_seed)

        module.get_seed = get_seed

    def _count(self, seed: int) -> None:
        self._look()
        calls = self._of_session.pop(seed, 0)
        if self._of_process.pop(seed, 0) != calls:
            told = f"nbos: NB0901: TensorFlow cannot continue the random numbers of seed={seed} in this process, so they may repeat"
            print(f"{told}; a tf.random.Generator can", file=sys.stderr)
        for counts in (self._of_session, self._of_process):
            counts[seed] = calls + 1
            if len(counts) > _MOST:
                del counts[next(iter(counts))]
