"""A streaming mapper or reducer that calls a job's functions. It is shipped with every job.

Input is read and decoded in batches. The mapper groups its pairs in memory and writes one line for
each key and batch: the key's sort order, a tab, and the pickled key and values in Base64.

While all pairs are a string and the integer 1, it only lists their keys, and the engine counts them
(`--count-keys`). The reducer then gets a count in place of the Base64.
"""

import contextlib
import datetime
import gc
import importlib
import importlib.util
import io
import itertools
import json
import numbers
import os
import pickle
import re
import struct
import sys
import threading
import time
import traceback
from binascii import a2b_base64, b2a_base64
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from decimal import MAX_PREC, Context, Decimal
from fractions import Fraction
from functools import partial
from json.encoder import encode_basestring
from operator import itemgetter, length_hint
from types import GeneratorType
from typing import TYPE_CHECKING, Any, BinaryIO

if TYPE_CHECKING or __package__:
    from . import _pipes as pipes
    from ._watch import Watch
else:
    import kontiki_pipes as pipes
    from kontiki_watch import Watch
if TYPE_CHECKING:
    from ._opens import DataPaths

# The input that is decoded at once, and the batches between two runs of the combiner.
BATCH_BYTES = 256 << 10
BATCHES_PER_COMBINE = 16
# Until memory is short, a key with fewer values is not worth a call of the combiner.
COMBINED_VALUES_MIN = 32
# If the combiner leaves more values than this, they are written out.
BUFFERED_VALUES_MAX = 500_000
# The records whose keys are listed at once, while they are in the CPU's cache.
LISTED_RECORDS = 128
# The first pairs of a task, which are checked. Checking all would slow the mapper down.
CHECKED_PAIRS = 100
# A longer list of keys or values is written as several lines.
LIST_BYTES_MAX = 1 << 20
VALUES_BYTES_MAX = 32 << 20

_CONTROL = re.compile(rb"[\x00-\x0b]")
_CONTROL_BYTES = bytes(range(0x0C))
_ESCAPED = re.compile(rb"\x0b(.)")
_END = b"\x01"
# A lone surrogate, which no valid text has, and a name.
_DECIMAL_MARK = "\udfffdecimal:"
_MARKED = re.compile(f'"{_DECIMAL_MARK}([-+.0-9E]+)"')
_ENCODING_HINT = (
    'name its encoding, as in options=["--encoding=windows-1252"], keep its bytes with'
    " --encoding=bytes, or leave it out with --skip-bad-records=N"
)
_NINE = ord("9")
_EXACT = Context(prec=MAX_PREC)
# The types of pandas' missing values.
_MISSING = ("NaTType", "NAType")


def order(key: Any) -> bytes:
    """Bytes without tabs or line feeds that are equal for equal keys, and sort as the keys do."""
    if isinstance(key, str):
        if key.isprintable():
            return b"s" + key.encode() + _END
        return b"s" + _escape(key.encode(errors="surrogatepass"))
    if isinstance(key, tuple):
        return b"t" + b"".join(map(order, key)) + _END
    if key is None or type(key).__name__ in _MISSING:
        return b"0"
    if isinstance(key, numbers.Integral):
        return b"1" + _number(int(key))
    if isinstance(key, float):
        return b"1" + _number(key)
    if isinstance(key, bytes):
        return b"b" + _escape(key)
    if isinstance(key, datetime.datetime) and key.utcoffset() is not None:
        return b"z" + key.astimezone(datetime.timezone.utc).isoformat().encode() + _END
    if isinstance(key, datetime.date):
        return b"d" + key.isoformat().encode() + _END
    if isinstance(key, Decimal | Fraction):
        is_finite = isinstance(key, Fraction) or key.is_finite()
        return b"1" + _number(Fraction(key) if is_finite else float(key))
    if type(key).__name__ == "datetime64" and type(key.item()) is datetime.date:
        # A day equals its first second.
        return order(key.astype("datetime64[s]"))
    if type(key).__name__ == "datetime64" and isinstance(key.item(), int) and "." in str(key):
        # Below a microsecond, NumPy converts it to an integer.
        seconds, fraction = str(key).split(".")
        fraction = fraction.rstrip("0")
        return f"d{seconds}{f'.{fraction:0<6}' if fraction else ''}".encode() + _END
    if type(key).__module__ == "numpy" and not isinstance(key.item(), type(key)):
        return order(key.item())
    raise TypeError(
        f"a key must be None, a number, a string, bytes, a date or a tuple of these, not {key!r}"
    )


