"""MapReduce jobs as plain functions: the client's side. `_task.py` runs them on the workers."""

import contextlib
import fcntl
import glob
import itertools
import json
import os
import pickle
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from decimal import Decimal
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Literal, NoReturn, Protocol

from ._forkserver import SERVER
from ._functions import dumps, fingerprint, loaded_modules
from ._pipes import is_class
from ._program import KontikiError, program
from ._task import BATCH_BYTES, hashable, row_decoder

Location = str | os.PathLike[str]
Reducer = Callable[[Any, Iterator[Any]], Iterable[Any] | None]
# In a batch job, a list is a command that reads and writes Arrow IPC streams.
Function = Callable[..., Any] | list[str]
Columns = str | Sequence[str]

_TASK = "kontiki_task.py"
_JOB = "kontiki_job.pickle"
# The arguments that change how a task is computed, but not whether its result is right.
_TUNING = ("batch_bytes", "batch_rows", "adapts")
_CLEANUP_SECONDS = 3
# How long a job whose driver was killed may take to stop its processes.
_STOPPING_SECONDS, _POLL_SECONDS = 10, 0.02
_DETAILS = "hint: for details, see "
# The notes that are always shown: on earlier work, and on input that may have been misread.
_NOTABLE = re.compile(r"note: (resum|starting afresh|skipping|.*\(see --(decimal|encoding)\))")
# The least input of a map task. A job without a reducer has many tasks, so that an interruption
# costs little. One with a class or `batch_rows` is expected to be slow even on little input, and so
# is one on records that can resume.
_TASK_BYTES_MIN = 1 << 20
_SLOW_TASK_BYTES_MIN = 4 << 10
# For a slow job, it costs little to read so much text first, and so to know all its types.
_SLOW_SCAN_BYTES = 256 << 20
# Each task of a batch job with a reducer adds to the shuffle, so those are larger.
_SHUFFLED_TASK_BYTES_MIN = 64 << 20
# A map task reads whole row groups, so small ones let all workers share a frame.
_ROW_GROUP_ROWS = 50_000


class Frame(Protocol):
    """A table of pandas, Polars, PyArrow or DuckDB."""

    @property
    def columns(self) -> Any: ...


class ArrowSchema(Protocol):
    """A `pyarrow.Schema`."""

    @property
    def types(self) -> Any: ...


