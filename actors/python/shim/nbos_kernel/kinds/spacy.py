"""spaCy: its hooks take seconds for a vocabulary and a millisecond for each document, and refuse tokens and spans.

They also leave out all lexemes, and give functions and tables as pickles of their own, whose copies share nothing with the session.
"""

from __future__ import annotations

import ctypes
import functools
import gc
import operator
import pickle
import sys
from collections.abc import Callable
from itertools import pairwise
from typing import TYPE_CHECKING, Any

import numpy
import spacy
from preshed.maps import PreshMap
from spacy.attrs import DEP, HEAD, IDS
from spacy.lexeme import Lexeme
from spacy.morphology import Morphology, unpickle_morphology
from spacy.strings import StringStore
from spacy.tokens import Doc, MorphAnalysis, Span, SpanGroup, Token
from spacy.vectors import Vectors
from spacy.vocab import Vocab, unpickle_vocab
from xxhash import xxh3_128_digest

from nbos_kernel.compat import tables
from nbos_kernel.internal.kinds.parts import memory_at, words_of
from nbos_kernel.internal.objects import folding
from nbos_kernel.internal.objects.layouts import Described
from nbos_kernel.objects.digests import hash_of
from nbos_kernel.objects.kind import Found, Kind, Sharing, full_name
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

# Other versions keep their own hooks.
_IS_KNOWN = (3, 8) <= tuple(map(int, spacy.__version__.split(".")[:2])) < (4, 0)
# Stored state has the columns of tokens and of lexemes in these orders. The second is that of a lexeme's memory, which also has a length.
_OF_TOKEN = [IDS[it] for it in "ORTH SPACY HEAD MORPH NORM LEMMA POS TAG DEP SENT_START ENT_IOB ENT_TYPE ENT_KB_ID ENT_ID".split()]
_OF_LEXEME, _IN_MEMORY = "flags lang rank orth lower norm shape prefix suffix".split(), [0, 1, 2, 4, 5, 6, 7, 8, 9]
_OF_VECTORS = ("mode", "minn", "maxn", "hash_count", "hash_seed", "bow", "eow", "attr")
# A piece has so many bytes of the keys of a store.
_PIECE = 8 << 14
# These keep the pickles of pieces by their keys, and the rows of vectors by the versions of their tables. The last one used comes last.
_PICKLES: dict[bytes, bytes] = {}
_ROWS: dict[int, Any] = {}
_KEPT_PICKLES, _KEPT_ROWS = 256, 4


def _classes(*classes: Any) -> tuple[Any, ...]:
    return classes if _IS_KNOWN else ()


class _Made(Kind):
    """Such an object is made by a `call`. It then gets its `fields`, which may lead back to it."""

    exact = True
    # The call has the objects of these attributes.
    owners: tuple[str, ...] = ()
    fields: tuple[str, ...] = ()

    def __init__(self) -> None:
        self.read = _reader(self.fields)

    def call(self, x: Any) -> tuple[Any, ...]:
        """The function, and its arguments."""
        raise NotImplementedError

    def children(self, x: Any) -> Any:
        return _reader(self.owners + self.fields)(x) if type(x) in self.types else gc.get_referents(x)

    def reduce(self, pickler: StatePickler, x: Any) -> Any:
        if Context.has_older_nodes:
            return pickler.whole(x)
        make, *arguments = self.call(x)
        return make, tuple(arguments), (self.fields, self.read(x)) if self.fields else None, None, None, set_fields

    def state(self, x: Any, digest: Callable[[Any], bytes]) -> Any:
        return (self.call(x)[1:], self.read(x)) if type(x) in self.types else None

    def digest(self, x: Any) -> Found:
        return full_name(type(x)), [("<made of>", self.call(x)[1:]), *zip(map(".".__add__, self.fields), self.read(x))]


@functools.cache
def _reader(names: tuple[str, ...]) -> Callable[[Any], tuple[Any, ...]]:
    return operator.attrgetter(*names) if len(names) > 1 else lambda x: tuple(getattr(x, it) for it in names)


class Memory(Kind):
    """Compiled objects list their blocks of memory here. No hook gives such a list."""

    types = ("cymem.cymem.Pool",)

    def children(self, pool: Any) -> Any:
        return ()


class Strings(_Made):
    """A store only grows, so the pickles of its earlier pieces are used again."""

    types = _classes(StringStore)

    def call(self, store: Any) -> tuple[Any, ...]:
        if (keys := _keys(store)) is None:
            return strings, pickle.dumps(list(store), 5)
        return strings, *(pickle.PickleBuffer(_piece(store, keys[at : at + _PIECE])) for at in range(0, len(keys), _PIECE))

    def state(self, store: Any, digest: Callable[[Any], bytes]) -> Any:
        return None if type(store) is not StringStore or (keys := _keys(store)) is None else xxh3_128_digest(keys)

    def digest(self, store: Any) -> Found:
        return f"strings {len(store)} {hash_of(_keys(store) or b'')}", []


