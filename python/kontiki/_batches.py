"""The mapper and reducer of a batch job, whose functions take and return Arrow tables.

It is shipped with such jobs. `docs/internals/mapreduce-data.md` describes the frames on its pipes.
Arrays cross to and from NumPy as buffers, because PyArrow's own conversions import pandas.
"""

import base64
import contextlib
import io
import itertools
import json
import os
import pickle
import re
import struct
import subprocess
import sys
import tempfile
import uuid
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import IO, Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from numpy.typing import NDArray

# A table's number among the job's tables, and some of its rows.
Part = tuple[int, pa.Table]
Hashes = NDArray[np.uint64]

HEADER = struct.Struct("<QQ")
# Tables are shuffled in pieces of about this size. The engine takes at most 64 MiB.
FRAME_BYTES = 4 << 20
DECODED_ROWS_MAX = 128 << 10
# The estimated size of a value that is not decoded yet.
VALUE_BYTES = 8
# Hashing takes 24 bytes for each byte of text.
HASHED_BYTES = 1 << 20
# The files into which a partition is divided if it exceeds the batch size.
FAN_OUT = 16
# A result with so many times fewer rows than its batch costs little to sort.
SMALL_RESULT = 16

_UNITS = {3: "ms", 6: "us", 9: "ns"}
_VIEWS = {pa.string_view(): pa.large_string(), pa.binary_view(): pa.large_binary()}
# The types that DuckDB exports as text.
_LOSSY = re.compile("UUID|JSON")
_BYTES = (pa.string(), pa.large_string(), pa.binary(), pa.large_binary())


def read_frames(source: IO[bytes]) -> Iterator[tuple[int, bytes]]:
    while header := source.read(HEADER.size):
        number, length = HEADER.unpack(header)
        yield number, source.read(length)


def write_frame(out: IO[bytes], number: int, data: Any) -> None:
    out.write(HEADER.pack(number, len(data)))
    out.write(data)


def _to_ipc(table: pa.Table) -> pa.Buffer:
    sink = pa.BufferOutputStream()
    with pa.ipc.new_stream(sink, table.schema) as writer:
        writer.write_table(table)
    return sink.getvalue()


