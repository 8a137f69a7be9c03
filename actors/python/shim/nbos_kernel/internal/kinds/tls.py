"""Every client of a web service has a TLS context. OpenSSL does not tell all that a context was given, so the calls are noted here."""

from __future__ import annotations

import functools
import inspect
import os
import ssl
import tempfile
import warnings
import weakref
from collections.abc import Callable, Hashable, Iterable
from types import GetSetDescriptorType, MethodDescriptorType
from typing import TYPE_CHECKING, Any

from nbos_kernel.internal.kinds.attributes import Recent
from nbos_kernel.objects.classify import ATOMS
from nbos_kernel.objects.digests import attributes
from nbos_kernel.objects.kind import Found, full_name
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

# A start-up file may have put a derived class under this name.
_CONTEXT: Any = ssl.SSLContext.__mro__[-3]
_COMPILED: Any = _CONTEXT.__base__
_OPTIONS = {name: it for name, it in vars(_COMPILED).items() if type(it) is GetSetDescriptorType}
_VERIFY = inspect.signature(lambda cafile=None, capath=None, cadata=None: None)

_Step = tuple[str, tuple[Any, ...]]
# The steps of each context in their order. A client repeats some of them for each connection, and they count once.
_STEPS: weakref.WeakKeyDictionary[Any, dict[_Step, None]] = weakref.WeakKeyDictionary()
_STAYS: weakref.WeakKeyDictionary[Any, str] = weakref.WeakKeyDictionary()


class Context(Recent):
    types = (_CONTEXT,)

    def stays(self, context: Any) -> str | None:
        if not isinstance(context, Hashable):
            return "its class has no hash"
        is_unknown = context not in _STEPS and _COMPILED.cert_store_stats(context)["x509"]
        return "it got its certificates before the kernel started" if is_unknown else _STAYS.get(context)

    def children(self, context: Any) -> Iterable[Any]:
        return *vars(context).values(), *_options(context).values()

    def reduce(self, pickler: StatePickler, context: Any) -> Any:
        made = type(context), _OPTIONS["protocol"].__get__(context), tuple(_STEPS.get(context, ()))
        return tls_context, made, (_options(context), dict(vars(context))), None, None, set_tls_options

    def digest(self, context: Any) -> Found:
        ciphers = [it["id"] for it in _COMPILED.get_ciphers(context)]
        return f"{full_name(type(context))} {ciphers}", [
            *attributes(context),
            *((f".{name}", it) for name, it in _options(context).items()),
        ]


def _options(context: Any) -> dict[str, Any]:
    return {name: it.__get__(context) for name, it in _OPTIONS.items()}


def _noted(method: Any) -> Callable[..., Any]:
    @functools.wraps(method)
    def call(context: Any, /, *arguments: Any, **keywords: Any) -> Any:
        result = method(context, *arguments, **keywords)
        if not isinstance(context, Hashable):
            return result
        try:
            step = _step(method.__name__, arguments, keywords)
        except (OSError, TypeError) as error:
            _STAYS[context] = str(error)
        else:
            steps = _STEPS.setdefault(context, {})
            # Certificates add up, and any other step replaces an earlier one of its name.
            if step not in steps and step[0] != "load_verify_locations":
                _STEPS[context] = steps = {it: None for it in list(steps) if it[0] != step[0]}
            steps[step] = None
        return result

    return call


def _step(name: str, arguments: tuple[Any, ...], keywords: dict[str, Any]) -> _Step:
    """Raises TypeError for a step that no other process is to repeat."""
    if name == "load_verify_locations":
        (given := _VERIFY.bind(*arguments, **keywords)).apply_defaults()
        file, folder, data = given.args
        # Another host may have its packages, and so this file, elsewhere.
        content = None if file is None else _content(os.path.abspath(file), os.stat(file).st_mtime_ns)
        return name, (content, folder and os.path.abspath(folder), data if data is None or isinstance(data, str) else bytes(data))
    if name == "load_cert_chain":
        raise TypeError("it has a private key")
    arguments = tuple(bytes(it) if type(it) is bytearray else it for it in arguments)
    if name.startswith("load_") or keywords or not ATOMS.issuperset(map(type, arguments)):
        raise TypeError(f"its {name} cannot be repeated")
    return name, arguments


@functools.lru_cache(maxsize=4)
def _content(file: str, _changed: int) -> bytes:
    if not os.path.isfile(file):
        raise TypeError("its certificates came from a stream")
    with open(file, "rb") as opened:
        content = opened.read()
    if b"PRIVATE KEY-----" in content:
        raise TypeError("the file of its certificates has a private key")
    return content


@stored("rebuild.tls_context")
def tls_context(cls: Any, protocol: int, steps: tuple[_Step, ...]) -> Any:
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # the notebook has heard of what is deprecated
        made = _COMPILED.__new__(cls, protocol)
    for name, arguments in steps:
        if name == "load_verify_locations" and arguments[0] is not None:
            # Only a file may have lists of revoked certificates.
            with tempfile.NamedTemporaryFile() as file:
                file.write(arguments[0])
                file.flush()
                _COMPILED.load_verify_locations(made, file.name, *arguments[1:])
        else:
            getattr(_COMPILED, name)(made, *arguments)
    _STEPS[made] = dict.fromkeys(steps)
    return made


@stored("rebuild.set_tls_options")
def set_tls_options(context: Any, state: tuple[dict[str, Any], dict[str, Any]]) -> None:
    options, own = state
    vars(context).update(own)
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        # `verify_mode` cannot be switched off while the name of the host is checked.
        for name in sorted(options.keys() & _OPTIONS.keys() - {"security_level"}):
            if _OPTIONS[name].__get__(context) != options[name]:
                _OPTIONS[name].__set__(context, options[name])


for _name, _method in vars(_COMPILED).items():
    if type(_method) is MethodDescriptorType and _name.startswith(("set_", "_set_", "load_")) and _name not in vars(_CONTEXT):
        setattr(_CONTEXT, _name, _noted(_method))
