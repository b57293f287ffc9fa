"""The mapper and reducer of a batch job, whose functions take and return Arrow tables.

It is shipped with such jobs. `docs/internals/mapreduce-data.md` describes the frames on its pipes.
Arrays cross to and from NumPy as buffers, because PyArrow's own conversions import pandas.
"""

import base64
import contextlib
import fcntl
import functools
import hashlib
import itertools
import json
import os
import pickle
import re
import shutil
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Callable, Iterable, Iterator
from decimal import MAX_PREC, Context, Decimal
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from numpy.typing import NDArray

if TYPE_CHECKING or __package__:
    from . import _pipes as pipes
    from . import _schemas as schemas
else:
    import kontiki_pipes as pipes
    import kontiki_schemas as schemas
if TYPE_CHECKING:
    from ._opens import DataPaths

# A table's number among the job's tables, and some of its rows.
Part = tuple[int, pa.Table]
Frames = Iterator[tuple[int, bytes]]
Tasks = Iterator[tuple[dict[str, Any], Frames]]
Hashes = NDArray[np.uint64]

# Without a reducer, the mappers' schemas sort before their rows, as if they were another table.
SCHEMAS, ROWS = 0, 1
# The metadata of an empty table among the rows, which begins an output file with this name.
FILE_NAME = b"kontiki:name"
# The variable with the least decoded size of a result file. Only jobs without a reducer have it.
RESULT_BYTES_MIN = "mapreduce_job_result_bytes_min"
# The variable that places the tasks which a resumed job has added among the earlier ones.
RANKS = "mapreduce_job_ranks"
# The bit of a frame's number that announces a result file. The engine shuffles its descriptor.
FILE_FRAME = 1 << 63
# So many small results are combined, because each takes far more memory than its rows.
HELD_TABLES_MAX = 1_024
# The rows that are decoded to learn the size of a file's strings and lists.
PROBED_ROWS = 64
# From here on, a double has too few digits for cents, and soon for integers.
LARGE_NUMBER = 1e13
_EXACT = Context(prec=MAX_PREC)
# A reduce task holds a frame of each map task while it merges them, so many tasks write smaller
# frames, down to a size that is still worth its overhead.
MERGED_BYTES, FRAME_BYTES_MIN = 64 << 20, 512 << 10
# Parquet is read in pieces of this size, instead of a whole column at once.
READ_BYTES = 64 << 10
DECODED_ROWS_MAX = 128 << 10
# A column whose distinct values exceed this gives up its dictionary for the rest of a row group.
DICTIONARY_BYTES_MAX = 128 << 10
# The estimated size of a value that is not decoded yet.
VALUE_BYTES = 8
# Hashing takes 24 bytes for each byte of text.
HASHED_BYTES = 1 << 20
# The files into which a partition is divided if it exceeds the batch size.
FAN_OUT = 16
# A result with so many times fewer rows than its batch costs little to sort.
SMALL_RESULT = 16
# In an error, this makes the engine read the whole table, and run the job again with its types.
LATE_SURPRISE = "the table's first rows did not show this"
# Earlier versions cannot read a Parquet file with a null in place of a list of a fixed size.
READS_NULL_VECTORS = int(pa.__version__.split(".")[0]) >= 26

_UNITS = {3: "ms", 6: "us", 9: "ns"}
_VIEWS = {pa.string_view(): pa.large_string(), pa.binary_view(): pa.large_binary()}
# An input's name, without the prefix that an earlier job gave it and without its extensions.
_NAME = re.compile(r"^mr-out-\d*-?|(\.(parquet|csv|tsv|jsonl|ndjson|gz|zst|lz4|bz2))+$")
# The types that DuckDB exports as text.
_LOSSY = re.compile("UUID|JSON")
_BYTES = (pa.string(), pa.large_string(), pa.binary(), pa.large_binary())


def _to_ipc(table: pa.Table) -> pa.Buffer:
    sink = pa.BufferOutputStream()
    with pa.ipc.new_stream(sink, table.schema) as writer:
        writer.write_table(table)
    return sink.getvalue()


