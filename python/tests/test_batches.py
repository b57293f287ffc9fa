"""Batch jobs, with the engines that their users have."""

import datetime
import fcntl
import os
import random
import runpy
import signal
import subprocess
import sys
import tempfile
import unittest
from decimal import Decimal
from pathlib import Path
from typing import Any

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq

import kontiki
from kontiki._batches import _to_table, partition
from kontiki._forkserver import SERVER

ROOT = Path(__file__).parents[2]
DAY = datetime.date(2024, 2, 29)
# Every task runs twice, and both attempts must write the same bytes.
AUDIT = ["--audit=1"]


def setUpModule() -> None:
    # Without cached bytecode, every task would spend seconds compiling the engines' modules.
    cache = tempfile.TemporaryDirectory()
    unittest.addModuleCleanup(cache.cleanup)
    os.environ.update(PYTHONPYCACHEPREFIX=cache.name, PYTHONDONTWRITEBYTECODE="")


def typed_table() -> pa.Table:
    values = {
        "id": (1, pa.int16()),
        "price": (Decimal("12345678901234567890.123"), pa.decimal128(30, 3)),
        "day": (DAY, pa.date32()),
        "at": (1_700_000_000_123_456_789, pa.timestamp("ns", "UTC")),
        "time": (datetime.time(9, 30, 0, 5), pa.time64("us")),
        "big": (2**64 - 1, pa.uint64()),
        "raw": (b"\xff\x00", pa.binary()),
        "text": ('a,"b"\n', pa.string()),
        "empty": ("", pa.string()),
        "days": ([DAY, None], pa.list_(pa.date32())),
        "pair": ({"x": 0.1, "y": True}, pa.struct({"x": pa.float64(), "y": pa.bool_()})),
        "map": ([(3, "c")], pa.map_(pa.int32(), pa.string())),
        "local": (5, pa.timestamp("us", "Europe/Oslo")),
        "took": (7, pa.duration("ms")),
        "class": ("b", pa.dictionary(pa.int32(), pa.string())),
    }
    return pa.table({name: pa.array([it, None], kind) for name, (it, kind) in values.items()})


class Case(unittest.TestCase):
    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.dir = Path(directory.name)

    def command(self, *words: str) -> None:
        subprocess.run(
            [kontiki.program(), "mr", *words], cwd=self.dir, check=True, capture_output=True
        )


