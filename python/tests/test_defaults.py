"""With default settings a job is right or refused, and the remedy for a failure keeps its work."""

import dataclasses
import datetime
import gzip
import json
import math
import os
import random
import re
import runpy
import subprocess
import sys
from decimal import Decimal
from pathlib import Path
from typing import Any
from unittest import mock

import numpy as np
import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
from test_batches import ROOT, setUpModule, typed_table
from test_long_jobs import ONCE, Job

import kontiki
from kontiki._batches import _storable

__all__ = ["setUpModule"]

# A job without a reducer and one with a reducer run their mappers in different ways.
REDUCERS: list[Any] = [None, lambda key, values: []]
# A small table is then planned from its first rows, as a large one is.
LARGE = ["--env=mapreduce_input_scan_bytes=0", "--max-failures=1"]


class Results(Job):
    def test_a_reducer_that_raises_stop_iteration_fails_the_job(self) -> None:
        self.parquet("a", n=[1])
        with self.assertRaisesRegex(kontiki.KontikiError, "StopIteration"):
            self.job(None, lambda _: next(iter(())), partition_by="n")

    def test_processes_draw_different_random_numbers(self) -> None:
        for n in range(2):
            self.parquet(str(n), n=[n])
        normal, uniform, generator = np.random.normal, random.random, np.random.default_rng(1)

        def draw(_: Any) -> Any:
            return {"x": [normal(), uniform()]}

        values = [self.job(draw, workers=1)["x"].to_pylist() for _ in range(2)]
        self.assertEqual(len({*values[0], *values[1]}), 8)
        with self.assertRaisesRegex(ValueError, "the random generator `generator`"):
            self.job(lambda _: {"x": [generator.random()]})

    def test_batches_and_outputs_keep_the_metadata_of_their_columns(self) -> None:
        ids = pd.DataFrame({"id": pd.array([1750000000000000001, None], "Int64")})
        geo = {"primary_column": "at", "columns": {"at": {"encoding": "WKB"}}}
        table = pa.Table.from_pandas(ids.assign(at=[b"\1", b"\2"]))
        table = table.replace_schema_metadata(table.schema.metadata | {b"geo": json.dumps(geo)})
        (self.dir / "in").mkdir()
        pq.write_table(table, self.dir / "in/a.parquet")
        pd.testing.assert_frame_equal(self.job(lambda it: it.to_pandas()).to_pandas()[["id"]], ids)
        self.assertEqual(json.loads(self.job(None).schema.metadata[b"geo"]), geo)

    def test_convert_keeps_time_zones_durations_and_integers(self) -> None:
        moment = pa.array([0], pa.timestamp("us", "Europe/Oslo"))
        self.parquet("a", at=moment, took=[datetime.timedelta(seconds=3)])
        convert = ["run", "convert", "--arg=output=parquet", "-w1", "-oout", "--overwrite"]
        self.command(*convert, "-iin")
        out = self.dir / "out/mr-out-0.parquet"
        self.assertEqual(pq.read_table(out), pq.read_table(self.dir / "in/a.parquet"))
        (self.dir / "prices.csv").write_text("article;price\n4711;9,99\n")
        self.command(*convert, "-iprices.csv", "--decimal=comma")
        self.assertEqual(pq.read_table(out), pa.table({"article": [4711], "price": [9.99]}))

    def test_text_is_whole_lines_unless_it_has_a_delimiter(self) -> None:
        lines = ['"Well, well"', "", "Come in, please"]
        path = self.dir / "quotes.txt"
        path.write_text("\n".join(lines))
        found = self.job(None, input=path, options=["--format=text"])
        self.assertEqual(found.to_pydict(), {"line": lines})
        path.write_text("a:b,c\n1:2,3\n")
        found = self.job(None, input=path, options=["--arg=delimiter=:"])
        self.assertEqual(found.column_names, ["a", "b,c"])

    def test_keys_of_float32_and_decimals_are_refused(self) -> None:
        tables = {
            "a": pa.table({"k": pa.array([0.1], pa.float32())}),
            "b": pa.table({"k": [Decimal("0.1")]}),
        }
        with self.assertRaisesRegex(kontiki.KontikiError, "float32 and decimals"):
            self.job(None, lambda a, b: a, input=tables, partition_by="k")

    def test_a_file_in_the_working_directory_does_not_vanish_silently(self) -> None:
        def save(_: Any) -> None:
            with open("report.txt", "w") as file:
                file.write("x")

        path = self.jsonl([{"n": 1}])
        for reducer in REDUCERS:
            with self.assertRaisesRegex(kontiki.KontikiError, "wrote 'report.txt'"):
                kontiki.mapreduce(save, reducer, input=path, workers=1, options=ONCE)

    def test_each_row_may_have_a_list_of_vectors(self) -> None:
        self.parquet("a", n=[2, 1])
        found = self.job(lambda it: {"v": [np.ones((n, 2)) for n in it["n"].to_pylist()]})
        self.assertEqual(found["v"].to_pylist(), [[[1, 1], [1, 1]], [[1, 1]]])

    def test_a_folder_is_shipped_with_its_files(self) -> None:
        self.parquet("a", n=[1])
        (self.dir / "tagger/vocab").mkdir(parents=True)
        (self.dir / "tagger/vocab/labels.txt").write_text("noun")
        found = self.job(
            lambda _: {"tag": [Path("tagger/vocab/labels.txt").read_text()]},
            files=self.dir / "tagger",
        )
        self.assertEqual(found.to_pydict(), {"tag": ["noun"]})

    def test_an_error_shows_the_line_and_the_record_without_our_frames(self) -> None:
        def inverse(row: Any) -> Any:
            yield "x", 1 / row["n"]

        path = self.jsonl([{"n": 1}, {"n": 0}, {"n": 2}])
        for reducer in REDUCERS:
            with self.assertRaises(kontiki.KontikiError) as caught:
                kontiki.mapreduce(inverse, reducer, input=path, rows=True, workers=1, options=ONCE)
            self.assertEqual(re.findall('File ".*, in (.*)', str(caught.exception)), ["inverse"])
            self.assertIn("The mapper's record was {'n': 0}", str(caught.exception))

    def test_minhash_needs_no_unique_integer_ids(self) -> None:
        for name, texts in {"a": "xx", "b": "yz"}.items():
            self.parquet(name, id=["doc-0", "doc-1"], text=[f"{it} " * 9 for it in texts])
        guide = runpy.run_path(str(ROOT / "docs/guide/minhash.py"))
        found = guide["deduplicate"](self.dir / "in", self.dir / "out", workers=1).to_arrow()
        self.assertEqual(found.column_names, ["id", "text"])
        self.assertEqual([text[0] for text in found["text"].to_pylist()], ["x", "y", "z"])

    def test_table_jobs_keep_time_zones_and_durations(self) -> None:
        zoned, took = pa.timestamp("us", "Europe/Oslo"), pa.duration("ms")
        table = typed_table().drop_columns("class")[:1]
        table = table.append_column("stops", pa.array([[1]], pa.list_(zoned)))
        table = table.append_column("uuid", pa.array([bytes(16)], pa.uuid()))
        pq.write_table(table, self.dir / "a.parquet")

        def run(*words: str) -> pa.Table:
            self.command("run", *words, "--arg=output=parquet", "-w1", "-oout", "--overwrite")
            return pq.read_table(self.dir / "out/mr-out-0.parquet")

        found = run("sort", "--arg=by=id", "-ia.parquet")
        self.assertEqual((found.schema.types, found), (table.schema.types, table))
        found = run("groupby", "--arg=by=local", "--arg=agg=count,sum(took)", "-ia.parquet")
        self.assertEqual(found.schema.types, [zoned, pa.int64(), took])
        other = table.select(["id"]).append_column("took", pa.array([7], pa.duration("s")))
        pq.write_table(other, self.dir / "b.parquet")
        found = run("join", "--arg=key=id", "-ia.parquet", "-ib.parquet")
        types = [found[name].type for name in ("local", "took", "took_right")]
        self.assertEqual(types, [zoned, took, pa.duration("s")])
        for job in (["join", "--arg=key=took"], ["convert"]):
            with self.assertRaises(subprocess.CalledProcessError) as caught:
                run(*job, "-ia.parquet", "-ib.parquet")
            self.assertIn(b"durations in different units", caught.exception.stderr)

    def test_keys_that_differ_in_a_final_zero_are_never_merged(self) -> None:
        path = self.dir / "versions.csv"
        path.write_text("version,n\n3.1,1\n" + "3.9,1\n" * 1_100 + "3.10,1\n")

        def count(**arguments: Any) -> Any:
            result = kontiki.mapreduce(
                lambda row: [(row["version"], 1)],
                lambda key, ones: [(key, sum(ones))],
                input=path,
                rows=True,
                workers=1,
                **arguments,
            )
            return dict(result.items())

        refusal = "has both `3.1` and `3.10`.* schema="
        with self.assertRaisesRegex(kontiki.KontikiError, refusal):
            count(options=LARGE)
        for options in ([], LARGE):
            with self.assertRaisesRegex(kontiki.KontikiError, refusal):
                self.job(None, lambda it: it, input=path, partition_by="version", options=options)
            with self.assertRaisesRegex(kontiki.KontikiError, refusal):
                self.job(None, input=path, options=options)
        with self.assertRaisesRegex(kontiki.KontikiError, refusal):
            kontiki.mapreduce(lambda row: [row], input=path, rows=True, workers=1)
        self.assertEqual(count(schema={"version": "text"}), {"3.1": 1, "3.10": 1, "3.9": 1_100})

    def test_late_types_and_keys_widen_the_table_and_nan_is_a_number(self) -> None:
        rows: list[Any] = [{"fare": 3, "loss": 0.5}] * 1_100
        for last, options in [
            ({"fare": 3.5, "loss": math.inf, "doi": "10.1/x", "steps": [-math.inf]}, []),
            ({"fare": 3.5, "loss": 1}, LARGE),
            ({"fare": 3, "loss": 1, "doi": 7}, LARGE),
        ]:
            found = self.job(None, input=self.jsonl([*rows, last]), workers=1, options=options)
            self.assertEqual(found[1_100:].to_pylist(), [last])
        path = self.jsonl([{"loss": 1}, {"loss": math.nan}])
        result = kontiki.mapreduce(
            lambda row: [("nan", math.isnan(row["loss"]))], input=path, rows=True, typed=True
        )
        self.assertEqual([is_nan for _, is_nan in result.items()], [False, True])

    def test_bad_records_are_left_out_listed_and_limited(self) -> None:
        def skipped(result: kontiki.Result) -> list[Any]:
            self.command("verify", result.location)
            lines = Path(result.location, "_kontiki/skipped.jsonl").read_text().splitlines()
            receipt = json.loads(Path(result.location, "_kontiki/receipt.json").read_text())
            self.assertEqual(receipt["skipped"], len(lines))
            entries = list(map(json.loads, lines))
            for entry in entries:
                self.assertEqual(re.findall('File ".*, in (.*)', entry["error"])[0], "inverse")
                self.assertIn("ZeroDivisionError", entry["error"])
            return [(Path(entry["file"]).name, entry["record"]) for entry in entries]

        def inverse(row: Any) -> Any:
            yield "seen", row["n"]
            yield "inverse", 1 / row["n"]

        def inverses(table: pa.Table) -> Any:
            return {"n": [n for row in table.to_pylist() for _, n in inverse(row)]}

        self.parquet("a", n=[1, 0, 2])
        self.parquet("b", n=[0])
        usual: dict[str, Any] = dict(input=self.dir / "in", output=self.dir / "out", workers=1)
        with self.assertRaisesRegex(kontiki.KontikiError, "2 bad records, and only 1"):
            kontiki.mapreduce(inverse, rows=True, options=[*ONCE, "--skip-bad-records=1"], **usual)
        usual["options"] = [*ONCE, "--skip-bad-records=2"]
        result = kontiki.mapreduce(inverse, rows=True, **usual)
        self.assertEqual([n for _, n in result.items()], [1, 1, 2, 0.5])
        expected = [("a.parquet", "{'n': 0}"), ("b.parquet", "{'n': 0}")]
        self.assertEqual(skipped(result), expected)
        result = kontiki.mapreduce(inverses, batches=True, overwrite=True, **usual)
        self.assertEqual(result.to_arrow()["n"].to_pylist(), [1, 1, 2, 0.5])
        listed = Path(result.location, "_kontiki/skipped.jsonl").read_text().splitlines()
        self.assertEqual([json.loads(it)["record"] for it in listed], ["{'n': 0}"] * 2)

    def test_a_line_that_is_not_utf_8_is_refused_decoded_kept_or_skipped(self) -> None:
        path = self.dir / "menu.txt"
        path.write_bytes(b"tea\ncaf\xe9\ncaf\xe8\n")

        def keys(*options: str) -> list[str]:
            result = kontiki.mapreduce(
                lambda line: [(line, 1)],
                lambda key, ones: [(key, sum(ones))],
                input=path,
                workers=1,
                options=[*ONCE, *options],
            )
            return sorted(key for key, _ in result.items())

        with self.assertRaisesRegex(kontiki.KontikiError, r"caf\\xe9' is not UTF-8.*--encoding"):
            keys()
        self.assertEqual(keys("--encoding=windows-1252"), ["caf\xe8", "caf\xe9", "tea"])
        self.assertEqual(keys("--encoding", "bytes"), ["caf\udce8", "caf\udce9", "tea"])
        self.assertEqual(keys("--skip-bad-records=2"), ["tea"])

    def test_a_batch_rounds_no_integer_or_decimal_beside_fractions(self) -> None:
        self.parquet("a", n=[0.5])
        for exact in (3, Decimal("3.000000000000000000"), 2**60):
            self.parquet("b", n=[exact])
            self.assertEqual(self.job(None), pa.table({"n": [0.5, float(exact)]}))
        for long in (2**53 + 1, Decimal("0.12345678901234567891")):
            self.parquet("b", n=[long])
            with self.assertRaisesRegex(kontiki.KontikiError, f"a double would round {long}"):
                self.job(None)
        long, path = 2**53 + 1, self.dir / "n.csv"
        for rows in (
            [0.5, long],
            [long, *[7] * 1_100, 0.5],
            [[long, 0.5]],
            [{"a": long}, {"a": 0.5}],
        ):
            with self.assertRaisesRegex(kontiki.KontikiError, f"would round {long}"):
                self.job(None, input=self.jsonl([{"n": it} for it in rows]))
        path.write_text("n\n0.5\n1234567890123456.78\n")
        with self.assertRaisesRegex(kontiki.KontikiError, "would round 1234567890123456.78"):
            self.job(None, input=path)
        self.assertEqual(len(self.job(None, input=path, schema={"n": "double"})), 2)
        doubles = [0.1, 1.7e18 + 256, 1e23, 2.0**47 + 0.1]
        for form in ("{!r}", "{:.17g}", "{:.18e}", "{:f}"):
            path.write_text("\n".join(["n", *map(form.format, doubles), ""]))
            self.assertEqual(self.job(None, input=path), pa.table({"n": doubles}), form)

    def test_a_frame_of_rows_rounds_no_integer(self) -> None:
        long = 2**53 + 1
        path = self.jsonl([{"id": long, "n": long}, {"id": None, "n": 0.5}])
        result = kontiki.mapreduce(lambda row: [row], input=path, rows=True, workers=1)
        expected = {"id": [long, None], "n": [long, Decimal("0.5")]}
        self.assertEqual(result.to_pandas().to_dict("list"), expected)
        self.assertEqual(result.to_arrow().to_pydict(), expected)

    def test_a_row_keeps_its_nanoseconds(self) -> None:
        times = pd.to_datetime([1, 2, 3_000], utc=True)
        frame = pd.DataFrame({"utc": times, "local": times.tz_localize(None)})
        result = kontiki.mapreduce(
            lambda row: [((row["utc"], row["local"]), 1)],
            lambda key, _: [{"utc": key[0], "local": key[1]}],
            input=frame,
            workers=1,
            output_schema={"utc": "timestamptz(9)", "local": "timestamp(9)"},
        )
        self.assertEqual(list(result.rows()), frame.to_dict("records"))
        self.parquet("a", at=pa.array([1], pa.time64("ns")))
        with self.assertRaisesRegex(kontiki.KontikiError, "has nanoseconds"):
            self.job(lambda row: [row], batches=False, rows=True, typed=True)

    def test_a_record_may_be_a_whole_file(self) -> None:
        files = {"a.wav": b"RIFF\0\n\xff", "b.gz": gzip.compress(b"x"), "c.csv": b""}
        (self.dir / "in").mkdir()
        for name, data in files.items():
            (self.dir / "in" / name).write_bytes(data)
        result = kontiki.mapreduce(
            lambda path, data: [(Path(path).name, data.hex())],
            input=self.dir / "in",
            whole_files=True,
            with_path=True,
            workers=1,
        )
        self.assertEqual(dict(result.items()), {name: files[name].hex() for name in files})
        found = self.job(None, whole_files=True, workers=1)
        self.assertEqual(found["data"].to_pylist(), list(files.values()))

    def test_rows_of_any_small_file_are_spread_and_keep_their_numbers(self) -> None:
        self.parquet("a", n=range(12))
        pq.write_table(pa.table({"n": range(12)}), self.dir / "in/b.parquet", row_group_size=5)
        text = "n,text\n\n" + "".join(f'{n},"{n}\n{"x" * 200}"\n' for n in range(12)) + "\n"
        (self.dir / "in/c.csv").write_text(text)
        (self.dir / "in/d.csv.gz").write_bytes(gzip.compress(text.encode()))
        found = self.job(None, columns="n", row_number="row", workers=1)
        self.assertEqual(found.to_pydict(), dict.fromkeys(["n", "row"], list(range(12)) * 4))

        def task() -> str:
            return os.environ["mapreduce_task_partition"]  # noqa: SIM112

        halves = [(str(n // 6), n) for n in range(12)]
        for name in ("a.parquet", "d.csv.gz"):
            path = self.dir / "in" / name
            found = self.job(
                lambda it: {"task": [task()], "row": it["row"]},
                input=path,
                batch_rows=1,
                row_number="row",
                options=[],
            )
            self.assertEqual([(it["task"], it["row"]) for it in found.to_pylist()], halves)
            result = kontiki.mapreduce(
                lambda row: [(task(), row["n"])], input=path, rows=True, workers=2
            )
            self.assertEqual(list(result.items()), halves)
            self.command("verify", result.location)
        # A mapper of lines may take its first one for the header.
        result = kontiki.mapreduce(lambda _: [(task(), 1)], input=path, workers=2)
        self.assertEqual(dict(result.items()), {"0": 1})

    def test_an_older_pyarrow_writes_null_vectors_as_lists_that_it_can_read(self) -> None:
        table = pa.table({"v": pa.array([[1, 2], None], pa.list_(pa.int64(), 2))})
        with mock.patch("kontiki._batches.READS_NULL_VECTORS", False):
            self.assertEqual(_storable(table), pa.table({"v": [[1, 2], None]}))


@dataclasses.dataclass
class Letters:
    """A job on files of one number each, which fails from 3 on while the file `stop` exists."""

    case: Job

    def __post_init__(self) -> None:
        for n in range(5):
            self.case.parquet(str(n), n=[n])
        (self.case.dir / "stop").touch()

    def run(self, result: Any = lambda it: it, reducer: Any = None, **arguments: Any) -> Any:
        """The numbers that the mapper computed, and the output unless the job failed."""
        stop, calls = self.case.dir / "stop", self.case.dir / "calls"

        def mapper(table: pa.Table) -> Any:
            if (n := table["n"][0].as_py()) >= 3 and stop.exists():
                raise ValueError("stopped")
            with calls.open("a") as file:
                file.write(str(n))
            return result(table)

        calls.write_text("")
        usual: dict[str, Any] = dict(
            input=self.case.dir / "in", output=self.case.dir / "out", options=ONCE
        )
        try:
            done = kontiki.mapreduce(mapper, reducer, batches=True, workers=1, **usual | arguments)
        except kontiki.KontikiError as error:
            self.case.assertRegex(str(error), "stopped|summ|edited during|output_schema=")
            stop.unlink(missing_ok=True)
            return calls.read_text(), None
        self.case.command("verify", "out")
        return calls.read_text(), done.to_arrow()[0].to_pylist()


class KeptWork(Job):
    def test_only_the_tasks_of_new_and_replaced_files_run(self) -> None:
        job = Letters(self)
        self.assertEqual(job.run(), ("012", None))
        (self.dir / "in/0.parquet").unlink()
        self.parquet("-first", n=[7])
        self.parquet("1", n=[8, 8])
        self.parquet("2b", n=[9])
        smaller = dict(batch_rows=5, options=[*ONCE, "--memory=100MiB"])
        self.assertEqual(job.run(**smaller), ("78934", [7, 8, 8, 2, 9, 3, 4]))

    def test_a_corrected_reducer_repeats_no_mapper(self) -> None:
        job = Letters(self)
        (self.dir / "stop").unlink()

        def total(name: str) -> Any:
            return lambda it: it.group_by([]).aggregate([("n", name)])

        self.assertEqual(job.run(reducer=total("summ")), ("01234", None))
        self.assertEqual(job.run(reducer=total("sum")), ("", [10]))

    def test_another_mapper_deletes_nothing_and_keep_reuses_its_tasks(self) -> None:
        job = Letters(self)
        self.assertEqual(job.run(), ("012", None))
        self.assertEqual(job.run(lambda it: it["summ"]), ("0", None))
        self.assertEqual(job.run(lambda it: it[:], resume="keep"), ("34", [0, 1, 2, 3, 4]))

    def test_a_corrected_lookup_file_is_noticed(self) -> None:
        text, table = self.dir / "factor.txt", self.dir / "factor.parquet"

        def write(factor: int) -> None:
            text.write_text(str(factor))
            pq.write_table(pa.table({"factor": [factor]}), table)

        folder = str(self.dir)
        for read in (
            lambda: int(text.read_text()),
            # Neither open is Python's, and no string in the functions has the file's name.
            lambda: pq.read_table(os.path.join(folder, "teuqrap.rotcaf"[::-1]))[0][0].as_py(),
            lambda: int(subprocess.check_output(["sh", "-c", f"cat {folder}/f*.txt"])),
        ):
            job = Letters(self)

            def scale(it: pa.Table, read: Any = read) -> Any:
                return {"n": [it["n"][0].as_py() * read()]}

            write(1)
            self.assertEqual(job.run(scale, overwrite=True), ("012", None))
            write(10)
            self.assertEqual(job.run(scale, overwrite=True), ("01234", [0, 10, 20, 30, 40]))

    def test_a_changed_environment_variable_is_noticed(self) -> None:
        tens = [0, 10, 20, 30, 40]
        for read in (lambda: os.environ["FACTOR"], lambda: os.path.expandvars("${FACTOR}")):
            job = Letters(self)

            def scale(it: pa.Table, read: Any = read) -> Any:
                return {"n": [it["n"][0].as_py() * int(read())]}

            with mock.patch.dict("os.environ", FACTOR="1"):
                self.assertEqual(job.run(scale, overwrite=True), ("012", None))
            with mock.patch.dict("os.environ", FACTOR="10"):
                self.assertEqual(job.run(scale, overwrite=True, keep_tasks=True), ("01234", tens))
            with mock.patch.dict("os.environ", FACTOR="10", UNRELATED="1"):
                self.assertEqual(job.run(scale, overwrite=True), ("", tens))

    def test_a_corrected_file_whose_path_comes_from_the_data_is_noticed(self) -> None:
        file = self.dir / "far away/n.parquet"
        file.parent.mkdir()
        self.parquet("a", path=[str(file)], folders=[[str(file.parent)]])
        (self.dir / "list.txt").write_text(f"7\t{file}\n")

        def read(path: str) -> Any:
            return pq.read_table(path)["n"][0].as_py()

        jobs: list[tuple[Any, Any, dict[str, Any]]] = [
            (lambda it: [{"n": read(it.split("\t")[1])}], None, {"input": self.dir / "list.txt"}),
            (lambda it: [{"n": read(it["path"])}], None, {"rows": True}),
            (lambda it: {"n": [read(it[0][0][0].as_py())]}, None, {"columns": "folders"}),
            (lambda it: [(0, it["path"])], lambda _, it: [{"n": read(*it)}], {"rows": True}),
            (None, lambda it: {"n": [read(it[0][0].as_py())]}, {"columns": "path"}),
        ]
        common: Any = {
            "input": self.dir / "in",
            "workers": 1,
            "keep_tasks": True,
            "overwrite": True,
        }
        for number, (mapper, reducer, arguments) in enumerate(jobs):
            arguments = common | arguments | {"output": self.dir / f"out{number}"}
            for n in (1, 10):
                pq.write_table(pa.table({"n": [n]}), file)
                result = kontiki.mapreduce(mapper, reducer, **arguments)
                self.assertEqual(list(result.rows()), [{"n": n}], number)

    def test_an_input_that_is_also_a_lookup_file_is_noticed(self) -> None:
        job, first = Letters(self), self.dir / "in/0.parquet"

        def shift(it: pa.Table) -> Any:
            return {"n": [it["n"][0].as_py() + pq.read_table(first)[0][0].as_py()]}

        self.assertEqual(job.run(shift), ("012", None))
        self.parquet("0", n=[1])
        self.assertEqual(job.run(shift), ("11234", [2, 2, 3, 4, 5]))

    def test_results_that_conflict_fail_early_and_are_cast_to_the_advised_type(self) -> None:
        job = Letters(self)
        (self.dir / "stop").unlink()

        def label(table: pa.Table) -> Any:
            return {"label": [table["n"][0].as_py() or "none"]}

        self.assertEqual(job.run(label), ("01", None))
        text = pa.schema({"label": pa.string()})
        found = job.run(label, output_schema=text, keep_tasks=True)
        self.assertEqual(found, ("234", ["none", *"1234"]))
        # The tasks that have cast their own results are no use for another type.
        binary = pa.schema({"label": pa.large_string()})
        self.assertEqual(job.run(label, output_schema=binary, overwrite=True)[0], "234")

    def test_a_module_that_is_edited_during_the_job_fails_it(self) -> None:
        module = self.dir / "edited_helper.py"
        module.write_text("FACTOR = 1\n")
        sys.path.append(str(self.dir))
        self.addCleanup(sys.path.remove, str(self.dir))

        def edit(table: pa.Table) -> Any:
            module.write_text("FACTOR = 10\n")
            import edited_helper  # type: ignore[import-not-found]

            return {"n": [edited_helper.FACTOR]}

        self.assertEqual(Letters(self).run(edit), ("0", None))

    def test_a_finished_job_is_skipped_until_something_changes(self) -> None:
        job, everything = Letters(self), [0, 1, 2, 3, 4]
        (self.dir / "stop").unlink()
        self.assertEqual(job.run(resume=True, keep_tasks=True), ("01234", everything))
        self.assertEqual(job.run(resume=True), ("", everything))
        self.parquet("5", n=[5])
        self.assertEqual(job.run(resume=True, overwrite=True), ("5", [*everything, 5]))
        self.assertFalse((self.dir / "out/_kontiki/checkpoint").exists())
        self.assertEqual(job.run(resume=True), ("", [*everything, 5]))

    def test_the_fingerprint_of_a_script_survives_a_comment_and_another_process(self) -> None:
        script = """
import dataclasses
from kontiki._functions import fingerprint
@dataclasses.dataclass
class Settings:
    factor: int = 1
    key: object = len
print(fingerprint(lambda: Settings()).digest)
"""
        digests = {
            subprocess.check_output([sys.executable, "-c", comment + script], text=True)
            for comment in ("", "# A comment.\n")
        }
        self.assertRegex("".join(digests), "^[0-9a-f]{64}\n$")
