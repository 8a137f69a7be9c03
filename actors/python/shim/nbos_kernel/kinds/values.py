"""Small objects of the standard library that pickle refuses or that would lose what they are."""

from __future__ import annotations

import array
import builtins
import datetime
import decimal
import functools
import operator
import pathlib
import random
import re
import struct
import sys
import types
import typing
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from nbos_kernel.compat import cloudpickle
from nbos_kernel.internal.kinds import hints
from nbos_kernel.internal.objects.layouts import Described
from nbos_kernel.objects.classify import SHARED_BYTES
from nbos_kernel.objects.digests import Shown
from nbos_kernel.objects.filling import FILLING
from nbos_kernel.objects.kind import Call, Found, Kind, Sharing
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.settings import modules
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler
    from nbos_kernel.internal.groups.walk import Walker


class Value(Shown):
    types = (
        datetime.tzinfo,
        decimal.Decimal,
        # By name, which also fits the copies of these classes after their modules were imported anew.
        "fractions.Fraction",
        "uuid.UUID",
        "pathlib.PurePath",
        pathlib.PurePath,
        types.GenericAlias,
        types.UnionType,
        operator.attrgetter,
        operator.itemgetter,
        "typing._Final",
        "ipaddress._IPAddressBase",
    )


class DecimalContext(Kind):
    types = (decimal.Context,)

    def children(self, context: Any) -> Iterable[Any]:
        """Since Python 3.13 the collector shows its flags and traps, whose class no module has."""
        return [type(context), vars(context)] if type(context) is not decimal.Context and hasattr(context, "__dict__") else ()


class Struct(Kind):
    types = (struct.Struct,)
    exact = True

    def reduce(self, pickler: StatePickler, made: struct.Struct) -> Any:
        return struct.Struct, (made.format,)


class NewType(Kind):
    types = (typing.NewType,)
    exact = True

    def reduce(self, pickler: StatePickler, made: Any) -> Any:
        if cloudpickle.lookup_module_and_qualname(made, name=made.__qualname__) is not None:
            return pickler.ordinary(made)
        return new_type, (made.__name__, made.__supertype__, made.__module__)


class Sentinel(Kind):
    types = ("builtins.sentinel",)

    def reduce(self, pickler: StatePickler, made: Any) -> Any:
        """Its own hook gives only a name, as if every process had it."""
        return pickler.singleton(made) or (sentinel, (made.__name__, repr(made), made.__module__))

    def digest(self, made: Any) -> Found:
        return f"sentinel {made.__module__}.{made.__name__} {made!r}", []


class TypeVariable(Kind):
    types = (typing.TypeVar, typing.ParamSpec, "typing.TypeVarTuple")
    exact = True

    def children(self, made: Any) -> Iterable[Any]:
        return hints.parts_of(made).values()

    def reduce(self, pickler: StatePickler, made: Any) -> Any:
        if cloudpickle.lookup_module_and_qualname(made, name=made.__name__) is not None:
            return pickler.ordinary(made)
        if (parameter := hints.reduce_parameter(made)) is not None:
            return parameter
        kind = type(made)
        options: dict[str, Any] = {"infer_variance": True} if getattr(made, "__infer_variance__", False) else {}
        if sys.version_info >= (3, 13) and made.has_default():
            options["default"] = made.__default__
        if kind.__name__ == "TypeVarTuple" and sys.version_info < (3, 15):
            return type_variable, (kind, made.__name__, (), options, made.__module__)
        options |= {"bound": made.__bound__, "covariant": made.__covariant__, "contravariant": made.__contravariant__}
        constraints = made.__constraints__ if kind is typing.TypeVar else ()
        return type_variable, (kind, made.__name__, constraints, options, made.__module__)


class ForwardReference(Kind):
    types = (typing.ForwardRef,)
    exact = True

    def children(self, made: Any) -> Iterable[Any]:
        scope = hints.scope_of(made)
        return [part for it in scope.values() for part in (it.values() if type(it) is dict else (it,))]

    def reduce(self, pickler: StatePickler, made: Any) -> Any:
        """Without the code and the value that Python keeps in it: each version has its own."""
        arguments = made.__forward_arg__, made.__forward_is_argument__, made.__forward_is_class__, made.__forward_module__
        return forward_reference, arguments, (None, scope) if (scope := hints.scope_of(made)) else None


class Pattern(Kind):
    types = (re.Pattern,)
    exact = True

    def reduce(self, pickler: StatePickler, pattern: Any) -> Any:
        """As the notebook wrote it, so that the module's cache gives the same object for it."""
        if pattern.pattern is None:
            return pickler.pin(pattern, "it was put together from others, and has no text")
        return re.compile, (pattern.pattern, pattern.flags & ~re.UNICODE if isinstance(pattern.pattern, str) else pattern.flags)

    def digest(self, pattern: Any) -> Found:
        return f"pattern {pattern.pattern!r} {pattern.flags}", []


class Match(Described):
    types = (re.Match,)
    exact = True

    def reduce(self, pickler: StatePickler, match: Any) -> Any:
        if match.start() > match.pos and type(match.string) in (str, bytes) and not Context.has_older_nodes:
            key = "matches", id(match.re), id(match.string), match.pos, match.endpos
            search = pickler.made.setdefault(key, Call(Matches, match.re, match.string, match.pos, match.endpos))
            return operator.getitem, (search, match.span())
        for how in ("match", "fullmatch", "finditer"):
            where = (match.re, how, match.string, match.pos, match.endpos, match.regs)
            try:
                match_again(*where)
            except LookupError:
                continue
            return match_again, where
        return pickler.pin(match, "the search that made it cannot be repeated")

    def describe(self, match: Any) -> tuple[Any, ...]:
        is_repeatable = type(match.string) in (str, bytes) and match.re.pattern is not None
        return (b"", (described_match, match.re, match.string, match.pos, match.endpos, *match.span())) if is_repeatable else ()


