"""Jobs with slow functions: one output schema, bounded calls, loading a model, and resuming."""

import datetime
import fcntl
import functools
import json
import os
import random
import re
import runpy
import signal
import subprocess
import sys
import time
import tracemalloc
from decimal import Decimal
from pathlib import Path
from typing import Any
from unittest import mock

import duckdb
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from test_batches import AUDIT, ROOT, Case, setUpModule

import kontiki
from kontiki._batches import Pace, SharedRowGroup
from kontiki._schemas import concat

__all__ = ["setUpModule"]

# Gives each of a few small files one task of its own.
APART = ["--split-size=700", "--max-failures=1"]
# An audit or a backup attempt would call a function a second time.
ONCE = [*APART, "--audit=0", "--no-backups"]


class Job(Case):
    def parquet(self, name: str, /, **columns: Any) -> None:
        (self.dir / "in").mkdir(exist_ok=True)
        pq.write_table(pa.table(columns), self.dir / "in" / f"{name}.parquet")

    def jsonl(self, rows: list[Any]) -> Path:
        path = self.dir / "rows.jsonl"
        path.write_text("".join(json.dumps(row) + "\n" for row in rows))
        return path

    def job(self, mapper: Any, reducer: Any = None, **arguments: Any) -> pa.Table:
        """The output, after checking its receipt and that its files have one schema."""
        usual: dict[str, Any] = dict(input=self.dir / "in", batches=True, workers=2, options=APART)
        result = kontiki.mapreduce(mapper, reducer, **usual | arguments)
        self.command("verify", result.location)
        names = sorted(os.listdir(Path(result.location, "_kontiki")))
        self.assertNotIn("checkpoint", names)
        return pa.concat_tables(map(pq.read_table, sorted(Path(result.location).glob("*.parquet"))))