class Result:
    """A finished job's output: JSON Lines or Parquet files in a directory or an object store."""

    def __init__(self, location: Location) -> None:
        self.location = os.fspath(location)
        if re.match("(s3|gs|az):/[^/]", self.location):
            raise ValueError(f"{self.location}: pass a URL as a string, because a Path drops a /")
        if "://" not in self.location:
            self.location = os.path.abspath(os.path.expanduser(self.location))
        self._temporary: tempfile.TemporaryDirectory[str] | None = None

    def __repr__(self) -> str:
        return f"Result({self.location!r})"

    def rows(self) -> Iterator[dict[str, Any]]:
        """Yields each row. A pair is `{"key": key, "value": value}`."""
        if paths := self._parquet_files():
            import pyarrow.parquet

            for path in paths:
                with pyarrow.parquet.ParquetFile(path) as parquet:
                    for rows in parquet.iter_batches():
                        yield from rows.to_pylist()
            return
        manifest = self._metadata("manifest.json")
        decode = row_decoder(manifest.get("columns", []), typed=True, exact=True)
        for file in manifest["files"]:
            with Path(self.location, file["name"]).open("rb") as lines:
                while batch := lines.read(BATCH_BYTES) + lines.readline():
                    yield from decode(batch)

    def items(self) -> Iterator[tuple[Any, Any]]:
        """Yields each pair. JSON has no tuples, so lists in keys become tuples again."""
        for row in self.rows():
            yield hashable(row["key"]), row["value"]

    def to_pandas(self) -> Any:
        """Returns the rows as a `pandas.DataFrame`."""
        import pandas

        if self._parquet_files():
            return self.to_arrow().to_pandas()
        columns: dict[str, Any] = self._columns()
        for name, values in columns.items():
            # pandas would turn integers with nulls into floats.
            if _has_long_integer(values) and None in values:
                columns[name] = pandas.Series(values, dtype=object)
        return pandas.DataFrame(columns)

    def to_polars(self) -> Any:
        """Returns the rows as a `polars.DataFrame`."""
        import polars

        if self._parquet_files():
            return polars.from_arrow(self.to_arrow())
        return polars.DataFrame(self._columns(), strict=False)

    def to_arrow(self) -> Any:
        """Returns the rows as a `pyarrow.Table`."""
        import pyarrow.parquet

        if paths := self._parquet_files():
            from ._schemas import concat

            return concat([pyarrow.parquet.ParquetFile(path).read() for path in paths])
        return pyarrow.table(self._columns())

    def _parquet_files(self) -> list[Path]:
        names = [file["name"] for file in self._metadata("manifest.json")["files"]]
        return [Path(self.location, name) for name in names if name.endswith(".parquet")]

    def _columns(self) -> dict[str, list[Any]]:
        rows = list(self.rows())
        names = [column["name"] for column in self._metadata("manifest.json").get("columns", [])]
        found = dict.fromkeys(itertools.chain(names, *rows))
        return {name: _unrounded([row.get(name) for row in rows]) for name in found}

    def _metadata(self, name: str) -> Any:
        if "://" in self.location:
            raise KontikiError(f"{self.location} is in an object store: read it with its client")
        if self._temporary is not None and not Path(self.location).exists():
            raise KontikiError("the temporary output ended with the original Result: pass output=")
        if not Path(self.location, "_SUCCESS").exists():
            raise KontikiError(f"{self.location} has no _SUCCESS: it is not a finished output")
        return json.loads(Path(self.location, "_kontiki", name).read_bytes())


def _has_long_integer(values: list[Any]) -> bool:
    return any(type(it) is int and abs(it) > 2**53 for it in values)


def _unrounded(values: list[Any]) -> list[Any]:
    """A column's numbers as decimals, if its floats would make a frame round the others."""
    kinds = set(map(type, values))
    if float not in kinds or not (Decimal in kinds or _has_long_integer(values)):
        return values
    return [Decimal(repr(it)) if type(it) in (int, float) else it for it in values]


Input = Location | Result | Frame


