"""The context of decimal numbers, which variables may hold, and the templates of new ones."""

from __future__ import annotations

import decimal
from typing import Any

from nbos_kernel.settings.places import PLACE_PREFIX, Scope
from nbos_kernel.settings.setting import Setting


class DecimalContext(Setting):
    key = PLACE_PREFIX + "registry:decimal"

    def __init__(self) -> None:
        self._text: tuple[int, str] = (0, "")
        self._own: tuple[Any, ...] = ()
        # A variable may hold the context, and change it later.
        self._is_held = False

    def ready(self) -> None:
        self._own = self._there()

    def _there(self) -> tuple[Any, ...]:
        templates = (decimal.DefaultContext, decimal.BasicContext, decimal.ExtendedContext)
        return _facts(decimal.getcontext()), *map(_facts, templates)

    def unchanged(self, scope: Scope) -> bool:
        context = decimal.getcontext()
        text = id(context), repr(context)  # all of it, and quick
        same, self._text = text == self._text, text
        if not self._is_held and not scope.names.isdisjoint(("getcontext", "setcontext")):
            same, self._is_held = False, True
        return same and not scope.reaches(("DefaultContext", "BasicContext", "ExtendedContext"))

    def read(self) -> tuple[Any, ...]:
        there = self._there()
        return () if there == self._own and not self._is_held else (decimal.getcontext(), *there)

    def write(self, value: tuple[Any, ...]) -> None:
        self._text, self._is_held = (0, ""), bool(value)
        context, _, *templates = value or (None, *self._own)
        for template, facts in zip((decimal.DefaultContext, decimal.BasicContext, decimal.ExtendedContext), templates):
            _set_facts(template, facts)
        if context is None:
            context = decimal.getcontext()
            _set_facts(context, self._own[0])
        decimal.setcontext(context)


def _facts(context: Any) -> tuple[Any, ...]:
    traps = tuple(kind.__name__ for kind, on in context.traps.items() if on)
    flags = tuple(kind.__name__ for kind, on in context.flags.items() if on)
    return context.prec, context.rounding, context.Emin, context.Emax, context.capitals, context.clamp, traps, flags


def _set_facts(context: Any, facts: tuple[Any, ...]) -> None:
    context.prec, context.rounding, context.Emin, context.Emax, context.capitals, context.clamp, traps, flags = facts
    for table, wanted in ((context.traps, traps), (context.flags, flags)):
        for kind in table:
            table[kind] = kind.__name__ in wanted