class Tables(Case):
    def test_types_are_exact_from_the_input_to_the_output(self) -> None:
        table = typed_table()
        pq.write_table(table.append_column("unread", table["id"]), self.dir / "a.parquet", 1)
        result = kontiki.mapreduce(
            None,
            lambda rows: rows,
            input=self.dir / "a.parquet",
            columns=table.schema.names,
            partition_by=["day", "class"],
            workers=2,
            options=AUDIT,
        )
        self.assertEqual(result.to_arrow().sort_by("id"), table)
        self.command("verify", result.location)

    def test_the_json_of_a_built_in_job_keeps_its_types(self) -> None:
        table = typed_table().drop_columns(["local", "took", "class"])
        pq.write_table(table, self.dir / "a.parquet")
        self.command("run", "convert", "--arg=output=jsonl", "-ia.parquet", "-ojson", "-w1")
        result = kontiki.mapreduce(None, input=self.dir / "json", batches=True, workers=1)
        self.assertEqual(result.to_arrow(), table)

    def test_wide_decimals_never_become_floats(self) -> None:
        texts = ["9" * 74 + ".99", "-" + "9" * 74 + ".99", "-0.01", "0", "-2.56", None]
        table = pa.table({"n": pa.array(texts).cast(pa.decimal256(76, 2))})
        pq.write_table(table, self.dir / "a.parquet")
        self.command("run", "convert", "--arg=output=parquet", "-ia.parquet", "-oout", "-w1")
        self.assertEqual(pq.read_table(self.dir / "out"), table)
        with self.assertRaisesRegex(kontiki.KontikiError, "DuckDB rounds"):
            kontiki.mapreduce(None, input=self.dir / "out", batches="duckdb", workers=1)

    def test_duckdb_keeps_uuids_and_json_at_any_depth(self) -> None:
        rows = duckdb.connect().sql("""select i, i > 1 flag, u, if(i > 0, [u, null], null) list,
            if(i > 0, {'u': u, 'b': true}, null) pair, if(i > 1, map {u: [u]}, null) by_key,
            to_json(i) doc from (select i, if(i = 1, null, md5(i::text)::uuid) u
            from range(4) t(i))""")
        fixed = rows.select("*, [u]::uuid[1] fixed")
        for part in fixed, fixed.limit(0):
            back = duckdb.from_arrow(_to_table(part))
            self.assertEqual((back.types, back.fetchall()), (part.types, part.fetchall()))
        result = kontiki.mapreduce(
            None, lambda it: it, input=rows, partition_by="u", batches="duckdb", options=AUDIT
        )
        found = duckdb.read_parquet(f"{result.location}/*.parquet").order("i")
        self.assertEqual((found.types, found.fetchall()), (rows.types, rows.fetchall()))

    def test_files_of_any_format_are_one_table_in_input_order(self) -> None:
        for year in "123":
            (self.dir / f"year={year}").mkdir()
        (self.dir / "year=1/a.csv").write_text("code;price\n007;1.250,50\n")
        (self.dir / "year=2/a.jsonl").write_text('{"price": 2.5, "code": "x"}\n')
        pq.write_table(pa.table({"code": [9]}), self.dir / "year=3/a.parquet")
        result = kontiki.mapreduce(
            None, input=self.dir, batches=True, schema={"price": "decimal(9,2)"}, workers=2
        )
        expected = [("007", Decimal("1250.50"), 1), ("x", Decimal("2.50"), 2), ("9", None, 3)]
        self.assertEqual([tuple(row.values()) for row in result.rows()], expected)

    def test_duckdb_gets_the_same_columns_from_every_format(self) -> None:
        pq.write_table(pa.table({"n": [1], 'a."b': [DAY]}), self.dir / "a.parquet")
        (self.dir / "b.csv").write_text(f'"a.""b",n\n{DAY},2\n')
        pq.write_table(pa.table({'a."b': [DAY], "n": [3]}), self.dir / "c.parquet")
        result = kontiki.mapreduce(
            lambda rows: rows.filter("n > 0"),
            input=self.dir,
            batches="duckdb",
            schema={"n": "integer"},
            workers=1,
        )
        self.assertEqual(result.to_arrow(), pa.table({"n": [1, 2, 3], 'a."b': [DAY] * 3}))

    def test_duckdb_scans_every_row_once_in_place(self) -> None:
        folder = self.dir / "it's [odd]"
        folder.mkdir()
        for at, other in enumerate(["a", "b", "File_Row_Number"]):
            table = pa.table({"n": range(at * 900, at * 900 + 900), other: [0] * 900})
            with pq.ParquetWriter(folder / f"{at}.parquet", table.schema) as writer:
                for start in range(0, 900, 150):
                    writer.write_table(table[start : start + 150], 100)
                    writer.write_table(table[:0])

        def mark(rows: Any) -> Any:
            return rows.select(f"n, {'file_row_number' in rows.sql_query()} in_place")

        result = kontiki.mapreduce(
            mark, input=folder, columns="n", batches="duckdb", batch_bytes=2_500, workers=4
        )
        expected = pa.table({"n": range(2_700), "in_place": [True] * 1_800 + [False] * 900})
        self.assertEqual(result.to_arrow(), expected)
        self.command("verify", result.location)

    def test_an_empty_table_keeps_its_columns(self) -> None:
        table = typed_table().select(["id", "price"])[:0]
        result = kontiki.mapreduce(
            None, lambda rows: rows, input=table, partition_by="id", workers=1
        )
        self.assertEqual(result.to_arrow(), table)

    def test_equal_keys_meet_whatever_their_types(self) -> None:
        numbers = pa.array([None, *random.Random(1).sample(range(-9_999, 9_999), 400)], pa.int32())
        texts, days = numbers.cast(pa.string()), numbers.cast(pa.date32())
        for family in [
            [numbers, *map(numbers.cast, [pa.int64(), pa.float64(), pa.decimal128(30, 9)])],
            [texts, texts.dictionary_encode(), pa.chunked_array([texts[:7], texts[7:]])],
            [days, days.cast(pa.timestamp("ns"))],
        ]:
            tables = [pa.table({"key": keys, "id": numbers}) for keys in family]
            found = [[it["id"] for it in partition(table, ["key"], 4)] for table in tables]
            self.assertEqual(found, found[:1] * len(found))
            self.assertGreater(min(map(len, found[0])), 60)

    def test_mistakes_are_named(self) -> None:
        late = self.dir / "late.csv"
        late.write_text("n\n" + "1\n" * 1_100 + "many\n")
        table = pa.table({"n": [1]})
        cases: list[tuple[dict[str, Any], str]] = [
            (dict(input=table, columns=["m"]), "there is no column `m`"),
            (dict(input=table, partition_by="m"), "the mapper's flat columns are"),
            (dict(input=late, batches=True), "late.csv: the column 'n' .* schema="),
            (
                dict(input={"a": table, "b": pa.table({"n": ["1"]})}, partition_by="n"),
                "has text and numbers",
            ),
        ]
        for arguments, message in cases:
            with self.assertRaisesRegex(kontiki.KontikiError, message):
                kontiki.mapreduce(None, print, workers=1, options=["--max-failures=1"], **arguments)
        files: Any = [late, late]
        with self.assertRaisesRegex(TypeError, "a named input is one path"):
            kontiki.mapreduce(None, input={"a": files})

    def test_a_series_is_a_table_of_one_column(self) -> None:
        import pandas
        import polars

        for series in pandas.Series([1], name="n"), polars.Series("n", [1]):
            self.assertEqual(_to_table(series), pa.table({"n": [1]}))


