"""One table job in one pair of formats, for Kontiki or DuckDB.

Usage: sweep.py SYSTEM JOB TABLE SOURCE TARGET DIRECTORY ROWS PROGRAM. It prints the CPU seconds,
and fails if Kontiki's rows differ from DuckDB's. Missing tables are generated first.
"""

import importlib
import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import duckdb

ROOT = Path(__file__).parents[4]
# Each table's share of ROWS, and its columns besides `id`, `key` and `score`.
TABLES = {
    "flat": (
        1.0,
        """'name-' || hash(i, 3) % 5000 as name, hash(i, 4) % 2 = 0 as flag,
        (hash(i, 5) % 20)::int as quantity,
        timestamp '2020-01-01' + to_seconds((hash(i, 6) % 100000000)::int) as seen""",
    ),
    "vectors": (0.02, "[(hash(i, j) % 2000)::float / 1024 for j in range(384)] as vector"),
    "nested": (
        0.3,
        """{'city': 'city-' || hash(i, 3) % 5000, 'floor': (hash(i, 4) % 20)::int} as place,
        ['tag-' || hash(i, j) % 100 for j in range(1 + i % 4)] as tags""",
    ),
}
KEYS = 1_000
# Kontiki's arguments and DuckDB's query. `copy` is a Python batch job.
JOBS = {
    "groupby": (
        "groupby --arg by=key --arg agg=count,min(seen),max(seen),max(score)",
        "select key, count(*), min(seen), max(seen), max(score) from {table} group by key",
    ),
    "join": ("join --arg on=key -i {keys}", "from '{keys}' join {table} using (key)"),
    "sort": ("sort --arg by=score", "from {table} order by score"),
    "top": ("top --arg by=score --arg n=100", "from {table} order by score desc limit 100"),
    "distinct": ("distinct", "select distinct * from {table}"),
    "convert": ("convert", "from {table}"),
    "copy": ("", "from {table}"),
}
WRITERS = {"parquet": "parquet", "csv": "csv", "jsonl": "json"}
READERS = {"parquet": "read_parquet", "csv": "read_csv", "jsonl": "read_json"}


def generate(query: str, path: Path) -> Path:
    if not path.exists():
        duckdb.sql(f"copy ({query}) to '{path}.part' (format {WRITERS[path.suffix[1:]]})")
        os.rename(f"{path}.part", path)
    return path


def cpu_seconds(work: Callable[[], object]) -> float:
    """The whole machine's, because no process waits for the children of Kontiki's fork server."""

    def ticks() -> int:
        user, nice, system = Path("/proc/stat").read_text().split()[1:4]
        return int(user) + int(nice) + int(system)

    before = ticks()
    work()
    return max(ticks() - before, 1) / os.sysconf("SC_CLK_TCK")


def checksum(query: str, types: list[str]) -> object:
    """Of a query's rows in any order, after casting each column to its type in `types`."""
    cells = ", ".join(f"#{at}::{kind}" for at, kind in enumerate(types, 1))
    return duckdb.sql(f"select count(*), sum(hash({cells})) from ({query})").fetchall()


def run_kontiki(arguments: str, job: str, table: Path, target: str, output: Path) -> float:
    if job == "copy":
        sys.path.insert(0, str(ROOT / "python"))
        kontiki = importlib.import_module("kontiki")

        def copy() -> object:
            return kontiki.mapreduce(
                lambda it: it, input=table, output=output, batches=True, workers=2
            )

        # The first job of a process starts the fork server.
        copy()
        shutil.rmtree(output)
        return cpu_seconds(copy)
    words = [os.environ["KONTIKI_PROGRAM"], "mr", "run", *shlex.split(arguments)]
    words += ["-i", str(table), "-o", str(output), "-w", "2"]
    # On text, `distinct` keeps the lines of its input.
    if job != "distinct" or target == "parquet":
        words.append(f"--arg=output={target}")
    return cpu_seconds(lambda: subprocess.run(words, check=True, stdout=sys.stderr))


def main() -> None:
    system, job, name, source, target, location, rows, program = sys.argv[1:]
    os.environ["KONTIKI_PROGRAM"] = program
    duckdb.execute("set threads = 2; set enable_progress_bar = false")
    directory, (share, columns) = Path(location), TABLES[name]
    directory.mkdir(exist_ok=True)
    count = max(round(int(rows) * share), 1)
    # The scores are distinct, so `top` has only one right result.
    table = generate(
        f"""select i as id, (hash(i, 1) % {KEYS})::int as key,
        (i * 1000003 % 1000000007)::double / 4 as score, {columns} from range({count}) t(i)""",
        directory / f"{name}.{source}",
    )
    keys = generate(
        f"select i::int as key, 'label-' || i as label from range({KEYS}) t(i)",
        directory / f"keys.{source}",
    )
    arguments, query = (it.format(table=f"'{table}'", keys=keys) for it in JOBS[job])
    output = directory / "output"
    shutil.rmtree(output, ignore_errors=True)
    if system == "DuckDB":
        output.mkdir()
        statement = f"copy ({query}) to '{output}/part' (format {WRITERS[target]})"
        print(cpu_seconds(lambda: duckdb.execute(statement)))
        return
    seconds = run_kontiki(arguments, job, table, target, output)
    expected = duckdb.sql(query)
    types = list(map(str, expected.types))
    found = f"from {READERS[target]}('{output}/mr-out-*')"
    # Kontiki writes the objects and lists of JSON to Parquet as JSON text, which a cast parses.
    if checksum(found, types) != checksum(query, types):
        sys.exit("Kontiki's rows differ from DuckDB's")
    print(seconds)


if __name__ == "__main__":
    main()