class UrlParts(Kind):
    types = ("urllib.parse._ResultBase",)

    def reduce(self, pickler: StatePickler, parts: Any) -> Any:
        """Their hook, which is new in Python 3.15, leaves out a slot that has its usual value."""
        make, arguments, *_ = pickler.ordinary(parts)
        return make, arguments, object.__getstate__(parts)  # type: ignore[attr-defined]


class Scanner(Kind):
    types = ("re.Scanner",)
    exact = True

    def reduce(self, pickler: StatePickler, scanner: Any) -> Any:
        """Its pattern is put together from the others, and has no text of its own."""
        return scanner_of, (scanner.lexicon, scanner.scanner.flags)

    def digest(self, scanner: Any) -> Found:
        return "scanner", [(".lexicon", scanner.lexicon)]


class Array(Kind):
    types = (array.array,)
    exact = True

    def reduce(self, pickler: StatePickler, items: Any) -> Any:
        return array.array, (items.typecode, items.tobytes())

    def state(self, items: Any, digest: Any) -> Any:
        return (items.typecode, digest(items)) if type(items) is array.array else None


class Module(Kind):
    types = (types.ModuleType,)

    def sharing(self, cls: type) -> Sharing:
        return Sharing.PARTS

    def walk(self, walker: Walker, module: Any) -> None:
        walker.uses(modules.TRACKED.identity(module))
        walker.calls(object.__getattribute__(module, "__dict__").get("__name__"), "")

    def reduce(self, pickler: StatePickler, module: Any) -> Any:
        return modules.reduced(module) or pickler.ordinary(module)


class Stream(Kind):
    types = (
        "_hashlib.HASH",
        "_hashlib.HMAC",
        "zlib.Compress",
        "zlib.Decompress",
        "_bz2.BZ2Compressor",
        "_lzma.LZMACompressor",
        "builtins.SuperLU",
    )
    exact = True

    def reduce(self, pickler: StatePickler, stream: Any) -> Any:
        return pickler.pin(stream, "its state is inside a C library")


class SystemRandom(Kind):
    types = (random.SystemRandom,)
    exact = True

    def reduce(self, pickler: StatePickler, source: Any) -> Any:
        return random.SystemRandom, ()


class Time(Kind):
    types = (datetime.datetime, datetime.time)

    def children(self, moment: Any) -> Iterable[Any]:
        return (moment.tzinfo, *(getattr(moment, "__dict__", None) or {}).values())


# What payloads call.


@stored("rebuild.forward_reference")
def forward_reference(text: str, is_argument: bool, is_class: bool, module: Any) -> Any:
    return typing.ForwardRef(text, is_argument=is_argument, is_class=is_class, module=module)


@stored("values.new_type")
def new_type(name: str, supertype: Any, module: str) -> Any:
    made = typing.NewType(name, supertype)  # type: ignore[misc]
    made.__module__ = module
    return made


@stored("rebuild.sentinel")
def sentinel(name: str, text: str, module: str) -> Any:
    made = vars(builtins)["sentinel"](name, repr=text)
    made.__module__ = module
    return made


@stored("values.type_variable")
def type_variable(kind: Any, name: str, constraints: tuple[Any, ...], options: dict[str, Any], module: str) -> Any:
    made = kind(name, *constraints, **options)
    made.__module__ = module
    return made


@stored("values.scanner_of")
def scanner_of(lexicon: Any, flags: int) -> Any:
    return re.Scanner(lexicon, flags)  # type: ignore[attr-defined]


def short_text(text: Any) -> Any:
    """The one object that a variable with this text is, too (`apply`)."""
    return sys.intern(text) if type(text) is str and len(text) < SHARED_BYTES else text


@stored("values.match_again")
def match_again(pattern: Any, how: str, text: Any, start: int, end: int, regs: Any) -> Any:
    text = short_text(text)
    found = getattr(pattern, how)(text, start, end)
    for match in found if how == "finditer" else (found,):
        if match is not None and match.regs == regs:
            return match
    raise LookupError(pattern)


@stored("rebuild.described_match")
def described_match(_memory: bytes, pattern: Any, text: Any, start: int, end: int, *span: Any) -> Any:
    text = short_text(text)
    for find in (pattern.match, pattern.fullmatch) if span[0] == start else ():
        if (match := find(text, start, end)) is not None and match.span() == span:
            return match
    search = Matches(pattern, text, start, end)
    return (search if len(text) < SHARED_BYTES else FILLING.made.setdefault((id(pattern), id(text), start, end), search))[span]


@stored("values.Matches")
class Matches:
    """The matches of one search, by their spans. Only a search from its start gives them their ``pos``, and it runs twice at most."""

    def __init__(self, pattern: Any, text: Any, start: int, end: int) -> None:
        self._search = functools.partial(pattern.finditer, short_text(text), start, end)
        self._rest, self._last = self._search(), (-1, -1)
        # The passed matches are kept once the spans have come out of order.
        self._passed: dict[tuple[int, int], Any] | None = None

    def __getitem__(self, span: tuple[int, int]) -> Any:
        if span <= self._last and self._passed is None:
            self._rest, self._passed = self._search(), {}
        if self._passed and span in self._passed:
            return self._passed[span]
        for match in self._rest:
            self._last = match.span()
            if self._passed is not None:
                self._passed[self._last] = match
            if self._last == span:
                return match
        raise LookupError(span)