def mapreduce(
    mapper: Function | Mapping[str, Function] | None,
    reducer: Function | None = None,
    *,
    input: Input | Sequence[Input] | Mapping[str, Input],
    output: Location | None = None,
    combiner: Reducer | None = None,
    sort_by: Callable[[Any], Any] | None = None,
    rows: bool | None = None,
    batches: bool | Literal["duckdb"] = False,
    columns: Columns | Mapping[str, Columns] | None = None,
    partition_by: Columns | Mapping[str, Columns] | None = None,
    batch_bytes: int = 64 << 20,
    batch_rows: int | None = None,
    schema: Mapping[str, str] | None = None,
    output_schema: Mapping[str, str] | ArrowSchema | None = None,
    null: str | None = None,
    typed: bool | None = None,
    whole_files: bool = False,
    row_number: str | None = None,
    with_path: bool = False,
    keep_names: bool = False,
    files: Location | Sequence[Location] = (),
    workers: int | None = None,
    devices: Sequence[int | str] = (),
    reduces: int | None = None,
    overwrite: bool = False,
    resume: bool | Literal["keep"] | None = None,
    keep_tasks: bool = False,
    on: Literal["slurm", "kubernetes"] | None = None,
    python: str = sys.executable,
    options: Sequence[str] = (),
    verbose: bool = False,
) -> Result:
    """Runs a job and waits for it. With a reducer, the functions must be deterministic.

    A function may be a class of callable objects. Each worker builds one instance, so the class can
    load a model, and its results may vary. `functools.partial` gives the class arguments.

    Args:
        mapper: `mapper(record)` yields `(key, value)` pairs. A key is None, a number, a string,
            bytes, a date or a tuple of these. A value is anything that can be pickled.
        reducer: `reducer(key, values)` yields pairs or dicts, which are written as JSON Lines.
            `values` is an iterator, in input order. Without a reducer the mapper's pairs or dicts
            are the output, in input order.
        input: Files, directories, glob patterns, object store URLs, earlier results or data
            frames.
        output: A directory or URL. By default a temporary directory that lasts as long as the
            result.
        combiner: Like a reducer, but run any number of times on the mapper's pairs.
        sort_by: Secondary sort: each key's values are ordered by `sort_by(value)`.
        rows: Whether a record is a table row as a dict (CSV, JSON Lines, Parquet) instead of a
            line. By default, only with `schema`, or if an input is a `Result` or a data frame.
        batches: The functions take a `pyarrow.Table` and return a table of PyArrow, DuckDB, Polars
            or pandas, a dict of arrays, or None. The output is Parquet. Implied by `columns`,
            `partition_by`, or a dict of named tables as `input`. The reducer gets those by name,
            and `mapper`, `columns` and `partition_by` may then be dicts too. With `"duckdb"`, the
            functions take DuckDB relations, which scan Parquet faster.
        columns: The input columns to read; by default all.
        partition_by: Columns of the mapper's result. Rows that are equal in them reach the same
            call of the reducer, along with other keys. By default, one call gets all rows.
        batch_bytes: The approximate limit on the tables of one call.
        batch_rows: The most rows in one call of the mapper. Without a reducer, or with a class,
            the default adapts so that a call takes about five seconds.
        schema: The types of some input columns, such as `{"code": "text", "day": "date"}`.
        output_schema: The same for the output. Its readers get values of these types. In a batch
            job, a `pyarrow.Schema` with some or all columns.
        null: The text that means a missing value in CSV, such as "NA".
        typed: Whether dates, times, bytes and NaN in rows are Python's instead of strings. By
            default as for `rows`.
        whole_files: A record is the bytes of a file. A batch has the columns `path` and `data`.
        row_number: The name of a column to add to each batch, with the number of each row in its
            file, from 0. It implies `batches`.
        with_path: Call `mapper(path, record)` or `mapper(path, batch)`. For records, this starts
            one process for each file, unless the mapper is a class or takes whole files.
        keep_names: In a batch job without a reducer, write a file for each input file, and name it
            after that: `mr-out-07-NAME.parquet`.
        files: Modules, data files and folders of any size, for the functions' working directory.
        workers: Worker processes; by default one for each CPU, or for each of `devices`.
        devices: GPUs, which the workers get in turn, as `CUDA_VISIBLE_DEVICES`.
        reduces: Reduce tasks; by default one for each worker.
        overwrite: Replace an earlier output once this job has succeeded.
        resume: Whether to reuse the finished tasks of an unfinished job with this output. A task is
            reused if its input, its function and the files that it read are unchanged. By default
            it does, unless changes could go unnoticed: with a command as a function, another
            `python`, or on Kubernetes. With True, a finished and unchanged job is also skipped.
            With "keep", tasks are reused even if their functions or files have changed.
        keep_tasks: Keep the tasks after the job has succeeded, so that the same call with
            `overwrite` computes only what is new or changed.
        on: Run the workers on a scheduler.
        python: The interpreter on the workers. It must be of the same minor version, with
            cloudpickle.
        options: More arguments for `kontiki mr run`.
        verbose: Print the job's progress and summary.

    Raises:
        KontikiError: The job failed. The message has the traceback of a function that raised.
    """
    if reducer is None and (combiner or sort_by or reduces):
        raise ValueError("combiner, sort_by and reduces need a reducer")
    if resume not in (None, True, False, "keep"):
        raise ValueError(f'resume must be True, False or "keep", not {resume!r}')
    if combiner and sort_by:
        raise ValueError("sort_by cannot be used with a combiner")
    if on and output is None:
        raise ValueError("on= needs an output that the workers can reach")
    tables = list(input) if isinstance(input, Mapping) else []
    batches = batches or bool(tables) or columns is not None or partition_by is not None
    batches = batches or batch_rows is not None or row_number is not None
    if row_number is not None and any(it.startswith("--skip-bad-records") for it in options):
        raise ValueError("row_number cannot be used with --skip-bad-records")
    if whole_files and (rows or schema or null is not None):
        raise ValueError("rows, schema and null are not for whole files")
    if batch_rows is not None and batch_rows < 1:
        raise ValueError("batch_rows must be at least 1")
    if batches and (combiner or sort_by or rows):
        raise ValueError("combiner, sort_by and rows are not for batches")
    if keep_names and (reducer or not batches):
        raise ValueError("keep_names is for a batch job without a reducer")
    if output_schema and bool(batches) == isinstance(output_schema, Mapping):
        raise TypeError("output_schema is a pyarrow.Schema in a batch job, and otherwise a dict")
    if not batches and not callable(mapper):
        raise ValueError("the mapper must be a function, except with batches=True")
    if reducer is None and (partition_by or len(tables) > 1):
        raise ValueError("partition_by and several named inputs need a reducer")
    if batches and reducer and not partition_by:
        if reduces not in (None, 1):
            raise ValueError("several reduce tasks need partition_by")
        reduces = 1
    given: Any = input.values() if isinstance(input, Mapping) else input
    is_one = isinstance(given, str | os.PathLike | Result) or _is_frame(given)
    inputs: list[Any] = [given] if is_one else list(given)
    if tables and any(isinstance(one, list | tuple) for one in inputs):
        raise TypeError("a named input is one path: use a directory or pattern for several files")
    has_frames = any(map(_is_frame, inputs))
    if on and has_frames:
        raise ValueError("on= needs files that the workers can reach: save the data frame first")
    named = [files] if isinstance(files, str | os.PathLike) else files
    shipped = [Path(os.path.abspath(os.path.expanduser(it))) for it in named]
    inner = _files_within([it for it in shipped if it.is_dir()])
    is_chained = any(isinstance(one, Result) for one in inputs)
    is_table = is_chained or has_frames or bool(schema) or null is not None
    if rows is None:
        rows = is_table and not batches and not whole_files
    if output is None:
        temporary = tempfile.TemporaryDirectory(prefix="kontiki-")
        result = Result(Path(temporary.name, "output"))
        result._temporary = temporary
    else:
        result = Result(output)

    mappers = _by_table(mapper, tables)
    if with_path and any(isinstance(it, list) for it in mappers):
        raise ValueError("with_path is for functions, not for commands")
    has_class = any(map(is_class, [*mappers, reducer, combiner]))
    # A task's first result is final, so only an audit needs it to be deterministic.
    if (reducer is None or has_class) and not any(it.startswith("--audit") for it in options):
        options = ["--audit=0", *options]
    functions = (
        (mappers, reducer, output_schema) if batches else (mapper, reducer, combiner, sort_by)
    )
    path = [os.path.abspath(entry) for entry in sys.path]
    job: dict[str, Any] = {
        "version": sys.version_info[:2],
        "same_python": python == sys.executable,
        "rows": rows,
        "chained": is_chained,
        "typed": is_table if typed is None else typed,
        "whole_files": whole_files,
        "keeps_bytes": "--encoding=bytes" in "=".join(options),
        "with_path": with_path,
        "links": {path: f"kontiki_file_{number}" for number, path in enumerate(inner)},
    }
    # Sets would otherwise be ordered differently in every attempt.
    env, interpreter = {"PYTHONHASHSEED": "0"}, [python]
    if batches:
        env |= {"OMP_NUM_THREADS": "1", "POLARS_MAX_THREADS": "1"}
        is_custom = on or any(word.startswith(("--on", "--env")) for word in options)
        if python == sys.executable and not is_custom:
            if not (find_spec("numpy") and find_spec("pyarrow")):
                raise KontikiError("batches need NumPy and PyArrow: pip install numpy pyarrow")
            has_duckdb = batches == "duckdb" or "duckdb" in sys.modules
            interpreter = SERVER.interpreter(path, env, has_duckdb)
    task = shlex.join([*interpreter, _TASK, _JOB])
    arguments = [f"--map={task} map", *(f"--env={name}={env[name]}" for name in env)]
    arguments.append(f"--reduce={task} reduce" if reducer or batches else "--reduces=0")
    if batches:
        keys = _names_by_table(partition_by, tables)
        if len(set(map(len, keys))) > 1:
            raise ValueError("partition_by must name equally many columns of each input")
        job |= {
            "batches": batches,
            "tables": tables,
            "partition_by": keys,
            "batch_bytes": batch_bytes,
            "batch_rows": batch_rows,
            # Calls that depend on timing would give every attempt another result.
            "adapts": batches != "duckdb"
            and any(mappers)
            and "--audit=0" in options
            and "--no-checkpoints" not in options,
            "keep_names": keep_names,
            "row_number": row_number,
        }
        for names in _names_by_table(columns, tables):
            arguments.append(f"--batches={','.join(map(_quoted, names)) or '*'}")
        if row_number is not None:
            arguments.append("--env=mapreduce_input_numbers_rows=true")
        if batches == "duckdb" and batch_rows is None:
            arguments.append("--env=mapreduce_input_row_number=file_row_number")
        arguments.append(f"--env=mapreduce_job_{'one_schema' if reducer else 'no_reducer'}=true")
    is_slow = batch_rows or any(map(is_class, mappers))
    is_slow = is_slow or (output is not None and not batches and reducer is None)
    if is_slow or reducer is None:
        least = _SLOW_TASK_BYTES_MIN if is_slow else _TASK_BYTES_MIN
        arguments.append(f"--env=mapreduce_job_task_bytes_min={least}")
    elif batches and output is not None:
        arguments.append(f"--env=mapreduce_job_task_bytes_min={_SHUFFLED_TASK_BYTES_MIN}")
    if is_slow or reducer is None or not batches:
        pace = "slow" if is_slow or not batches else "fast"
        arguments.append(f"--env=mapreduce_job_divides_row_groups={pace}")
    if is_slow and batches:
        arguments.append(f"--env=mapreduce_input_scan_bytes={_SLOW_SCAN_BYTES}")
    if rows or batches:
        arguments.append("--env=mapreduce_input_parses_keys=true")
    # A whole file comes with its path. Otherwise that is in the environment of the process.
    is_one_file = with_path and not whole_files
    switches = {
        # Globals that outlast a task could make a rerun differ, or carry over to the next file.
        "resident": batches or has_class or not (reducer or is_one_file),
        "reports_rows": batches or not is_one_file,
    }
    arguments += [f"--env=mapreduce_job_{name}=true" for name in switches if switches[name]]
    tuning = {name: job.get(name) for name in _TUNING}
    settings = {name: job[name] for name in job if name not in _TUNING}
    digests = [fingerprint(it).digest for it in ((settings, python), tuning)]
    job |= {"functions": dumps(functions), "path": path, "has_output": output is not None}
    if not batches:
        stages: Any = (mapper, combiner, sort_by), (reducer, combiner)
    else:
        stages = (mappers,), (reducer, output_schema)
        if output_schema and reducer is None:
            types = fingerprint(output_schema).digest
            arguments.append(f"--env=mapreduce_job_checkpoint_result_types={types}")
    found = [fingerprint(stage if output is not None else None) for stage in stages]
    job["modules"] = loaded_modules() | found[0].modules | found[1].modules
    job["mentioned_paths"] = {"map": found[0].paths, "reduce": found[1].paths}
    if resume is None:
        has_command = any(isinstance(it, list) for it in [*mappers, reducer])
        is_elsewhere = python != sys.executable or on == "kubernetes"
        is_known = output is not None and all(it.digest for it in found)
        resume = is_known and not has_command and not is_elsewhere
    elif resume:
        arguments.append("--skip-unchanged")
    digests += [it.digest for it in found]
    arguments.append(f"--env=mapreduce_job_fingerprint={':'.join(map(str, [_JOB, *digests]))}")
    if output_schema and isinstance(output_schema, Mapping):
        convert = ["convert", "--arg=output=jsonl", f"--schema={_declarations(output_schema)}"]
        arguments.append(f"--then={shlex.join(convert)}")
    for flag, value in [
        ("--output", result.location),
        ("--name", getattr(mapper, "__name__", "python")),
        ("--format", "files" if whole_files else None),
        ("--rows", "jsonl" if rows else None),
        ("--schema", _declarations(schema) if schema else None),
        ("--arg", None if null is None else f"null={null}"),
        ("--secondary-sort", "text" if sort_by else None),
        ("--workers", workers),
        ("--devices", ",".join(map(str, devices)) or None),
        ("--reduces", reduces),
        ("--on", on),
        *(("--file", it) for it in shipped if not it.is_dir()),
    ]:
        if value is not None:
            arguments.append(f"{flag}={value}")
    arguments += ["--overwrite"] * overwrite + ["--reuse-mapper"] * (not is_one_file)
    arguments += ["--resume"] * bool(resume) + ["--trust-tasks"] * (resume == "keep")
    arguments += ["--keep-tasks"] * keep_tasks
    arguments += ["--count-keys"] * (reducer is not None and sort_by is None and not batches)
    with tempfile.TemporaryDirectory(prefix="kontiki-") as directory:
        job["engine_paths"] = _patterns(result.location)
        for number, one in enumerate(inputs):
            location = _location(one, Path(directory, f"frame-{number}.parquet"))
            arguments.append(f"--input={location}")
            job["engine_paths"] += _patterns(location)
        modules = [_TASK, "kontiki_opens.py", "kontiki_pipes.py", "kontiki_watch.py"]
        modules += ["kontiki_batches.py", "kontiki_schemas.py"] if batches else []
        for name in modules:
            source = Path(__file__).with_name(name.removeprefix("kontiki"))
            shutil.copyfile(source, Path(directory, name))
        Path(directory, _JOB).write_bytes(pickle.dumps(job, protocol=4))
        for within, name in job["links"].items():
            Path(directory, name).symlink_to(inner[within])
        own = (*modules, _JOB, *job["links"].values())
        arguments += [f"--file={Path(directory, name)}" for name in own]
        _wait_for_output(result.location)
        _run([*arguments, *options], verbose, keeps_output=output is not None)
    return result


