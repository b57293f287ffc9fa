"""Column types reach Python functions and their results; data frames go in and come out."""

import datetime
import shutil
import subprocess
import tempfile
import unittest
from decimal import Decimal
from pathlib import Path
from typing import Any

import pandas as pd
import pyarrow as pa

import kontiki

PRICE = Decimal("1234567890123456.78")
DAY = datetime.date(2024, 2, 29)
TESTDATA = Path(__file__).parents[2] / "crates/compute/mapreduce-data/tests/testdata"


class Frame:
    """Has the methods of a frame of Polars or DuckDB, and the rows of a file from PyArrow."""

    columns = ()

    def write_parquet(self, path: str, row_group_size: int) -> None:
        shutil.copyfile(TESTDATA / "types.parquet", path)


class Types(unittest.TestCase):
    def test_a_decimal_in_parquet_keeps_its_digits(self) -> None:
        with tempfile.TemporaryDirectory() as directory:
            Path(directory, "a.csv").write_text(f"price,day,x\n{PRICE},{DAY},0.5\n,,1.5\n")
            words = "mr run convert --arg output=parquet -w 1 -i a.csv -o table --schema"
            command = [str(kontiki.program()), *words.split(), "price:decimal(18,2),day:date"]
            subprocess.run(command, cwd=directory, check=True, capture_output=True)
            result = kontiki.mapreduce(
                lambda row: [(repr(row), 1)], input=Path(directory, "table"), rows=True, workers=1
            )
            rows = [{"price": PRICE, "day": str(DAY), "x": 0.5}, dict(price=None, day=None, x=1.5)]
            self.assertEqual([key for key, _ in result.items()], list(map(repr, rows)))

    def test_a_sorted_frame_has_no_false_index_or_order_of_categories(self) -> None:
        sizes = pd.Categorical(["L", "S", "M"], ["S", "M", "L"], ordered=True)
        frame = pd.DataFrame(
            {"size": sizes, "n": pd.array([3, None, 1])}, pd.RangeIndex(2020, 2023)
        )
        with tempfile.TemporaryDirectory() as directory:
            frame.to_parquet(Path(directory, "a.parquet"))
            words = "mr run sort --arg by=n --arg output=parquet -w 1 -i a.parquet -o sorted"
            command = [str(kontiki.program()), *words.split()]
            subprocess.run(command, cwd=directory, check=True, capture_output=True)
            found = pd.read_parquet(Path(directory, "sorted"))
        self.assertEqual(found["size"].to_dict(), {0: "M", 1: "L", 2: "S"})
        self.assertFalse(found["size"].cat.ordered)
        self.assertEqual(found["n"].dtype, "Int64")

    def test_a_named_index_that_pandas_stored_as_a_range_is_a_column(self) -> None:
        for years in [
            pd.RangeIndex(1700, 2000, name="year"),
            pd.RangeIndex(5, -900, -3, name="id"),
        ]:
            kinds = pd.Categorical(["a", "b", "c"][at % 3] for at in range(len(years)))
            frame = pd.DataFrame({"kind": kinds, "n": range(len(years), 0, -1)}, years)
            with tempfile.TemporaryDirectory() as directory:
                path = Path(directory, "a.parquet")
                frame.to_parquet(path, row_group_size=130)
                words = "mr run sort --arg by=n --arg output=parquet -w 1 -i a.parquet -o sorted"
                command = [str(kontiki.program()), *words.split(), "--split-size=100"]
                subprocess.run(command, cwd=directory, check=True, capture_output=True)
                found = pd.read_parquet(Path(directory, "sorted"))
                self.assertEqual(found.index.name, years.name)
                self.assertEqual(found.to_dict("split"), frame.sort_values("n").to_dict("split"))
                self.assertEqual(found["kind"].dtype, "category")
                expected = frame.reset_index().to_dict("records")
                for result in [
                    kontiki.mapreduce(lambda row: [row], input=path, workers=1, rows=True),
                    kontiki.mapreduce(lambda rows: rows, input=path, workers=1, batches=True),
                    kontiki.mapreduce(lambda rows: rows, input=path, workers=1, batches="duckdb"),
                ]:
                    self.assertEqual(list(result.rows()), expected)

    def test_a_range_index_is_kept_under_any_name_and_in_a_returned_table(self) -> None:
        for name in ["v", 2024]:
            frame = pd.DataFrame({"v": [0.5, 1.5, 3]}, pd.RangeIndex(5, 8, name=name))
            with tempfile.TemporaryDirectory() as directory:
                frame.to_parquet(Path(directory, "a.parquet"))
                words = "mr run convert --arg output=parquet -w 1 -i a.parquet -o copy"
                command = [str(kontiki.program()), *words.split()]
                subprocess.run(command, cwd=directory, check=True, capture_output=True)
                found = pd.read_parquet(Path(directory, "copy"))
            self.assertEqual(found.to_dict("split"), frame.to_dict("split"))
            self.assertEqual(found.index.name, str(name))
        frame = pd.DataFrame({"v": [0.5, 1.5]})
        for given, column in [("k", "k"), ("v", "__index_level_0__")]:
            index = pd.RangeIndex(5, 7, name=given)
            result = kontiki.mapreduce(
                lambda batch, to=index: pa.Table.from_pandas(batch.to_pandas().set_axis(to)),
                input=frame,
                batches=True,
                workers=1,
            )
            self.assertEqual(list(result.rows()), [{column: 5, "v": 0.5}, {column: 6, "v": 1.5}])

    def test_declared_types_pass_through_a_job_to_a_frame(self) -> None:
        schema = {"a,b": "text", "price": "decimal(38,2)", "at": "timestamptz(3)"}
        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory, "a.csv")
            path.write_text(f'"a,b",price,at\n3.10,{PRICE},2024-02-29T01:00+01:00\n')
            result = kontiki.mapreduce(
                lambda row: [row | {"price": row["price"] * 2, "day": row["at"].date()}],
                input=path,
                schema=schema,
                output_schema=schema | {"day": "date"},
                workers=1,
            )
        at = datetime.datetime(2024, 2, 29, tzinfo=datetime.timezone.utc)
        expected = [{"a,b": "3.10", "price": PRICE * 2, "at": at, "day": DAY}]
        self.assertEqual(list(result.rows()), expected)
        self.assertEqual(result.to_pandas().to_dict("records"), expected)

    def test_a_data_frame_is_an_input_with_python_values(self) -> None:
        def chosen(row: dict[str, Any]) -> list[tuple[str, str]]:
            return [(name, repr(row[name])) for name in ("utc", "floats", "cents", "nested")]

        at = pd.Timestamp("2024-03-05 10:00:00.123456789")
        expected = {
            "utc": at.replace(tzinfo=datetime.timezone.utc),
            "floats": [float("nan"), float("inf"), float("-inf")],
            "cents": Decimal("-0.50"),
            "nested": {"at": [at], "by": {"k": at}},
        }
        result = kontiki.mapreduce(chosen, input=Frame(), schema={"clock": "text"}, workers=1)
        self.assertEqual(list(result.items()), chosen(expected))