class Forks(Case):
    def run_job(self, mapper: Any, *options: str) -> list[dict[str, Any]]:
        options += ("--max-failures=1",)
        table = pa.table({"n": [1]})
        result = kontiki.mapreduce(mapper, input=table, batches=True, workers=1, options=options)
        return list(result.rows())

    def test_jobs_share_a_server_but_no_state_and_survive_its_death(self) -> None:
        def parent(rows: pa.Table) -> Any:
            assert not hasattr(pa, "was_here")
            pa.was_here = True
            return rows.rename_columns([str(os.getppid())])

        def kill_server(rows: pa.Table) -> Any:
            os.kill(server, signal.SIGKILL)
            return parent(rows)

        first = self.run_job(parent)
        assert SERVER.process is not None
        server = SERVER.process.pid
        self.assertEqual([first, self.run_job(parent)], [[{str(server): 1}]] * 2)
        self.assertEqual(len(self.run_job(kill_server)), 1)
        self.assertEqual(self.run_job(parent), [{str(SERVER.process.pid): 1}])

    def test_a_crash_fails_the_task_and_a_timeout_kills_it(self) -> None:
        with self.assertRaisesRegex(kontiki.KontikiError, "crashed or was killed"):
            self.run_job(lambda _: os.kill(os.getpid(), signal.SIGKILL))
        path = self.dir / "lock"

        def hang(_: pa.Table) -> None:
            with path.open("w") as file:
                fcntl.flock(file, fcntl.LOCK_EX)
                signal.pause()

        with self.assertRaisesRegex(kontiki.KontikiError, "progress"):
            self.run_job(hang, "--task-timeout=2s", "--max-worker-failures=1")
        with path.open("w") as file:
            fcntl.flock(file, fcntl.LOCK_EX)