def _patterns(location: str) -> list[str]:
    """The patterns of the local files that a location names."""
    path = os.path.abspath(location)
    forms = {glob.escape(path), glob.escape(os.path.realpath(path))}
    forms = forms if os.path.exists(path) else {path, path.replace("**/", "")}
    return sorted(form + inner for form in forms for inner in ("", "/*"))


def _files_within(folders: list[Path]) -> dict[str, Path]:
    """The files of some folders, by their paths in the functions' working directory."""
    found: dict[str, Path] = {}
    for folder in folders:
        for parent, inner, names in os.walk(folder, onerror=_raise, followlinks=True):
            inner[:] = sorted(set(inner) - {"__pycache__", ".git"})
            for path in (Path(parent, name) for name in sorted(names)):
                within = os.fspath(path.relative_to(folder.parent))
                if found.setdefault(within, path) != path:
                    raise ValueError(f"two folders in files= have {within}: rename one")
    return found


def _raise(error: OSError) -> NoReturn:
    raise error


def _by_table(value: Any, tables: list[str]) -> list[Any]:
    """An argument for each table of a batch job, given one for all or a dict."""
    if not isinstance(value, Mapping):
        return [value] * max(len(tables), 1)
    if not tables or value.keys() - tables:
        raise ValueError(f"{list(value)} must be among the names of the inputs, {tables}")
    return [value.get(name) for name in tables]


