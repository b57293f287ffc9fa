"""With default settings a job is right or refused, and the remedy for a failure keeps its work."""

import dataclasses
import datetime
import json
import random
import re
import runpy
import subprocess
import sys
from decimal import Decimal
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
from test_batches import ROOT, setUpModule
from test_long_jobs import ONCE, Job

import kontiki

__all__ = ["setUpModule"]

# A job without a reducer and one with a reducer run their mappers in different ways.
REDUCERS: list[Any] = [None, lambda key, values: []]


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

    def test_minhash_refuses_ids_that_repeat(self) -> None:
        for name in "ab":
            self.parquet(name, id=[0], text=[f"{name} b c d e f"])
        guide = runpy.run_path(str(ROOT / "docs/guide/minhash.py"))
        with self.assertRaisesRegex(kontiki.KontikiError, "the ids are not unique"):
            guide["deduplicate"](self.dir / "in", self.dir / "out", workers=1, options=ONCE)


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
            self.case.assertRegex(str(error), "stopped|summ|edited during")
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

        for read in (lambda: int(text.read_text()), lambda: pq.read_table(table)[0][0].as_py()):
            job = Letters(self)

            def scale(it: pa.Table, read: Any = read) -> Any:
                return {"n": [it["n"][0].as_py() * read()]}

            write(1)
            self.assertEqual(job.run(scale, overwrite=True), ("012", None))
            write(10)
            self.assertEqual(job.run(scale, overwrite=True), ("01234", [0, 10, 20, 30, 40]))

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
