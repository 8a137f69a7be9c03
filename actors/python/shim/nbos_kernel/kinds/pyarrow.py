"""Arrow: each slice of a column pickles the memory of the whole column. Here the slices of a group go on sharing it."""

from __future__ import annotations

import gc
import importlib
import os
import pickle
from collections.abc import Callable
from contextlib import suppress
from types import SimpleNamespace
from typing import Any

import pyarrow

from nbos_kernel.internal.kinds.attributes import Attributes, Recent
from nbos_kernel.internal.objects.layouts import IN_THIS_SCAN, WORTH_A_SEAL
from nbos_kernel.internal.project import renames
from nbos_kernel.internal.settings.opened import OPENED
from nbos_kernel.internal.settings.parquet_files import OPENINGS
from nbos_kernel.kinds.unpicklable import closed_copy
from nbos_kernel.objects import rebuild
from nbos_kernel.objects.digests import Shown, hash_of
from nbos_kernel.objects.kind import Call, Found, Kind, Sharing, full_name
from nbos_kernel.objects.pins import absent
from nbos_kernel.project.disks import DISKS
from nbos_kernel.stored import stored

# A smaller buffer costs less than a reference to it (bytes).
_WORTH_SHARING = 256
# A slice of so few bytes leaves behind a column of so many.
_PEEK, _LARGE = 1 << 16, 1 << 20
# The audit compares so many values at each end of an array.
_COMPARED = 5000


class DataType(Shown):
    """Arrow has one object for each simple type, which must not join all datasets that use it."""

    types, exact = ("pyarrow.lib.DataType", "pyarrow.lib.TimestampType"), True

    def sharing(self, cls: type) -> Sharing:
        return Sharing.NOTHING if full_name(cls) in self.types else Sharing.OBJECT

    def state(self, kind: Any, digest: Callable[[Any], bytes]) -> Any:
        return str(kind) if full_name(type(kind)) in self.types else None


class Table(Kind):
    types = (pyarrow.Table, pyarrow.RecordBatch)

    def state(self, table: Any, digest: Callable[[Any], bytes]) -> Any:
        return table.num_rows, digest(table.schema.serialize()), b"".join(_fingerprint(it, digest) for it in table.columns)


WORTH_A_SEAL.add(pyarrow.Table)


class Column(Kind):
    types = (pyarrow.ChunkedArray, pyarrow.Array)

    def state(self, column: Any, digest: Callable[[Any], bytes]) -> Any:
        if getattr(column, "__dict__", None):
            return None
        return str(kind) if full_name(type(kind := column.type)) in DataType.types else kind, _fingerprint(column, digest)


class Peek(Kind):
    """Each output such as ``table[:5]`` would cost a standby the memory of the whole table."""

    types, exact = (pyarrow.ChunkedArray,), True

    def reduce(self, pickler: Any, column: Any) -> Any:
        with suppress(pyarrow.ArrowException):  # some types cannot be measured or joined
            if len(column) <= _PEEK and column.get_total_buffer_size() > _LARGE and column.nbytes <= _PEEK:
                return pyarrow.chunked_array, ([pyarrow.concat_arrays([it]) for it in column.chunks], column.type)
        return pickler.whole(column)


def _fingerprint(column: Any, digest: Callable[[Any], bytes]) -> bytes:
    """Its memory may be that of an array of numpy, and change. Many slices may have one buffer, which a scan reads only once."""
    known, found = IN_THIS_SCAN.setdefault(id(_fingerprint), {}), []
    work = [it.__reduce__()[1][0] for it in getattr(column, "chunks", [column])]
    for _, length, _, offset, buffers, children, dictionary in work:
        work += filter(None, (*children, dictionary))
        found.append(b"%d,%d," % (offset, length))
        for it in filter(None, buffers):
            if (key := (it.address, it.size)) not in known:
                known[key] = digest(it), it
            found.append(known[key][0])
    return b"".join(found)