def _escape(data: bytes) -> bytes:
    return _CONTROL.sub(lambda match: bytes([0x0B, 0x20 + match[0][0]]), data) + _END


def _orders(keys: list[str]) -> bytes:
    """The `order` of each key, separated by tabs."""
    joined = "\x01\ts".join(keys).encode(errors="surrogatepass")
    if len(joined) - len(joined.translate(None, _CONTROL_BYTES)) == 2 * (len(keys) - 1):
        return b"s" + joined + _END
    return b"\t".join(map(order, keys))


def _string(order: bytes) -> str:
    """The string with this `order`."""
    data = order[1:-1]
    if 0x0B in data:
        data = _ESCAPED.sub(lambda match: bytes([match[1][0] - 0x20]), data)
    return data.decode(errors="surrogatepass")


def _number(number: float | Fraction) -> bytes:
    """The nearest float's bits in sort order, then a tie-breaker for numbers that round to it."""
    if number != number:
        return b"nan"
    nearest = float(number) + 0.0
    (bits,) = struct.unpack(">Q", struct.pack(">d", nearest))
    head = b"%016x" % (bits ^ (2**64 - 1 if nearest < 0 else 2**63))
    if nearest == number:
        return head + b"="
    head += b"<" if number < nearest else b">"
    if abs(nearest) >= 2**53:
        return head + _number(number - int(nearest))
    # A continued fraction is finite, and sorts by its terms if their signs alternate.
    (numerator, denominator), sign = number.as_integer_ratio(), 1
    while denominator:
        head += _number(sign * (numerator // denominator))
        numerator, denominator, sign = denominator, numerator % denominator, -sign
    return head + _number(sign * float("inf"))


def _to_json(value: Any) -> Any:
    if type(value).__name__ in _MISSING:
        return None
    if getattr(getattr(value, "dtype", None), "kind", "") == "M":
        # `tolist` turns times finer than a microsecond into integers.
        if value.ndim:
            return list(value)
        if isinstance(value.item(), int) and "." in str(value):
            return order(value[()])[1 : -len(_END)].decode()
    if hasattr(value, "tolist"):
        return value.tolist()
    if isinstance(value, datetime.date | datetime.time):
        return value.isoformat()
    if isinstance(value, set | frozenset):
        return sorted(value, key=order)
    if isinstance(value, Decimal):
        # The encoder has no way to write a number's own digits, so `_write_rows` unquotes them.
        return f"{_DECIMAL_MARK}{value}" if value.is_finite() else str(value)
    raise TypeError(f"the output is JSON, which cannot hold {value!r}")


_encode = json.JSONEncoder(
    ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=_to_json
).encode


def _yielded(result: Any, function: str) -> Iterable[Any]:
    """Catches `return key, value`, which would otherwise be read as two results."""
    if result is None:
        return ()
    if isinstance(result, GeneratorType):
        return result
    if isinstance(result, tuple | str | dict) or not isinstance(result, Iterable):
        raise TypeError(f"the {function} must yield its results or return a list, not {result!r}")
    return result


def _write_rows(results: Iterable[Any], out: BinaryIO) -> None:
    for row in results:
        if isinstance(row, tuple) and len(row) == 2:
            if type(row[0]) is str and type(row[1]) is int:
                # Counts are the usual result, and the general encoder takes five times as long.
                line = f'{{"key":{encode_basestring(row[0])},"value":{row[1]}}}\n'
                out.write(line.encode(errors="backslashreplace"))
                continue
            row = {"key": row[0], "value": row[1]}
        elif not isinstance(row, dict):
            raise TypeError(f"a result must be a (key, value) pair or a dict, not {row!r}")
        line = _encode(row)
        if _DECIMAL_MARK in line:
            line = _MARKED.sub(r"\1", line)
        out.write(line.encode(errors="backslashreplace") + b"\n")


def _pack(key: Any, values: list[Any]) -> bytes:
    try:
        return b2a_base64(pickle.dumps((key, values)))
    except (pickle.PicklingError, AttributeError):
        # Classes of the client's main module have no importable name here.
        import cloudpickle

        return b2a_base64(cloudpickle.dumps((key, values)))


def hashable(key: Any) -> Any:
    """JSON has no tuples, so lists in keys become tuples again."""
    return tuple(map(hashable, key)) if isinstance(key, list) else key


Convert = Callable[[Any], Any]


def _has_nanoseconds(text: str) -> bool:
    return bool(text.partition(".")[2][6:9].strip("0"))


def _timestamp(text: str) -> datetime.datetime:
    zone = datetime.timezone.utc if text.endswith("+00:00") else None
    text = text.removesuffix(" +00:00")
    if not _has_nanoseconds(text):
        return datetime.datetime.fromisoformat(text[:26]).replace(tzinfo=zone)
    if not importlib.util.find_spec("pandas"):
        raise ValueError(f"{text} has nanoseconds: install pandas, or declare its column as text")
    moment: datetime.datetime = importlib.import_module("pandas").Timestamp(text, tz=zone)
    return moment


def _time(text: str) -> datetime.time:
    if _has_nanoseconds(text):
        raise ValueError(f"{text} has nanoseconds: use batches, or declare its column as text")
    return datetime.time.fromisoformat(text[:15])


# For the types that JSON lacks, how a value is restored from its text.
_CONVERTERS: dict[str, Convert] = {
    "binary": a2b_base64,
    "date": datetime.date.fromisoformat,
    "double": float,
    "float": float,
    "time": _time,
    "timestamp": _timestamp,
}


def _converter(kind: dict[str, Any], typed: bool) -> Convert | None:
    """Restores a value of this type, which may be null. None if JSON has it as it should be."""
    convert = _CONVERTERS.get(kind["name"]) if typed else None
    if kind["name"] == "decimal" and kind["scale"] > 0:
        zero = Decimal(0).scaleb(-kind["scale"])
        # Sums and keys come without trailing zeros.
        return lambda text: None if text is None else _EXACT.add(Decimal(text), zero)
    if kind["name"] == "list" and (element := _converter(kind["element"], typed)):
        return lambda values: values and list(map(element, values))
    if kind["name"] == "map" and (value := _converter(kind["value"], typed)):
        return lambda entries: entries and {key: value(one) for key, one in entries.items()}
    if kind["name"] == "struct" and (members := _converters(kind["fields"], typed)):
        return lambda row: row and row | {name: one(row[name]) for name, one in members.items()}
    return convert and (lambda text: None if text is None else convert(text))


def _converters(fields: Iterable[Any], typed: bool) -> dict[str, Convert]:
    return {name: one for name, kind in fields if (one := _converter(kind, typed))}


def _exact_number(text: str) -> float | Decimal:
    number = float(text)
    is_exact = len(text) <= sys.float_info.dig or repr(number) == text
    return number if is_exact or Decimal(repr(number)) == Decimal(text) else Decimal(text)


def row_decoder(
    columns: list[dict[str, Any]], typed: bool, exact: bool = False
) -> Callable[[bytes], list[Any]]:
    """Decodes JSON Lines with these columns. Unless `typed`, only decimals differ from JSON.

    With `exact` and no columns, a number that a float would round is a `Decimal`.
    """
    parse_float = _exact_number if exact and not columns else None
    converters = _converters(((column["name"], column["type"]) for column in columns), typed)
    decimals = {column["name"] for column in columns if column["type"]["name"] == "decimal"}
    guessed = [it["name"] for it in columns if it["type"]["name"] in ("inferred", "number")]
    numeric = [it["name"] for it in columns if it["kind"] == "number" and it["name"] in guessed]

    def decode(lines: bytes) -> list[Any]:
        array = b"[%b]" % lines.removesuffix(b"\n").replace(b"\n", b",")
        rows: list[Any] = json.loads(array, parse_float=parse_float)
        # A float has lost digits, so decimals are taken from a second pass.
        texts = json.loads(array, parse_float=str) if decimals & converters.keys() else rows
        for name, convert in converters.items():
            for row, source in zip(rows, texts if name in decimals else rows, strict=True):
                row[name] = convert(source.get(name))
        for name in numeric if typed and (b'"NaN"' in lines or b'Infinity"' in lines) else ():
            for row in rows:
                if row.get(name) in ("NaN", "Infinity", "-Infinity"):
                    row[name] = float(row[name])
        return rows

    return decode


def _on_file(mapper: Callable[..., Any], has_path: bool, file: dict[str, str]) -> Any:
    return mapper(*[file["path"]] * has_path, a2b_base64(file["data"]))


class Task:
    """A job's functions, and the pairs that a mapper has not written yet."""

    def __init__(
        self,
        job: dict[str, Any],
        out: BinaryIO,
        rejections: pipes.Rejections,
        data_paths: "DataPaths | None" = None,
    ) -> None:
        self.data_paths = data_paths
        self.mapper, self.reducer, self.combiner, self.sort_by = pickle.loads(job["functions"])
        self.has_path: bool = job["with_path"]
        self.has_rows: bool = job["rows"]
        self.is_chained: bool = job.get("chained", False)
        self.is_typed: bool = job.get("typed", False)
        self.has_files: bool = job["whole_files"]
        self.errors = "surrogateescape" if job.get("keeps_bytes") else "strict"
        self.out, self.rejections = out, rejections
        # The records or keys that were read, and those among them that have not been started.
        self.read: tuple[int, Iterator[Any]] = (0, iter(()))
        self.groups: defaultdict[Any, list[Any]] = defaultdict(list)
        self.is_counting = self.sort_by is None
        self.checked = 0

    def map(self, source: BinaryIO) -> None:
        self.is_counting = self.sort_by is None
        self.mapper, self.combiner = pipes.built(self.mapper), pipes.built(self.combiner)
        mapper = self.mapper
        if self.has_files:
            mapper = partial(_on_file, mapper, self.has_path)
        elif self.has_path:
            mapper = partial(mapper, os.environ.get("mapreduce_map_input_file"))  # noqa: SIM112
        if self.rejections.allowed:
            mapper = partial(self.or_rejected, mapper)
        batches = iter(lambda: source.read(BATCH_BYTES) + source.readline(), b"")
        columns = []
        if path := os.environ.get("mapreduce_map_input_schema"):  # noqa: SIM112
            with open(path, "rb") as file:
                columns = json.load(file)
        decode = row_decoder(columns, self.is_typed)
        for number, batch in enumerate(batches, 1):
            if self.data_paths and not self.has_files:
                self.data_paths.in_text(batch)
            if self.has_rows or self.has_files:
                records = decode(batch)
                for row in records if self.is_chained else ():
                    if "key" in row and "value" in row:
                        row["key"] = hashable(row["key"])
            else:
                records = self.lines(batch)
            if self.reducer is None:
                for record in self.track(records):
                    _write_rows(_yielded(mapper(record), "mapper"), self.out)
                continue
            # A mapper that filters may yield nothing for a long time.
            start = 0
            while start < len(records) and self.checked < CHECKED_PAIRS:
                checked = partial(self.checked_pairs, mapper)
                self.add(checked, records[start : start + CHECKED_PAIRS])
                start += CHECKED_PAIRS
            del records[:start]
            self.add(mapper, records)
            if number % BATCHES_PER_COMBINE == 0:
                self.shrink()
        self.combine(2)
        self.flush()

    def lines(self, batch: bytes) -> list[str]:
        """A line that is not UTF-8 is a bad record: a replaced byte could merge two keys."""
        with contextlib.suppress(UnicodeDecodeError):
            return batch.decode(errors=self.errors).split("\n")[:-1]
        lines = []
        for line in batch.split(b"\n")[:-1]:
            try:
                lines.append(line.decode())
            except UnicodeDecodeError:
                error = ValueError(f"the line {line!r:.200} is not UTF-8: {_ENCODING_HINT}")
                if not self.rejections.allowed:
                    raise error from None
                self.rejections.add(line, error)
        return lines

    def or_rejected(self, mapper: Callable[[Any], Any], record: Any) -> list[Any]:
        """All results for a record, or none if the mapper fails on it twice."""
        with contextlib.suppress(Exception):
            return list(_yielded(mapper(record), "mapper"))
        try:
            return list(_yielded(mapper(record), "mapper"))
        except Exception as error:
            self.rejections.add(record, error)
            return []

    def track(self, records: list[Any]) -> Iterator[Any]:
        """Lets `report` see the position in the records, at no cost per record."""
        self.read = (self.read[0] + len(records), iter(records))
        return self.read[1]

    def report(self, status: str) -> None:
        """Reports progress from a thread. A hung function makes none, so its task times out."""
        before = 0
        while True:
            time.sleep(1)
            read, rest = self.read
            started = read - length_hint(rest)
            if started not in (0, before):
                pipes.report(status.format(started))
            before = started

    def checked_pairs(self, mapper: Callable[[Any], Any], record: Any) -> Iterator[Any]:
        """Catches a dict or a string of length 2, which would otherwise be unpacked as a pair."""
        for pair in _yielded(mapper(record), "mapper"):
            if isinstance(pair, dict | set | str | bytes):
                raise TypeError(f"with a reducer, the mapper must yield pairs, not {pair!r}")
            self.checked += 1
            yield pair

    def add(self, mapper: Callable[[Any], Any], records: list[Any]) -> None:
        rest = self.track(records)
        if self.is_counting:
            self.count(mapper, rest)
        self.collect(mapper, rest)

    def shrink(self) -> None:
        if self.combiner is not None:
            for least in (COMBINED_VALUES_MIN, 2):
                self.combine(least)
                if sum(map(len, self.groups.values())) <= BUFFERED_VALUES_MAX:
                    return
        self.flush()

    def count(self, mapper: Callable[[Any], Any], rest: Iterator[Any]) -> None:
        """Emits keys for the engine to count, until a pair is not a string and the integer 1."""
        checked, one, text = None, 1, str
        while length_hint(rest):
            keys: list[str] = []
            for record in itertools.islice(rest, LISTED_RECORDS):
                # Within `map`, a StopIteration from the mapper would end this loop unnoticed.
                result = mapper(record)
                if type(result) is not checked:
                    if result is None:
                        continue
                    checked = type(_yielded(result, "mapper"))
                pairs = iter(result)
                for key, value in pairs:
                    # `1.0`, `True` and subclasses of `str` must reach the reducer as they are.
                    if value is not one or type(key) is not text:
                        self.write_keys(keys)
                        # The empty list makes the engine emit its counts before the later values.
                        self.out.write(b"\t\n")
                        self.is_counting = False
                        for other, more in itertools.chain([(key, value)], pairs):
                            self.groups[other].append(more)
                        return
                    keys.append(key)
            self.write_keys(keys)

    def write_keys(self, keys: list[str]) -> None:
        line = _orders(keys)
        if len(line) > LIST_BYTES_MAX and len(keys) > 1:
            self.write_keys(keys[: len(keys) // 2])
            self.write_keys(keys[len(keys) // 2 :])
        elif keys:
            self.out.write(b"\t%b\n" % line)

    def collect(self, mapper: Callable[[Any], Any], records: Iterator[Any]) -> None:
        groups, checked = self.groups, None
        for record in records:
            result = mapper(record)
            # Every result is usually a generator, so one check does for all.
            if type(result) is not checked:
                if result is None:
                    continue
                checked = type(_yielded(result, "mapper"))
            for key, value in result:
                groups[key].append(value)

    def combine(self, least: int) -> None:
        if self.combiner is None:
            return
        for key, values in self.groups.items():
            if len(values) >= least:
                values[:] = self.combined(key, iter(values))

    def combined(self, key: Any, values: Iterator[Any]) -> list[Any]:
        combined = []
        for other, value in _yielded(self.combiner(key, values), "combiner"):
            if other is not key and other != key:
                raise ValueError(f"the combiner changed the key {key!r}")
            combined.append(value)
        return combined

    def flush(self) -> None:
        write = self.out.write
        for key, values in self.groups.items():
            if self.sort_by is None:
                if values:
                    self.write_values(key, values)
                continue
            prefix = order(key)
            for value in values:
                write(b"%b\t%b\t%b" % (prefix, order(self.sort_by(value)), _pack(key, [value])))
        self.groups.clear()

    def write_values(self, key: Any, values: list[Any]) -> None:
        packed = _pack(key, values)
        if len(packed) <= VALUES_BYTES_MAX or len(values) == 1:
            self.out.write(b"%b\t%b" % (order(key), packed))
            return
        step = max(1, len(values) * VALUES_BYTES_MAX // len(packed) // 2)
        del packed
        for start in range(0, len(values), step):
            self.write_values(key, values[start : start + step])

    def unpack(self, fields: list[bytes]) -> Any:
        """The key and the values in one line of a reducer's input."""
        # A pickle in Base64 starts with `g`.
        if fields[-1][0] > _NINE:
            pickled = a2b_base64(fields[-1])
            if self.data_paths:
                self.data_paths.in_pickle(pickled)
            return pickle.loads(pickled)
        key, count = _string(fields[0]), int(fields[1])
        if self.data_paths and "/" in key:
            self.data_paths.in_text(key.encode(errors="replace"))
        ones = itertools.repeat(1, count)
        if self.combiner is None or count < COMBINED_VALUES_MIN:
            return key, ones
        try:
            return key, self.combined(key, ones)
        except StopIteration as error:
            # The caller's `map` would take it for the end of the key's values.
            raise RuntimeError("the combiner raised StopIteration") from error

    def reduce(self, source: BinaryIO) -> None:
        self.reducer, self.combiner = pipes.built(self.reducer), pipes.built(self.combiner)
        fields = (line.split(b"\t") for line in source)
        none = self.read[1]
        for number, (_, lines) in enumerate(itertools.groupby(fields, itemgetter(0)), 1):
            self.read = (number, none)
            batches = map(self.unpack, lines)
            key, first = next(batches)
            rest = itertools.chain.from_iterable(map(itemgetter(1), batches))
            results = self.reducer(key, itertools.chain(first, rest))
            _write_rows(_yielded(results, "reducer"), self.out)


def _run(job: dict[str, Any], stage: str, source: BinaryIO, out: BinaryIO) -> None:
    watch, rejections = Watch(job, stage), pipes.Rejections()

    def end_task(attempt: str) -> None:
        watch.end_task(attempt)
        rejections.end_task(attempt)

    if "partition_by" in job:
        batches = importlib.import_module("kontiki_batches").Task(
            job, out, rejections, watch.data_paths
        )
        watch.check_modules()
        getattr(batches, stage)(pipes.tasks(source, out, end_task))
        return
    is_resident = "mapreduce_job_resident" in os.environ
    lines = io.BufferedWriter(pipes.OutputFile(out), BATCH_BYTES) if is_resident else out
    task = Task(job, lines, rejections, watch.data_paths)
    watch.check_modules()
    status = "mapped {} rows" if stage == "map" else "reduced {} keys"
    threading.Thread(target=task.report, args=[status], daemon=True).start()
    run = task.map if stage == "map" else task.reduce
    if not is_resident:
        run(source)
        end_task(os.path.dirname(watch.directory))
        return
    for _, frames in pipes.tasks(source, out, end_task):
        run(io.BufferedReader(pipes.InputFile(frames), BATCH_BYTES))
        task.read = (0, iter(()))
        task.out.flush()


def _explain(error: Exception) -> None:
    """Prints an error with the user's frames, and the record on which the mapper has failed."""
    frames = list(traceback.walk_tb(error.__traceback__))
    explained = pipes.explained(error)
    sys.stderr.writelines(explained.format())
    ours = (frame.f_locals for frame, _ in frames if frame.f_code.co_filename == __file__)
    records = [names["record"] for names in ours if "record" in names]
    if records and explained.stack:
        print(f"The mapper's record was {records[-1]!r:.500}", file=sys.stderr)


def main() -> None:
    path, stage = sys.argv[1:]
    with open(path, "rb") as file:
        job = pickle.load(file)
    if job["version"] != sys.version_info[:2]:
        sys.exit(f"the job needs Python {job['version']}; this worker has {sys.version_info[:2]}")
    # The engine ships only files, so those of a folder travel under other names.
    for within, name in job["links"].items():
        os.makedirs(os.path.dirname(within), exist_ok=True)
        # Several processes of one attempt share its directory.
        with contextlib.suppress(FileExistsError):
            os.symlink(os.path.abspath(name), within)
    # The shipped files come first. Another interpreter than the client's prefers its own modules.
    paths = job["path"] + sys.path[1:] if job["same_python"] else sys.path[1:] + job["path"]
    sys.path[1:] = dict.fromkeys(paths)
    with open(os.dup(1), "wb", BATCH_BYTES) as out, open(os.dup(0), "rb", BATCH_BYTES) as source:
        # A program that a function starts, such as ssh or ffmpeg, must not consume the records.
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        # Whatever the functions print goes to the job's logs, not into its data.
        os.dup2(2, 1)
        # At the default of 700 new objects, the collector keeps traversing the buffered values.
        gc.set_threshold(50_000)
        try:
            _run(job, stage, source, out)
        except SystemExit as error:
            raise RuntimeError("a function called exit() before the end of its input") from error
        except Exception as error:
            _explain(error)
            sys.exit(1)


if __name__ == "__main__":
    main()