def _write_table(out: IO[bytes], number: int, table: pa.Table) -> None:
    half = table.slice(0, len(table) // 2)
    # Halving does not shrink a dictionary, which every frame has whole.
    excess = table.nbytes - FRAME_BYTES
    if len(half) and excess > 0 and excess > table.slice(0, 1).nbytes:
        _write_table(out, number, half)
        _write_table(out, number, table.slice(len(half)))
    else:
        write_frame(out, number, _to_ipc(table))


def _read_tables(source: IO[bytes], stride: int = 1) -> Iterator[Part]:
    for number, data in read_frames(source):
        _report(f"read {len(data)} bytes")
        yield number // stride, pa.ipc.open_stream(data).read_all()


def _report(status: str) -> None:
    os.write(2, f"reporter:status:{status}\n".encode())


def concat(tables: list[pa.Table]) -> pa.Table:
    """One table. Empty ones count only if all are, because pandas guesses their types."""
    filled = [table for table in tables if len(table)]
    if not filled:
        return max(tables, key=lambda table: table.num_columns) if tables else pa.table({})
    return pa.concat_tables(filled, promote_options="permissive")


def _arrow_type(planned: dict[str, Any], kind: str = "text") -> pa.DataType:
    match name := planned["name"]:
        case "inferred":
            return {"number": pa.int64(), "boolean": pa.bool_()}.get(kind, pa.string())
        case "integer":
            return pa.type_for_alias(
                f"{'int' if planned['is_signed'] else 'uint'}{planned['bits']}"
            )
        case "decimal":
            decimal = pa.decimal128 if planned["precision"] <= 38 else pa.decimal256
            return decimal(planned["precision"], planned["scale"])
        case "time":
            return (pa.time32 if planned["digits"] == 3 else pa.time64)(_UNITS[planned["digits"]])
        case "timestamp":
            return pa.timestamp(_UNITS[planned["digits"]], "UTC" if planned["is_utc"] else None)
        case "uuid":
            return pa.uuid()
        case "list":
            return pa.list_(_arrow_type(planned["element"]))
        case "map":
            return pa.map_(_arrow_type(planned["key"]), _arrow_type(planned["value"]))
        case "struct":
            return pa.struct([(key, _arrow_type(member)) for key, member in planned["fields"]])
    return pa.type_for_alias(
        {"text": "string", "number": "double", "date": "date32"}.get(name, name)
    )


def _parse(texts: Any, target: pa.DataType) -> Any:
    """The values that the engine spells as these strings."""
    import pyarrow.compute as pc

    if pa.types.is_nested(target):
        exact = json.JSONDecoder(parse_float=str, parse_int=str).decode
        return _from_json([text and exact(text) for text in texts.to_pylist()], target)
    if target in (pa.binary(), pa.uuid()):
        decode: Any = base64.b64decode if target == pa.binary() else lambda it: uuid.UUID(it).bytes
        return pa.array([text and decode(text) for text in texts.to_pylist()], target)
    if pa.types.is_time(target):
        return pc.utf8_replace_slice(texts, 0, 0, "1970-01-01 ").cast("timestamp[ns]").cast(target)
    if pa.types.is_timestamp(target):
        return pc.replace_substring(texts, " +", "+").cast(target)
    return texts if target == pa.string() else pc.ascii_trim_whitespace(texts).cast(target)


def _from_json(values: list[Any], target: pa.DataType) -> pa.Array:
    """Nested values in the JSON output of a built-in job, with numbers as strings."""
    if not pa.types.is_nested(target):
        return _parse(pa.array(values).cast(pa.string()), target)
    mask = pa.array([value is None for value in values], pa.bool_())
    values = [value or {} for value in values]
    if pa.types.is_struct(target):
        members = [_from_json([one.get(it.name) for one in values], it.type) for it in target]
        return pa.StructArray.from_arrays(members, fields=list(target), mask=mask)
    offsets = pa.array(itertools.accumulate(map(len, values), initial=0), pa.int32())
    inner = [element for value in values for element in value]
    if pa.types.is_map(target):
        items = _from_json([item for one in values for item in one.values()], target.item_type)
        keys = _from_json(inner, target.key_type)
        return pa.MapArray.from_arrays(offsets, keys, items, mask=mask)
    return pa.ListArray.from_arrays(offsets, _from_json(inner, target.value_type), mask=mask)


class RowGroup(NamedTuple):
    """Rows of a Parquet file for DuckDB to scan, with the attributes of a table."""

    path: Path
    # None in a copy, which has only these rows.
    first_row: int | None
    num_rows: int
    nbytes: int
    # The columns, and the file unless it is a copy.
    schema: tuple[tuple[str, ...], Path | None]


class Source:
    """Decodes the frames of one input file to the columns of its table."""

    def __init__(self, description: dict[str, Any]) -> None:
        self.table: int = description["table"]
        self.location: str = description["location"]
        self.partitions = dict(description["partitions"])
        self.is_parquet = description["parquet"] is not None
        self.in_place = iter(description.get("in_place", ()))
        self.link: Path | None = None
        self.planned = {column["name"]: column for column in description["columns"]}
        self.stored = {column["name"]: column for column in description["parquet"] or ()}
        self.is_as_planned = all(self.stored.get(it["name"]) == it for it in self.planned.values())
        self.schema = pa.schema(
            (it["name"], _arrow_type(it["type"], it["kind"])) for it in description["columns"]
        )

    def row_group(self, rows: int, data: bytes, spare: Path) -> RowGroup:
        """The next frame for DuckDB, which may take a file at the path `spare`."""
        first, size = next(self.in_place, (None, len(data)))
        if first is None:
            spare.write_bytes(data)
        elif self.link is None:
            # DuckDB would find patterns and partitions in the file's own path.
            self.link = spare
            spare.symlink_to(self.location)
        size = max(size, rows * len(self.schema) * VALUE_BYTES)
        return RowGroup(self.link or spare, first, rows, size, (tuple(self.planned), self.link))

    def decode(self, rows: int, data: bytes, batch_bytes: int) -> Iterator[pa.Table]:
        if not self.is_parquet:
            yield self.assemble(self.read_csv(data), rows)
        elif not self.stored.keys() & self.planned.keys():
            yield self.assemble({}, rows)
        else:
            yield from self.read_parquet(rows, pa.py_buffer(data), batch_bytes)

    def read_csv(self, data: bytes) -> dict[str, Any]:
        from pyarrow import csv

        names = self.schema.names
        table = csv.read_csv(
            pa.py_buffer(data),
            csv.ReadOptions(use_threads=False, block_size=len(data) + 1, column_names=names),
            csv.ParseOptions(newlines_in_values=True, ignore_empty_lines=False),
            csv.ConvertOptions(
                column_types=dict.fromkeys(names, pa.string()),
                null_values=[""],
                strings_can_be_null=True,
                quoted_strings_can_be_null=False,
            ),
        )
        return dict(zip(names, table.columns, strict=True))

    def read_parquet(self, rows: int, data: pa.Buffer, batch_bytes: int) -> Iterator[pa.Table]:
        metadata = pq.read_metadata(pa.BufferReader(data))
        # Parquet lacks time zones, durations and categories. PyArrow restores them from the
        # writer's schema only if a file has all its columns.
        saved = (metadata.metadata or {}).get(b"ARROW:schema")
        fields = pa.ipc.read_schema(pa.py_buffer(base64.b64decode(saved))) if saved else ()
        types = {it.name: it.type for it in fields if it.name in self.planned}
        coded = [name for name in types if pa.types.is_dictionary(types[name])]
        file = pq.ParquetFile(pa.BufferReader(data), metadata=metadata, read_dictionary=coded)
        fitting = rows * batch_bytes // max(metadata.row_group(0).total_byte_size, 1)
        for batch in file.iter_batches(min(fitting + 1, DECODED_ROWS_MAX), use_threads=False):
            columns = dict(zip(batch.schema.names, batch.columns, strict=True))
            for name, target in types.items():
                if columns[name].type != target and "_view" not in str(target):
                    values = columns[name].dictionary_encode() if name in coded else columns[name]
                    columns[name] = values.cast(target)
            yield self.assemble(columns, len(batch))

    def assemble(self, columns: dict[str, Any], rows: int) -> pa.Table:
        arrays = []
        for field in self.schema:
            try:
                arrays.append(self.column(field, columns.get(field.name), rows))
            except (pa.ArrowInvalid, pa.ArrowNotImplementedError) as error:
                raise ValueError(
                    f"{self.location}: the column {field.name!r} is not of the type {field.type}"
                    f" ({error}): declare its type with schema="
                ) from None
        return pa.Table.from_arrays(arrays, names=self.schema.names)

    def column(self, field: pa.Field, values: Any, rows: int) -> Any:
        if values is None:
            text = pa.array([self.partitions.get(field.name)], pa.string())
            return _parse(text, field.type).take(np.zeros(rows, np.int8))
        planned, stored = self.planned[field.name], self.stored.get(field.name)
        is_guess = planned["type"]["name"] in ("inferred", "number")
        if stored and (stored == planned or (is_guess and stored["kind"] == planned["kind"])):
            return values
        return _parse(values, field.type) if values.type == pa.string() else values.cast(field.type)


def _family(kind: pa.DataType) -> str | None:
    """Equal values of one family have equal hashes. Those of a nested type have none."""
    if pa.types.is_dictionary(kind):
        return _family(kind.value_type)
    if isinstance(kind, pa.BaseExtensionType):
        return _family(kind.storage_type)
    if kind in _BYTES or kind in _VIEWS or pa.types.is_fixed_size_binary(kind):
        return "text"
    if pa.types.is_nested(kind) or pa.types.is_interval(kind):
        return None
    return "times" if pa.types.is_temporal(kind) else "numbers"


def _numbers(array: pa.Array, dtype: Any, more: int = 0) -> Any:
    return np.frombuffer(array.buffers()[1], dtype, array.offset + len(array) + more)[
        array.offset :
    ]


def _mix(hashes: Hashes) -> Hashes:
    """Spreads every bit over all others, in place."""
    for _ in range(2):
        hashes ^= hashes >> np.uint64(32)
        hashes *= np.uint64(0x9E3779B97F4A7C15)
    return hashes


def _hash_bytes(array: pa.Array) -> Hashes:
    offsets = _numbers(array, np.int64, 1)
    start, offsets = offsets[0], offsets - offsets[0]
    if offsets[-1] > HASHED_BYTES and (half := len(array) // 2):
        return np.concatenate([_hash_bytes(array[:half]), _hash_bytes(array[half:])])
    terms = np.arange(1, offsets[-1] + 1) - np.repeat(offsets[:-1], np.diff(offsets))
    terms <<= 8
    terms |= np.frombuffer(array.buffers()[2] or b"", np.uint8)[start : start + len(terms)]
    sums = np.zeros(len(terms) + 1, np.uint64)
    np.cumsum(_mix(terms.view(np.uint64)), out=sums[1:])
    return np.asarray(np.diff(sums[offsets]), np.uint64)


def _hash(array: pa.Array) -> Hashes:
    """Depends on the values alone: an engine may choose another type for each batch."""
    kind = array.type
    if pa.types.is_dictionary(kind):
        return _hash(
            array.dictionary.cast(_VIEWS.get(kind.value_type, kind.value_type)).take(array.indices)
        )
    if isinstance(kind, pa.BaseExtensionType):
        return _hash(array.storage)
    if _family(kind) == "text":
        hashes = _hash_bytes(array.cast(pa.large_binary()))
    elif _family(kind) == "times":
        unit = pa.duration if pa.types.is_duration(kind) else pa.timestamp
        common = pa.time64("us") if pa.types.is_time(kind) else unit("us")
        hashes = _numbers(array.cast(common, safe=False), np.uint64)
    else:
        # Only by way of text does a decimal round to the same float at every scale.
        exact = array.cast(pa.string()) if pa.types.is_decimal(kind) else array
        floats = _numbers(exact.cast(pa.float64(), safe=False), np.float64) + 0.0
        # pandas has NaN for null.
        floats[np.isnan(floats)] = 0
        hashes = floats.view(np.uint64)
    if array.null_count:
        hashes = hashes * _numbers(array.is_valid().cast(pa.uint8()), np.uint8)
    return hashes


def _hash_rows(table: pa.Table, names: Iterable[str], seed: int = 0) -> Hashes:
    hashes = np.full(len(table), seed, np.uint64)
    for name in names if len(table) else ():
        hashes += np.concatenate([_hash(chunk) for chunk in table[name].chunks if len(chunk)])
        _mix(hashes)
    return hashes


def _take(table: pa.Table, rows: Any) -> pa.Table:
    return table.take(pa.Array.from_buffers(pa.int64(), len(rows), [None, pa.py_buffer(rows)]))


def partition(table: pa.Table, names: list[str], count: int, seed: int = 0) -> list[pa.Table]:
    """Divides rows by a hash of some columns, and keeps their order."""
    hashes = _hash_rows(table, names if count > 1 else (), seed)
    hashes >>= np.uint64(32)
    hashes *= np.uint64(count)
    hashes >>= np.uint64(32)
    targets = hashes.astype(np.min_scalar_type(count))
    # Copying also clears the bytes behind nulls, which would differ between attempts.
    ordered = _take(table, np.argsort(targets, kind="stable"))
    counts = np.bincount(hashes.view(np.int64), minlength=count)
    ends = itertools.accumulate(counts.tolist(), initial=0)
    return [ordered.slice(start, end - start) for start, end in itertools.pairwise(ends)]


def _call(function: Any, *tables: Any, **named: Any) -> pa.Table | None:
    """The result of a function, or of a command that reads and writes Arrow IPC streams."""
    _report("calling a function")
    if not callable(function):
        streams = b"".join(_to_ipc(_to_table(it)) for it in [*tables, *named.values()])
        output = subprocess.run(function, input=streams, stdout=subprocess.PIPE, check=True).stdout
        return _to_table(pa.ipc.open_stream(output) if output else None)
    return _to_table(function(*tables, **named))


def _to_table(result: Any) -> pa.Table | None:
    if result is None:
        return None
    if hasattr(type(result), "to_frame"):
        result = result.to_frame()
    if hasattr(type(result), "iloc"):
        # An index without a name only numbers the rows.
        frame = result.reset_index() if any(result.index.names) else result
        table = pa.Table.from_pandas(frame, preserve_index=False)
    elif hasattr(type(result), "lazy"):
        table = result.lazy().collect().to_arrow()
    elif hasattr(type(result), "__arrow_c_stream__"):
        table = pa.RecordBatchReader.from_stream(result).read_all()
        if type(result).__name__ == "DuckDBPyRelation":
            for at, kind in enumerate(result.types):
                if _LOSSY.search(str(kind)):
                    chunks = table[at].chunks or [pa.nulls(0, table[at].type)]
                    column = pa.chunked_array([_restore(chunk, kind) for chunk in chunks])
                    table = table.set_column(at, table.field(at).name, column)
    elif isinstance(result, dict):
        table = pa.table(result)
    else:
        raise TypeError(f"a batch function must return a table or None, not {result!r:.200}")
    columns = [it.cast(_VIEWS[it.type]) if it.type in _VIEWS else it for it in table.columns]
    return pa.Table.from_arrays(columns, names=table.schema.names)


def _restore(array: pa.Array, kind: Any) -> pa.Array:
    """Gives a whole array from DuckDB the UUID and JSON types of its column, at any depth.

    `arrow_lossless_conversion` would miss a function's own connections, and make booleans and sums
    of integers opaque to other engines.
    """
    if isinstance(array, pa.ExtensionArray) or not _LOSSY.search(str(kind)):
        return array
    if str(kind) == "JSON":
        return pa.ExtensionArray.from_storage(pa.json_(), array.cast(pa.string()))
    if kind.id == "uuid":
        digits = "".join(text or "0" * 32 for text in array.to_pylist()).replace("-", "")
        buffers = [array.buffers()[0], pa.py_buffer(bytes.fromhex(digits))]
        return pa.Array.from_buffers(pa.uuid(), len(array), buffers)
    if kind.id not in ("struct", "map", "list", "array"):
        return array
    kinds, mask = [child for _, child in kind.children], array.is_null()
    if kind.id == "struct":
        members = [_restore(array.field(at), child) for at, child in enumerate(kinds)]
        return pa.StructArray.from_arrays(members, array.type.names, mask=mask)
    if kind.id == "array":
        return type(array).from_arrays(_restore(array.values, kinds[0]), kinds[1], mask=mask)
    inner = [array.keys, array.items] if kind.id == "map" else [array.values]
    return type(array).from_arrays(array.offsets, *map(_restore, inner, kinds), mask=mask)


class OutputFile(io.RawIOBase):
    """The task's output, as frames."""

    def __init__(self, out: IO[bytes]) -> None:
        self.out = out

    def write(self, data: Any) -> int:
        for start in range(0, len(data), FRAME_BYTES):
            write_frame(self.out, 0, data[start : start + FRAME_BYTES])
        return len(data)

    def writable(self) -> bool:
        return True


def configure_duckdb() -> None:
    """A slot is one CPU. More threads would also make the order of rows and sums vary."""
    import duckdb

    duckdb.execute("set threads = 1; set enable_progress_bar = false")
    # It would keep every row group in memory.
    duckdb.execute("set enable_external_file_cache = false")
    # Older versions have neither the setting nor these threads.
    with contextlib.suppress(duckdb.CatalogException):
        duckdb.execute("set async_threads = 0")


class Task:
    """One map or reduce task."""

    def __init__(self, job: dict[str, Any], out: IO[bytes]) -> None:
        self.mappers, self.reducer = pickle.loads(job["functions"])
        self.names: list[str] = job["tables"]
        self.keys: list[list[str]] = job["partition_by"]
        self.batch_bytes: int = job["batch_bytes"]
        self.is_duckdb: bool = job["batches"] == "duckdb"
        self.out = out
        settings = ("task_partition", "job_maps", "job_reduces")
        self.number, self.maps, self.reduces = (
            int(os.environ[f"mapreduce_{it}"]) for it in settings
        )
        if self.is_duckdb or "duckdb" in sys.modules:
            configure_duckdb()

    def map(self, source: IO[bytes]) -> None:
        # Every reduce task learns the columns, even if it gets no rows.
        is_first = True
        for number, rows, batch in self.batches(source):
            mapper, keys = self.mappers[number], self.keys[number]
            result = _to_table(batch) if mapper is None else _call(mapper, batch)
            if result is None:
                continue
            hashable = [field.name for field in result.schema if _family(field.type)]
            if len(result) and not set(keys) <= set(hashable):
                raise ValueError(
                    f"partition_by names {keys}; the mapper's flat columns are {hashable}"
                )
            if self.reducer is None:
                parts = [result.slice(0, 0)] * self.reduces
                parts[self.number * self.reduces // self.maps] = partition(result, [], 1)[0]
            else:
                # Attempts must agree, but hash aggregates come in any order, as do Polars' joins.
                if len(result) * SMALL_RESULT <= rows or "polars" in sys.modules:
                    result = _take(result, np.argsort(_hash_rows(result, hashable), kind="stable"))
                parts = partition(result, keys, self.reduces)
            for target, part in enumerate(parts):
                if len(part) or is_first:
                    _write_table(self.out, number * self.reduces + target, part)
            is_first = False

    def batches(self, source: IO[bytes]) -> Iterator[tuple[int, int, Any]]:
        """The table's number, a row count and the mapper's argument: at least one, with columns."""
        held: list[Any] = []
        size = count = 0
        with tempfile.TemporaryDirectory(dir=".") as directory:
            spares = Path(os.path.relpath(directory))
            for serial, (rows, data) in enumerate(read_frames(source)):
                if rows == 0:
                    file = Source(json.loads(data))
                    if self.is_duckdb and "decimal256(" in str(file.schema.types):
                        raise TypeError("DuckDB rounds decimals over 38 digits: use batches=True")
                    continue
                pieces: Iterable[Any] = file.decode(rows, data, self.batch_bytes)
                if self.is_duckdb and file.is_as_planned:
                    pieces = [file.row_group(rows, data, spares / f"{serial}.parquet")]
                for piece in pieces:
                    if held and (
                        size + piece.nbytes > self.batch_bytes or piece.schema != held[0].schema
                    ):
                        with self.opened(held) as batch:
                            yield file.table, count, batch
                        held, size, count = [], 0, 0
                    held.append(piece)
                    size, count = size + piece.nbytes, count + piece.num_rows
            if len(file.schema):
                with self.opened(held or [file.schema.empty_table()]) as batch:
                    yield file.table, count, batch

    @contextlib.contextmanager
    def opened(self, pieces: list[Any]) -> Iterator[Any]:
        """Tables or row groups as one batch."""
        if not isinstance(pieces[0], RowGroup):
            yield self.argument(pa.concat_tables(pieces))
            return
        import duckdb

        columns, link = pieces[0].schema
        names = ", ".join('"{}"'.format(name.replace('"', '""')) for name in columns)
        # A large file's footer is read once. Those of copies would only fill the memory.
        duckdb.execute(f"set parquet_metadata_cache = {link is not None}")
        if link:
            start, end = pieces[0].first_row, pieces[-1].first_row + pieces[-1].num_rows
            yield duckdb.sql(f"""select {names} from read_parquet('{link}', file_row_number = true)
                where file_row_number >= {start} and file_row_number < {end}""")
            return
        yield duckdb.sql(f"select {names} from read_parquet({[str(it.path) for it in pieces]})")
        for piece in pieces:
            piece.path.unlink()

    def argument(self, table: pa.Table) -> Any:
        return sys.modules["duckdb"].from_arrow(table) if self.is_duckdb else table

    def reduce(self, source: IO[bytes]) -> None:
        parts = _read_tables(source, self.reduces)
        if self.reducer is None:
            self.write(table for _, table in parts)
        else:
            self.write(map(self.reduced, self.groups(self.checked(parts))))

    def checked(self, parts: Iterator[Part]) -> Iterator[Part]:
        """Refuses keys that an engine might compare as equal although their hashes differ."""
        families: dict[int, str | None] = {}
        for number, table in parts:
            for at, name in enumerate(self.keys[number] if len(table) else ()):
                family = _family(table[name].type)
                if (
                    table[name].null_count < len(table)
                    and families.setdefault(at, family) != family
                ):
                    raise TypeError(
                        f"the key {name!r} has {family} and {families[at]}: cast it in the mapper"
                    )
            yield number, table

    def groups(self, parts: Iterator[Part], depth: int = 1) -> Iterator[list[Part]]:
        """Divides a partition into batches of whole keys, on disk as a Grace hash join does."""
        held, size = [], 0
        for number, table in parts:
            held.append((number, table))
            size += table.nbytes
            if size > self.batch_bytes and self.keys[0]:
                break
        else:
            yield held
            return
        with contextlib.ExitStack() as stack:
            files = [stack.enter_context(tempfile.TemporaryFile(dir=".")) for _ in range(FAN_OUT)]
            empty: dict[int, pa.Table] = {}
            # A few hashes of each file's keys. A file with only one cannot be divided.
            seen: list[set[int]] = [set() for _ in files]
            for number, table in itertools.chain((held.pop(0) for _ in range(len(held))), parts):
                keys = self.keys[number]
                if len(table) or number not in empty:
                    empty[number] = pa.Table.from_batches([], table.schema)
                for file, hashes, part in zip(
                    files, seen, partition(table, keys, FAN_OUT, depth), strict=True
                ):
                    if len(part):
                        _write_table(file, number, part)
                    if len(part) and len(hashes) < 2:
                        found = _hash_rows(part, keys)
                        hashes.update((int(found.min()), int(found.max())))
            for file, hashes in zip(files, seen, strict=True):
                file.seek(0)
                own = itertools.chain(empty.items(), _read_tables(file))
                if len(hashes) > 1:
                    yield from self.groups(own, depth + 1)
                elif hashes:
                    yield list(own)
                file.close()

    def reduced(self, parts: list[Part]) -> pa.Table | None:
        if not parts:
            return None
        tables = [concat([it for own, it in parts if own == at]) for at in range(len(self.keys))]
        if self.is_duckdb and not all(table.num_columns for table in tables):
            raise ValueError("a relation needs columns: have mappers return no rows, not None")
        tables = list(map(self.argument, tables))
        if self.names:
            return _call(self.reducer, **dict(zip(self.names, tables, strict=True)))
        return _call(self.reducer, *tables)

    def write(self, results: Iterable[pa.Table | None]) -> None:
        """Writes one Parquet file, with the types of its first batch of results."""
        writer = None
        for table in self.coalesced(result for result in results if result is not None):
            if writer is None:
                writer = pq.ParquetWriter(OutputFile(self.out), table.schema)
            try:
                table = table if table.schema == writer.schema else table.cast(writer.schema)
            except (ValueError, NotImplementedError) as error:
                raise TypeError(
                    "every result must have the same columns and types, but one has"
                    f"\n{writer.schema}\nand another\n{table.schema}"
                ) from error
            writer.write_table(table, DECODED_ROWS_MAX)
            write_frame(self.out, len(table), b"")
        assert writer is not None
        writer.close()

    def coalesced(self, tables: Iterable[pa.Table]) -> Iterator[pa.Table]:
        """At least one table, and no empty one beside others."""
        held: list[pa.Table] = []
        size = 0
        for table in tables:
            if size >= self.batch_bytes and len(table):
                yield concat(held)
                held, size = [], 0
            held.append(table)
            size += table.nbytes if len(table) else 0
        yield concat(held)
