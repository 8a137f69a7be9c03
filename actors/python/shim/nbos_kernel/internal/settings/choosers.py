"""A *chooser* fills a place of its library on demand, with a value that it makes from its arguments, as ``init(url)`` does.

Such a place looks like a cache. But another process would fill it from the defaults.
"""

from __future__ import annotations

import dis
import functools
import itertools
from collections.abc import Iterable
from types import CodeType

from nbos_kernel.internal.settings import writers
from nbos_kernel.settings import statements


@functools.lru_cache(maxsize=1024)
def of(modules: tuple[str, ...], name: str, *, is_table: bool) -> frozenset[str]:
    """The names of the place's choosers, and of the functions that pass their own arguments on to one."""
    fillers = writers.of(modules, name, is_table=is_table).fillers
    found = {it.co_name for it in writers.users(modules, name) if it.co_name in fillers and _chooses(it, name, is_table=is_table)}
    return frozenset(found).union(it.co_name for chooser in found for it in writers.users(modules, chooser) if _passes_on(it, chooser))


def get_arguments(names: frozenset[str], codes: Iterable[CodeType]) -> bool:
    """Whether this code has one of these names anywhere but in a call without arguments."""
    pairs = (pair for code in codes if not names.isdisjoint(code.co_names) for pair in itertools.pairwise(statements.steps_of(code)))
    loads = ((it.argval, after) for it, after in pairs if it.opname.startswith("LOAD_") and it.opcode in dis.hasname)
    return any(name in names and not _is_call(after) for name, after in loads)


def _chooses(code: CodeType, name: str, *, is_table: bool) -> bool:
    """The key of a cache has all arguments on which its value depends. A count is no choice either."""
    for steps, arguments in _statements(code):
        if is_table and steps[-1].opname == "STORE_SUBSCR":
            at = max((at for at, it in enumerate(steps) if it.argval == name), default=0)
            if set().union(*arguments[:at]).difference(*arguments[at:]):
                return True
        elif not is_table and steps[-1].opname in writers.STORES and steps[-1].argval == name:
            if any(arguments) and {"+=", "-="}.isdisjoint(map(writers.sign_of, steps)):
                return True
    return False


def _passes_on(code: CodeType, callee: str) -> bool:
    for steps, arguments in _statements(code):
        for at in [at for at, it in enumerate(steps) if it.opcode in dis.hasname and it.argval == callee]:
            if any(arguments[at : next((end for end in range(at, len(steps)) if _is_call(steps[end])), at)]):
                return True
    return False


def _statements(code: CodeType) -> list[tuple[statements.Steps, list[set[str]]]]:
    """Each step comes with the parameters from which the variable stems that it loads."""
    sources = {it: {it} for it in writers.parameters(code) if it not in ("self", "cls")}
    found: list[tuple[statements.Steps, list[set[str]]]] = [([], [])]
    for step in statements.steps_of(code):
        steps, arguments = found[-1]
        steps.append(step)
        arguments.append(sources.get(step.argval, set()) if step.opname.startswith(("LOAD_FAST", "LOAD_DEREF")) else set())
        if step.opname in ("STORE_FAST", "STORE_DEREF"):
            sources[step.argval] = sources.get(step.argval, set()).union(*arguments)
        # In ``it = table[key] = value``, the value stays on the stack for the second target.
        if step.opname.startswith(("STORE_", "POP_", "RETURN_")) and not (len(steps) > 1 and steps[-2].opname in ("COPY", "DUP_TOP")):
            found.append(([], []))
    return found[:-1]


def _is_call(step: dis.Instruction) -> bool:
    return step.opname.startswith("CALL")