def _names_by_table(value: Any, tables: list[str]) -> list[list[str]]:
    each = (() if names is None else names for names in _by_table(value, tables))
    return [[names] if isinstance(names, str) else list(names) for names in each]


def _quoted(name: str) -> str:
    return '"{}"'.format(name.replace('"', '""'))


def _declarations(schema: Mapping[str, str]) -> str:
    return ",".join(f"{_quoted(name)}:{schema[name]}" for name in schema)


def _is_frame(one: Any) -> bool:
    # Not `one.columns`, for which a lazy frame would run its query's planner.
    return hasattr(type(one), "columns")


def _location(one: Any, spare: Path) -> str:
    """Where an input is. A data frame is first written to the Parquet file `spare`."""
    if isinstance(one, Result):
        return one.location
    if not _is_frame(one):
        return os.path.expanduser(str(os.fspath(one)))
    if hasattr(type(one), "iloc"):
        # An index without a name only numbers the rows.
        named = one.reset_index() if any(one.index.names) else one
        named.rename(columns=str).to_parquet(spare, index=False, row_group_size=_ROW_GROUP_ROWS)
    elif write := getattr(one, "sink_parquet", None) or getattr(one, "write_parquet", None):
        write(str(spare), row_group_size=_ROW_GROUP_ROWS)
    else:
        import pyarrow.parquet

        pyarrow.parquet.write_table(pyarrow.table(one), spare, row_group_size=_ROW_GROUP_ROWS)
    return str(spare)