class Schemas(Job):
    def setUp(self) -> None:
        super().setUp()
        self.parquet("a", total=[30, 45], coupon=["", ""])
        self.parquet("b", total=[12, 26], coupon=["MAY", "MAY"])

    def test_map_tasks_agree_on_types_and_match_columns_by_name(self) -> None:
        def discount(orders: pa.Table) -> Any:
            if orders["coupon"][0].as_py():
                return {"coupon": orders["coupon"], "off": [0.5, 1.5], "note": ["x", "y"]}
            return {"off": [0, 1], "coupon": [None, None]}

        expected = {
            "off": [0, 1, 0.5, 1.5],
            "coupon": [None, None, "MAY", "MAY"],
            "note": [None, None, "x", "y"],
        }
        self.assertEqual(self.job(discount, options=APART + AUDIT), pa.table(expected))
        declared = pa.schema({"off": pa.float32()})
        self.assertEqual(self.job(discount, output_schema=declared)["off"].type, pa.float32())

    def test_the_files_of_reduce_tasks_are_cast_without_calling_the_reducer_again(self) -> None:
        calls = self.dir / "calls"

        def halves(orders: pa.Table) -> Any:
            with calls.open("a") as file:
                file.write(".")
            totals = orders["total"].to_pylist()
            return pa.Table.from_pylist([{"n": n / 2 if n % 2 else n // 2} for n in totals])

        found = self.job(None, halves, partition_by="total", reduces=7, options=ONCE)
        self.assertEqual(found.sort_by("n"), pa.table({"n": [6, 13, 15, 22.5]}))
        self.assertEqual(calls.read_text(), "." * 7)

    def test_a_late_result_of_a_reducer_widens_earlier_ones(self) -> None:
        def typed(orders: pa.Table) -> Any:
            values = {30: None, 45: 1, 12: 2.5, 26: 3}
            return {"n": [values[total] for total in orders["total"].to_pylist()]}

        found = self.job(None, typed, partition_by="total", reduces=1, batch_bytes=1)
        self.assertEqual(found.sort_by("n"), pa.table({"n": [1, 2.5, 3, None]}))

    def test_a_conflict_names_the_column_and_keeps_the_earlier_output(self) -> None:
        output = self.dir / "out"
        before = self.job(None, output=output)

        def mixed(orders: pa.Table) -> Any:
            return {"code": [it or 7 for it in orders["coupon"].to_pylist()]}

        for functions, keys in [((mixed, None), None), ((None, mixed), "coupon")]:
            with self.assertRaisesRegex(kontiki.KontikiError, "the column 'code' is"):
                reduces = 5 if keys else None
                self.job(
                    *functions, partition_by=keys, reduces=reduces, output=output, overwrite=True
                )
            self.assertEqual(kontiki.Result(output).to_arrow(), before)

    def test_a_conflict_within_one_result_names_the_column(self) -> None:
        with self.assertRaisesRegex(kontiki.KontikiError, "the column 'code' has no single type"):
            self.job(lambda _: {"n": [1, 2], "code": [7, "MAY"]})

    def test_types_are_widened_only_without_loss(self) -> None:
        def joined(*columns: Any) -> Any:
            return concat([pa.table({"x": column}) for column in columns])["x"].to_pylist()

        self.assertEqual(joined([[]], [[1]], [[0.5]]), [[], [1], [0.5]])
        self.assertEqual(
            joined([{"a": 1}], [{"b": "x", "a": 0.5}]), [{"a": 1, "b": None}, {"a": 0.5, "b": "x"}]
        )
        self.assertEqual(joined([2**63 - 1], [Decimal("0.5")]), [2**63 - 1, Decimal("0.5")])
        self.assertEqual(joined(pa.nulls(1, pa.float64()), ["x"]), [None, "x"])
        for one, other in [(2**53 + 1, 0.5), (Decimal("0.1"), 0.5), (True, 2), ([1], 1)]:
            with self.assertRaisesRegex(TypeError, "the column 'x'"):
                joined([one], [other])


class OwnFiles(Job):
    """Results of 800 bytes are large enough for a file of their own."""

    def run_job(self, mapper: Any, *options: str, **arguments: Any) -> tuple[pa.Table, list[int]]:
        """The output, and the numbers of files that were kept and cast."""
        options += ("--env=mapreduce_job_result_bytes_min=800",)
        output = self.dir / "out"
        found = self.job(mapper, output=output, overwrite=True, options=options, **arguments)
        counters = kontiki.Result(output)._metadata("receipt.json")["counters"]
        return found, [counters.get(f"engine:map result files {it}", 0) for it in ("kept", "cast")]

    def sizes(self) -> dict[str, int]:
        return {it.name: pq.read_metadata(it).num_rows for it in self.dir.glob("out/mr-out-*")}

    def test_large_results_are_kept_small_ones_joined_and_narrow_ones_cast(self) -> None:
        for name, count in enumerate([200, 1, 2, 300, 400]):
            self.parquet(str(name), n=[name] * count)
        calls = self.dir / "calls"

        def halves(rows: pa.Table) -> Any:
            with calls.open("a") as file:
                file.write(".")
            return {"n": [n / 2 if n % 2 else n // 2 for n in rows["n"].to_pylist()]}

        expected = pa.table({"n": [0] * 200 + [0.5, 1, 1] + [1.5] * 300 + [2] * 400})
        found = self.run_job(halves, "--split-size=100", "--no-backups", workers=1)
        self.assertEqual((found, calls.read_text()), ((expected, [1, 2]), "....."))
        names = [f"mr-out-0{at}.parquet" for at in range(4)]
        self.assertEqual(self.sizes(), dict(zip(names, [200, 3, 300, 400], strict=True)))
        self.assertEqual(self.run_job(halves, "--split-size=100", *AUDIT), (expected, [1, 2]))

    def test_a_task_that_widens_its_schema_begins_another_file(self) -> None:
        self.parquet("a", n=range(600))

        def late(rows: pa.Table) -> Any:
            kinds = pa.array([7] * 200).dictionary_encode()
            first = rows["n"][0].as_py()
            members = [{"a": 1} if first else {}] * 200
            return {"n": rows["n"], "kind": kinds, "s": members, "x": [first // 400 or None] * 200}

        found, files = self.run_job(
            late, batch_rows=200, workers=1, input=self.dir / "in/a.parquet"
        )
        self.assertEqual(files, [1, 1])
        self.assertEqual(found["n"].to_pylist(), list(range(600)))
        self.assertEqual(found["x"].to_pylist(), [None] * 400 + [1] * 200)
        self.assertEqual(found["s"].to_pylist(), [{"a": None}] * 200 + [{"a": 1}] * 400)

    def test_files_keep_the_names_of_their_inputs(self) -> None:
        counts = {"a": 1, "b": 2, "c": 0, "d": 200}
        for name, count in counts.items():
            self.parquet(name, n=pa.array(range(count), pa.int64()))
        found, files = self.run_job(None, keep_names=True, workers=1)
        self.assertEqual((found["n"].to_pylist(), files), ([0, 0, 1, *range(200)], [2, 0]))
        names = [f"mr-out-{at}-{name}.parquet" for at, name in enumerate(counts)]
        self.assertEqual(self.sizes(), dict(zip(names, counts.values(), strict=True)))


class Types(Job):
    def test_a_column_that_is_null_at_first_gets_the_type_of_its_values(self) -> None:
        rows: list[Any] = [{"score": None, "code": None, "none": None}] * 1_500
        path = self.jsonl([*rows, {"score": 9, "code": "9"}, {"score": 70}])
        found = self.job(None, input=path, options=[])[1_500:]
        self.assertEqual(
            found.to_pydict(), {"score": [9, 70], "code": ["9", None], "none": [None] * 2}
        )

    def test_lists_and_objects_of_json_stay_nested(self) -> None:
        rows: list[Any] = [
            {"links": ["a", "b"], "meta": {"lang": "fi", "size": [1, 0.5]}, "mixed": [1, "a"]},
            {"links": [], "meta": None, "mixed": None},
        ]
        found = self.job(None, input=self.jsonl(rows), options=[]).to_pylist()
        self.assertEqual(found, [rows[0] | {"mixed": '[1, "a"]'}, rows[1]])
        path = self.jsonl([{"meta": {"a": 1}}] * 1_100 + [{"meta": {"late": 1}}])
        found = self.job(None, input=path, options=[])
        self.assertEqual(found["meta"][-1].as_py(), {"a": None, "late": 1})
        found = self.job(None, input=path, schema={"meta": "text"}, options=[])
        self.assertEqual(found["meta"][-1].as_py(), '{"late": 1}')

    def test_a_late_json_string_never_becomes_a_number(self) -> None:
        path = self.jsonl([{"code": 1}] * 1_100 + [{"code": "007"}])
        with self.assertRaisesRegex(kontiki.KontikiError, "the column `code` has the string `007`"):
            self.job(None, input=path, options=[])
        path = self.jsonl([{"codes": [1], "pad": "p" * 1_000}] * 1_100 + [{"codes": ["007"]}])
        self.assertEqual(self.job(None, input=path, options=[])["codes"][-1].as_py(), '["007"]')

    def test_csv_has_a_null_marker(self) -> None:
        path = self.dir / "ozone.csv"
        path.write_text("day,ozone\n1,41\n2,NA\n3,12\n")
        found = self.job(None, input=path, null="NA", options=[])
        self.assertEqual(found["ozone"].to_pylist(), [41, None, 12])
        rows = kontiki.mapreduce(lambda row: [row], input=path, null="NA", workers=1).rows()
        self.assertEqual([row["ozone"] for row in rows], [41, None, 12])

    def test_categories_of_several_files_are_combined(self) -> None:
        names = [f"town {n}" for n in range(180)]
        for at in range(2):
            codes = pa.array(range(90), pa.int8())
            self.parquet(str(at), town=pa.DictionaryArray.from_arrays(codes, names[at * 90 :][:90]))
        self.assertEqual(self.job(None, workers=1, options=[])["town"].to_pylist(), names)
        self.parquet("2", town=["plain"])
        self.assertEqual(self.job(None), pa.table({"town": [*names, "plain"]}))

    def test_intervals_and_matrices_are_written(self) -> None:
        start, took = datetime.datetime(2023, 3, 9, 8), datetime.timedelta(days=1, minutes=40)
        self.parquet("a", start=[start, None], stop=[start + took, None])
        found = self.job(lambda trips: duckdb.sql("select stop - start took from trips"))
        self.assertEqual(found["took"].to_pylist(), [took, None])
        found = self.job(lambda _: {"v": np.arange(6.0).reshape(3, 2).T})
        self.assertEqual(found["v"].to_pylist(), [[0, 2, 4], [1, 3, 5]])

    def test_int96_times_after_2262_are_not_wrapped_around(self) -> None:
        path, last = self.dir / "spark.parquet", datetime.datetime(9999, 12, 31)
        table = pa.table({"until": [last]})
        pq.write_table(table, path, use_deprecated_int96_timestamps=True, store_schema=False)
        with self.assertRaisesRegex(kontiki.KontikiError, "'until' has times beyond"):
            self.job(None, input=path)
        found = self.job(None, input=path, schema={"until": "timestamp"})
        self.assertEqual(found["until"].to_pylist(), [last])

    def test_a_decimal_result_is_a_number_with_all_its_digits(self) -> None:
        self.parquet("a", n=[1])
        long = Decimal("1234567890123456.789")
        pairs = [("short", Decimal("3.35")), ("long", long)]
        result = kontiki.mapreduce(lambda _: pairs, input=self.dir / "in", rows=True, workers=1)
        self.assertEqual(list(result.items()), [("short", 3.35), ("long", long)])


class Calls(Job):
    def sizes(self, **arguments: Any) -> Any:
        def size(rows: pa.Table) -> Any:
            return {"rows": [len(rows)], "bytes": [rows.nbytes]}

        return self.job(size, workers=1, options=[], **arguments).to_pydict()

    def test_a_call_is_limited_by_its_decoded_size_and_its_rows(self) -> None:
        self.parquet("a", prompt=["p"] * 100 + ["p" * 5_000] * 1_900)
        text = self.jsonl([{"text": f"note {n:0150}"} for n in range(2_000)])
        for source in self.dir / "in", text:
            found = self.sizes(input=source, batch_bytes=65_536)
            self.assertEqual(sum(found["rows"]), 2_000)
            self.assertLess(max(found["bytes"]), 2 * 65_536)
        self.parquet("a", prompt=["p"] * 2_000)
        self.assertEqual(self.sizes(batch_rows=900)["rows"], [900, 900, 200])

    def test_calls_adapt_to_a_function_unless_it_takes_long_for_any_number_of_rows(self) -> None:
        def last_seconds(fixed: float, per_row: float) -> float:
            pace = Pace(None, adapts=True)
            for _ in range(30):
                pace.observe(pace.rows, seconds := fixed + per_row * pace.rows)
            return seconds

        for per_row in 1e-7, 2.5e-3, 0.5:
            self.assertAlmostEqual(last_seconds(0, per_row), Pace.SECONDS, delta=0.5)
        for fixed in 3, 5, 60:
            self.assertGreater(last_seconds(fixed, 1e-4), 10 * fixed)
        self.parquet("a", n=range(3_000))
        self.assertEqual(self.sizes()["rows"][0], Pace.FIRST_ROWS)

    def test_a_call_that_was_killed_is_repeated_with_fewer_rows(self) -> None:
        def fragile(rows: pa.Table) -> pa.Table:
            # A timeout and the lack of memory end a call in the same way.
            if len(rows) > 100:
                os.kill(os.getpid(), signal.SIGKILL)
            return rows

        self.parquet("a", n=range(3_000))
        self.assertEqual(self.job(fragile, workers=1, options=[]), pa.table({"n": range(3_000)}))

    def test_a_large_row_group_is_never_in_memory(self) -> None:
        blobs = np.random.default_rng(1).bytes(96 << 20)
        column = pa.Array.from_buffers(pa.binary(1_024), 96 << 10, [None, pa.py_buffer(blobs)])
        # The long text is in the dictionary, but not in the first rows.
        codes = pa.array(np.arange(len(column)) > 100).cast(pa.int8())
        texts = pa.DictionaryArray.from_arrays(codes, ["p", "p" * 2_000])
        path = self.dir / "large.parquet"
        table = pa.table({"blob": column, "text": texts})
        pq.write_table(table, path, compression="none", store_schema=False)

        def peak(process: Any) -> int:
            status = Path(f"/proc/{process}/status").read_text()
            return int(status.split("RssAnon:")[1].split()[0]) << 10

        def memory(rows: pa.Table) -> Any:
            stat = Path(f"/proc/{os.getpgrp()}/stat").read_text()
            worker = peak(stat.rsplit(")", 1)[1].split()[1])
            return {"rows": [len(rows)], "worker": [worker], "arrow": [pa.total_allocated_bytes()]}

        found = self.job(memory, input=path, batch_bytes=4 << 20, workers=1, options=[]).to_pydict()
        self.assertEqual(sum(found["rows"]), len(table))
        self.assertLess(max(found["worker"] + found["arrow"]), 64 << 20, found)

    def test_a_narrow_result_does_not_keep_its_wide_batch_in_memory(self) -> None:
        count = 48 << 10
        blobs = pa.py_buffer(np.random.default_rng(1).bytes(count << 10))
        column = pa.Array.from_buffers(pa.binary(1_024), count, [None, blobs])
        self.parquet("wide", id=np.arange(count), blob=column)

        def ids(rows: pa.Table) -> Any:
            if not tracemalloc.is_tracing():
                tracemalloc.start()
            held, _ = tracemalloc.get_traced_memory()
            return {"id": rows["id"], "held": np.full(len(rows), held)}

        arguments = dict(partition_by="id", reduces=1, batch_bytes=4 << 20, options=ONCE[1:])
        found = self.job(None, ids, **arguments)
        self.assertEqual(len(found), count)
        # The first call's result imports modules.
        held = found["held"].unique().to_numpy()[1:]
        self.assertLess(held.max() - held.min(), 16 << 20)

    def test_dividing_a_partition_twice_leaves_no_tiny_chunks(self) -> None:
        for name in range(40):
            self.parquet(f"{name}", id=np.arange(1_000) + 1_000 * name)

        def chunks(rows: pa.Table) -> Any:
            return {"rows": [len(rows)], "chunks": [rows["id"].num_chunks]}

        arguments = dict(partition_by="id", reduces=1, batch_bytes=10_000, options=ONCE[1:])
        found = self.job(None, chunks, **arguments).to_pydict()
        self.assertEqual((sum(found["rows"]), len(found["rows"])), (40_000, 256))
        self.assertLessEqual(max(found["chunks"]), 2)

    def test_a_call_that_computes_outlasts_the_task_timeout(self) -> None:
        def compute(rows: pa.Table) -> Any:
            # A child does the work, so the function's own thread is as idle as one that hangs.
            loop = "import time\nend = time.time() + 7\nwhile time.time() < end: time.sleep(1e-4)"
            subprocess.run([sys.executable, "-c", loop], check=True)
            return rows

        self.parquet("a", n=[1])
        options = ["--task-timeout=5s", "--max-worker-failures=1"]
        self.assertEqual(self.job(compute, workers=1, options=options), pa.table({"n": [1]}))

    def test_progress_has_rows_a_rate_and_the_time_left_within_the_first_task(self) -> None:
        self.parquet("a", n=range(300))
        script = """if True:
            import fcntl, kontiki, os
            LOCK = os.path.abspath("lock")

            def wait(rows):
                if rows["n"][0].as_py() == 100:
                    fcntl.flock(open(LOCK), fcntl.LOCK_EX)

            kontiki.mapreduce(wait, input="in", batch_rows=50, workers=1, verbose=True)"""
        command = [sys.executable, "-c", script]
        lock = (self.dir / "lock").open("w")
        fcntl.flock(lock, fcntl.LOCK_EX)
        with (
            subprocess.Popen(command, cwd=self.dir, stderr=subprocess.PIPE, text=True) as job,
            lock,
        ):
            assert job.stderr is not None
            line = next(line for line in job.stderr if re.search(r" [1-9]00 rows", line))
            lock.close()
            job.stderr.read()
        self.assertRegex(line, r"map 0/1, .* read, 100 rows, [\d.,]+ rows/s, \d+[sm] left;")


class Workers(Job):
    def test_output_files_and_calls_can_have_the_names_of_the_inputs(self) -> None:
        for n in range(12):
            self.parquet(f"shard-{n:02}", n=pa.array([n] * (n % 3), pa.int64()))
        output = self.dir / "out"

        def named(path: str, rows: pa.Table) -> Any:
            return {"n": rows["n"], "file": [os.path.basename(path)] * len(rows)}

        found = self.job(named, with_path=True, keep_names=True, output=output, options=[])
        numbers = [n for n in range(12) for _ in range(n % 3)]
        files = [f"shard-{n:02}.parquet" for n in numbers]
        self.assertEqual(found, pa.table({"n": numbers, "file": files}))
        again = self.dir / "again"
        self.job(None, input=output, keep_names=True, output=again, workers=1, options=[])
        for folder in output, again:
            sizes = {it.name: pq.read_metadata(it).num_rows for it in folder.glob("mr-out-*")}
            self.assertEqual(
                sizes, {f"mr-out-{n:02}-shard-{n:02}.parquet": n % 3 for n in range(12)}
            )
        (again / "mr-out-01-shard-01.parquet").write_bytes(b"")
        with self.assertRaises(subprocess.CalledProcessError):
            self.command("verify", "again")

    def test_each_worker_builds_a_class_for_records_once_and_has_its_device(self) -> None:
        path, built = self.dir / "lines", self.dir / "built"
        path.write_text("".join(f"{n:099}\n" for n in range(600)))
        built.mkdir()

        class Model:
            def __init__(self, keys: int) -> None:
                self.keys = keys
                # A second instance with this device would fail.
                (built / os.environ["CUDA_VISIBLE_DEVICES"]).touch(exist_ok=False)
                # The other worker must get a task too.
                while len(os.listdir(built)) < 2:
                    time.sleep(0.01)

            def __call__(self, line: str) -> Any:
                yield int(line) % self.keys, int(line)

        options, model = ["--max-failures=1"], functools.partial(Model, keys=2)
        result = kontiki.mapreduce(
            model, lambda key, ns: [(key, sum(ns))], input=path, devices=[3, 5], options=options
        )
        self.assertEqual(dict(result.items()), {0: 89_700, 1: 90_000})
        self.assertEqual(sorted(os.listdir(built)), ["3", "5"])
        self.assertGreater(result._metadata("receipt.json")["plan"]["maps"], 10)

    def test_tasks_share_the_rows_of_one_row_group(self) -> None:
        texts = [f"sentence {n}" for n in range(4_001)]
        self.parquet("a", text=texts)

        def marked(rows: Any) -> Any:
            rows = pa.table(rows)
            task = int(os.environ["mapreduce_task_partition"])  # noqa: SIM112
            return {"text": rows["text"], "task": [task] * len(rows)}

        for batches in True, "duckdb":
            options = ["--split-size=1KiB"]
            found = self.job(marked, batches=batches, workers=3, options=options).to_pydict()
            self.assertEqual((found["text"], set(found["task"])), (texts, {0, 1, 2}))
        found = self.job(marked, batch_rows=50, workers=1, options=[]).to_pydict()
        self.assertEqual(found["text"], texts)
        self.assertGreater(len(set(found["task"])), 4)

    def test_a_process_decodes_a_shared_row_group_once_if_its_ranges_come_in_order(self) -> None:
        shared, table = SharedRowGroup(), pa.table({"n": range(10)})
        steps = [("a", 0, 2), ("a", 2, 3), ("a", 7, 10), ("a", 3, 7), ("b", 7, 10)]
        continued = []
        for key, start, end in steps:
            continued.append(shared.can_continue(key, start))
            if not continued[-1]:
                shared.tables = (table[at : at + 3] for at in range(0, 10, 3))
            self.assertEqual(pa.concat_tables(shared.read(start, end)), table[start:end])
        self.assertEqual(continued, [False, True, True, False, False])

    def test_row_groups_that_are_too_large_for_the_pipe_are_shared_too(self) -> None:
        blobs = pa.py_buffer(np.random.default_rng(1).bytes(18 << 20))
        table = pa.table({"blob": pa.Array.from_buffers(pa.binary(1_024), 18 << 10, [None, blobs])})
        path = self.dir / "large.parquet"
        pq.write_table(table, path, row_group_size=9 << 10)
        options = ["--split-size=2MiB"]
        arguments = dict(input=path, batch_rows=500, batch_bytes=1 << 20, options=options)
        self.assertTrue(self.job(lambda rows: rows, **arguments).equals(table))

    def test_a_model_is_loaded_once_for_all_tasks_of_a_worker(self) -> None:
        for n in range(6):
            self.parquet(str(n), n=[n])
        # It is too large to travel with the job.
        (self.dir / "weights").write_text("10".ljust(33 << 20))
        script = """if True:
            import functools, kontiki, pathlib

            @functools.cache
            def weight():
                print("loaded")
                return int(pathlib.Path("weights").read_text())

            class Model:
                def __init__(self):
                    print("built")

                def __call__(self, rows):
                    print("called")
                    return {"n": [rows["n"][0].as_py() * weight()]}

            result = kontiki.mapreduce(Model, input="in", output="out", batches=True, workers=1,
                files="weights", options=["--split-size=100"])
            assert [row["n"] for row in result.rows()] == [0, 10, 20, 30, 40, 50]"""
        subprocess.run([sys.executable, "-c", script], cwd=self.dir, check=True)
        logs = sorted(it.read_text().split() for it in self.dir.glob("out/_kontiki/logs/*/*"))
        self.assertEqual(logs, [["built", "called", "loaded"]] + [["called"]] * 5)


# Its mapper is not deterministic. At the row in the file `stop`, it sends that file's signal.
SCRIPT = """
import os, pathlib, random, sys, kontiki
HERE, SEEN = pathlib.Path.cwd(), {"a", "b", "c", "d"}

class Work:
    def __call__(self, rows):
        import helper
        n = rows["n"][0].as_py()
        if n == 3 and (HERE / "stop").exists():
            (HERE / "stop").unlink()
            helper.stop()
        with (HERE / "calls").open("a") as file:
            file.write(str(n))
        return {"n": [n * helper.FACTOR], "random": [random.random() + len(SEEN)]}

kontiki.mapreduce(Work, input="in", output="out", batches=True, workers=int(sys.argv[1]),
    resume=None if len(sys.argv) < 3 else False, overwrite=True,
    options=["--split-size=100", "--max-failures=1", "--no-backups"])
"""
HELPER = """
import os, pathlib, signal
FACTOR = 1

def parent(process):
    return int(pathlib.Path(f"/proc/{process}/stat").read_text().rsplit(")", 1)[1].split()[1])

def stop():
    worker = parent(os.getpgrp())
    %s
"""


class Resuming(Job):
    def prepare(self, stop: str) -> None:
        for n in range(6):
            self.parquet(str(n), n=[n])
        (self.dir / "job.py").write_text(SCRIPT)
        (self.dir / "helper.py").write_text(HELPER % stop)

    def script(self, *arguments: str) -> tuple[str, str]:
        """The rows that the mapper computed, and the messages."""
        (self.dir / "calls").write_text("")
        command = [sys.executable, "job.py", *arguments]
        ended = subprocess.run(command, cwd=self.dir, capture_output=True, text=True, check=False)
        return "".join(sorted((self.dir / "calls").read_text())), ended.stderr

    def interrupt(self) -> None:
        (self.dir / "stop").touch()
        calls, messages = self.script("1")
        self.assertEqual(calls, "012", messages)

    def output(self) -> list[int]:
        self.command("verify", "out")
        return [row["n"] for row in kontiki.Result(self.dir / "out").rows()]

    def test_a_killed_job_resumes_with_other_workers_and_a_finished_one_does_not(self) -> None:
        self.prepare("os.kill(parent(worker), signal.SIGKILL); signal.pause()")
        self.interrupt()
        calls, messages = self.script("2")
        self.assertEqual(calls, "345", messages)
        self.assertIn("reused 3 of 6 map tasks", messages)
        self.assertEqual(self.output(), list(range(6)))
        self.assertEqual(self.script("1")[0], "012345")

    def test_tasks_that_share_a_row_group_resume_with_more_workers(self) -> None:
        self.parquet("a", n=range(40_000))
        stop, calls = self.dir / "stop", self.dir / "calls"

        def work(rows: pa.Table) -> pa.Table:
            if rows["n"][0].as_py() >= 30_000 and stop.exists():
                raise ValueError("stopped")
            with calls.open("a") as file:
                file.write(f"{rows['n'][0]}\n")
            return rows

        arguments: Any = dict(output=self.dir / "out", batch_rows=5_000, options=["--no-backups"])
        stop.touch()
        with self.assertRaisesRegex(kontiki.KontikiError, "stopped"):
            self.job(work, workers=1, **arguments)
        stop.unlink()
        self.assertEqual(self.job(work, workers=2, **arguments), pa.table({"n": range(40_000)}))
        starts = calls.read_text().split()
        self.assertEqual(starts.count("0"), 1)
        self.assertLessEqual(len(starts) - len(set(starts)), 1)

    def test_a_function_on_a_small_file_of_records_keeps_most_of_its_work(self) -> None:
        path = self.jsonl([{"n": n, "prompt": "p" * 100} for n in range(400)])
        stop, calls = self.dir / "stop", self.dir / "calls"

        def ask(row: Any) -> Any:
            if row["n"] == 300 and stop.exists():
                raise ValueError("the quota is used up")
            with calls.open("a") as file:
                file.write(".")
            yield {"n": row["n"]}

        arguments: Any = dict(input=path, output=self.dir / "out", rows=True, workers=1)
        stop.touch()
        with self.assertRaisesRegex(kontiki.KontikiError, "the quota"):
            kontiki.mapreduce(ask, **arguments)
        stop.unlink()
        calls.unlink()
        kontiki.mapreduce(ask, **arguments)
        self.assertLess(len(calls.read_text()), 150)
        self.assertEqual(self.output(), list(range(400)))

    def test_a_job_waits_for_one_that_is_stopping(self) -> None:
        self.parquet("a", n=[1])
        (self.dir / "out/_kontiki").mkdir(parents=True)
        lock = os.open(self.dir / "out/_kontiki", os.O_RDONLY)
        self.addCleanup(os.close, lock)
        fcntl.flock(lock, fcntl.LOCK_EX)
        with mock.patch("time.sleep", lambda _: fcntl.flock(lock, fcntl.LOCK_UN)):
            self.assertEqual(self.job(None, output=self.dir / "out"), pa.table({"n": [1]}))

    def test_random_results_outlive_their_worker(self) -> None:
        self.prepare("os.kill(worker, signal.SIGKILL); os._exit(1)")
        (self.dir / "stop").touch()
        self.assertEqual(self.script("1"), ("012345", ""))
        self.assertEqual(self.output(), list(range(6)))

    def test_changed_input_is_mapped_again_even_if_its_size_is_the_same(self) -> None:
        self.prepare("raise ValueError")
        self.interrupt()
        self.parquet("1", n=[7])
        self.assertEqual(self.script("1")[0], "3457")
        self.assertEqual(self.output(), [0, 7, 2, 3, 4, 5])

    def test_a_changed_module_or_the_user_starts_afresh(self) -> None:
        self.prepare("raise ValueError")
        self.interrupt()
        helper = self.dir / "helper.py"
        helper.write_text(helper.read_text().replace("FACTOR = 1", "FACTOR = 10"))
        self.interrupt()
        self.assertEqual(self.script("1", "afresh")[0], "012345")
        self.assertEqual(self.output(), list(range(0, 60, 10)))

    def test_a_killed_driver_repeats_only_the_running_task_of_a_job_with_a_reducer(self) -> None:
        self.parquet("a", n=range(40))
        (self.dir / "job.py").write_text(KILLED)
        (self.dir / "stop").touch()
        first, _ = self.script()
        second, messages = self.script()
        self.assertEqual((first, second), ("mrrr", "rr"), messages)
        self.assertIn("reused 1 of 1 map tasks and 2 of 4 reduce tasks", messages)
        self.assertEqual(sorted(self.output()), list(range(40)))


# Its third call of the reducer kills it. A captured value of 33 MiB makes the job a large file.
KILLED = """
import os, pathlib, signal, kontiki
HERE, LARGE = pathlib.Path.cwd(), bytes(33 << 20)
(HERE / "driver").write_text(str(os.getpid()))

def call(rows, stage):
    with (HERE / "calls").open("a") as file:
        file.write(stage + "?" * (len(LARGE) != 33 << 20))
    if (HERE / "calls").read_text() == "mrrr" and (HERE / "stop").exists():
        (HERE / "stop").unlink()
        os.kill(int((HERE / "driver").read_text()), signal.SIGKILL)
        signal.pause()
    return rows

kontiki.mapreduce(lambda it: call(it, "m"), lambda it: call(it, "r"), input="in", output="out",
    partition_by="n", workers=1, reduces=4, options=["--audit=0"])
"""


class Guides(Job):
    def test_minhash_keeps_one_of_each_group_of_near_duplicates(self) -> None:
        words = random.Random(1)
        texts = [" ".join(f"w{words.randrange(5_000)}" for _ in range(200)) for _ in range(40)]
        copies = [f"{text.upper()} read more" for text in texts[:10]] + texts[5:15]
        self.parquet("a", id=range(42), text=[*texts, "too short", None])
        self.parquet("b", id=range(100, 120), text=copies)
        guide = runpy.run_path(str(ROOT / "docs/guide/minhash.py"))
        result = guide["deduplicate"](self.dir / "in", self.dir / "out", workers=2)
        self.assertEqual(result.to_arrow()["id"].to_pylist(), list(range(42)))

    def test_vectors_are_clustered_and_their_labels_joined_back(self) -> None:
        class CountWords:
            """Takes the place of the guide's model, which is a large download."""

            def __call__(self, documents: pa.Table) -> Any:
                texts = documents["text"].to_pylist()
                counts = [[text.count("cat"), text.count("tax")] for text in texts]
                return {"id": documents["id"], "v": np.array(counts, np.float32)}

        texts = ["cat " * (n + 5) + "tax" if n % 2 else "tax " * (n + 5) for n in range(70)]
        self.parquet("a", id=range(70), text=texts)
        guide = runpy.run_path(str(ROOT / "docs/guide/topics.py"))
        found = guide["topics"](self.dir / "in", self.dir, 2, CountWords, workers=2).to_arrow()
        rows = found.sort_by("id").to_pydict()
        self.assertEqual(rows["text"], texts)
        self.assertIn(rows["cluster"], ([0, 1] * 35, [1, 0] * 35))
        self.parquet("a", id=range(70), text=sorted(texts))
        found = guide["topics"](self.dir / "in", self.dir, 2, CountWords, workers=1).to_arrow()
        self.assertIn(found["cluster"].to_pylist(), ([0] * 35 + [1] * 35, [1] * 35 + [0] * 35))


class Model(Job):
    def test_the_guide_finds_topics_with_its_model(self) -> None:
        pets = ["My cat sleeps all day.", "The puppy wants a walk.", "Kittens play with dogs."]
        taxes = ["Income tax is due in April.", "File your tax return.", "The VAT rate has risen."]
        self.parquet("a", id=range(6), text=pets + taxes)
        command = [sys.executable, str(ROOT / "docs/guide/topics.py"), "in", "out", "2"]
        subprocess.run(command, cwd=self.dir, check=True)
        found = kontiki.Result(self.dir / "out/labelled").to_arrow().sort_by("id")
        self.assertIn(found["cluster"].to_pylist(), ([0, 0, 0, 1, 1, 1], [1, 1, 1, 0, 0, 0]))
