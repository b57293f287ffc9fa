"""Queries on Parquet for Kontiki, DuckDB and Spark.

Usage: queries.py SYSTEM QUERY DIRECTORY SCALE PROGRAM. It prints the seconds, and fails if the rows
differ from DuckDB's. The system `generate` writes the tables.
"""

import importlib
import os
import pickle
import shlex
import signal
import subprocess
import sys
import tempfile
import time
import zlib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import duckdb
import pyarrow as pa

ROOT = Path(__file__).parents[4]
GROUPS = (100, 50_000, 1_000_000)
SQL = {
    "q1": """select l_returnflag, l_linestatus, sum(l_quantity), sum(l_extendedprice),
        sum(l_extendedprice * (1 - l_discount)),
        sum(l_extendedprice * (1 - l_discount) * (1 + l_tax)),
        avg(l_quantity), avg(l_extendedprice), avg(l_discount), count(*)
        from lineitem where l_shipdate <= date '1998-09-02' group by 1, 2 order by 1, 2""",
    "q3": """select l_orderkey, sum(l_extendedprice * (1 - l_discount)), o_orderdate, o_shippriority
        from customer, orders, lineitem
        where c_mktsegment = 'BUILDING' and c_custkey = o_custkey and l_orderkey = o_orderkey
        and o_orderdate < date '1995-03-15' and l_shipdate > date '1995-03-15'
        group by 1, 3, 4 order by 2 desc, 3 limit 10""",
    "q6": """select sum(l_extendedprice * l_discount) from lineitem
        where l_shipdate >= date '1994-01-01' and l_shipdate < date '1995-01-01'
        and l_discount between 0.05 and 0.07 and l_quantity < 24""",
    "top": "select * from orders order by o_totalprice desc limit 10",
    "join": """select c_mktsegment, count(*), sum(o_totalprice)
        from customer join orders on c_custkey = o_custkey group by 1""",
    **{f"g{n}": f"select g{n}, count(*), sum(price) from facts group by 1" for n in GROUPS},
}
JOBS = {
    "top": "top --arg by=o_totalprice --arg output=csv -i orders.parquet",
    "join": "join --arg on=c_custkey=o_custkey -i customer.parquet -i orders.parquet --then"
    " 'groupby --arg by=c_mktsegment --arg agg=count,sum(o_totalprice) --arg output=csv'",
    **{
        f"g{n}": f"groupby --arg by=g{n} --arg agg=count,sum(price) --arg output=csv"
        " -i facts.parquet"
        for n in GROUPS
    },
}


def generate(scale: str) -> None:
    if Path("facts.parquet").exists():
        return
    program = Path(sys.executable).with_name("tpchgen-cli")
    subprocess.run(
        [program, "parquet", "-s", scale, "--tables=customer,orders,lineitem"], check=True
    )
    keys = ", ".join(f"(hash(i + {n}) % {n})::int g{n}" for n in GROUPS)
    duckdb.sql(f"""select {keys}, (hash(i) % 99991 / 100)::decimal(12, 2) price
        from range({round(float(scale) * 5e6)}) t(i)""").write_parquet("facts.part")
    os.rename("facts.part", "facts.parquet")


def children(process: int) -> list[int]:
    listed = subprocess.run(["pgrep", "-P", str(process)], stdout=subprocess.PIPE).stdout
    return list(map(int, listed.split()))


def kill_a_worker(seconds: float) -> None:
    """Kills the first of this process's workers to have run a task's program for so long."""
    for _ in range(3_000):
        time.sleep(0.005)
        for worker in (it for run in children(os.getpid()) for it in children(run) if children(it)):
            time.sleep(seconds)
            os.kill(worker, signal.SIGKILL)
            return
    raise TimeoutError("no worker has started a task")


def reference(sql: str) -> pa.Table:
    """DuckDB's rows, which are kept beside the tables."""
    path = Path(f"{zlib.crc32(sql.encode()):08x}.pickle")
    if not path.exists():
        path.write_bytes(pickle.dumps(pa.table(duckdb.sql(sql))))
    return pickle.loads(path.read_bytes())


def check(found: pa.Table, expected: pa.Table) -> None:
    """Decimals must be equal. Averages are floats, or in Spark have six decimals."""
    found = found.rename_columns(expected.schema.names).cast(expected.schema)
    first = [(name, "ascending") for name in expected.schema.names[:2]]
    for ours, theirs in zip(
        found.sort_by(first).columns, expected.sort_by(first).columns, strict=True
    ):
        if theirs.type == pa.float64():
            assert abs(ours.to_numpy() - theirs.to_numpy()).max() < 1e-6, (ours, theirs)
        else:
            assert ours == theirs, (ours, theirs)


def measure(system: str, query: str, scale: float, program: str, output: Path) -> float:
    tables = [path for path in Path.cwd().glob("*.parquet") if path.stem in SQL[query]]
    duckdb.execute("set threads = 2; set enable_progress_bar = false")
    for path in tables:
        duckdb.read_parquet(str(path)).create_view(path.stem)
    if system == "Spark":
        builder = importlib.import_module("pyspark.sql").SparkSession.builder.master("local[2]")
        settings = {"ui.enabled": "false", "driver.memory": "4g", "sql.shuffle.partitions": "8"}
        settings |= {"driver.host": "127.0.0.1", "driver.bindAddress": "127.0.0.1"}
        spark = builder.config(map={f"spark.{it}": settings[it] for it in settings}).getOrCreate()
        spark.range(10).count()
    os.environ["KONTIKI_PROGRAM"] = program
    sys.path[:0] = [str(ROOT / "python"), str(ROOT / "docs/guide")]
    guide = importlib.import_module("tpch")
    if system in ("Kontiki", "killed") and query not in JOBS:
        # Like Spark's session, the fork server is started by a job of ten rows.
        guide.kontiki.mapreduce(None, input=duckdb.sql("from range(10)"), batches="duckdb")
    started = time.time()
    if system == "DuckDB":
        duckdb.sql(SQL[query]).write_csv(str(output))
        return time.time() - started
    if system == "Spark":
        for path in tables:
            spark.read.parquet(str(path)).createTempView(path.stem)
        found = spark.sql(SQL[query]).toArrow()
    elif query in JOBS:
        command = [program, "mr", "run", "-w2", f"-o{output}", *shlex.split(JOBS[query])]
        subprocess.run(command, check=True)
    else:
        with ThreadPoolExecutor() as pool:
            killed = pool.submit(kill_a_worker, 0.02 * scale) if system == "killed" else None
            found = getattr(guide, query)(".", workers=2)
        if killed:
            killed.result()
    seconds = time.time() - started
    if query in JOBS:
        whole = output.with_suffix(".csv")
        whole.write_bytes(b"".join(map(Path.read_bytes, sorted(output.glob("mr-out-*")))))
        found = pa.table(duckdb.read_csv(str(whole), header=True, all_varchar=True))
    check(found, reference(SQL[query]))
    return seconds


def main(system: str, query: str, directory: str, scale: str, program: str) -> float:
    program = os.path.abspath(program)
    os.makedirs(directory, exist_ok=True)
    os.chdir(directory)
    if system == "generate":
        generate(scale)
        return 0
    with tempfile.TemporaryDirectory(dir=Path.cwd()) as scratch:
        return measure(system, query, float(scale), program, Path(scratch, "out"))


if __name__ == "__main__":
    print(main(*sys.argv[1:]))