class Engines(Case):
    def test_a_large_partition_is_reduced_in_batches_of_whole_keys(self) -> None:
        keys = [f"key {at % 3_000}" for at in range(30_000)] + ["hot"] * 9_000

        def count(rows: pa.Table) -> Any:
            frame = rows.to_pandas()
            assert rows.nbytes <= 20_000 or set(frame.key) == {"hot"}
            return frame.groupby("key").agg(value=("key", "size"))

        result = kontiki.mapreduce(
            None,
            count,
            input=pa.table({"key": keys}),
            partition_by="key",
            batch_bytes=20_000,
            workers=1,
        )
        self.assertEqual(
            sorted(result.items()), sorted((dict.fromkeys(keys, 10) | {"hot": 9_000}).items())
        )

    def test_lost_output_of_polars_is_computed_again(self) -> None:
        marker = self.dir / "killed"

        def sums(rows: pa.Table) -> Any:
            import polars

            return polars.DataFrame(rows).lazy().group_by("key").sum()

        def parent_of(process: int) -> int:
            return int(Path(f"/proc/{process}/stat").read_text().rsplit(")", 1)[1].split()[1])

        def total(rows: pa.Table) -> Any:
            if not marker.exists():
                marker.touch()
                os.kill(parent_of(os.getpgrp()), signal.SIGKILL)
            return sums(rows).sort("key")

        table = pa.table(
            {"key": [str(at % 900) for at in range(1_800)], "value": [Decimal("0.1")] * 1_800}
        )
        result = kontiki.mapreduce(sums, total, input=table, partition_by="key", workers=1)
        self.assertTrue(marker.exists())
        self.assertEqual(result.to_polars()["value"].to_list(), [Decimal("0.2")] * 900)

    def test_a_command_reads_and_writes_arrow_ipc(self) -> None:
        script = """if True:
            import sys, pyarrow.ipc as ipc
            table = ipc.open_stream(sys.stdin.buffer).read_all()
            with ipc.new_stream(sys.stdout.buffer, table.schema) as out:
                out.write(table[:1])"""
        table = typed_table()
        result = kontiki.mapreduce(
            [sys.executable, "-c", script], ["cat"], input=table, batches=True, workers=1
        )
        self.assertEqual(result.to_arrow(), table[:1])

    def test_the_queries_of_the_guide_equal_duckdb_alone(self) -> None:
        tables = {
            "customer": "i c_custkey, if(i % 3 = 0, 'BUILDING', 'OTHER') c_mktsegment",
            "orders": """i o_orderkey, i % 70 o_custkey, 0 o_shippriority,
                date '1995-01-01' + i::int % 99 o_orderdate""",
            "lineitem": """i % 997 l_orderkey, 'r' || i % 3 l_returnflag, 's' || i % 2 l_linestatus,
                (i % 50)::decimal(15, 2) l_quantity, (i % 9 / 100)::decimal(15, 2) l_tax,
                (hash(i) % 99999989 / 100)::decimal(15, 2) l_extendedprice,
                (i % 11 / 100)::decimal(15, 2) l_discount,
                date '1994-01-01' + i::int % 1801 l_shipdate""",
        }
        for name, columns in tables.items():
            rows = duckdb.sql(f"select {columns} from range(9000) t(i)").create_view(name)
            rows.write_parquet(str(self.dir / f"{name}.parquet"), row_group_size=2_048)
        guide = runpy.run_path(str(ROOT / "docs/guide/tpch.py"))
        peer = runpy.run_path(str(ROOT / "xtask/bench/src/mapreduce/queries.py"))
        for query in ("q1", "q3", "q6"):
            found = guide[query](self.dir, workers=1, batch_bytes=20_000)
            peer["check"](found, pa.table(duckdb.sql(peer["SQL"][query])))