def _write_table(
    out: IO[bytes], number: int, table: pa.Table, frame_bytes: int = pipes.FRAME_BYTES
) -> None:
    half = table.slice(0, len(table) // 2)
    # Halving does not shrink a dictionary, which every frame has whole.
    excess = table.nbytes - frame_bytes
    if len(half) and excess > 0 and excess > table.slice(0, 1).nbytes:
        _write_table(out, number, half, frame_bytes)
        _write_table(out, number, table.slice(len(half)), frame_bytes)
    else:
        pipes.write_frame(out, number, _to_ipc(table))


def _read_tables(frames: Frames, stride: int = 1) -> Iterator[Part]:
    for number, data in frames:
        pipes.report(f"read {len(data)} bytes")
        yield number // stride, pa.ipc.open_stream(data).read_all()


def _joined(parts: Iterable[Part]) -> Iterator[Part]:
    """Joins small neighbors, so that dividing them again and again does not leave single rows."""
    for (number, _), run in itertools.groupby(parts, lambda it: (it[0], it[1].schema)):
        for table in _coalesced((it for _, it in run), pipes.FRAME_BYTES):
            yield number, table


def _coalesced(tables: Iterable[pa.Table], size_min: int) -> Iterator[pa.Table]:
    """Joins tables of one schema until they have this many bytes."""
    held: list[pa.Table] = []
    size = 0
    for table in tables:
        held.append(table)
        size += table.nbytes
        if size >= size_min:
            yield pa.concat_tables(held)
            held, size = [], 0
    if held:
        yield pa.concat_tables(held)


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


class _Number(str):
    """A JSON number, with all its digits."""


def _parse(texts: Any, target: pa.DataType) -> Any:
    """The values that the engine spells as these strings."""
    import pyarrow.compute as pc

    if pa.types.is_nested(target):
        # Arrow refuses what it would have to convert, and only the slow reader names a misfit or
        # notices a number that is rounded.
        if len(texts) and _is_native_json(target):
            with contextlib.suppress(pa.ArrowInvalid):
                array = _read_json(texts, target)
                if not _has_large_double(array):
                    return array
        exact = json.JSONDecoder(
            parse_float=_Number, parse_int=_Number, parse_constant=_Number
        ).decode
        return _from_json([text and exact(text) for text in texts.to_pylist()], target)
    if target in (pa.binary(), pa.uuid()):
        decode: Any = base64.b64decode if target == pa.binary() else lambda it: uuid.UUID(it).bytes
        return pa.array([text and decode(text) for text in texts.to_pylist()], target)
    if pa.types.is_time(target):
        return pc.utf8_replace_slice(texts, 0, 0, "1970-01-01 ").cast("timestamp[ns]").cast(target)
    if pa.types.is_timestamp(target):
        return pc.replace_substring(texts, " +", "+").cast(target)
    return texts if target == pa.string() else pc.ascii_trim_whitespace(texts).cast(target)


class _RoundingError(ValueError):
    """A number does not fit a column of doubles that the user has not declared."""


def _is_large(numbers: Any) -> Any:
    import pyarrow.compute as pc

    return pc.greater_equal(pc.abs(numbers), LARGE_NUMBER)


def _has_large_double(array: pa.Array) -> bool:
    if pa.types.is_struct(array.type):
        return any(map(_has_large_double, array.flatten()))
    if pa.types.is_list(array.type):
        return _has_large_double(array.flatten())
    return bool(array.type == pa.float64() and _is_large(array).true_count)


def _doubles(values: Any) -> Any:
    """Numbers, or their texts, as doubles. Refuses to round a large number or a stored decimal."""
    import pyarrow.compute as pc

    if pa.types.is_floating(values.type):
        return values.cast(pa.float64())
    texts = values.cast(pa.string())
    doubles = _parse(texts, pa.float64())
    if pa.types.is_decimal(values.type):
        suspects = pc.greater(pc.binary_length(texts), sys.float_info.dig)
    else:
        suspects = pc.and_(_is_large(doubles), pc.is_finite(doubles))
    for text in texts.filter(suspects).to_pylist():
        exact, double = Decimal(text), float(text)
        # A double is printed in its shortest form, or with a given number of digits.
        if exact != Decimal(repr(double)) and exact != Decimal(double).quantize(
            exact, None, _EXACT
        ):
            raise _RoundingError(f"a double would round {text}")
    return doubles


def _is_native_json(kind: pa.DataType) -> bool:
    """Whether JSON itself has the type, so that Arrow's reader needs none of our spellings."""
    if pa.types.is_struct(kind):
        return len(kind) > 0 and all(_is_native_json(it.type) for it in kind)
    if pa.types.is_list(kind):
        return _is_native_json(kind.value_type)
    return kind in (pa.string(), pa.int64(), pa.float64(), pa.bool_())


def _scalar(text: bytes) -> pa.Scalar:
    offsets = np.array([0, len(text)], np.int64)
    buffers = [None, pa.py_buffer(offsets), pa.py_buffer(text)]
    return pa.Array.from_buffers(pa.large_string(), 1, buffers)[0]


def _read_json(texts: Any, target: pa.DataType) -> pa.Array:
    """Parses each text as the only member of a line of JSON Lines."""
    import pyarrow.compute as pc
    import pyarrow.json as pj

    parts = _scalar(b'{"v":'), texts.cast(pa.large_string()), _scalar(b"}\n"), _scalar(b"")
    lines = pc.binary_join_element_wise(*parts, null_handling="replace", null_replacement="null")
    lines = lines.combine_chunks() if isinstance(lines, pa.ChunkedArray) else lines
    offsets = _numbers(lines, np.int64, 1)
    data = lines.buffers()[2][offsets[0] : offsets[-1]]
    table = pj.read_json(
        pa.BufferReader(data),
        pj.ReadOptions(use_threads=False, block_size=min(len(data), 1 << 30)),
        pj.ParseOptions(pa.schema({"v": target}), unexpected_field_behavior="error"),
    )
    if len(table) != len(texts):
        raise pa.ArrowInvalid("a text has several values")
    return table["v"].combine_chunks()


def _fits(value: Any, target: pa.DataType) -> bool:
    """Whether a JSON value has this type's form. The type may come from a sample."""
    if pa.types.is_struct(target):
        return type(value) is dict and all(target.get_field_index(key) >= 0 for key in value)
    if pa.types.is_nested(target):
        return type(value) is (dict if pa.types.is_map(target) else list)
    if target in (pa.int64(), pa.float64()):
        return type(value) is _Number or value in ("NaN", "Infinity", "-Infinity")
    if target in (pa.string(), pa.bool_()):
        return type(value) is (str if target == pa.string() else bool)
    return isinstance(value, str | bool)


def _from_json(values: list[Any], target: pa.DataType) -> pa.Array:
    """Nested values in the JSON output of a built-in job, with numbers as strings."""
    for value in values:
        if value is not None and not _fits(value, target):
            raise ValueError(f"found {value!r:.80}")
    if not pa.types.is_nested(target):
        texts = pa.array(values).cast(pa.string())
        return _doubles(texts) if target == pa.float64() else _parse(texts, target)
    mask = pa.array([value is None for value in values], pa.bool_())
    values = [value or {} for value in values]
    if pa.types.is_struct(target):
        members = [_from_json([one.get(it.name) for one in values], it.type) for it in target]
        return pa.StructArray.from_arrays(members, fields=list(target), mask=mask)
    offsets = pa.array(itertools.accumulate(map(len, values), initial=0), pa.int32())
    inner = [element for value in values for element in value]
    if pa.types.is_map(target):
        items = _from_json([item for one in values for item in one.values()], target.item_type)
        keys = _parse(pa.array(inner, pa.string()), target.key_type)
        return pa.MapArray.from_arrays(offsets, keys, items, mask=mask)
    return pa.ListArray.from_arrays(offsets, _from_json(inner, target.value_type), mask=mask)


def _may_widen(texts: Any, target: pa.DataType) -> bool:
    """Whether text that does not fit a guessed type may fit that of the whole table."""
    if texts is None or target != pa.int64():
        return bool(pa.types.is_nested(target))
    try:
        _parse(texts, pa.float64())
    except (ValueError, pa.ArrowNotImplementedError):
        return False
    return True


def _spilled(data: bytes) -> str | None:
    """The path of a large row group, which the engine sends instead of its bytes."""
    return os.fsdecode(data) if data.startswith(b"/") else None


def _row_bytes(source: Any, metadata: Any) -> int:
    """An estimate of a row's decoded size. Dictionaries and run lengths hide it."""
    group = metadata.row_group(0)
    stored: int = group.total_byte_size // group.num_rows
    leaves = [metadata.schema.column(at) for at in range(metadata.num_columns)]
    texts = [at for at, leaf in enumerate(leaves) if leaf.physical_type == "BYTE_ARRAY"]
    if group.num_rows <= PROBED_ROWS or not (
        texts or any(it.max_repetition_level for it in leaves)
    ):
        return stored
    flat = [at for at in texts if not leaves[at].max_repetition_level]
    coded = [at for at in flat if group.column(at).has_dictionary_page]
    file = _open_parquet(source, metadata, read_dictionary=coded)
    size = 0
    for column in next(file.iter_batches(PROBED_ROWS, use_threads=False)).columns:
        if pa.types.is_dictionary(column.type) and column.type.value_type in _BYTES:
            # The first rows bring the whole dictionary, and any row may have its longest value.
            offsets = _numbers(column.dictionary.cast(pa.large_binary()), np.int64, 1)
            size += int(np.diff(offsets).max(initial=0)) + VALUE_BYTES
        else:
            size += column.nbytes // len(column)
    return max(stored, size)


def _is_in(leaf: str, column: str) -> bool:
    return leaf == column or leaf.startswith(f"{column}.")


def _open_parquet(source: Any, metadata: Any, **options: Any) -> pq.ParquetFile:
    buffer_size = READ_BYTES if isinstance(source, pa.OSFile) else 0
    options |= {"metadata": metadata, "buffer_size": buffer_size, "pre_buffer": False}
    return pq.ParquetFile(source, **options)


def _parquet_writer(file: Any, schema: pa.Schema) -> pq.ParquetWriter:
    return pq.ParquetWriter(file, schema, dictionary_pagesize_limit=DICTIONARY_BYTES_MAX)


class RowGroup(NamedTuple):
    """Rows of a Parquet file for DuckDB to scan, with the attributes of a table."""

    path: Path
    # None in a copy, which has only these rows.
    first_row: int | None
    num_rows: int
    nbytes: int
    # The columns, and the file unless it is a copy.
    schema: tuple[tuple[str, ...], Path | None]


def _identity(data: bytes) -> bytes:
    """Bytes that are equal for frames with the same row group."""
    if not (path := _spilled(data)):
        return data
    digest = hashlib.sha256()
    with open(path, "rb") as file:
        while block := file.read(READ_BYTES):
            digest.update(block)
    return digest.digest()


class SharedRowGroup:
    """The decoder of a row group that several tasks share, which outlasts each of them.

    Parquet is decoded from the start of a row group. A process usually gets its ranges in order, so
    it continues where its last task has ended, and decodes the row group once.
    """

    def __init__(self) -> None:
        self.key: object = None
        self.tables: Iterator[pa.Table] = iter(())
        # The table that was decoded last, and its first row.
        self.table, self.first = pa.table({}), 0

    def can_continue(self, key: object, start: int) -> bool:
        """If it cannot, it expects new `tables`."""
        if key == self.key and start >= self.first:
            return True
        self.key, self.table, self.first = key, pa.table({}), 0
        return False

    def read(self, start: int, end: int) -> Iterator[pa.Table]:
        while True:
            following = self.first + len(self.table)
            if start < following:
                yield self.table[max(start - self.first, 0) : end - self.first]
            if end <= following:
                return
            self.table, self.first = next(self.tables), following


class Source:
    """Decodes the frames of one input file to the columns of its table."""

    def __init__(self, description: dict[str, Any], row_number: str | None) -> None:
        self.table: int = description["table"]
        self.location: str = description["location"]
        self.partitions = dict(description["partitions"])
        self.is_parquet = description["parquet"] is not None
        self.in_place = iter(description.get("in_place", ()))
        # Which of how many ranges of the row group this task takes, if it shares that.
        self.range: list[int] | None = description["range"]
        self.link: Path | None = None
        self.planned = {column["name"]: column for column in description["columns"]}
        self.stored = {column["name"]: column for column in description["parquet"] or ()}
        self.metadata: dict[bytes, bytes] = {}
        self.is_as_planned = all(self.stored.get(it["name"]) == it for it in self.planned.values())
        self.schema = pa.schema(
            (it["name"], _arrow_type(it["type"], it["kind"])) for it in description["columns"]
        )
        # The name of the column that numbers the file's rows, and its next value.
        self.row_number = row_number
        self.first_row = self.next_row = description["first_row"]
        if row_number in self.planned:
            raise ValueError(f"the input has a column {row_number!r}: choose another row_number=")

    def numbered(self, table: pa.Table) -> pa.Table:
        if self.row_number is None:
            return table
        numbers = np.arange(self.next_row, self.next_row + len(table), dtype=np.int64)
        self.next_row += len(table)
        column = pa.Array.from_buffers(pa.int64(), len(table), [None, pa.py_buffer(numbers)])
        return table.append_column(self.row_number, column)

    def row_group(self, rows: int, data: bytes, spare: Path) -> RowGroup:
        """The next frame for DuckDB, which may take a file at the path `spare`."""
        first, size = next(self.in_place, (None, len(data)))
        if first is None and (path := _spilled(data)):
            size = os.path.getsize(shutil.move(path, spare))
        elif first is None:
            spare.write_bytes(data)
        elif self.link is None:
            # DuckDB would find patterns and partitions in the file's own path.
            self.link = spare
            spare.symlink_to(self.location)
        size = max(size, rows * len(self.schema) * VALUE_BYTES)
        return RowGroup(self.link or spare, first, rows, size, (tuple(self.planned), self.link))

    def decode(
        self, rows: int, data: bytes, batch_bytes: int, shared: "SharedRowGroup"
    ) -> Iterator[pa.Table]:
        """The rows of a frame that belong to this task."""
        tables = self.decode_all(rows, data, batch_bytes)
        if self.range is None:
            return tables
        index, count = self.range
        start, end = rows * index // count, rows * (index + 1) // count
        if shared.can_continue((self.location, self.table, self.first_row, _identity(data)), start):
            if path := _spilled(data):
                os.unlink(path)
        else:
            shared.tables = tables
        return shared.read(start, end)

    def decode_all(self, rows: int, data: bytes, batch_bytes: int) -> Iterator[pa.Table]:
        if not self.is_parquet:
            yield self.assemble(self.read_csv(data), rows)
        elif not self.stored.keys() & self.planned.keys():
            yield self.assemble({}, rows)
        elif path := _spilled(data):
            with pa.OSFile(path) as file:
                os.unlink(path)
                yield from self.read_parquet(file, batch_bytes)
        else:
            yield from self.read_parquet(pa.BufferReader(data), batch_bytes)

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

    def read_parquet(self, source: Any, batch_bytes: int) -> Iterator[pa.Table]:
        metadata = pq.read_metadata(source)
        # Parquet lacks time zones, durations and categories. PyArrow restores them from the
        # writer's schema only if a file has all its columns.
        saved = (metadata.metadata or {}).get(b"ARROW:schema")
        fields = _read_schema(saved) if saved else pa.schema([])
        self.metadata = (fields.metadata or {}) | (metadata.metadata or {})
        types = {it.name: it.type for it in fields if it.name in self.planned}
        coded = [name for name in types if pa.types.is_dictionary(types[name])]
        fitting = min(max(batch_bytes // max(_row_bytes(source, metadata), 1), 1), DECODED_ROWS_MAX)
        file = _open_parquet(source, metadata, read_dictionary=coded)
        # PyArrow reads INT96 as nanoseconds, which wrap around after 2262 without an error.
        leaves = [metadata.schema.column(at) for at in range(metadata.num_columns)]
        wrapping = [leaf.path for leaf in leaves if leaf.physical_type == "INT96"]
        wrapping = [name for name in self.planned if any(_is_in(it, name) for it in wrapping)]
        if wrapping:
            coarse = _open_parquet(source, metadata, coerce_int96_timestamp_unit="us")
            micros = coarse.iter_batches(fitting, columns=wrapping, use_threads=False)
        for batch in file.iter_batches(fitting, use_threads=False):
            columns = dict(zip(batch.schema.names, batch.columns, strict=True))
            exact = next(micros) if wrapping else {}
            for name in wrapping:
                columns[name] = self.timestamps(name, columns[name], exact[name], types.get(name))
            for name, saved_type in types.items():
                target = _common(saved_type) if name in coded else saved_type
                if columns[name].type != target and "_view" not in str(target):
                    values = columns[name].dictionary_encode() if name in coded else columns[name]
                    columns[name] = values.cast(target)
            yield self.assemble(columns, len(batch))

    def timestamps(self, name: str, nanos: pa.Array, micros: pa.Array, saved: Any) -> pa.Array:
        """The reading of an INT96 column that has its type's precision and its true values."""
        if any("[ns" not in str(it) for it in (self.schema.field(name).type, saved or nanos.type)):
            return micros
        try:
            micros.cast(nanos.type)
        except pa.ArrowInvalid:
            raise ValueError(
                f"{self.location}: the column {name!r} has times beyond the years 1677 to 2262:"
                f" declare it with schema={{{name!r}: 'timestamptz'}}"
            ) from None
        return nanos

    def assemble(self, columns: dict[str, Any], rows: int) -> pa.Table:
        arrays = []
        for field in self.schema:
            try:
                arrays.append(self.column(field, columns.get(field.name), rows))
            except _RoundingError as error:
                raise ValueError(
                    f"{self.location}: the column {field.name!r} has fractions, and {error}:"
                    " declare it with schema= as text or a decimal, or as double to allow that"
                ) from None
            except (ValueError, pa.ArrowNotImplementedError, pa.ArrowTypeError) as error:
                is_late = not self.is_parquet and _may_widen(columns.get(field.name), field.type)
                late = f", and {LATE_SURPRISE}" if is_late else ""
                raise ValueError(
                    f"{self.location}: the column {field.name!r} is not of the type {field.type}"
                    f" ({error}){late}: declare its type with schema=, or the text of a missing"
                    " value in CSV with null="
                ) from None
        table = self.numbered(pa.Table.from_arrays(arrays, self.schema.names))
        return schemas.described(table, self.metadata)

    def column(self, field: pa.Field, values: Any, rows: int) -> Any:
        if values is None:
            text = pa.array([self.partitions.get(field.name)], pa.string())
            return _parse(text, field.type).take(np.zeros(rows, np.int8))
        planned, stored = self.planned[field.name], self.stored.get(field.name)
        if planned["type"]["name"] == "number":
            return _doubles(values)
        is_guess = planned["type"]["name"] == "inferred"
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
        table = schemas.with_named_range(pa.RecordBatchReader.from_stream(result).read_all())
        if type(result).__name__ == "DuckDBPyRelation":
            for at, kind in enumerate(result.types):
                if _LOSSY.search(str(kind)):
                    chunks = table[at].chunks or [pa.nulls(0, table[at].type)]
                    column = pa.chunked_array([_restore(chunk, kind) for chunk in chunks])
                    table = table.set_column(at, table.field(at).name, column)
    elif isinstance(result, dict):
        table = pa.table({name: _as_column(name, values) for name, values in result.items()})
    else:
        raise TypeError(f"a batch function must return a table or None, not {result!r:.200}")
    columns = [it if it.type == (to := _common(it.type)) else it.cast(to) for it in table.columns]
    return schemas.described(
        pa.Table.from_arrays(columns, table.schema.names), table.schema.metadata
    )


def _common(kind: pa.DataType) -> pa.DataType:
    """The type that all engines take. Narrow codes would overflow when categories are combined."""
    if pa.types.is_dictionary(kind):
        return pa.dictionary(pa.int32(), _common(kind.value_type), kind.ordered)
    return _VIEWS.get(kind, kind)


def _as_column(name: str, values: Any) -> Any:
    """An array of several dimensions, such as embeddings, has a list for each row."""
    if isinstance(values, list):
        try:
            if any(isinstance(it, np.ndarray) and it.ndim > 1 for it in values):
                return _list_of_rows(name, values)
            return pa.array(values)
        except (pa.ArrowInvalid, pa.ArrowTypeError, OverflowError) as error:
            raise TypeError(f"the column {name!r} has no single type: {error}") from None
    if not isinstance(values, np.ndarray) or values.ndim < 2:
        return values
    column = pa.array(values.ravel())
    for size in reversed(values.shape[1:]):
        column = pa.FixedSizeListArray.from_arrays(column, size)
    return column


def _list_of_rows(name: str, arrays: list[Any]) -> pa.Array:
    """Each array becomes a list of its rows, such as the vectors of a text's tokens."""
    present = [np.asarray(it) for it in arrays if it is not None]
    if len({it.shape[1:] for it in present}) > 1:
        raise TypeError(f"the column {name!r} has arrays whose rows differ in their shape")
    lengths = (0 if it is None else len(it) for it in arrays)
    offsets = pa.array(itertools.accumulate(lengths, initial=0), pa.int32())
    mask = pa.array([it is None for it in arrays], pa.bool_())
    return pa.ListArray.from_arrays(offsets, _as_column(name, np.concatenate(present)), mask=mask)


def _storable(table: pa.Table) -> pa.Table:
    """Parquet has durations, but not the intervals as which DuckDB returns them."""
    for at, field in enumerate(table.schema):
        is_vector = pa.types.is_fixed_size_list(field.type)
        if is_vector and table[at].null_count and not READS_NULL_VECTORS:
            table = table.set_column(
                at, field.name, table[at].cast(pa.list_(field.type.value_type))
            )
        if not pa.types.is_interval(field.type):
            continue
        values = table[at].to_pylist()
        if any(it and (it.months or it.nanoseconds % 1000) for it in values):
            raise TypeError(f"the interval {field.name!r} has months or nanoseconds: cast it")
        micros = [it and it.days * 86_400_000_000 + it.nanoseconds // 1000 for it in values]
        table = table.set_column(at, field.name, pa.array(micros, pa.duration("us")))
    return table


def _divide(table: pa.Table, bytes_max: int) -> Iterator[pa.Table]:
    """Slices of at most about this size. A dictionary is shared, so slicing cannot shrink it."""
    size = table.nbytes
    # A small excess would otherwise leave a sliver, and a call for it.
    if size <= bytes_max * 5 // 4:
        yield table
        return
    shared = table.slice(0, 0).nbytes
    step = max(len(table) * bytes_max // max(size - shared, 1), 1)
    for start in range(0, len(table), step):
        piece = table.slice(start, step)
        is_skewed = 1 < len(piece) < len(table) and piece.nbytes - shared > 2 * bytes_max
        yield from _divide(piece, bytes_max) if is_skewed else [piece]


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


class Pace:
    """The limit on the rows of a call, which may adapt to how long calls take."""

    FIRST_ROWS = 2_048
    GROWTH_MAX = 8
    SECONDS = 5
    # A function may take long for any number of rows, for example to start a program. Its calls
    # then last this many times as long as that.
    FIXED_COSTS = 20

    def __init__(self, rows: int | None, adapts: bool) -> None:
        self.adapts = adapts and rows is None
        self.rows = rows or (self.FIRST_ROWS if adapts else sys.maxsize)
        self.rows_max = sys.maxsize
        self.last: tuple[int, float] | None = None
        self.fixed_seconds = 0.0
        self.marker: int | None = None

    def observe(self, rows: int, seconds: float) -> None:
        if not (self.adapts and rows and seconds > 0):
            return
        if self.last and max(rows, self.last[0]) >= 2 * min(rows, self.last[0]):
            row_seconds = max((seconds - self.last[1]) / (rows - self.last[0]), 0)
            self.fixed_seconds = min(seconds - row_seconds * rows, self.last[1])
        wanted = rows * max(self.SECONDS, self.FIXED_COSTS * self.fixed_seconds) / seconds
        if self.last is None and wanted < 2 * rows:
            # Only a call of another size shows the fixed cost.
            wanted = min(wanted, rows // 2)
        self.rows = max(int(min(wanted, self.GROWTH_MAX * self.rows, self.rows_max)), 1)
        self.last = rows, seconds

    def join(self, directory: Path) -> None:
        """Keeps calls far smaller than any during which a process of this worker was killed.

        Every attempt would otherwise repeat a call that times out or exhausts the memory. Each
        process locks a file in `directory`, which has the rows of its running call.
        """
        if not self.adapts or self.marker is not None:
            return
        # Without file locks, calls only adapt to their duration.
        with contextlib.suppress(OSError):
            self.marker = tempfile.mkstemp(".call", dir=directory)[0]
            fcntl.flock(self.marker, fcntl.LOCK_EX)
            for path in directory.glob("*.call"):
                with contextlib.suppress(BlockingIOError), path.open("rb") as other:
                    fcntl.flock(other, fcntl.LOCK_SH | fcntl.LOCK_NB)
                    if rows := int(other.read() or 0):
                        self.rows_max = min(self.rows_max, max(rows // self.GROWTH_MAX, 1))
        self.rows = min(self.rows, self.rows_max)

    @contextlib.contextmanager
    def call(self, rows: int) -> Iterator[None]:
        self.mark(rows)
        started = time.monotonic()
        try:
            yield
        finally:
            self.mark(0)
        self.observe(rows, time.monotonic() - started)

    def mark(self, rows: int) -> None:
        if self.marker is not None:
            os.pwrite(self.marker, b"%20d" % rows, 0)


def configure_duckdb() -> None:
    """A slot is one CPU. More threads would also make the order of rows and sums vary."""
    import duckdb

    duckdb.execute("set threads = 1; set enable_progress_bar = false")
    # It would keep every row group in memory.
    duckdb.execute("set enable_external_file_cache = false")
    # Older versions have neither the setting nor these threads.
    with contextlib.suppress(duckdb.CatalogException):
        duckdb.execute("set async_threads = 0")


class Results:
    """The results of a map task without a reducer. Large ones are written as output files.

    A run of results has one schema and, if names are kept, one input. It is held until it is large
    enough for a file. If it ends before that, it is shuffled, and joined with its neighbors.
    """

    def __init__(self, task: "Task", directory: Path, target: int) -> None:
        self.task, self.number = task, ROWS * task.reduces + target
        self.path, self.shared = directory / "result", directory.parent
        self.agreement = schemas.Agreement()
        self.schema = self.agreement.schema
        self.held: list[pa.Table] = []
        self.combined = self.size = self.rows = 0
        self.writer: pq.ParquetWriter | None = None

    def check_earlier(self) -> None:
        """Fails if this worker's finished tasks conflict, which would fail the job at its end."""
        agreement = schemas.Agreement()
        for path in sorted(self.shared.glob("*.schema")):
            schema, evidence = json.loads(path.read_bytes())
            agreement.merge(_read_schema(schema), evidence)

    def share(self) -> None:
        """Leaves this task's schema for `check_earlier`."""
        text = json.dumps([_schema_text(self.agreement.schema), self.agreement.evidence()])
        draft = self.path.with_name("schema")
        draft.write_text(text)
        draft.replace(self.shared / f"{hashlib.sha256(text.encode()).hexdigest()}.schema")

    def add(self, table: pa.Table) -> None:
        self.agreement.add(table)
        if not len(table):
            return
        if (schema := self.agreement.schema) != self.schema:
            self.end_run()
            self.schema = schema
        # A copy, because even a small result could keep its whole batch in memory.
        self.held.append(partition(schemas.conform(table, schema), [], 1)[0])
        self.size += self.held[-1].nbytes
        if len(self.held) - self.combined >= HELD_TABLES_MAX:
            self.held[self.combined :] = partition(
                pa.concat_tables(self.held[self.combined :]), [], 1
            )
            self.combined += 1
        if self.size >= max(self.task.batch_bytes, self.task.result_bytes_min):
            self.flush(is_file=True)

    def end_run(self, is_whole_input: bool = False) -> None:
        self.flush(is_file=is_whole_input or self.size >= self.task.result_bytes_min)
        if self.writer is not None:
            self.writer.close()
            announced = [self.path.name, self.rows, _schema_text(self.schema)]
            pipes.write_frame(
                self.task.out, FILE_FRAME | self.number, json.dumps(announced).encode()
            )
            # The engine takes the file when it reads the frame, which may be later.
            self.path = self.path.with_name(f"result-{uuid.uuid4()}")
            self.writer, self.rows = None, 0

    def flush(self, is_file: bool) -> None:
        if self.held and is_file and self.writer is None:
            # Parquet has no struct without members, but another task's results may add some.
            with contextlib.suppress(pa.ArrowNotImplementedError):
                self.writer = _parquet_writer(self.path, self.schema)
        if self.held and self.writer is not None:
            table = pa.concat_tables(self.held)
            self.writer.write_table(table, DECODED_ROWS_MAX)
            self.rows += len(table)
        else:
            for table in self.held:
                _write_table(self.task.out, self.number, table, self.task.frame_bytes)
        self.held, self.combined, self.size = [], 0, 0


class ResultFile(NamedTuple):
    """What a reduce task gets in place of a map task's file."""

    descriptor: dict[str, Any]
    schema: pa.Schema


def _schema_text(schema: pa.Schema) -> str:
    return base64.b64encode(schema.serialize()).decode()


def _read_schema(text: str | bytes) -> pa.Schema:
    return pa.ipc.read_schema(pa.py_buffer(base64.b64decode(text)))


def _read_results(frames: Frames, stride: int) -> Iterator[tuple[int, pa.Table | ResultFile]]:
    for number, data in frames:
        if data.startswith(b"["):
            descriptor, schema = json.loads(data)
            yield number // stride, ResultFile(descriptor, _read_schema(schema))
        else:
            yield from _read_tables(iter([(number, data)]), stride)


class Task:
    """Runs a slot's map or reduce tasks, one after another."""

    def __init__(
        self,
        job: dict[str, Any],
        out: IO[bytes],
        rejections: pipes.Rejections,
        data_paths: "DataPaths | None" = None,
    ) -> None:
        self.data_paths = data_paths
        self.mappers, self.reducer, self.declared = pickle.loads(job["functions"])
        self.names: list[str] = job["tables"]
        self.keys: list[list[str]] = job["partition_by"]
        self.batch_bytes: int = job["batch_bytes"]
        self.pace = Pace(job["batch_rows"], job["adapts"])
        self.has_path: bool = job["with_path"]
        self.keeps_names: bool = job["keep_names"]
        self.is_duckdb: bool = job["batches"] == "duckdb"
        self.row_number: str | None = job["row_number"]
        self.out, self.shared, self.rejections = out, SharedRowGroup(), rejections
        self.maps, self.reduces = (
            int(os.environ[f"mapreduce_job_{it}"]) for it in ("maps", "reduces")
        )
        self.frame_bytes = min(max(MERGED_BYTES // self.maps, FRAME_BYTES_MIN), pipes.FRAME_BYTES)
        self.ranks: dict[str, int | None] = json.loads(os.environ.get(RANKS, "{}"))
        self.result_bytes_min = int(os.environ.get(RESULT_BYTES_MIN, 0))
        if self.is_duckdb or "duckdb" in sys.modules:
            configure_duckdb()

    def map(self, tasks: Tasks) -> None:
        for task, frames in tasks:
            # The attempts' directories are in the worker's directory for this job.
            self.pace.join(Path(task["directory"]).parent)
            if self.reducer is None:
                rank = self.ranks.get(str(task["task"]), task["task"])
                target = (rank or 0) * self.reduces // self.maps
                self.map_to_output(frames, Results(self, Path(task["directory"]), target))
            else:
                self.map_to_partitions(frames)

    def reduce(self, tasks: Tasks) -> None:
        for task, frames in tasks:
            directory = Path(task["directory"])
            if (directory / "result.parquet").exists():
                self.recast(directory)
            elif self.reducer is None:
                self.list_results(_read_results(frames, self.reduces), directory)
            else:
                parts = self.checked(_read_tables(frames, self.reduces))
                # Within `map`, a StopIteration from the reducer would end the results unnoticed.
                self.collect(self.reduced(group) for group in self.groups(parts))

    def mapped(self, frames: Frames) -> Iterator[tuple[Source, int, pa.Table | None]]:
        """The batch's file and rows, and the mapper's result."""
        done = 0
        for file, rows, batch in self.batches(frames):
            call = functools.partial(self.called, pipes.built(self.mappers[file.table]), file)
            results = self.or_rejected(call, rows, batch)
            done += rows
            # The engine shows this count, since it sends rows long before they are mapped.
            pipes.report(f"mapped {done} rows")
            for result in results:
                yield file, rows, result

    def called(self, mapper: Any, file: Source, rows: int, batch: Any) -> pa.Table | None:
        argument = self.argument(batch) if isinstance(batch, pa.Table) else batch
        if mapper is None:
            return _to_table(argument)
        if isinstance(batch, pa.Table):
            self.note_paths(batch)
        with self.pace.call(rows):
            return _call(mapper, *[file.location] * self.has_path, argument)

    def note_paths(self, table: pa.Table) -> None:
        if self.data_paths:
            for chunk in itertools.chain.from_iterable(it.chunks for it in table.columns):
                self.data_paths.in_arrow(chunk)

    def or_rejected(
        self, call: Callable[[int, Any], pa.Table | None], rows: int, batch: Any
    ) -> list[pa.Table | None]:
        """The results for a batch. If the job may skip rows, halving it finds those that fail."""
        if not (self.rejections.allowed and rows):
            return [call(rows, batch)]
        with contextlib.suppress(Exception):
            return [call(rows, batch)]
        if half := rows // 2:
            first = self.or_rejected(call, half, batch[:half])
            return first + self.or_rejected(call, rows - half, batch[half:])
        try:
            return [call(rows, batch)]
        except Exception as error:
            self.rejections.add(batch.to_pylist()[0], error)
            return [None]

    def map_to_output(self, frames: Frames, results: Results) -> None:
        results.check_earlier()
        last, inputs = None, 0
        for file, _, result in self.mapped(frames):
            if self.keeps_names and file is not last:
                # Only the first and the last input may have more rows in another task.
                results.end_run(is_whole_input=inputs > 1)
                marker = pa.schema([], {FILE_NAME: file.location})
                _write_table(self.out, results.number, pa.Table.from_batches([], marker))
                last, inputs = file, inputs + 1
            if result is not None:
                results.add(self.finished(result))
        results.end_run()
        results.share()
        agreement = results.agreement
        evidence = {schemas.EVIDENCE.encode(): agreement.evidence().encode()}
        schema = agreement.schema.with_metadata(agreement.metadata | evidence)
        for other in range(self.reduces):
            _write_table(
                self.out, SCHEMAS * self.reduces + other, pa.Table.from_batches([], schema)
            )

    def map_to_partitions(self, frames: Frames) -> None:
        # Every reduce task learns the columns, even if it gets no rows.
        is_first = True
        for file, rows, result in self.mapped(frames):
            if result is None:
                continue
            number, keys = file.table, self.keys[file.table]
            hashable = [field.name for field in result.schema if _family(field.type)]
            if len(result) and not set(keys) <= set(hashable):
                raise ValueError(
                    f"partition_by names {keys}; the mapper's flat columns are {hashable}"
                )
            # Attempts must agree, but hash aggregates come in any order, as do Polars' joins.
            if len(result) * SMALL_RESULT <= rows or "polars" in sys.modules:
                result = _take(result, np.argsort(_hash_rows(result, hashable), kind="stable"))
            for target, part in enumerate(partition(result, keys, self.reduces)):
                if len(part) or is_first:
                    _write_table(self.out, number * self.reduces + target, part, self.frame_bytes)
            is_first = False

    def batches(self, frames: Frames) -> Iterator[tuple[Source, int, Any]]:
        """A file, a row count and the mapper's argument: at least one, with columns."""
        with tempfile.TemporaryDirectory(dir=".") as directory:
            for file, pieces in self.grouped(frames, Path(os.path.relpath(directory))):
                if len(file.schema):
                    with self.opened(pieces or [file.numbered(file.schema.empty_table())]) as batch:
                        yield file, sum(piece.num_rows for piece in pieces), batch

    def grouped(self, frames: Frames, spares: Path) -> Iterator[tuple[Source, list[Any]]]:
        """The pieces of each batch. They are of several files, unless their names matter."""
        file = Source(json.loads(next(frames)[1]), self.row_number)
        if self.is_duckdb and "decimal256(" in str(file.schema.types):
            raise TypeError("DuckDB rounds decimals over 38 digits: use batches=True")
        held: list[Any] = []
        size = count = 0
        for serial, (rows, data) in enumerate(frames):
            if rows == 0:
                if self.has_path or self.keeps_names:
                    yield file, held
                    held, size, count = [], 0, 0
                file = Source(json.loads(data), self.row_number)
                continue
            for rest in self.pieces(file, rows, data, spares / f"{serial}.parquet"):
                while rest is not None:
                    if held and (
                        count >= self.pace.rows
                        or size + rest.nbytes > self.batch_bytes
                        or rest.schema != held[0].schema
                    ):
                        yield file, held
                        held, size, count = [], 0, 0
                    room = self.pace.rows - count
                    piece, rest = (
                        (rest[:room], rest[room:]) if rest.num_rows > room else (rest, None)
                    )
                    held.append(piece)
                    size, count = size + piece.nbytes, count + piece.num_rows
        yield file, held

    def pieces(self, file: Source, rows: int, data: bytes, spare: Path) -> Iterator[Any]:
        """The rows of a frame, in pieces of no more bytes than a batch."""
        is_undivided = self.pace.rows == sys.maxsize and not file.range
        needs_table = self.row_number is not None or self.rejections.allowed
        if self.is_duckdb and file.is_as_planned and is_undivided and not needs_table:
            yield file.row_group(rows, data, spare)
            return
        for table in file.decode(rows, data, self.batch_bytes, self.shared):
            yield from filter(len, _divide(table, self.batch_bytes))

    @contextlib.contextmanager
    def opened(self, pieces: list[Any]) -> Iterator[Any]:
        """Tables as one table, or row groups as one relation."""
        if not isinstance(pieces[0], RowGroup):
            yield pa.concat_tables(pieces)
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

    def checked(self, parts: Iterator[Part]) -> Iterator[Part]:
        """Refuses keys that an engine might compare as equal although their hashes differ."""
        families: dict[int, str | None] = {}
        fractions: dict[int, bool] = {}
        for number, table in parts:
            # Rows that are wrongly apart reach different tasks, so empty tables count here.
            for at, name in enumerate(self.keys[number]):
                kind = table[name].type if name in table.schema.names else pa.null()
                is_float = kind in (pa.float16(), pa.float32())
                is_fraction = is_float or (pa.types.is_decimal(kind) and kind.scale > 0)
                if is_fraction and fractions.setdefault(at, is_float) != is_float:
                    raise TypeError(
                        f"the key {name!r} has float32 and decimals, which are equal only after"
                        " rounding: cast it in the mapper"
                    )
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
            first = (held.pop(0) for _ in range(len(held)))
            for number, table in _joined(itertools.chain(first, parts)):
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
                own = itertools.chain(empty.items(), _read_tables(pipes.read_frames(file)))
                if len(hashes) > 1:
                    yield from self.groups(own, depth + 1)
                elif hashes:
                    yield list(own)
                file.close()

    def reduced(self, parts: list[Part]) -> pa.Table | None:
        if not parts:
            return None
        tables = [
            schemas.concat([it for own, it in parts if own == at]) for at in range(len(self.keys))
        ]
        if self.is_duckdb and not all(table.num_columns for table in tables):
            raise ValueError("a relation needs columns: have mappers return no rows, not None")
        for table in tables:
            self.note_paths(table)
        tables = list(map(self.argument, tables))
        reducer = pipes.built(self.reducer)
        pipes.report("calling the reducer")
        if self.names:
            return _call(reducer, **dict(zip(self.names, tables, strict=True)))
        return _call(reducer, *tables)

    def finished(self, result: pa.Table) -> pa.Table:
        """A function's result as it is to be stored."""
        return schemas.declare(_storable(result), self.declared or ())

    def list_results(self, parts: Iterator[tuple[int, Any]], directory: Path) -> None:
        """Lists the map tasks' files, and joins the small results that lie between them."""
        agreement = schemas.Agreement()
        results: Iterable[Any] = ()
        for number, part in parts:
            if number == ROWS:
                results = itertools.chain([part], (it for _, it in parts))
                break
            # A task that was kept from an earlier job may not have had the declared types.
            evidence = part.schema.metadata[schemas.EVIDENCE.encode()]
            agreement.merge(*schemas.declare_agreed(part.schema, evidence, self.declared or ()))
        location: bytes | None = None

        def input_of(result: Any) -> bytes | None:
            nonlocal location
            if isinstance(result, pa.Table) and not len(result):
                location = result.schema.metadata[FILE_NAME]
            return location

        files: list[tuple[str | None, dict[str, Any]]] = []
        for path, own in itertools.groupby(results, input_of):
            name = None if path is None else _NAME.sub("", os.path.basename(path.decode()))
            files += [(name, content) for content in self.contents(own, agreement)]
        if not self.keeps_names and not files:
            self.write((), agreement)
        elif self.keeps_names or len(files) > 1 or "written" not in files[0][1]:
            (directory / "files.json").write_text(json.dumps(files))
            # The worker has this process cast each file that needs it: see `recast`.
            schema, evidence = _schema_text(agreement.schema), agreement.evidence()
            footer = {"ARROW:schema": schema, schemas.EVIDENCE: evidence}
            (directory / "schemas.json").write_text(json.dumps([footer]))

    def contents(
        self, results: Iterable[Any], agreement: schemas.Agreement
    ) -> list[dict[str, Any]]:
        """The output files of some results: at least one, even if they have no rows."""

        def written(tables: Iterable[pa.Table]) -> dict[str, Any]:
            size, rows = self.write(tables, agreement)
            return {"written": {"bytes": size, "records": rows}}

        contents = []
        for kind, run in itertools.groupby(filter(len, results), type):
            if kind is ResultFile:
                schema = agreement.schema
                contents += [
                    {"kept" if it.schema == schema else "cast": it.descriptor} for it in run
                ]
            else:
                contents.append(written(run))
        return contents or [written(())]

    def collect(self, results: Iterable[pa.Table | None]) -> None:
        """Writes the reducer's results, which wait in a file because the last may widen them.

        In memory, even a small result could keep the whole batch that it shares a column with.
        """
        agreement = schemas.Agreement()
        with tempfile.TemporaryFile(dir=".") as spill:
            for table in (self.finished(result) for result in results if result is not None):
                agreement.add(table)
                if len(table):
                    # The copy has one chunk. Small chunks take far more memory than their rows.
                    _write_table(spill, 0, partition(table, [], 1)[0])
            spill.seek(0)
            self.write((it for _, it in _read_tables(pipes.read_frames(spill))), agreement)

    def recast(self, directory: Path) -> None:
        """Writes an earlier result again, in the schema of all tasks."""
        agreement = schemas.Agreement()
        for footer in json.loads((directory / "schemas.json").read_bytes()):
            agreement.merge(_read_schema(footer["ARROW:schema"]), footer[schemas.EVIDENCE])
        with pq.ParquetFile(directory / "result.parquet") as file:
            groups = range(file.num_row_groups)
            self.write((file.read_row_group(at, use_threads=False) for at in groups), agreement)

    def write(self, tables: Iterable[pa.Table], agreement: schemas.Agreement) -> tuple[int, int]:
        """Writes one Parquet file, and returns its bytes and rows."""
        agreement.add(self.finished(pa.table({})))
        schema, file, rows = agreement.schema, pipes.OutputFile(self.out), 0
        with _parquet_writer(file, schema) as writer:
            conformed = (schemas.conform(it, schema) for it in tables if len(it))
            # Each small table would become a row group.
            for table in _coalesced(conformed, self.batch_bytes):
                writer.write_table(table, DECODED_ROWS_MAX)
                pipes.write_frame(self.out, len(table), b"")
                rows += len(table)
            writer.add_key_value_metadata({schemas.EVIDENCE: agreement.evidence()})
        return file.size, rows
