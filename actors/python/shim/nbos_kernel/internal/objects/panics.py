"""A library may raise what is no `Exception`, as a panic of Rust or ``sys.exit`` does. That must cost only its own variable."""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import ParamSpec, TypeVar

Arguments = ParamSpec("Arguments")
Result = TypeVar("Result")


def as_errors(function: Callable[Arguments, Result]) -> Callable[Arguments, Result]:
    """The same function, with a `RuntimeError` in place of a panic. Interrupts and this package's own signals pass."""

    @functools.wraps(function)
    def call(*arguments: Arguments.args, **keywords: Arguments.kwargs) -> Result:
        try:
            return function(*arguments, **keywords)
        except BaseException as error:
            if isinstance(error, (Exception, KeyboardInterrupt)) or type(error).__module__.startswith("nbos_kernel."):
                raise
            raise RuntimeError(f"{type(error).__name__}: {error}") from error

    return call