def _keys(store: Any) -> memoryview | None:
    """The hashes of all strings, which lie in a vector. None for an empty store, and inside a memory zone."""
    for start, end in pairwise(words_of(store)):
        if end - start == 8 * len(store) > 0 and len(keys := memoryview(memory_at(start, end - start))) == end - start:
            return keys if keys.cast("Q")[0] == store[next(iter(store))] else None
    return None


def _piece(store: Any, keys: memoryview) -> bytes:
    return _recall(_PICKLES, _KEPT_PICKLES, xxh3_128_digest(keys), lambda: pickle.dumps(list(map(store.__getitem__, keys.cast("Q"))), 5))


def _recall(kept: dict[Any, Any], most: int, key: Any, make: Callable[[], Any]) -> Any:
    found = kept[key] = kept.pop(key) if key in kept else make()
    if len(kept) > most:
        del kept[next(iter(kept))]
    return found


class Tags(_Made):
    types, owners = _classes(Morphology), ("strings",)

    def call(self, tags: Any) -> tuple[Any, ...]:
        return unpickle_morphology, tags.strings, tuple(map(tags.strings.__getitem__, sorted(_table(tags).keys())))


class WordVectors(_Made):
    """The table of rows has most of a million numbers. It travels as an array, unless something else holds it too."""

    types, owners, fields = _classes(Vectors), ("data",), ("strings", "name")

    def children(self, x: Any) -> Any:
        is_hidden = _is_alone(x) and type(x) is Vectors
        return super().children(x) if is_hidden else gc.get_referents(x)

    def call(self, x: Any) -> tuple[Any, ...]:
        rows = _recall(_ROWS, _KEPT_ROWS, tables.version(x.key2row), lambda: _as_array(x.key2row)) if _is_alone(x) else x.key2row
        return vectors, x.data, rows, *_reader(_OF_VECTORS)(x)


def _is_alone(x: Any) -> bool:
    return sys.getrefcount(x.key2row) <= folding.ALONE


def _as_array(rows: dict[int, int]) -> Any:
    return numpy.array([numpy.fromiter(it, "u8", len(rows)) for it in (rows, rows.values())])


class Vocabulary(_Made):
    types, owners = _classes(Vocab), ("strings", "morphology", "lookups")
    fields = ("_vectors", "lex_attr_getters", "get_noun_chunks", "writing_system", "cfg")

    def call(self, x: Any) -> tuple[Any, ...]:
        return vocabulary, x.strings, x.morphology, x.lookups, _lexemes(x)


def _table(x: Any) -> Any:
    (table,) = (it for it in gc.get_referents(x) if type(it) is PreshMap)
    return table