def _wait_for_output(location: str) -> None:
    """A job outlives its killed driver for a moment, and until then locks its output directory."""
    deadline = time.monotonic() + _STOPPING_SECONDS
    # The engine reports an output that is unusable, or that stays locked.
    with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
        lock = os.open(os.path.join(location, "_kontiki"), os.O_RDONLY | os.O_DIRECTORY)
        stack.callback(os.close, lock)
        while time.monotonic() < deadline:
            with contextlib.suppress(BlockingIOError):
                fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
                return
            time.sleep(_POLL_SECONDS)


def _run(arguments: list[str], verbose: bool, keeps_output: bool) -> None:
    with subprocess.Popen(
        [program(), "mr", "run", "--stop-with-parent", *arguments],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        encoding="utf-8",
        errors="replace",
    ) as process:
        assert process.stdout is not None
        lines = []
        try:
            for line in process.stdout:
                lines.append(line)
                if verbose or _NOTABLE.match(line):
                    sys.stderr.write(line)
        except BaseException:
            # Ctrl-C in a terminal has reached it too, and a second signal would skip its cleanup.
            try:
                process.wait(_CLEANUP_SECONDS)
            except subprocess.TimeoutExpired:
                process.terminate()
            process.stdout.read()
            raise
    if process.returncode != 0:
        if not keeps_output and lines and lines[-1].startswith(_DETAILS):
            # The files that it names are removed with the temporary directory.
            lines[-1] = "hint: pass output= to keep the job's history and logs\n"
        start = next((at for at, line in enumerate(lines) if line.startswith("error: ")), None)
        if start is None:
            code = process.returncode
            how = f"was killed by signal {-code}" if code < 0 else f"ended with status {code}"
            lines.insert(0, f"kontiki {how}\n")
        is_batch_job = any(word.startswith("--batches") for word in arguments)
        if is_batch_job and any("made no progress" in line for line in lines[start:]):
            lines.append("hint: if the mapper waits for long, limit its calls with batch_rows=")
        raise KontikiError("".join(lines[start:]).strip().removeprefix("error: "))