class Values(Kind):
    types = ("pyarrow.lib.Array",)

    def digest(self, values: Any) -> Found:
        """Equal arrays differ in their memory. One from Parquet has a bitmap of nulls even without any, and its copy has none."""
        shown = values.to_string(window=_COMPARED).encode()
        return f"{values.type} {len(values)} {values.null_count} {hash_of(shown)}", []


class Buffer(Kind):
    types, exact = ("pyarrow.lib.Buffer",), True

    def reduce(self, pickler: Any, buffer: Any) -> Any:
        reduced = buffer.__reduce_ex__(5)
        if buffer.size < _WORTH_SHARING:
            return reduced
        key = "arrow", buffer.address, buffer.size, buffer.is_mutable
        return reduced[0], (pickler.made.setdefault(key, (Call(reduced[0], *reduced[1]), buffer))[0],)


class ParquetFile(Recent):
    """A copy opens the file again, and takes the metadata of the original."""

    types, exact = ("pyarrow.parquet.core.ParquetFile",), True

    def children(self, file: Any) -> Any:
        return (file.metadata, *_without_reader(file).values()) if file in OPENINGS else vars(file).values()

    def stays(self, file: Any) -> str | None:
        if (opening := OPENINGS.get(file)) is None:
            return "it was not opened by a local path"
        if opening.options.get("decryption_properties") is not None:
            return "it has a key"
        with suppress(OSError):
            if file.closed or os.path.samestat(opening.file, os.stat(opening.path)):
                return None if file.closed else DISKS.why_it_stays(opening.path)
        return "its file was removed or replaced"

    def reduce(self, pickler: Any, file: Any) -> Any:
        path, _, options = OPENINGS[file]
        made = pickler.name, None if file.closed else OPENED.to_store(path), {**options, "metadata": file.metadata}
        return parquet_file, made, _without_reader(file), None, None, rebuild.set_state

    def digest(self, file: Any) -> Found:
        return f"ParquetFile {file.closed} {file.schema_arrow}", [(".metadata", file.metadata), (".__dict__", _without_reader(file))]


def _without_reader(file: Any) -> dict[str, Any]:
    return {name: it for name, it in vars(file).items() if name != "reader"}


class Metadata(Kind):
    """The metadata of a row group, of one of its columns, and the statistics of that column. Each holds the one before it."""

    types = tuple(f"pyarrow._parquet.{it}" for it in ("RowGroupMetaData", "ColumnChunkMetaData", "Statistics"))

    def reduce(self, pickler: Any, part: Any) -> Any:
        name, owner = type(part).__name__, gc.get_referents(part)[-1]
        if name == "Statistics":
            return getattr, (owner, "statistics")
        if name == "RowGroupMetaData":
            return type(owner).row_group, part.__reduce__()[1]
        (place,) = (it for it in range(owner.num_columns) if owner.column(it).path_in_schema == part.path_in_schema)
        return type(owner).column, (owner, place)


class ParquetWriter(Attributes):
    """A closed writer is asked for nothing but the metadata of its file."""

    types, exact = ("pyarrow.parquet.core.ParquetWriter",), True

    def stays(self, writer: Any) -> str | None:
        return "it is not closed yet" if vars(writer).get("is_open", True) else None

    def attributes(self, writer: Any) -> dict[str, Any]:
        if self.stays(writer):
            return dict(vars(writer))
        make, arguments = closed_copy(pyarrow.MockOutputStream)
        handle = writer.file_handle and Call(make, *arguments)
        # The size of a footer is known only to metadata that was read, so the check of copies gets the bytes.
        compiled = Call(pickle.loads, pickle.dumps(SimpleNamespace(metadata=writer.writer.metadata), 5))
        return {**vars(writer), "writer": compiled, "file_handle": handle}


@stored("pyarrow.parquet_file")
def parquet_file(variable: str, path: str | None, options: dict[str, Any]) -> Any:
    """A closed file has no `path`."""
    cls = importlib.import_module("pyarrow.parquet").ParquetFile
    try:
        file = cls(os.devnull if path is None else OPENED.to_open(path), **options)
    except OSError as error:
        return absent(variable, "ParquetFile", f"{renames.to_open(path or '')}: {error}")
    if path is None:
        file.close()
    return file