def _lexemes(vocab: Any) -> Any:
    """A row for each. They are read in place, if the first one shows that its memory is as expected."""
    read, places = operator.attrgetter(*_OF_LEXEME), numpy.fromiter(_table(vocab).values(), "i8")
    size = 8 * (_IN_MEMORY[-1] + 1)
    if len(places) and len(first := memory_at(int(places[0]), size)) == size and not (places % 8).any():
        if tuple(numpy.frombuffer(first, "u8")[_IN_MEMORY].tolist()) == read(next(iter(vocab))):
            low, high = int(places.min()), int(places.max())
            memory = numpy.frombuffer((ctypes.c_char * (high - low + size)).from_address(low), "u8")
            return _in_order(memory[(places - low)[:, None] // 8 + _IN_MEMORY])
    return _in_order(numpy.array(list(map(read, vocab)), "u8").reshape(-1, len(_OF_LEXEME)))


def _in_order(rows: Any) -> Any:
    return rows[rows[:, _OF_LEXEME.index("orth")].argsort()]


class Document(_Made, Described):
    types, owners = _classes(Doc), ("vocab",)
    fields = (
        *"tensor cats user_data user_hooks user_token_hooks user_span_hooks spans.data noun_chunks_iterator".split(),
        *"sentiment has_unknown_spaces _vector _vector_norm _context".split(),
    )

    def call(self, x: Any) -> tuple[Any, ...]:
        return document, x.to_array(_OF_TOKEN).tobytes(), x.vocab

    def describe(self, x: Any) -> tuple[Any, ...]:
        return x.to_array(_OF_TOKEN).tobytes(), (document, x.vocab, *self.read(x))


class _View(_Made):
    def sharing(self, cls: type) -> Sharing:
        return Sharing.PARTS if cls in self.types else Sharing.OBJECT


class Word(_View, Described):
    types, owners = _classes(Token), ("doc",)

    def stays(self, x: Any) -> str | None:
        return None if x.i < len(x.doc) else "its document has become shorter"

    def call(self, x: Any) -> tuple[Any, ...]:
        return operator.getitem, x.doc, x.i

    def describe(self, x: Any) -> tuple[Any, ...]:
        return () if self.stays(x) else (b"", (token, x.doc, x.i))


class WordType(_View):
    types, owners = _classes(Lexeme), ("vocab",)

    def call(self, x: Any) -> tuple[Any, ...]:
        return Lexeme, x.vocab, x.orth


class Features(_View):
    types, owners = _classes(MorphAnalysis), ("vocab",)

    def call(self, x: Any) -> tuple[Any, ...]:
        return features, x.vocab, x.key


class Phrase(_Made, Described):
    types, owners = _classes(Span), ("doc",)
    fields = tuple("start end start_char end_char label kb_id id _vector _vector_norm".split())

    def call(self, x: Any) -> tuple[Any, ...]:
        return Span, x.doc, 0, 0

    def describe(self, x: Any) -> tuple[Any, ...]:
        return b"", (span, x.doc, *self.read(x))


class Phrases(_Made):
    types, owners, fields = _classes(SpanGroup), ("_doc_ref",), ("name", "attrs")

    def stays(self, x: Any) -> str | None:
        return "its document is gone" if x._doc_ref() is None else None

    def call(self, x: Any) -> tuple[Any, ...]:
        return span_group, x._doc_ref(), tuple(map(_reader(Phrase.fields[:7]), x))


# Payloads call these functions.


@stored("spacy.set_fields")
def set_fields(x: Any, state: tuple[tuple[str, ...], tuple[Any, ...]]) -> None:
    for path, value in zip(*state):
        holder, _, name = path.rpartition(".")
        setattr(getattr(x, holder) if holder else x, name, value)


@stored("spacy.strings")
def strings(*pieces: bytes) -> Any:
    return StringStore(it for piece in pieces for it in pickle.loads(piece))


@stored("spacy.vectors")
def vectors(data: Any, rows: Any, *options: Any) -> Any:
    made = Vectors(data=data, **dict(zip(_OF_VECTORS, options)))
    made.key2row = dict(zip(*rows.tolist())) if type(rows) is numpy.ndarray else rows
    if made.mode == "default":
        made._sync_unset()
    return made


@stored("spacy.vocabulary")
def vocabulary(store: Any, tags: Any, lookups: Any, lexemes: Any) -> Any:
    """Each new lexeme gets its attributes from functions, which here give the stored ones in turn."""
    made = unpickle_vocab(store, Vectors(), tags, None, pickle.dumps({}), lookups, None)
    columns = dict(zip(_OF_LEXEME, lexemes.T.tolist()))
    keys, flags, columns["id"] = columns.pop("orth"), columns.pop("flags"), columns.pop("rank")
    made.lex_attr_getters = {IDS[name.upper()]: functools.partial(next, iter(it)) for name, it in columns.items()}
    for key, bits in zip(keys, flags):
        made[key].flags = bits
    return made


@stored("spacy.document")
def document(memory: bytes, vocab: Any, *fields: Any) -> Any:
    table = numpy.frombuffer(memory, "u8").reshape(-1, len(_OF_TOKEN))
    words, spaces = table.T[:2].tolist()
    made = Doc(vocab, words, spaces)
    if table[:, 2].any():
        # Only a document with labels gets its children. That also sets the borders of its sentences, so the real ones come later.
        made.from_array([HEAD, DEP], table[:, [2, 0]])
    first = 3 if table[:, 3].any() else 4
    set_fields(made, (Document.fields, fields))
    return made.from_array(_OF_TOKEN[first:], table[:, first:])


@stored("spacy.token")
def token(_memory: bytes, doc: Any, at: int) -> Any:
    return doc[at]


@stored("spacy.span")
def span(_memory: bytes, doc: Any, *fields: Any) -> Any:
    set_fields(made := Span(doc, 0, 0), (Phrase.fields, fields))
    return made


@stored("spacy.features")
def features(vocab: Any, key: int) -> Any:
    return MorphAnalysis.from_id(vocab, key)


@stored("spacy.span_group")
def span_group(doc: Any, rows: tuple[tuple[int, ...], ...]) -> Any:
    return SpanGroup(doc, spans=[span(b"", doc, *it) for it in rows])
